//! Helpers for the tests of the hold after an etcd restore.

use ichor_api::ConditionStatus;

use crate::Stage;

pub async fn until_restored(stage: &Stage, status: ConditionStatus, reason: &str) {
    stage.until_cluster("Restored", status, reason).await;
}

pub async fn resume(stage: &Stage) {
    let ran = stage
        .kubectl(&["ichor", "resume", "tcl/demo", "--yes"])
        .await;
    assert_eq!(ran.code, 0, "{ran:?}");
    until_restored(stage, ConditionStatus::False, "Acknowledged").await;
}
