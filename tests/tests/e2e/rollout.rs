//! Tests rolling reboots. Boots are held and released by the tests, so no result depends on timing.

mod in_cluster;
mod workers;

use std::collections::BTreeSet;

use ichor_api::TalosOperation;
use ichor_api::operation::OperationPhase;
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;

use crate::common::{History, SOON, Stage};

pub async fn kubectl(stage: &Stage, line: &str) -> String {
    let args: Vec<_> = line.split(' ').collect();
    let Ok(ran) = tokio::time::timeout(SOON, stage.kubectl(&args)).await else {
        panic!("kubectl {line} did not finish\n{}", stage.picture().await);
    };
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    ran.stdout
}

/// Requests a reboot, and returns the name of its operation.
pub async fn reboot(stage: &Stage, arguments: &str) -> String {
    let line = format!("ichor reboot {arguments} --queue -o name");
    let ran = stage.kubectl(&line.split(' ').collect::<Vec<_>>()).await;
    let Some((_, name)) = ran.stdout.trim().split_once('/') else {
        panic!("{line}: {ran:?}");
    };
    name.to_owned()
}

pub async fn until(
    stage: &Stage,
    name: &str,
    what: &str,
    holds: impl Fn(&TalosOperation) -> bool,
) -> TalosOperation {
    let check = |o: &TalosOperation| {
        holds(o)
            .then(|| o.clone())
            .ok_or_else(|| format!("{:?}", o.phase()))
    };
    stage
        .history
        .operations
        .until(stage, name, what, check)
        .await
}

pub async fn until_reason(stage: &Stage, name: &str, reason: &str) -> TalosOperation {
    until(stage, name, reason, |operation| {
        let mut conditions = operation.status.iter().flat_map(|s| &s.conditions);
        conditions.any(|c| c.reason == reason)
    })
    .await
}

/// Waits until the operation is complete, and returns the machines that it skipped.
pub async fn until_complete(stage: &Stage, name: &str) -> Vec<String> {
    let ended = until(stage, name, "the rollout to end", |o| o.phase().is_over()).await;
    assert_eq!(ended.phase(), OperationPhase::Complete, "{ended:?}");
    stage.until_unlocked().await;
    let machines = ended.status.unwrap().machines.into_iter();
    machines.filter(|m| m.skipped).map(|m| m.name).collect()
}

/// The receiver of each reboot call, sorted.
pub fn rebooted(stage: &Stage) -> Vec<String> {
    let mut names: Vec<_> = stage
        .calls_of("Reboot")
        .into_iter()
        .map(|call| call.node)
        .collect();
    names.sort();
    names
}

/// The largest number of Nodes that were cordoned at the same time.
fn most_cordoned(nodes: &History<Node>) -> usize {
    let (mut cordoned, mut most) = (BTreeSet::new(), 0);
    for node in nodes.versions() {
        if node.spec.as_ref().unwrap().unschedulable == Some(true) {
            cordoned.insert(node.name_any());
        } else {
            cordoned.remove(&node.name_any());
        }
        most = most.max(cordoned.len());
    }
    most
}
