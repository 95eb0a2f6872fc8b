//! A request applies only to the situation in which it was made.

use std::time::Duration;

use ichor_api::operation::OperationPhase;
use ichor_api::{TalosOperation, names};
use ichor_tests::bed::objects::{CLUSTER, NAMESPACE};
use ichor_tests::proxy::faults::{Fault, Matcher};
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::json;

use crate::common::{BED, SOON, Stage, on_stage};

const LONG_AGO: &str = "2026-01-01T00:00:00Z";

fn operations(stage: &Stage) -> Api<TalosOperation> {
    Api::namespaced(stage.admin.clone(), NAMESPACE)
}

/// Stores a shutdown of worker-1, and stops the agent before it has started it.
async fn queue_shutdown(stage: &Stage, name: &str) {
    let faults = stage.bed.proxy().faults();
    let finalizer = Matcher::parse("PATCH /talosoperations/").unwrap();
    faults.set(
        Fault::Status {
            code: 503,
            after: false,
        },
        finalizer,
        None,
    );
    let node = json!({"machineRef": {"name": "worker-1"}, "action": "Shutdown"});
    let operation = json!({"metadata": {"name": name}, "spec": {"clusterRef": {"name": CLUSTER}, "node": node}});
    let operation = serde_json::from_value(operation).unwrap();
    operations(stage)
        .create(&PostParams::default(), &operation)
        .await
        .unwrap();
    stage.bed.agents().unwrap().kill(None).await.unwrap();
    faults.clear();
}

async fn assert_fails_without_a_call(stage: &Stage, name: &str) {
    stage.bed.agents().unwrap().start_again(None).await.unwrap();
    let ended = |o: &TalosOperation| {
        o.phase()
            .is_over()
            .then(|| o.phase())
            .ok_or(format!("{:?}", o.status))
    };
    let phase = stage
        .history
        .operations
        .ever(stage, name, "the operation to end", ended)
        .await;
    assert_eq!(phase, OperationPhase::Failed);
    assert_eq!(stage.changing_calls(), [""; 0]);
    operations(stage)
        .delete(name, &DeleteParams::default())
        .await
        .unwrap();
}

#[test]
fn a_queued_shutdown_expires_after_a_power_failure() {
    on_stage(&BED, async |stage| {
        queue_shutdown(stage, "queued").await;
        stage.machine_of("worker-1").power_off().await;
        // Longer than the precision of a creation timestamp.
        tokio::time::sleep(Duration::from_secs(2)).await;
        stage.machine_of("worker-1").power_on().await;
        assert_fails_without_a_call(stage, "queued").await;
    });
}

#[test]
fn an_operation_that_an_earlier_release_declined_never_starts() {
    on_stage(&BED, async |stage| {
        queue_shutdown(stage, "declined").await;
        let status = Patch::Merge(json!({"status": {"conditions": [{
            "type": "Progressing", "status": "False", "reason": "NotActedOn", "message": "recorded",
            "observedGeneration": 1, "lastTransitionTime": "2026-01-01T00:00:00Z",
        }]}}));
        operations(stage)
            .patch_status("declined", &PatchParams::default(), &status)
            .await
            .unwrap();
        assert_fails_without_a_call(stage, "declined").await;
    });
}

#[test]
fn the_blocked_time_of_a_reboot_survives_an_agent_restart() {
    on_stage(&BED, async |stage| {
        stage.blocked_pod("worker-1").await;
        let node = json!({"machineRef": {"name": "worker-1"}, "action": "Reboot"});
        let operation = json!({"metadata": {"name": "blocked"}, "spec": {"clusterRef": {"name": CLUSTER}, "node": node}});
        let (api, history) = (operations(stage), &stage.history.operations);
        let operation = serde_json::from_value(operation).unwrap();
        api.create(&PostParams::default(), &operation)
            .await
            .unwrap();
        let blocked = |o: &TalosOperation| {
            let since = o.status.as_ref().and_then(|s| s.blocked_since.clone());
            since.ok_or(format!("{:?}", o.status))
        };
        history.ever(stage, "blocked", "be blocked", blocked).await;

        let agents = stage.bed.agents().unwrap();
        agents.kill(None).await.unwrap();
        let long_ago = Patch::Merge(json!({"status": {"blockedSince": LONG_AGO}}));
        api.patch_status("blocked", &PatchParams::default(), &long_ago)
            .await
            .unwrap();
        stage.free("worker-1").await;
        agents.start_again(None).await.unwrap();
        let phase = |wanted| {
            move |o: &TalosOperation| {
                (o.phase() == wanted)
                    .then_some(())
                    .ok_or(format!("{:?}", o.status))
            }
        };
        history
            .ever(stage, "blocked", "pause", phase(OperationPhase::Paused))
            .await;
        assert_eq!(stage.changing_calls(), [""; 0]);

        let ran = stage.kubectl(&["ichor", "resume", "blocked"]).await;
        assert_eq!(ran.code, 0, "{ran:?}");
        history
            .ever(
                stage,
                "blocked",
                "complete",
                phase(OperationPhase::Complete),
            )
            .await;
        api.delete("blocked", &DeleteParams::default())
            .await
            .unwrap();
    });
}

#[test]
fn the_blocked_time_of_a_removal_survives_an_agent_restart() {
    on_stage(&BED, async |stage| {
        let name = &stage.voters[0];
        stage.delete(name).await;
        stage.stands(name, "BelowDeclaredCount").await;
        let machine = stage.machine(name).await;
        let removal = machine.status.as_ref().unwrap().removal.as_ref();
        assert!(
            removal.is_some_and(|r| r.blocked_since.is_some()),
            "{removal:?}"
        );

        let agents = stage.bed.agents().unwrap();
        agents.kill(None).await.unwrap();
        let long_ago = Patch::Merge(json!({"status": {"removal": {"blockedSince": LONG_AGO}}}));
        stage
            .machines()
            .patch_status(name, &PatchParams::default(), &long_ago)
            .await
            .unwrap();
        agents.start_again(None).await.unwrap();
        agents.wait_ready(1, SOON).await.unwrap();
        // With a replacement, no rule blocks the removal any longer.
        stage.join_spare().await;
        stage.stands(name, "Held").await;
        assert!(stage.calls_of("EtcdLeaveCluster").is_empty());
        stage
            .annotate(name, names::CANCEL_REMOVAL, Some("true"))
            .await;
        stage.managed_again(&machine).await;
    });
}
