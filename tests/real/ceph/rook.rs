//! A stand-in for Rook: its objects, its copy of Ceph's status and its PodDisruptionBudgets.
//!
//! The intervals, the budgets and the `noout` flag follow Rook in December 2026.

use std::collections::BTreeSet;
use std::time::Duration;

use ichor_test_env::rollout::kubectl;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::Lab;
use super::daemons::Daemon;

const STATUS_INTERVAL: Duration = Duration::from_mins(1);
const MONITOR_INTERVAL: Duration = Duration::from_secs(45);
const OSD_INTERVAL: Duration = Duration::from_secs(15);
const MAINTENANCE: Duration = Duration::from_mins(30);

impl Lab<'_> {
    /// Creates or replaces an object, and returns its UID.
    async fn apply(&self, api: &str, kind: &str, name: &str, mut object: Value) -> String {
        (object["apiVersion"], object["kind"]) = (api.into(), kind.into());
        object["metadata"]["name"] = name.into();
        let file = self.ceph.path(&format!("{name}.json"));
        std::fs::write(&file, object.to_string()).unwrap();
        kubectl(
            self.env,
            &format!(
                "apply --server-side --validate=false -o jsonpath={{.metadata.uid}} -f {}",
                file.display()
            ),
        )
        .await
    }

    /// Returns the UID of the CephCluster.
    pub async fn install_rook(&self) -> String {
        for (kind, plural) in [
            ("CephCluster", "cephclusters"),
            ("CephBlockPool", "cephblockpools"),
        ] {
            let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
            let spec = json!({
                "group": "ceph.rook.io", "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
            });
            let name = format!("{plural}.ceph.rook.io");
            self.apply(
                "apiextensions.k8s.io/v1",
                "CustomResourceDefinition",
                &name,
                json!({"spec": spec}),
            )
            .await;
            self.until_prints(&format!("get {name}"), 0, "").await;
        }
        self.report(json!({"health": "unknown"})).await
    }

    pub async fn bind_volume(&self) {
        let csi = json!({"driver": "default.rbd.csi.ceph.com", "volumeHandle": "v", "volumeAttributes": {"clusterID": "default", "pool": "data"}});
        let spec = json!({"csi": csi, "capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"], "claimRef": {"namespace": "default", "name": "v"}});
        self.apply("v1", "PersistentVolume", "v", json!({"spec": spec}))
            .await;
    }

    async fn report(&self, ceph: Value) -> String {
        self.apply(
            "ceph.rook.io/v1",
            "CephCluster",
            "ceph",
            json!({"spec": {"mon": {"count": 3}}, "status": {"ceph": ceph}}),
        )
        .await
    }

    pub async fn deploy(&self, kind: &'static str, id: &'static str, host: &'static str) {
        let mut labels = json!({"app": format!("rook-ceph-{kind}"), kind: id});
        if kind == "osd" {
            labels["topology-location-host"] = host.into();
        }
        let pod = json!({"nodeSelector": {"kubernetes.io/hostname": host}, "containers": [{"name": kind, "image": "ceph"}]});
        let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
        self.daemons.borrow_mut().push(Daemon { kind, id, host });
        self.apply(
            "apps/v1",
            "Deployment",
            &format!("rook-ceph-{kind}-{id}"),
            json!({"spec": spec}),
        )
        .await;
    }

    /// Declares the pool, and gives it that layout in Ceph.
    pub async fn set_pool(&self, size: u8, domain: &str) {
        self.apply(
            "ceph.rook.io/v1",
            "CephBlockPool",
            "data",
            json!({"spec": {"failureDomain": domain, "replicated": {"size": size}}}),
        )
        .await;
        for command in [
            &format!("crush rule create-replicated by-{domain} default {domain}"),
            "pool create data 8",
            &format!("pool set data crush_rule by-{domain}"),
            &format!("pool set data size {size} --yes-i-really-mean-it"),
            "pool application enable data rbd",
        ] {
            self.ceph.must(&format!("ceph osd {command}")).await;
        }
    }

    /// Like [`Self::set_pool`], for two data chunks and one coding chunk on three hosts.
    pub async fn set_coded_pool(&self) {
        let coded = json!({"dataChunks": 2, "codingChunks": 1});
        let pool = json!({"spec": {"failureDomain": "host", "erasureCoded": coded}});
        self.apply("ceph.rook.io/v1", "CephBlockPool", "data", pool)
            .await;
        for command in [
            "erasure-code-profile set coded k=2 m=1 crush-failure-domain=host",
            "pool create data 8 8 erasure coded",
            "pool application enable data rbd",
        ] {
            self.ceph.must(&format!("ceph osd {command}")).await;
        }
    }

    /// Ceph's own status, or null without a quorum.
    pub async fn status(&self) -> Value {
        let status = self
            .ceph
            .run("ceph status -f json --connect-timeout 15")
            .await;
        status.map_or(Value::Null, |text| serde_json::from_str(&text).unwrap())
    }

    /// Never returns.
    pub async fn copy_status(&self) {
        loop {
            // A real daemon is gone when its pod is, so a status must not overtake a stop.
            let turn = self.turn.lock().await;
            let health = self.status().await["health"].take();
            let mut ceph = match health["checks"].as_object() {
                Some(checks) => {
                    let each = checks.iter().map(|(name, own)| (name, json!({"severity": own["severity"], "message": own["summary"]["message"]})));
                    json!({"health": health["status"], "details": each.collect::<Value>()})
                }
                None => {
                    json!({"health": "HEALTH_ERR", "details": {"error": {"severity": "Urgent", "message": "timed out"}}})
                }
            };
            self.note(format_args!("Rook reports {ceph}"));
            ceph["lastChecked"] = Timestamp::now().strftime("%FT%TZ").to_string().into();
            drop(turn);
            self.report(ceph).await;
            sleep(STATUS_INTERVAL).await;
        }
    }

    async fn budget(&self, name: &str, labels: Value, allowed: usize, owner: Option<&str>) {
        let owner = owner.map(|uid| json!({"apiVersion": "ceph.rook.io/v1", "kind": "CephCluster", "name": "ceph", "uid": uid, "controller": true}));
        let budget = json!({"metadata": {"ownerReferences": owner.as_slice()}, "spec": {"selector": {"matchLabels": labels}, "maxUnavailable": allowed}});
        self.apply("policy/v1", "PodDisruptionBudget", name, budget)
            .await;
    }

    /// Never returns. This budget has no owner, and closes while a monitor is outside the quorum.
    pub async fn protect_monitors(&self) {
        loop {
            let status = self.status().await;
            if let Some(quorum) = status["quorum"].as_array() {
                self.budget(
                    "rook-ceph-mon-pdb",
                    json!({"app": "rook-ceph-mon"}),
                    (status["monmap"]["num_mons"] == quorum.len()).into(),
                    None,
                )
                .await;
            }
            sleep(MONITOR_INTERVAL).await;
        }
    }

    /// Never returns. From a stopped OSD until the data is clean, only that host may be drained.
    ///
    /// If the Node is cordoned or deleted, the host also gets the flag `noout`, and the budgets stay until
    /// the OSD runs again or is purged.
    pub async fn protect_osds(&self, owner: &str) {
        let (mut applied, mut flagged) = (None, None);
        // The host that may be drained, and when its drain was noticed.
        let mut open: Option<(&str, Option<Instant>)> = None;
        loop {
            let serving = self.serving().await;
            let mut osds = self.daemons.borrow().clone();
            osds.retain(|daemon| daemon.kind == "osd");
            let hosts: BTreeSet<_> = osds.iter().map(|osd| osd.host).collect();
            let down = osds.iter().find(|osd| !serving.contains_key(osd));
            // While nothing is disrupted, Rook only watches the default budget.
            if applied == Some(None) && down.is_none() {
                sleep(Duration::from_secs(1)).await;
                continue;
            }
            let is_drained = match down {
                Some(osd) => self.is_drained(osd.host).await,
                None => false,
            };
            match down {
                _ if is_clean(&self.status().await) => open = open.filter(|_| is_drained),
                Some(osd) if open.is_none_or(|(host, _)| host != osd.host) => {
                    open = Some((osd.host, is_drained.then(Instant::now)));
                }
                _ => {}
            }
            let host = open.map(|(host, _)| host);
            if applied.replace(host) != Some(host) {
                self.open_budgets(host, &hosts, owner).await;
            }
            let since = open.and_then(|(_, since)| since);
            let wanted = host.filter(|_| since.is_some_and(|at| at.elapsed() < MAINTENANCE));
            if flagged != wanted {
                for (verb, host) in [("unset", flagged), ("set", wanted)] {
                    let Some(host) = host else { continue };
                    let command = format!("ceph osd {verb}-group noout {host}");
                    self.ceph.must(&command).await;
                }
                flagged = wanted;
            }
            sleep(OSD_INTERVAL).await;
        }
    }

    async fn is_drained(&self, host: &str) -> bool {
        let nodes = Api::<Node>::all(self.env.admin.clone());
        let node = nodes.get_opt(host).await.unwrap();
        node.is_none_or(|node| node.spec.and_then(|spec| spec.unschedulable) == Some(true))
    }

    /// Blocks all `hosts` but `open`. Without such a host, any one OSD may stop.
    async fn open_budgets(&self, open: Option<&str>, hosts: &BTreeSet<&str>, owner: &str) {
        let mut others = Vec::new();
        for host in hosts.iter().copied().map(Some).chain([None]) {
            let (name, labels) = match host {
                Some(host) => (
                    format!("rook-ceph-osd-host-{host}"),
                    json!({"topology-location-host": host}),
                ),
                None => ("rook-ceph-osd".to_owned(), json!({"app": "rook-ceph-osd"})),
            };
            if host.is_some() == open.is_some() && (host.is_none() || host != open) {
                self.budget(&name, labels, host.is_none().into(), Some(owner))
                    .await;
            } else {
                others.push(name);
            }
        }
        if !others.is_empty() {
            let delete = format!("delete pdb --ignore-not-found {}", others.join(" "));
            kubectl(self.env, &delete).await;
        }
    }

    /// Replaces a monitor that is outside the quorum with one on `host`. Rook does that after ten minutes,
    /// or twenty if the pod is not scheduled.
    pub async fn replace_monitor(&self, old: &str, new: &'static str, host: &'static str) {
        let deployment = format!("deployment rook-ceph-mon-{old}");
        kubectl(self.env, &format!("scale {deployment} --replicas=0")).await;
        self.deploy("mon", new, host).await;
        self.until("the new monitor in the quorum", async || {
            let names = self.status().await["quorum_names"].take();
            names
                .as_array()
                .is_some_and(|all| all.contains(&new.into()))
        })
        .await;
        kubectl(self.env, &format!("delete {deployment}")).await;
        self.ceph.must(&format!("ceph mon remove {old}")).await;
    }

    /// What Rook's job for the removal of an OSD does.
    pub async fn purge(&self, id: &str) {
        kubectl(self.env, &format!("delete deployment rook-ceph-osd-{id}")).await;
        let purge = format!("ceph osd purge {id} --yes-i-really-mean-it");
        self.ceph.must(&purge).await;
        self.daemons.borrow_mut().retain(|daemon| daemon.id != id);
    }
}

pub fn is_clean(status: &Value) -> bool {
    let states = status["pgmap"]["pgs_by_state"].as_array();
    states.is_some_and(|all| {
        !all.is_empty()
            && all.iter().all(|own| {
                own["state_name"]
                    .as_str()
                    .unwrap()
                    .starts_with("active+clean")
            })
    })
}
