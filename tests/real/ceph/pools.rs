//! Removes one of three hosts, and compares Ichor's prediction for each pool with Ceph's state.

use ichor_bed::shared::SharedBed;
use ichor_test_env::rollout::kubectl;
use serde_json::Value;

use super::{Budgets, Lab, SPREAD, options, with_ceph};

impl Lab<'_> {
    /// Whether each placement group of the pool is active on only OSDs 0 and 1.
    /// Ceph does not call a coded group undersized if one OSD serves two of the three chunks.
    async fn is_undersized(&self) -> bool {
        let listed = self.ceph.must("ceph pg ls-by-pool data -f json").await;
        let listed: Value = serde_json::from_str(&listed).unwrap();
        let is_undersized = |group: &Value| {
            let (state, acting) = (group["state"].as_str().unwrap(), &group["acting"]);
            let osds = acting.as_array().unwrap();
            let serving = osds.iter().filter(|osd| **osd == 0 || **osd == 1).count();
            state.starts_with("active+")
                && (state.contains("undersized") || serving == 3)
                && [0, 1].iter().all(|osd| osds.contains(&(*osd).into()))
        };
        let groups = listed["pg_stats"].as_array().unwrap();
        groups.len() == 8 && groups.iter().all(is_undersized)
    }

    /// Removes `worker-3` and purges its OSD. Returns whether the data would survive the loss of another OSD.
    async fn remove_host(&self, flags: &str) -> bool {
        let remove = format!("ichor remove worker-3 --yes {flags}");
        kubectl(self.env, remove.trim_end()).await;
        self.env.gone("worker-3").await;
        self.until("a stopped OSD", async || {
            self.status().await["osdmap"]["num_up_osds"] == 2
        })
        .await;
        self.ceph
            .must("ceph osd purge 2 --yes-i-really-mean-it")
            .await;
        self.until("undersized groups", async || self.is_undersized().await)
            .await;
        self.verify(3).await;
        assert!(self.is_undersized().await);
        self.until("degraded data", async || {
            self.status().await["health"]["checks"]["PG_DEGRADED"].is_object()
        })
        .await;
        let waits = "The rollout would wait until the storage has recovered";
        self.until_prints("ichor plan reboot --role=worker", 4, waits)
            .await;
        // Ceph accepts no `min_size` below the number of OSDs that the data needs.
        if let Err(why) = self.ceph.run("ceph osd pool set data min_size 1").await {
            assert!(why.contains("EINVAL"), "{why}");
        }
        // Other pools could cause a refusal too.
        for pool in self.ceph.must("ceph osd pool ls").await.lines() {
            if pool != "data" {
                let lower = format!("ceph osd pool set {pool} min_size 1");
                self.ceph.must(&lower).await;
            }
        }
        self.until_written(4).await;
        let answer = self.ceph.run("ceph osd ok-to-stop 1").await;
        assert!(
            answer
                .as_ref()
                .err()
                .is_none_or(|why| why.contains("EBUSY")),
            "{answer:?}"
        );
        answer.is_ok()
    }
}

#[test]
fn a_coded_pool_has_no_redundancy_on_two_hosts() {
    static BED: SharedBed = SharedBed::own(options);
    with_ceph(&BED, Budgets::Absent, async |lab| {
        lab.add_osds(&SPREAD).await;
        lab.set_coded_pool().await;
        lab.until_filled().await;
        let said = "Ceph cannot restore its redundancy without worker-3";
        let plan = lab
            .until_prints("ichor plan remove worker-3", 4, said)
            .await;
        assert!(
            plan.contains("one more disk") && !plan.contains("Safe"),
            "{plan}"
        );
        let consent = "--accept-data-loss=default/data:redundancy";
        assert!(!lab.remove_host(consent).await);
    });
}

#[test]
fn three_replicas_stay_degraded_but_redundant_on_two_hosts() {
    static BED: SharedBed = SharedBed::own(options);
    with_ceph(&BED, Budgets::Absent, async |lab| {
        lab.fill(&SPREAD, 3, "host").await;
        let said = "Warning: CephBlockPool data needs 3 hosts, but only 2";
        lab.until_prints("ichor plan remove worker-3", 0, said)
            .await;
        assert!(lab.remove_host("").await);
    });
}
