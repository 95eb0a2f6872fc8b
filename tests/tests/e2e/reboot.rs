//! Tests reboots and shutdowns.

use ichor_agent::failpoint::POINTS;
use ichor_api::operation::OperationPhase;
use ichor_api::{TalosOperation, names};
use ichor_tests::bed::objects::{CLUSTER, NAMESPACE};
use ichor_tests::shared::SharedBed;
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use serde_json::{Value, json};

use crate::common;
use crate::common::{Stage, on_stage};

static BED: SharedBed = SharedBed::new(|| {
    let mut options = common::options();
    options.agent_args.push("--keep-operations=20s".to_owned());
    options.agent_args.push("--volume-wait=10m".to_owned());
    options
});

fn operations(stage: &Stage) -> Api<TalosOperation> {
    Api::namespaced(stage.admin.clone(), NAMESPACE)
}

/// Creates an operation for `action` on `machine`, with `extra` in `spec.node`. Returns its name.
async fn ask(stage: &Stage, machine: &str, action: &str, extra: Value) -> String {
    let mut node = json!({"machineRef": {"name": machine}, "action": action});
    for (key, value) in extra.as_object().into_iter().flatten() {
        node[key] = value.clone();
    }
    create(stage, json!({"node": node})).await
}

/// Creates an operation on the cluster with this `spec` and returns its name.
async fn create(stage: &Stage, mut spec: Value) -> String {
    spec["clusterRef"] = json!({"name": CLUSTER});
    let operation = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosOperation",
        "metadata": {"generateName": "op-"}, "spec": spec,
    });
    let operation: TalosOperation = serde_json::from_value(operation).unwrap();
    let (api, params) = (operations(stage), PostParams::default());
    let created = api.create(&params, &operation).await.unwrap();
    created.metadata.name.unwrap()
}

/// Waits until the operation is at `phase` with the reason `part`, or names `part`. Returns its message.
async fn until(stage: &Stage, name: &str, phase: OperationPhase, part: &str) -> String {
    let check = |operation: &TalosOperation| {
        let status = operation.status.clone().unwrap_or_default();
        let (has_reason, message) = (
            status.conditions.iter().any(|c| c.reason == part),
            status.message,
        );
        if operation.phase() == phase && (has_reason || message.contains(part)) {
            Ok(message)
        } else {
            Err(format!("{:?}: {message}", operation.phase()))
        }
    };
    let what = format!("{name} to be {phase:?}: {part}");
    stage
        .history
        .operations
        .until(stage, name, &what, check)
        .await
}

/// Whether the Node is schedulable and has no Ichor cordon annotation.
async fn takes_pods(stage: &Stage, name: &str) -> bool {
    let node = stage.nodes().get(name).await.unwrap();
    let marked = node.metadata.annotations.unwrap_or_default();
    node.spec.unwrap().unschedulable != Some(true) && !marked.contains_key(names::CORDONED_BY)
}

/// The machine of each successful call of `method`.
fn told(stage: &Stage, method: &str) -> Vec<String> {
    let calls = stage.calls_of(method).into_iter();
    calls.filter(|c| c.code == "OK").map(|c| c.node).collect()
}

#[test]
fn worker_is_drained_rebooted_once_and_uncordoned() {
    on_stage(&BED, async |stage| {
        stage.run(stage.pod("free", "free", "worker-1").await).await;
        let before = stage.machine_of("worker-1").now().boot_id;
        let name = ask(stage, "worker-1", "Reboot", json!({})).await;
        until(stage, &name, OperationPhase::Complete, "Complete").await;
        assert_ne!(stage.machine_of("worker-1").now().boot_id, before);
        assert_eq!(stage.pods().get_opt("free").await.unwrap(), None);
        assert!(takes_pods(stage, "worker-1").await);
        assert_eq!(told(stage, "Reboot"), ["worker-1"]);
        stage.until_unlocked().await;
        let api = operations(stage);
        let gone = async || match api.get_opt(&name).await {
            Ok(None) => Ok(()),
            left => Err(format!("{left:?}")),
        };
        stage.wait("the operation to be tidied away", gone).await;
    });
}

#[test]
fn a_reboot_waits_for_volumes_to_detach() {
    on_stage(&BED, async |stage| {
        let attachments: Api<VolumeAttachment> = Api::all(stage.admin.clone());
        let attachment = serde_json::from_value(json!({
            "metadata": {"name": "csi-data"},
            "spec": {
                "attacher": "csi.example.com", "nodeName": "worker-1",
                "source": {"persistentVolumeName": "data"},
            },
        }))
        .unwrap();
        attachments
            .create(&PostParams::default(), &attachment)
            .await
            .unwrap();
        let name = ask(stage, "worker-1", "Reboot", json!({})).await;
        until(stage, &name, OperationPhase::Running, "csi-data").await;
        let not_sent = async || match told(stage, "Reboot").as_slice() {
            [] => Ok(()),
            sent => Err(format!("rebooted {sent:?}")),
        };
        stage.stays("the reboot to wait", not_sent).await;
        assert!(!takes_pods(stage, "worker-1").await);

        attachments
            .delete("csi-data", &DeleteParams::default())
            .await
            .unwrap();
        until(stage, &name, OperationPhase::Complete, "Complete").await;
        assert_eq!(told(stage, "Reboot"), ["worker-1"]);
    });
}

