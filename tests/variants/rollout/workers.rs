//! Rollouts in a cluster with nine workers.

use ichor_api::ConditionStatus;
use ichor_api::conditions::READY;
use ichor_bed::shared::SharedBed;
use ichor_test_env::rollout::kubectl;
use ichor_test_env::{TestEnv, with_env};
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

fn with_limit(limit: usize, test: impl AsyncFnOnce(&TestEnv)) {
    with_env(&BED, async |env| {
        set_limit(env, limit).await;
        test(env).await;
        kubectl(env, "delete talosoperations --all").await;
    });
}

async fn set_limit(env: &TestEnv, limit: usize) {
    env.patch_cluster(json!({"spec": {"workers": {"maxUnavailable": limit}}}))
        .await;
}

#[test]
fn a_wiped_worker_joins_under_a_new_name() {
    with_limit(1, async |env| {
        env.delete("worker-9").await;
        env.gone("worker-9").await;
        let mut renamed = env.object("worker-9", true);
        renamed["metadata"]["name"] = json!("renamed");
        renamed["spec"]["nodeName"] = json!("renamed");
        renamed["spec"]["join"] = json!("Any");
        env.create(renamed).await;
        env.until_condition("renamed", READY, ConditionStatus::True, "Healthy")
            .await;
        assert!(env.nodes().get_opt("renamed").await.unwrap().is_some());
        assert_eq!(env.nodes().get_opt("worker-9").await.unwrap(), None);
        env.delete("renamed").await;
        env.gone("renamed").await;
        assert_eq!(env.machine_of("worker-9").host_name(), "worker-9");
    });
}
