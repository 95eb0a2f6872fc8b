//! The current plugin works with the previous release's agent, and the current agent finishes the
//! work that this agent began.
//!
//! Needs the previous release: its agent runs as a process.

use ichor_api::ConditionStatus;
use ichor_bed::bed::BedOptions;
use ichor_bed::shared::SharedBed;
use ichor_test_env::compatibility::fixture::upgrade;
use ichor_test_env::compatibility::previous::RELEASE;
use ichor_test_env::compatibility::{create, object};
use ichor_test_env::rollout::kubectl;
use ichor_test_env::{TestEnv, patches};
use serde_json::json;

use super::previous::Launcher;

const AGENT: Launcher = Launcher("handover");

fn options() -> BedOptions {
    AGENT.options(RELEASE)
}

/// Waits until `method` has been called more than `count` times, and returns the new count.
async fn until_called(env: &TestEnv, method: &str, count: usize) -> usize {
    let grown = async || {
        let now = env.calls_of(method).len();
        (now > count).then_some(now).ok_or_else(String::new)
    };
    env.wait(method, grown).await
}

#[test]
fn the_current_agent_finishes_an_upgrade_and_a_patch_of_the_previous_agent() {
    static BED: SharedBed = SharedBed::own(options);
    BED.run(async |bed| {
        let env = &TestEnv::unrestored(bed).await;
        let format = async || env.cluster().await.format_version();
        let text = "machine: {sysctls: {vm.swappiness: \"10\"}}";
        let spec = json!({"target": {"role": "worker"}, "patch": text});
        create(env, &[object("TalosConfigPatch", "swap", spec)], &[]).await;
        let configured = until_called(env, "ApplyConfiguration", 0).await;
        kubectl(env, "ichor upgrade --kubernetes v1.36.4 --yes --queue").await;
        assert_eq!(format().await, 0);

        AGENT.select_current().await;
        upgrade(env).await;
        let configured = until_called(env, "ApplyConfiguration", configured + 1).await;
        assert_eq!(format().await, 1);

        AGENT.select_release(RELEASE);
        upgrade(env).await;
        until_called(env, "ApplyConfiguration", configured).await;
        env.observed_after(jiff::Timestamp::now()).await;
        assert_eq!(format().await, 0);

        AGENT.select_current().await;
        upgrade(env).await;
        env.until_cluster("UpToDate", ConditionStatus::True, "VersionsMatch")
            .await;
        patches::until(env, "swap", "Applied").await;
        assert_eq!(format().await, 1);
        for config in ["worker-1", "worker-2"].map(|name| env.machine_of(name).config()) {
            assert!(config.contains("kubelet:v1.36.4") && config.contains("swappiness"));
        }
    });
    println!("proof: the current agent finishes the work of {RELEASE}");
}
