//! A TalosOperation with `node.action: Reset` runs the removal once and keeps the TalosMachine.

use ichor_api::common::find_condition;
use ichor_api::conditions::{JOINING, NOT_ACTED_ON, PROGRESSING, READY};
use ichor_api::operation::OperationPhase::{self, Complete, Failed, Pending, Running};
use ichor_api::{ConditionStatus, TalosMachine, TalosOperation};
use ichor_tests::bed::objects::{CLUSTER, NAMESPACE};
use ichor_tests::proxy::faults::{Fault, Matcher};
use k8s_openapi::api::events::v1::Event;
use kube::api::{DeleteParams, ListParams, Patch, PatchParams, PostParams};
use kube::{Api, ResourceExt as _};
use serde_json::json;

use crate::common::{BED, SOON, Stage, on_stage};

const WORKER: &str = "worker-1";

fn operations(stage: &Stage) -> Api<TalosOperation> {
    Api::namespaced(stage.admin.clone(), NAMESPACE)
}

/// Creates a reset, and returns the name of the operation.
async fn reset(stage: &Stage, machine: &str) -> String {
    let operation: TalosOperation = serde_json::from_value(json!({
        "metadata": {"generateName": "reset-"},
        "spec": {
            "clusterRef": {"name": CLUSTER},
            "node": {"machineRef": {"name": machine}, "action": "Reset", "override": true},
        },
    }))
    .unwrap();
    // A restarted agent takes a moment to serve admission.
    let create = async || match operations(stage)
        .create(&PostParams::default(), &operation)
        .await
    {
        Err(kube::Error::Api(e)) if e.message.contains("failed calling webhook") => Err(e.message),
        created => Ok(created.unwrap().name_any()),
    };
    stage.wait("admission to be served", create).await
}

/// Waits until the operation has had this phase and reason, and returns its message.
async fn reaches(stage: &Stage, name: &str, phase: OperationPhase, reason: &str) -> String {
    let check = |operation: &TalosOperation| {
        let status = operation.status.clone().unwrap_or_default();
        match find_condition(&status.conditions, PROGRESSING) {
            Some(c) if operation.phase() == phase && c.reason == reason => Ok(c.message.clone()),
            _ => Err(format!("{status:?}")),
        }
    };
    stage
        .history
        .operations
        .ever(stage, name, reason, check)
        .await
}

async fn delete(stage: &Stage, name: &str) {
    let api = operations(stage);
    api.delete(name, &DeleteParams::default()).await.unwrap();
    let is_gone = async || match api.get_opt(name).await.unwrap() {
        Some(operation) => Err(format!("{:?}", operation.status)),
        None => Ok(()),
    };
    stage.wait("the operation to be deleted", is_gone).await;
}

async fn completes(stage: &Stage, name: &str, old: &TalosMachine) -> TalosMachine {
    reaches(stage, name, Complete, "Complete").await;
    let new = stage.machine(&old.name_any()).await;
    assert!(!new.spec.approved && !new.is_being_deleted(), "{new:?}");
    assert_eq!(new.identity().hardware_uuid, old.identity().hardware_uuid);
    assert_eq!(new.identity().reset_by.as_deref(), Some(name));
    assert_eq!(stage.nodes().get_opt(&old.name_any()).await.unwrap(), None);
    assert_eq!(stage.calls_of("Reset").len(), 1);
    new
}

/// Fails the agent's matching requests. With `after`, only the response is lost.
fn fail(stage: &Stage, requests: &str, after: bool, times: Option<u64>) {
    let (fault, matcher) = (
        Fault::Status { code: 500, after },
        Matcher::parse(requests).unwrap(),
    );
    stage.bed.proxy().faults().set(fault, matcher, times);
}

