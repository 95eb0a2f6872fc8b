//! Helpers for the tests of rolling reboots.

use ichor_api::TalosOperation;
use ichor_api::operation::OperationPhase;

use crate::{SOON, Stage};

pub async fn kubectl(stage: &Stage, line: &str) -> String {
    let args: Vec<_> = line.split(' ').collect();
    let Ok(ran) = tokio::time::timeout(SOON, stage.kubectl(&args)).await else {
        panic!("kubectl {line} did not finish\n{}", stage.picture().await);
    };
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    ran.stdout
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