#[test]
fn control_planes_reboot_in_sequence_and_the_leader_forfeits_first() {
    on_stage(&BED, async |stage| {
        let leader = stage.leader().await;
        let other = stage.voters.iter().find(|name| **name != leader).unwrap();
        let first = ask(stage, &leader, "Reboot", json!({})).await;
        until(stage, &first, OperationPhase::Running, "").await;
        let second = ask(stage, other, "Reboot", json!({})).await;
        until(stage, &first, OperationPhase::Complete, "Complete").await;
        until(stage, &second, OperationPhase::Complete, "Complete").await;
        let expected = [
            format!("EtcdForfeitLeadership of {leader}"),
            format!("Reboot of {leader}"),
            format!("Reboot of {other}"),
        ];
        let mut calls = stage.changing_calls();
        // The next leader is unpredictable.
        calls.retain(|call| *call != format!("EtcdForfeitLeadership of {other}"));
        assert_eq!(calls, expected);
        assert_eq!(stage.etcd_voters().await.len(), 3);
    });
}

#[test]
fn blocked_drain_holds_the_next_operation_and_cancels_without_a_reboot() {
    on_stage(&BED, async |stage| {
        stage.blocked_pod("worker-1").await;
        let name = ask(stage, "worker-1", "Reboot", json!({})).await;
        until(stage, &name, OperationPhase::Running, "budget-worker-1").await;
        let next = ask(stage, "worker-2", "Reboot", json!({})).await;
        let holder = format!("TalosOperation {name}");
        until(stage, &next, OperationPhase::Pending, &holder).await;
        let api = operations(stage);
        api.delete(&name, &DeleteParams::default()).await.unwrap();
        stage
            .wait("the operation to be gone", async || {
                match api.get_opt(&name).await.map_err(|e| e.to_string())? {
                    None => Ok(()),
                    Some(left) => Err(format!("{:?}", left.status)),
                }
            })
            .await;
        assert!(takes_pods(stage, "worker-1").await);
        until(stage, &next, OperationPhase::Complete, "Complete").await;
        assert_eq!(stage.changing_calls(), ["Reboot of worker-2"]);
        stage.until_unlocked().await;
    });
}

#[test]
#[ignore = "make proof: needs a manual leave from real etcd"]
fn reboot_that_returns_a_learner_pauses_the_rollout_until_resumed() {
    on_stage(&BED, async |stage| {
        let [first, second, _] = &stage.voters;
        let node = stage.machine_of(first);
        // Set this first, because a simulated reboot finishes immediately.
        node.hold_learner(true);
        let target = json!({"reboot": {"target": {"machines": [first, second]}}});
        let name = create(stage, target).await;
        let rebooted = async || match told(stage, "Reboot").as_slice() {
            [] => Err("not told".to_owned()),
            _ => Ok(()),
        };
        stage.wait("the reboot", rebooted).await;
        let leave = async || {
            // The reboot can cut off the response to a leave that took effect.
            let machine = stage.machine(first).await;
            if machine
                .condition("Joined")
                .is_some_and(|c| c.reason == "MemberGone")
            {
                return Ok(());
            }
            let left = common::leave_by_hand(stage.bed, first).await;
            left.map_err(|e| e.to_string())
        };
        // Retry while its Talos API restarts.
        stage.wait("the machine to leave etcd", leave).await;
        node.power_cycle().await;
        let message = until(stage, &name, OperationPhase::Paused, "promoted").await;
        let resume = format!("kubectl ichor resume {name}");
        assert!(message.contains(&resume), "{message}");
        assert_eq!(told(stage, "Reboot"), [first.as_str()], "{message}");
        stage.until_unlocked().await;
        node.hold_learner(false);
        let api = operations(stage);
        api.delete(&name, &DeleteParams::default()).await.unwrap();
    });
}

/// Kills the agent at `point` of a reboot. `index` selects the machine.
fn killed_at(index: usize, point: &'static str) {
    on_stage(&BED, async |stage| {
        println!("-- {point}");
        let target = if index.is_multiple_of(2) {
            stage.voters[index % 3].clone()
        } else {
            "worker-1".to_owned()
        };
        let agents = stage.bed.agents().unwrap();
        agents.failpoint(point, None).await.unwrap();
        agents.wait_ready(1, common::SOON).await.unwrap();
        let name = ask(stage, &target, "Reboot", json!({})).await;
        stage.until_stopped(point).await;
        if index.is_multiple_of(3) {
            agents.start_again(None).await.unwrap();
        } else {
            agents.start_new_pods(None, common::SOON).await.unwrap();
        }
        until(stage, &name, OperationPhase::Complete, "Complete").await;
        assert_eq!(told(stage, "Reboot"), [target.as_str()], "{point}");
        assert!(takes_pods(stage, &target).await, "{point}");
        stage.until_unlocked().await;
    });
}

#[test]
fn machine_reboots_once_despite_a_crash_after_the_call() {
    killed_at(4, "reboot-after-call");
}

#[test]
#[ignore = "make proof: at every named point it takes minutes"]
fn machine_reboots_once_despite_a_crash_at_any_failpoint() {
    let points = POINTS.iter().filter(|p| p.starts_with("reboot"));
    let mut killed = 0;
    for (index, point) in points.enumerate() {
        killed_at(index, point);
        killed += 1;
    }
    println!("proof: killed at {killed} points of a reboot: 0 failed");
}