#[test]
fn a_worker_is_wiped_once_despite_lost_responses_and_rejoins_only_after_a_new_approval() {
    on_stage(&BED, async |stage| {
        let old = stage.machine(WORKER).await;
        for requests in [
            "PATCH /talosoperations/.*/status",
            "PUT /talosoperations/.*/status",
            "PUT /talosmachines/worker-1/status",
            "DELETE /talosmachines/",
            "POST /talosmachines",
        ] {
            fail(stage, requests, true, Some(1));
        }
        let name = reset(stage, WORKER).await;
        let new = completes(stage, &name, &old).await;

        let record = stage
            .cluster()
            .await
            .status
            .unwrap()
            .removals
            .pop()
            .unwrap();
        assert_eq!(record.operation.as_ref(), Some(&name));
        assert_eq!(record.requested_by.as_deref(), Some("admin"));
        let events: Api<Event> = Api::namespaced(stage.admin.clone(), NAMESPACE);
        for (reason, machine) in [("Override", &old), ("ResetComplete", &new)] {
            let fields = format!("reason={reason},regarding.uid={}", machine.uid().unwrap());
            let params = ListParams::default().fields(&fields);
            let find = async || {
                let mut found = events.list(&params).await.unwrap().into_iter();
                let is_reset = |e: &Event| matches!(e.action.as_deref(), Some("reset" | "Reset"));
                found.find(is_reset).ok_or("no Event".to_owned())
            };
            assert!(
                stage
                    .wait(reason, find)
                    .await
                    .note
                    .unwrap()
                    .contains("admin")
            );
        }

        // A GitOps controller restores the manifest.
        stage
            .patch(WORKER, json!({"spec": {"approved": true, "join": "Any"}}))
            .await;
        stage
            .until_condition(
                WORKER,
                JOINING,
                ConditionStatus::False,
                "FingerprintChanged",
            )
            .await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);

        let ran = stage.kubectl(&["ichor", "approve", WORKER, "--yes"]).await;
        assert_eq!(ran.code, 0, "{ran:?}");
        stage
            .until_condition(WORKER, READY, ConditionStatus::True, "Healthy")
            .await;
        delete(stage, &name).await;
        assert_eq!(
            stage.changing_calls(),
            ["Reset of worker-1", "ApplyConfiguration of worker-1"]
        );
        stage.patch(WORKER, json!({"spec": {"join": null}})).await;
    });
}

#[test]
fn a_control_plane_is_reset_only_when_enough_others_remain() {
    on_stage(&BED, async |stage| {
        let [target, second, third] = &stage.voters;
        let old = stage.machine(target).await;
        let name = reset(stage, target).await;
        reaches(stage, &name, Pending, "BelowDeclaredCount").await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        assert_eq!(stage.lock_holder().await, None);

        // A second operation neither takes over nor cancels the first.
        let duplicate = reset(stage, target).await;
        reaches(stage, &duplicate, Failed, "Failed").await;
        delete(stage, &duplicate).await;

        stage.join_spare().await;
        completes(stage, &name, &old).await;
        stage.until_voters(&[second, third, &stage.spare]).await;
        let calls = stage.changing_calls();
        let expected = ["EtcdLeaveCluster", "Reset"].map(|call| format!("{call} of {target}"));
        assert!(calls.ends_with(&expected), "{calls:?}");
        delete(stage, &name).await;
        // Later tests expect a spare that was never reset.
        stage.delete(target).await;
        stage.gone(target).await;
    });
}

#[test]
fn deleting_the_operation_cancels_the_reset_even_without_its_finalizer() {
    on_stage(&BED, async |stage| {
        stage.blocked_pod(WORKER).await;
        for forced in [false, true] {
            let old = stage.machine(WORKER).await;
            let name = reset(stage, WORKER).await;
            reaches(stage, &name, Running, "DrainFailed").await;
            if forced {
                // Keep the operation's controller from canceling the removal.
                fail(stage, "GET /talosoperations/reset-", false, None);
                let api = operations(stage);
                api.delete(&name, &DeleteParams::default()).await.unwrap();
                let patch = Patch::Merge(json!({"metadata": {"finalizers": null}}));
                api.patch(&name, &PatchParams::default(), &patch)
                    .await
                    .unwrap();
                stage.bed.proxy().faults().clear();
                stage.free(WORKER).await;
            } else {
                delete(stage, &name).await;
            }
            stage.managed_again(&old).await;
            stage.until_cordoned(WORKER, false).await;
            stage.until_unlocked().await;
            assert_eq!(stage.changing_calls(), [""; 0]);
        }
    });
}

