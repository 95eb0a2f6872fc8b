//! What Rook does by itself while a machine is away: it delays the rebuild, and it moves a monitor.

use std::time::Duration;

use ichor_bed::bed::BedOptions;
use ichor_bed::shared::SharedBed;
use ichor_test_env::rollout::{kubectl, rebooted};
use tokio::time::sleep;

use super::{Budgets, SPREAD, options, with_ceph};

const SPARE: &str = "worker-4";

fn four_workers() -> BedOptions {
    BedOptions {
        workers: 4,
        ..options()
    }
}

#[test]
fn the_waits_after_a_removal_name_the_osd_that_rook_keeps() {
    static BED: SharedBed = SharedBed::own(four_workers);
    with_ceph(&BED, Budgets::Kept, async |lab| {
        let osds = [&SPREAD[..], &[("3", SPARE)]].concat();
        lab.fill(&osds, 3, "host").await;
        let impatient = "ceph config set mon mon_osd_down_out_interval 45";
        lab.ceph.must(impatient).await;
        kubectl(lab.env, &format!("ichor remove {SPARE} --yes --queue")).await;
        lab.env.gone(SPARE).await;
        kubectl(lab.env, "ichor reboot worker-1 --yes --queue").await;
        let why = lab.until_prints("ichor why", 0, "ceph osd out 3").await;
        sleep(Duration::from_secs(45)).await;
        let status = lab.status().await;
        assert_eq!(status["osdmap"]["num_in_osds"], 4, "{status}");
        assert!(rebooted(lab.env).is_empty());

        let advised = &why[why.find("ceph osd out").unwrap()..];
        lab.ceph.must(advised.split('`').next().unwrap()).await;
        let purged = "the OSDs of removed Nodes are purged";
        lab.until_prints("ichor why", 4, purged).await;
        assert!(rebooted(lab.env).is_empty());
        lab.purge("3").await;
        lab.until("the reboot", async || !rebooted(lab.env).is_empty())
            .await;
        lab.verify(3).await;
    });
}

#[test]
fn a_rollout_follows_a_monitor_that_rook_moved_during_a_slow_reboot() {
    static BED: SharedBed = SharedBed::own(four_workers);
    with_ceph(&BED, Budgets::Kept, async |lab| {
        let env = lab.env;
        lab.fill(&SPREAD, 3, "host").await;
        kubectl(env, "ichor reboot --role worker --yes --queue").await;
        while rebooted(env).is_empty() {
            sleep(Duration::from_millis(20)).await;
        }
        let slow = env.machine_of("worker-1");
        slow.power_off().await;
        assert_eq!(rebooted(env), ["worker-1"]);
        lab.replace_monitor("a", "d", SPARE).await;
        slow.power_on().await;
        for count in 2..=4 {
            lab.until("the next reboot", async || rebooted(env).len() >= count)
                .await;
        }
        lab.until("the end of the rollout", async || {
            kubectl(env, "get top -o jsonpath={..status.phase}").await == "Complete"
        })
        .await;
        let warnings =
            "get events -A --field-selector reason=WorkloadsNotReady,type=Warning -o name";
        assert_eq!(kubectl(env, warnings).await, "");
        lab.verify(7).await;
    });
}
