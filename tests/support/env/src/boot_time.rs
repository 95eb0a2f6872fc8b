//! Stages an etcd argument, and observes which machines receive it.

use ichor_api::TalosMachine;
use serde_json::json;

use crate::Stage;
use crate::patches::{apply, patch, until};

pub fn etcd(argument: &str) -> String {
    format!("cluster: {{etcd: {{extraArgs: {{{argument}}}}}}}")
}

pub async fn stage_argument(stage: &Stage, argument: &str) {
    stage
        .patch_cluster(json!({"spec": {"configuration": {"settle": "1s"}}}))
        .await;
    apply(stage, &patch("etcd", "controlplane", &etcd(argument))).await;
    until(stage, "etcd", "RebootPending").await;
}

/// The control planes that would boot with `text`.
pub fn having<'s>(stage: &'s Stage, text: &str) -> Vec<&'s str> {
    let voters = stage.voters.iter().map(String::as_str);
    voters
        .filter(|name| stage.machine_of(name).config().contains(text))
        .collect()
}

pub fn receivers(stage: &Stage, method: &str) -> Vec<String> {
    stage
        .calls_of(method)
        .into_iter()
        .map(|call| call.node)
        .collect()
}

pub async fn until_reverted(stage: &Stage, name: &str) {
    let is_reverted = |machine: &TalosMachine| {
        let status = machine.status.as_ref().unwrap();
        let is_done =
            machine.boot_failure().is_some_and(|f| f.reverted) && status.configuration.is_empty();
        is_done.then_some(()).ok_or(format!("{status:?}"))
    };
    stage
        .until_machine(name, "be healthy after its revert", is_reverted)
        .await;
    stage.until_cordoned(name, false).await;
    stage.until_unlocked().await;
}