#[test]
fn a_reset_that_is_canceled_or_refused_before_the_deletion_leaves_no_consent() {
    on_stage(&BED, async |stage| {
        let uid = stage.machine(WORKER).await.uid();
        let assert_unchanged = async || {
            let machine = stage.machine(WORKER).await;
            assert_eq!((&machine.uid(), machine.reset()), (&uid, None));
            assert!(!machine.is_being_deleted());
        };
        fail(stage, "DELETE /talosmachines/", false, None);
        let name = reset(stage, WORKER).await;
        let is_marked = |m: &TalosMachine| m.reset().cloned().ok_or("no request".to_owned());
        stage.until_machine(WORKER, "be marked", is_marked).await;
        delete(stage, &name).await;
        stage.bed.proxy().faults().clear();
        assert_unchanged().await;

        // Another admission policy forbids the deletion.
        let forbidden = Fault::Status {
            code: 403,
            after: false,
        };
        let deletions = Matcher::parse("DELETE /talosmachines/").unwrap();
        stage.bed.proxy().faults().set(forbidden, deletions, None);
        let name = reset(stage, WORKER).await;
        reaches(stage, &name, Failed, "Failed").await;
        assert_unchanged().await;
        delete(stage, &name).await;
    });
}

#[test]
fn the_override_field_does_not_allow_a_reset_of_the_last_worker() {
    on_stage(&BED, async |stage| {
        let old = stage.machine(WORKER).await;
        stage
            .patch("worker-2", json!({"spec": {"approved": false}}))
            .await;
        let name = reset(stage, WORKER).await;
        reaches(stage, &name, Pending, "LastWorker").await;
        delete(stage, &name).await;
        stage.managed_again(&old).await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        stage.approve("worker-2").await;
    });
}

fn survives_a_crash_at(point: &str) {
    on_stage(&BED, async |stage| {
        let old = stage.machine(WORKER).await;
        let agents = stage.bed.agents().unwrap();
        agents.failpoint(point, None).await.unwrap();
        agents.wait_ready(1, SOON).await.unwrap();
        let name = reset(stage, WORKER).await;
        stage.until_stopped(point).await;
        agents.start_again(None).await.unwrap();
        completes(stage, &name, &old).await;
        stage.until_unlocked().await;
        delete(stage, &name).await;
        stage.delete(WORKER).await;
        stage.gone(WORKER).await;
    });
}

#[test]
fn a_reset_survives_a_crash_while_the_machine_has_no_object() {
    survives_a_crash_at("after-finalizer-cleared");
}

#[test]
#[ignore = "make proof: restarts the agent several times"]
fn a_reset_survives_a_crash_at_other_steps() {
    for point in ["after-cordon", "reset-after-call", "taken-back-created"] {
        survives_a_crash_at(point);
    }
}

#[test]
#[ignore = "make proof: waits a minute for the admission record"]
fn a_reset_without_an_admission_record_is_declined() {
    on_stage(&BED, async |stage| {
        // The stored object is then the same as one that an earlier release admitted.
        fail(stage, "PATCH /talosoperations/.*/status", false, None);
        let name = reset(stage, WORKER).await;
        reaches(stage, &name, Failed, NOT_ACTED_ON).await;
        assert!(!stage.machine(WORKER).await.is_being_deleted());
        assert_eq!(stage.changing_calls(), [""; 0]);
        delete(stage, &name).await;
    });
}
