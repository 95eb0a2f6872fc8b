//! A stand-in for Rook: its objects, its copy of Ceph's status and its PodDisruptionBudgets.
//!
//! The intervals and the rules for the budgets are those of Rook in August 2026. The stand-in sets no
//! `noout` flag, and moves no monitor to another Node.

use std::time::Duration;

use ichor_test_env::rollout::kubectl;
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::daemons::Daemon;
use super::{HOSTS, Lab};

const STATUS_INTERVAL: Duration = Duration::from_mins(1);
const MONITOR_INTERVAL: Duration = Duration::from_secs(45);
const OSD_INTERVAL: Duration = Duration::from_secs(15);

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
            if let Some(quorum) = self.status().await["quorum"].as_array() {
                self.budget(
                    "rook-ceph-mon-pdb",
                    json!({"app": "rook-ceph-mon"}),
                    quorum.len() - 2,
                    None,
                )
                .await;
            }
            sleep(MONITOR_INTERVAL).await;
        }
    }

    /// Never returns. From a stopped OSD until the data is clean, only that host may be drained.
    pub async fn protect_osds(&self, owner: &str) {
        let mut applied = None;
        loop {
            let serving = self.serving().await;
            let down = self
                .daemons
                .borrow()
                .iter()
                .find(|own| own.kind == "osd" && !serving.contains_key(own))
                .map(|own| own.host);
            // While nothing is disrupted, Rook only watches the default budget.
            if applied == Some(None) && down.is_none() {
                sleep(Duration::from_secs(1)).await;
                continue;
            }
            if applied != Some(down) && is_clean(&self.status().await) == down.is_none() {
                let name = |host: Option<&str>| {
                    host.map_or("rook-ceph-osd".to_owned(), |host| {
                        format!("rook-ceph-osd-host-{host}")
                    })
                };
                let all = HOSTS.map(Some).into_iter().chain([None]);
                let (wanted, others): (Vec<_>, Vec<_>) = all.partition(|host| {
                    if down.is_some() {
                        host.is_some() && *host != down
                    } else {
                        host.is_none()
                    }
                });
                for host in wanted {
                    let labels = host.map_or(
                        json!({"app": "rook-ceph-osd"}),
                        |host| json!({"topology-location-host": host}),
                    );
                    self.budget(&name(host), labels, host.is_none().into(), Some(owner))
                        .await;
                }
                let others: Vec<_> = others.into_iter().map(name).collect();
                kubectl(
                    self.env,
                    &format!("delete pdb --ignore-not-found {}", others.join(" ")),
                )
                .await;
                applied = Some(down);
            }
            sleep(OSD_INTERVAL).await;
        }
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
