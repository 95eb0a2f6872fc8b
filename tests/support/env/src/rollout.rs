//! Helpers for the tests of rolling reboots.

use ichor_api::TalosOperation;
use ichor_api::operation::OperationPhase;

use crate::{SOON, TestEnv};

pub async fn kubectl(env: &TestEnv, line: &str) -> String {
    let args: Vec<_> = line.split(' ').collect();
    let Ok(ran) = tokio::time::timeout(SOON, env.kubectl(&args)).await else {
        panic!("kubectl {line} did not finish\n{}", env.picture().await);
    };
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    ran.stdout
}

pub async fn until(
    env: &TestEnv,
    name: &str,
    what: &str,
    holds: impl Fn(&TalosOperation) -> bool,
) -> TalosOperation {
    let check = |o: &TalosOperation| {
        holds(o)
            .then(|| o.clone())
            .ok_or_else(|| format!("{:?}", o.phase()))
    };
    env.history.operations.until(env, name, what, check).await
}

pub async fn until_reason(env: &TestEnv, name: &str, reason: &str) -> TalosOperation {
    until(env, name, reason, |operation| {
        let mut conditions = operation.status.iter().flat_map(|s| &s.conditions);
        conditions.any(|c| c.reason.as_str() == reason)
    })
    .await
}

/// Waits until the operation is complete, and returns the machines that it skipped.
pub async fn until_complete(env: &TestEnv, name: &str) -> Vec<String> {
    let ended = until(env, name, "the rollout to end", |o| o.phase().is_over()).await;
    assert_eq!(ended.phase(), OperationPhase::Complete, "{ended:?}");
    env.until_unlocked().await;
    let machines = ended.status.unwrap().machines.into_iter();
    machines.filter(|m| m.skipped).map(|m| m.name).collect()
}

/// The receiver of each reboot call, sorted.
pub fn rebooted(env: &TestEnv) -> Vec<String> {
    let mut names: Vec<_> = env
        .calls_of("Reboot")
        .into_iter()
        .map(|call| call.node)
        .collect();
    names.sort();
    names
}
