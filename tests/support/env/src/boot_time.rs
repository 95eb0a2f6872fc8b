//! Stages an etcd argument, and observes which machines receive it.

use ichor_api::TalosMachine;
use serde_json::json;

use crate::TestEnv;
use crate::patches::{apply, patch, until};

pub fn etcd(argument: &str) -> String {
    format!("cluster: {{etcd: {{extraArgs: {{{argument}}}}}}}")
}

pub async fn stage_argument(env: &TestEnv, argument: &str) {
    env.patch_cluster(json!({"spec": {"configuration": {"settle": "1s"}}}))
        .await;
    apply(env, &patch("etcd", "controlplane", &etcd(argument))).await;
    until(env, "etcd", "RebootPending").await;
}

/// The control planes that would boot with `text`.
pub fn having<'s>(env: &'s TestEnv, text: &str) -> Vec<&'s str> {
    let voters = env.voters.iter().map(String::as_str);
    voters
        .filter(|name| env.machine_of(name).config().contains(text))
        .collect()
}

pub fn receivers(env: &TestEnv, method: &str) -> Vec<String> {
    env.calls_of(method)
        .into_iter()
        .map(|call| call.node)
        .collect()
}

pub async fn until_reverted(env: &TestEnv, name: &str) {
    let is_reverted = |machine: &TalosMachine| {
        let status = machine.status.as_ref().unwrap();
        let is_done =
            machine.boot_failure().is_some_and(|f| f.reverted) && status.configuration.is_empty();
        is_done.then_some(()).ok_or(format!("{status:?}"))
    };
    env.until_machine(name, "be healthy after its revert", is_reverted)
        .await;
    env.until_cordoned(name, false).await;
    env.until_unlocked().await;
}
