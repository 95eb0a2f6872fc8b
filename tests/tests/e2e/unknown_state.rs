//! Missing, stale or unreadable inputs block an operation, and `plan` agrees with the agent.

mod last_worker;
mod selectors;
mod storage;

use serde_json::Value;

use crate::common::{Ran, Stage};

async fn kubectl(stage: &Stage, line: &str) -> Ran {
    stage.kubectl(&line.split(' ').collect::<Vec<_>>()).await
}

async fn succeeds(stage: &Stage, line: &str) {
    let ran = kubectl(stage, line).await;
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
}

/// The exit code of `kubectl ichor plan ARGUMENTS`, and the result of one rule.
async fn plan(stage: &Stage, arguments: &str, rule: &str) -> (i32, Value) {
    let ran = kubectl(stage, &format!("ichor plan {arguments} -o json")).await;
    let plan: Value = serde_json::from_str(&ran.stdout).unwrap_or_default();
    let mut checks = plan["checks"].as_array().into_iter().flatten();
    let check = checks.find(|check| check["rule"] == rule);
    assert!(check.is_some(), "no result of {rule}: {ran:?}");
    (ran.code, check.unwrap().clone())
}

/// Runs a kubectl command, such as `apply`, on a file of `objects`.
async fn with_objects(stage: &Stage, command: &str, objects: &[Value]) {
    let file = tempfile::NamedTempFile::new().unwrap();
    for object in objects {
        serde_json::to_writer(&file, object).unwrap();
    }
    let mut arguments: Vec<_> = command.split(' ').collect();
    arguments.extend(["-f", file.path().to_str().unwrap()]);
    let ran = stage.kubectl(&arguments).await;
    assert_eq!(ran.code, 0, "{command}: {ran:?}");
}
