//! A storage system that cannot confirm another copy blocks a removal. No storage system runs
//! here: the tests create the custom resources that each one would write.

use serde_json::{Value, json};

use super::{kubectl, plan, succeeds, with_objects};
use crate::common::{BED, Stage, WORK, on_stage};

struct Store {
    name: &'static str,
    driver: &'static str,
    api_version: &'static str,
    kind: &'static str,
}

const CEPH: Store = Store {
    name: "Ceph",
    driver: "rook-ceph.rbd.csi.ceph.com",
    api_version: "ceph.rook.io/v1",
    kind: "CephCluster",
};
const MAYASTOR: Store = Store {
    name: "Mayastor",
    driver: "io.openebs.csi-mayastor",
    api_version: "openebs.io/v1beta2",
    kind: "DiskPool",
};
const LONGHORN: Store = Store {
    name: "Longhorn",
    driver: "driver.longhorn.io",
    api_version: "longhorn.io/v1beta2",
    kind: "Replica",
};

impl Store {
    fn definition(&self) -> Value {
        let (group, version) = self.api_version.split_once('/').unwrap();
        let plural = format!("{}s", self.kind.to_lowercase());
        let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.{group}")},
            "spec": {"group": group, "scope": "Namespaced",
                "names": {"kind": self.kind, "plural": plural},
                "versions": [{"name": version, "served": true, "storage": true,
                    "schema": {"openAPIV3Schema": schema}}]}})
    }

    fn object(&self, name: &str, mut fields: Value) -> Value {
        fields["apiVersion"] = self.api_version.into();
        fields["kind"] = self.kind.into();
        fields["metadata"] = json!({"namespace": WORK, "name": name});
        fields
    }

    /// A volume of this store and its claim.
    fn volume(&self, attributes: &Value) -> [Value; 2] {
        [
            json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "stored"},
                "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
                    "csi": {"driver": self.driver, "volumeHandle": "stored",
                        "volumeAttributes": attributes}}}),
            json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
                "metadata": {"namespace": WORK, "name": "stored"},
                "spec": {"volumeName": "stored", "accessModes": ["ReadWriteOnce"],
                    "resources": {"requests": {"storage": "1Gi"}}}}),
        ]
    }

    /// Asserts that `objects` block the plan and the removal of worker-1. Returns the verdict for
    /// worker-2 as a control.
    async fn blocks(&self, stage: &Stage, attributes: &Value, objects: &[Value]) -> Value {
        let (definition, volume) = ([self.definition()], self.volume(attributes));
        with_objects(stage, "apply --validate=false", &definition).await;
        with_objects(stage, "wait --for=condition=Established", &definition).await;
        let all = [&volume, objects].concat();
        with_objects(stage, "create --validate=false", &all).await;
        with_objects(
            stage,
            "wait --for=jsonpath={.status.phase}=Bound --timeout=2m",
            &volume,
        )
        .await;

        let (code, check) = plan(stage, "remove worker-1", "local-data").await;
        assert_eq!((code, &check["verdict"]), (4, &json!("Wait")), "{check}");
        let planned = check["message"].as_str().unwrap();
        assert!(planned.contains(self.name), "{planned}");
        let (_, control) = plan(stage, "remove worker-2", "local-data").await;

        let remove = kubectl(stage, "ichor remove worker-1 --yes").await;
        assert_eq!(remove.code, 4, "{remove:?}");
        let machine = stage.machine("worker-1").await;
        assert!(!machine.is_being_deleted());

        // A plain deletion, as from Git, bypasses the plugin's check.
        stage.delete("worker-1").await;
        let message = stage.stands("worker-1", "LocalData").await;
        assert!(message.contains(self.name), "{message}");
        succeeds(stage, "ichor remove worker-1 --cancel").await;
        stage.managed_again(&machine).await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        with_objects(stage, "delete", &all).await;
        control["verdict"].clone()
    }
}

fn ceph_blocks(daemon: &str, mut health: Value) {
    on_stage(&BED, async |stage| {
        stage.run(stage.pod(daemon, daemon, "worker-1").await).await;
        health["lastChecked"] = jiff::Timestamp::now().to_string().into();
        let cluster = json!({"spec": {"mon": {"count": 1}}, "status": {"ceph": health}});
        let objects = [CEPH.object("rook", cluster)];
        assert_eq!(CEPH.blocks(stage, &json!({}), &objects).await, "Proceed");
    });
}

fn mayastor_blocks(attributes: &Value, status: &Value) {
    on_stage(&BED, async |stage| {
        let pool = json!({"spec": {"node": "worker-1"}, "status": status});
        let objects = [MAYASTOR.object("pool", pool)];
        assert_eq!(
            MAYASTOR.blocks(stage, attributes, &objects).await,
            "Proceed"
        );
    });
}

#[test]
fn a_ceph_that_rook_cannot_reach_blocks_the_removal() {
    let details = json!({"error": {"severity": "Urgent", "message": "timed out"}});
    ceph_blocks(
        "rook-ceph-osd",
        json!({"health": "HEALTH_ERR", "details": details}),
    );
}

#[test]
fn an_unreachable_mayastor_pool_blocks_the_removal() {
    mayastor_blocks(
        &json!({"repl": "1"}),
        &json!({"used": 0, "pool_status": "Unknown"}),
    );
}

#[test]
fn a_longhorn_replica_on_a_deleted_node_does_not_allow_the_removal() {
    on_stage(&BED, async |stage| {
        let replicas = ["worker-1", "deleted"].map(|node| {
            let spec = json!({"volumeName": "stored", "nodeID": node, "healthyAt": "2026-01-01T00:00:00Z"});
            LONGHORN.object(node, json!({"spec": spec}))
        });
        assert_eq!(
            LONGHORN.blocks(stage, &json!({}), &replicas).await,
            "Proceed"
        );
    });
}
