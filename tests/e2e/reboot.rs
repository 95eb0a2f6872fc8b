//! Tests reboots and shutdowns.

use ichor_api::names;
use ichor_api::operation::OperationPhase;
use ichor_test_env::reboot::{create, told, until};
use ichor_test_env::{Stage, on_stage};
use serde_json::{Value, json};

use crate::beds;

/// Creates an operation for `action` on `machine`, with `extra` in `spec.node`. Returns its name.
async fn ask(stage: &Stage, machine: &str, action: &str, extra: Value) -> String {
    let mut node = json!({"machineRef": {"name": machine}, "action": action});
    for (key, value) in extra.as_object().into_iter().flatten() {
        node[key] = value.clone();
    }
    create(stage, json!({"node": node})).await
}

/// Whether the Node is schedulable and has no Ichor cordon annotation.
async fn takes_pods(stage: &Stage, name: &str) -> bool {
    let node = stage.nodes().get(name).await.unwrap();
    let marked = node.metadata.annotations.unwrap_or_default();
    node.spec.unwrap().unschedulable != Some(true) && !marked.contains_key(names::CORDONED_BY)
}

#[test]
fn worker_is_drained_rebooted_once_and_uncordoned() {
    on_stage(&beds::SHARED_ETCD, async |stage| {
        stage.run(stage.pod("free", "free", "worker-1").await).await;
        let before = stage.machine_of("worker-1").now().boot_id;
        let name = ask(stage, "worker-1", "Reboot", json!({})).await;
        until(stage, &name, OperationPhase::Complete, "Complete").await;
        assert_ne!(stage.machine_of("worker-1").now().boot_id, before);
        assert_eq!(stage.pods().get_opt("free").await.unwrap(), None);
        assert!(takes_pods(stage, "worker-1").await);
        assert_eq!(told(stage, "Reboot"), ["worker-1"]);
        stage.until_unlocked().await;
    });
}
