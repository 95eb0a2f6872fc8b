//! Helpers for the tests of the hold after an etcd restore.

use ichor_api::ConditionStatus;

use crate::TestEnv;

pub async fn until_restored(env: &TestEnv, status: ConditionStatus, reason: &str) {
    env.until_cluster("Restored", status, reason).await;
}

pub async fn resume(env: &TestEnv) {
    let ran = env.kubectl(&["ichor", "resume", "tcl/demo", "--yes"]).await;
    assert_eq!(ran.code, 0, "{ran:?}");
    until_restored(env, ConditionStatus::False, "Acknowledged").await;
}
