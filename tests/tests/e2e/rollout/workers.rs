//! Rollouts in a cluster with nine workers.

use ichor_api::conditions::READY;
use ichor_api::operation::OperationPhase;
use ichor_api::{ConditionStatus, TalosOperation};
use ichor_tests::bed::objects::CLUSTER;
use ichor_tests::shared::SharedBed;
use ichor_tests::sim::Fault;
use kube::ResourceExt as _;
use serde_json::json;

use super::{kubectl, most_cordoned, reboot, rebooted, until, until_complete, until_reason};
use crate::common::{self, History, SOON, Stage, on_stage, patches};

static BED: SharedBed = SharedBed::slow(|| {
    let mut options = common::options();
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

fn workers(numbers: impl IntoIterator<Item = u8>) -> Vec<String> {
    numbers.into_iter().map(|n| format!("worker-{n}")).collect()
}

fn hold_boots(stage: &Stage, numbers: impl IntoIterator<Item = u8>, hold: bool) {
    for name in workers(numbers) {
        stage.machine_of(&name).hold_boot(hold);
    }
}

/// Waits until exactly these workers have received one reboot call each, and no other follows.
async fn stops_at(stage: &Stage, numbers: impl IntoIterator<Item = u8>) {
    let expected = workers(numbers);
    let check = async || {
        let sent = rebooted(stage);
        assert!(
            sent.len() <= expected.len(),
            "{sent:?} exceeds {expected:?}"
        );
        (sent == expected).then_some(()).ok_or(format!("{sent:?}"))
    };
    stage
        .wait(&format!("reboots of {expected:?}"), &check)
        .await;
    stage.stays("no other machine reboots", &check).await;
}

#[test]
fn one_canary_then_three_at_a_time_even_if_the_agent_is_killed() {
    with_limit(3, async |stage| {
        let (nodes, agents) = (
            History::record(stage.nodes()).await,
            stage.bed.agents().unwrap(),
        );
        hold_boots(stage, 1..=9, true);
        let name = reboot(stage, "--role worker").await;
        stops_at(stage, [1]).await;
        assert_eq!(most_cordoned(&nodes), 1);
        hold_boots(stage, [1], false);
        stops_at(stage, 1..=4).await;

        // The agent restarts with a full window, and dies again before it records the next call.
        agents.failpoint("reboot-after-call", None).await.unwrap();
        hold_boots(stage, [3], false);
        stage.until_stopped("reboot-after-call").await;
        agents.start_again(None).await.unwrap();
        agents.wait_ready(1, SOON).await.unwrap();
        stops_at(stage, 1..=5).await;
        assert!(stage.lock_holder().await.is_some());

        stage
            .machine_of("worker-7")
            .fault("Reboot", Fault::AnswerLate);
        hold_boots(stage, 1..=9, false);
        assert_eq!(until_complete(stage, &name).await, [""; 0]);
        assert_eq!(rebooted(stage), workers(1..=9));
        assert_eq!(most_cordoned(&nodes), 3);
        for name in workers(1..=9) {
            stage.until_cordoned(&name, false).await;
        }
    });
}

#[test]
fn a_limit_of_zero_blocks_a_power_cycle_until_it_is_raised() {
    with_limit(0, async |stage| {
        let name = reboot(stage, "worker-2 worker-1 --mode powercycle").await;
        until_reason(stage, &name, "MaxUnavailable").await;
        stops_at(stage, []).await;
        assert_eq!(stage.lock_holder().await, None);
        set_limit(stage, 1).await;
        until_complete(stage, &name).await;
        let calls = stage.calls_of("Reboot");
        let calls: Vec<_> = calls
            .iter()
            .map(|c| (c.node.as_str(), c.request["mode"].as_str().unwrap()))
            .collect();
        assert_eq!(
            calls,
            [("worker-2", "POWERCYCLE"), ("worker-1", "POWERCYCLE")]
        );
    });
}

#[test]
fn a_dead_worker_counts_until_it_is_skipped() {
    with_limit(1, async |stage| {
        stage.machine_of("worker-2").power_off().await;
        stage
            .bed
            .kubelets()
            .wait_ready("worker-2", "Unknown", SOON)
            .await
            .unwrap();
        let name = reboot(stage, "worker-1 worker-2 worker-3").await;
        until(stage, &name, "the advice to skip worker-2", |o| {
            o.status
                .as_ref()
                .is_some_and(|s| s.message.contains("--skip worker-2"))
        })
        .await;
        stops_at(stage, []).await;
        stage.until_unlocked().await;
        kubectl(stage, &format!("ichor resume {name} --skip worker-2")).await;
        assert_eq!(until_complete(stage, &name).await, ["worker-2"]);
        assert_eq!(rebooted(stage), workers([1, 3]));
        stage.machine_of("worker-2").power_on().await;
    });
}

#[test]
fn a_removal_goes_first_and_its_worker_is_skipped() {
    with_limit(3, async |stage| {
        hold_boots(stage, [1], true);
        let name = reboot(stage, "worker-1 worker-2 worker-3").await;
        stops_at(stage, [1]).await;
        stage.delete("worker-3").await;
        stage.stands("worker-3", "ClusterLockHeld").await;
        hold_boots(stage, [1], false);
        stage.gone("worker-3").await;
        assert_eq!(until_complete(stage, &name).await, ["worker-3"]);
        assert_eq!(
            stage.changing_calls(),
            [
                "Reboot of worker-1",
                "Reset of worker-3",
                "Reboot of worker-2"
            ]
        );
    });
}

#[test]
#[ignore = "make proof: needs a kubelet that registers under a new name"]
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

#[test]
fn a_pause_undoes_drains_and_releases_the_lock() {
    with_limit(2, async |stage| {
        stage.blocked_pod("worker-2").await;
        hold_boots(stage, [3], true);
        let name = reboot(stage, &workers(1..=4).join(" ")).await;
        stops_at(stage, [1, 3]).await;
        stage.until_cordoned("worker-2", true).await;

        kubectl(stage, &format!("ichor pause {name}")).await;
        stage.until_cordoned("worker-2", false).await;
        stage.until_unlocked().await;
        stage.free("worker-2").await;
        hold_boots(stage, [3], false);
        stage.until_cordoned("worker-3", false).await;
        stops_at(stage, [1, 3]).await;
        assert_eq!(
            until_reason(stage, &name, "RolloutPaused").await.phase(),
            OperationPhase::Paused
        );

        kubectl(stage, &format!("ichor resume {name}")).await;
        until_complete(stage, &name).await;
        assert_eq!(rebooted(stage), workers(1..=4));
    });
}

/// Runs last on this bed, because removing the patch would need another reboot.
#[test]
fn the_cancellation_of_an_automatic_reboot_holds_until_it_is_resumed() {
    with_limit(1, async |stage| {
        let target = stage.voters[0].as_str();
        stage.blocked_pod(target).await;
        stage
            .patch_cluster(
                json!({"spec": {"configuration": {"reboots": "Automatic", "settle": "1s"}}}),
            )
            .await;
        let text = "cluster: {etcd: {extraArgs: {snapshot-count: 20000}}}";
        let mut patch = patches::patch("etcd", "controlplane", text);
        patch.spec.target.role = None;
        patch.spec.target.machines = Some(vec![target.to_owned()]);
        patches::apply(stage, &patch).await;
        stage.until_cordoned(target, true).await;
        kubectl(stage, "delete talosoperations --all").await;
        stage.until_cordoned(target, false).await;
        stage.free(target).await;

        let agents = stage.bed.agents().unwrap();
        agents.kill(None).await.unwrap();
        agents.start_again(None).await.unwrap();
        agents.wait_ready(1, SOON).await.unwrap();
        stops_at(stage, []).await;
        let mut created: Vec<_> = stage
            .history
            .operations
            .versions()
            .iter()
            .map(TalosOperation::name_any)
            .collect();
        created.dedup();
        let hold = stage.cluster().await.status.unwrap().rollout_hold;
        assert_eq!(created, [hold.unwrap().operation]);

        kubectl(stage, &format!("ichor resume tcl/{CLUSTER}")).await;
        patches::until(stage, "etcd", "Applied").await;
        assert_eq!(rebooted(stage), [target]);
    });
}
