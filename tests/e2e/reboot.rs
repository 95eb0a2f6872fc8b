//! Tests reboots and shutdowns.

use ichor_api::names;
use ichor_api::operation::OperationPhase;
use ichor_test_env::reboot::{create, told, until};
use ichor_test_env::{TestEnv, with_env};
use serde_json::{Value, json};

use crate::beds;

/// Creates an operation for `action` on `machine`, with `extra` in `spec.node`. Returns its name.
async fn ask(env: &TestEnv, machine: &str, action: &str, extra: Value) -> String {
    let mut node = json!({"machineRef": {"name": machine}, "action": action});
    for (key, value) in extra.as_object().into_iter().flatten() {
        node[key] = value.clone();
    }
    create(env, json!({"node": node})).await
}

/// Whether the Node is schedulable and has no Ichor cordon annotation.
async fn takes_pods(env: &TestEnv, name: &str) -> bool {
    let node = env.nodes().get(name).await.unwrap();
    let marked = node.metadata.annotations.unwrap_or_default();
    node.spec.unwrap().unschedulable != Some(true) && !marked.contains_key(names::CORDONED_BY)
}

#[test]
fn worker_is_drained_rebooted_once_and_uncordoned() {
    with_env(&beds::SHARED_ETCD, async |env| {
        env.run(env.pod("free", "free", "worker-1").await).await;
        let before = env.machine_of("worker-1").now().boot_id;
        let name = ask(env, "worker-1", "Reboot", json!({})).await;
        until(env, &name, OperationPhase::Complete, "Complete").await;
        assert_ne!(env.machine_of("worker-1").now().boot_id, before);
        assert_eq!(env.pods().get_opt("free").await.unwrap(), None);
        assert!(takes_pods(env, "worker-1").await);
        assert_eq!(told(env, "Reboot"), ["worker-1"]);
        env.until_unlocked().await;
    });
}
