//! Rollouts in a cluster with nine workers.

use ichor_api::ConditionStatus;
use ichor_api::conditions::READY;
use ichor_bed::shared::SharedBed;
use ichor_test_env::rollout::kubectl;
use ichor_test_env::{Stage, on_stage};
use serde_json::json;

static BED: SharedBed = SharedBed::slow(|| {
    let mut options = ichor_test_env::options();
    options.workers = 9;
    // A held boot or drain must not pause the rollout.
    options
        .agent_args
        .extend(["--return-wait=600s", "--hold-after=2h"].map(str::to_owned));
    options
});

fn with_limit(limit: usize, test: impl AsyncFnOnce(&Stage)) {
    on_stage(&BED, async |stage| {
        set_limit(stage, limit).await;
        test(stage).await;
        kubectl(stage, "delete talosoperations --all").await;
    });
}

async fn set_limit(stage: &Stage, limit: usize) {
    stage
        .patch_cluster(json!({"spec": {"workers": {"maxUnavailable": limit}}}))
        .await;
}

#[test]
fn a_wiped_worker_joins_under_a_new_name() {
    with_limit(1, async |stage| {
        stage.delete("worker-9").await;
        stage.gone("worker-9").await;
        let mut renamed = stage.object("worker-9", true);
        renamed["metadata"]["name"] = json!("renamed");
        renamed["spec"]["nodeName"] = json!("renamed");
        renamed["spec"]["join"] = json!("Any");
        stage.create(renamed).await;
        stage
            .until_condition("renamed", READY, ConditionStatus::True, "Healthy")
            .await;
        assert!(stage.nodes().get_opt("renamed").await.unwrap().is_some());
        assert_eq!(stage.nodes().get_opt("worker-9").await.unwrap(), None);
        stage.delete("renamed").await;
        stage.gone("renamed").await;
        assert_eq!(stage.machine_of("worker-9").host_name(), "worker-9");
    });
}
