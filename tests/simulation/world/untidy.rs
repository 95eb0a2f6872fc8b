//! A cluster that is as untidy as a real one, and in which nothing is Ichor's fault.

use ichor_api::names::MAY_BE_OFF;
use serde_json::{Value, json};

use super::World;
use crate::api::merge;
use crate::api::resources::{DEPLOYMENT, JOB, MACHINE, NODE, POD};
use crate::clock;

impl World {
    /// Requires three all-purpose nodes and `worker-1`, which is then off.
    pub async fn make_untidy(&self) {
        self.set_foreign_kubelet("v1.33.4");
        self.park("worker-1").await;
        for (name, annotations) in [
            ("crashing", json!({"crashes": ""})),
            ("controller", json!({"has-lease": ""})),
            ("slow", json!({"starts-in": "8"})),
            ("dependent", json!({"needs": "database"})),
            ("autoscaled", json!({"starts-in": "1"})),
            ("shop", json!({"starts-in": "1"})),
            ("queue", json!({"starts-in": "1"})),
        ] {
            self.deploy(name, 1, annotations, json!({}));
        }
        let pinned = json!({"nodeSelector": {"kubernetes.io/hostname": "cp-3"}});
        self.deploy("database", 1, json!({"starts-in": "2"}), pinned);
        self.faults().is_untidy = true;
        self.until(10, "the slow pod is Ready", || {
            self.ready_replicas("slow") == 1
        })
        .await;
    }

    /// Gives a worker the annotation `may-be-off`, and cuts its power.
    pub async fn park(&self, name: &str) {
        let annotation = json!({"metadata": {"annotations": {MAY_BE_OFF: "true"}}});
        self.api
            .patch(MACHINE, &self.object(MACHINE, name).unwrap(), &annotation);
        self.cut_power(name).await;
        clock::minutes(2).await;
    }

    /// Creates or upgrades the Ready Node `nas`, which has no TalosMachine.
    pub fn set_foreign_kubelet(&self, version: &str) {
        let create = || {
            self.api.create(
                NODE,
                "",
                json!({"metadata": {"name": "nas", "labels": {"foreign": "true"}}, "spec": {}}),
            )
        };
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}], "nodeInfo": {"kubeletVersion": version}});
        self.api.patch(
            NODE,
            &self.object(NODE, "nas").unwrap_or_else(create),
            &json!({"status": status}),
        );
    }

    /// An autoscaler, Git, and a nightly backup that overlaps the maintenance window.
    pub(super) fn run_tenants(&self) {
        if !self.faults().is_untidy {
            return;
        }
        let minute = clock::now().as_second() / 60;
        let revision = |label: &str, period: i64| json!({"template": {"metadata": {"labels": {label: (minute / period).to_string()}}}});
        for (name, spec) in [
            ("autoscaled", json!({"replicas": 4 - minute / 7 % 3})),
            ("shop", revision("pod-template-hash", 11)),
            ("queue", revision("controller-revision-hash", 13)),
        ] {
            let deployment = self.object(DEPLOYMENT, name).unwrap();
            let mut wanted: Value = deployment["spec"].clone();
            merge(&mut wanted, &spec);
            if wanted != deployment["spec"] {
                self.api
                    .patch(DEPLOYMENT, &deployment, &json!({"spec": spec}));
            }
        }
        match (
            (65..75).contains(&(minute % (24 * 60))),
            self.object(JOB, "backup"),
        ) {
            (true, None) => {
                let mut metadata = json!({"name": "backup", "labels": {"app": "backup"}});
                let job = self
                    .api
                    .create(JOB, "default", json!({"metadata": metadata}));
                self.api.patch(JOB, &job, &json!({"status": {"active": 1}}));
                metadata["ownerReferences"] = json!([{"apiVersion": "batch/v1", "kind": "Job", "name": "backup", "uid": job.uid(), "controller": true}]);
                self.api.create(
                    POD,
                    "default",
                    json!({"metadata": metadata, "spec": {"containers": [{"name": "backup"}]}}),
                );
            }
            (false, Some(job)) => {
                self.api.delete(JOB, &job, true);
                if let Some(pod) = self.object(POD, "backup") {
                    self.api.delete(POD, &pod, true);
                }
            }
            _ => {}
        }
    }
}
