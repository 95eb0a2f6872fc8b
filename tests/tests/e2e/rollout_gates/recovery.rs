//! A rollout waits for storage and workloads between machines. No storage system runs here: the
//! test writes the resources that Longhorn would.

use ichor_api::names;
use ichor_tests::kubelet::READY;
use serde_json::json;

use super::{BED, apply, completes, is_held, merge, reboot_of_workers, succeeds};
use crate::common::{Stage, WORK, on_stage};

#[test]
fn unknown_or_rebuilding_storage_holds_the_rollout_until_it_recovers_or_is_waived() {
    on_stage(&BED, async |stage| {
        let schema = json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true});
        let definition = json!({"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": "volumes.longhorn.io"},
            "spec": {"group": "longhorn.io", "scope": "Namespaced",
                "names": {"kind": "Volume", "plural": "volumes"},
                "versions": [{"name": "v1beta2", "served": true, "storage": true,
                    "schema": {"openAPIV3Schema": schema}}]}});
        let volume = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": "ledger"},
            "spec": {"capacity": {"storage": "1Gi"}, "accessModes": ["ReadWriteOnce"],
                "csi": {"driver": "driver.longhorn.io", "volumeHandle": "ledger"}}});
        let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim",
            "metadata": {"namespace": WORK, "name": "ledger"},
            "spec": {"volumeName": "ledger", "accessModes": ["ReadWriteOnce"],
                "resources": {"requests": {"storage": "1Gi"}}}});
        for object in [definition, volume, claim] {
            apply(stage, object).await;
        }
        succeeds(
            stage,
            "wait crd/volumes.longhorn.io --for=condition=Established",
            &[],
        )
        .await;
        succeeds(
            stage,
            "wait pv/ledger --for=jsonpath={.status.phase}=Bound --timeout=2m",
            &[],
        )
        .await;
        apply(stage, reboot_of_workers("stored")).await;
        is_held(stage, "stored", "StorageUnknown", "ledger", &[]).await;

        let report = |robustness: &str| {
            json!({"apiVersion": "longhorn.io/v1beta2", "kind": "Volume",
                "metadata": {"namespace": WORK, "name": "ledger"},
                "status": {"state": "attached", "robustness": robustness}})
        };
        stage.blocked_pod("worker-1").await;
        apply(stage, report("healthy")).await;
        stage.until_cordoned("worker-1", true).await;
        apply(stage, report("degraded")).await;
        stage.free("worker-1").await;
        let waiver = format!("{}=true", names::SKIP_STORAGE_WAIT);
        is_held(stage, "stored", "StorageRecovering", &waiver, &["worker-1"]).await;
        succeeds(stage, "annotate top stored", &[&waiver]).await;
        completes(stage, "stored").await;
        succeeds(
            stage,
            "delete pvc,pv,volumes.longhorn.io ledger -n",
            &[WORK],
        )
        .await;
    });
}

/// Starts a rollout whose first drain evicts a pod, and keeps its replacement from becoming Ready.
async fn evict_slow_workload(stage: &Stage, name: &str) {
    let mut template = stage.pod(name, name, "worker-1").await;
    template["metadata"] = json!({"labels": {"app": name}});
    let set = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet",
        "metadata": {"namespace": WORK, "name": name},
        "spec": {"selector": {"matchLabels": {"app": name}}, "template": template}});
    apply(stage, set).await;
    let set = format!("rs/{name} -n {WORK}");
    succeeds(
        stage,
        &format!("wait {set} --timeout=2m"),
        &["--for=jsonpath={.status.readyReplicas}=1"],
    )
    .await;
    let slow = json!({"metadata": {"annotations": {READY: "false"}}, "spec": {"nodeName": stage.voters[0]}});
    merge(stage, &set, json!({"spec": {"template": slow}})).await;
    apply(stage, reboot_of_workers(name)).await;
    is_held(
        stage,
        name,
        "WorkloadsNotReady",
        &format!("{WORK}/{name}"),
        &["worker-1"],
    )
    .await;
}

async fn warnings(stage: &Stage, name: &str) -> usize {
    let fields = format!("type=Warning,reason=WorkloadsNotReady,involvedObject.name={name}");
    succeeds(stage, "get events -o name --field-selector", &[&fields])
        .await
        .lines()
        .count()
}

#[test]
fn the_next_machine_waits_for_ready_replacements() {
    on_stage(&BED, async |stage| {
        evict_slow_workload(stage, "web").await;
        succeeds(
            stage,
            &format!("annotate pods -l app=web -n {WORK} {READY}-"),
            &[],
        )
        .await;
        completes(stage, "web").await;
        assert_eq!(warnings(stage, "web").await, 0);
        succeeds(stage, "delete rs web -n", &[WORK]).await;
    });
}
