//! Tests how a rollout's status follows its machines and a user's requests.

use std::time::Duration;

use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase::{self, Complete, Failed, Paused, Pending, Running};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_fake_kubernetes::objects::{self, typed};
use ichor_fleet::requests;
use ichor_rollout::Hold;
use ichor_rollout::State;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::progress;
use super::state::OperationState;
use super::survey::Survey;
use super::{cancel, skips};
use crate::engine::rollout::Rollout as _;
use crate::engine::rollout::{Progress, Subject};
use crate::runtime::settings::Settings;
use ichor_api::reason::Reason;

/// Machines a and b are rebooting, and c waits.
fn rollout() -> TalosOperation {
    serde_json::from_value(json!({
        "metadata": {"name": "rolling"},
        "spec": {"clusterRef": {"name": "demo"}, "reboot": {"target": {"role": "worker"}}},
        "status": {"phase": "Running", "rulesVersion": 2, "machines": [
            {"name": "a", "phase": "Running", "bootID": "1"},
            {"name": "b", "phase": "Running", "bootID": "1"},
            {"name": "c", "phase": "Pending"},
        ]},
    }))
    .unwrap()
}

fn report(operation: &mut TalosOperation, machine: &str, phase: OperationPhase, reason: Reason) {
    let before = operation.clone();
    let new = Progress {
        drain: None,
        machine,
        phase,
        reason,
        message: "",
        ended_boot: None,
        daemon_sets: None,
        blocking_pod: None,
        requeues: false,
    };
    progress::record(operation.status.as_mut().unwrap(), &before, new);
}

fn annotate(operation: &mut TalosOperation, key: &str, value: &str) {
    operation.annotations_mut().insert(key.into(), value.into());
    let before = operation.clone();
    skips::apply(operation.status.as_mut().unwrap(), &before);
}

fn token(operation: &TalosOperation) -> String {
    requests::hold(operation).unwrap().to_owned()
}

fn states(operation: &TalosOperation) -> Vec<State> {
    let schedule = Survey::default().fleet(ichor_fleet::Request::Stored(operation), None);
    schedule.machines.iter().map(|m| m.state).collect()
}

#[test]
fn another_machines_progress_does_not_end_a_pause() {
    let mut operation = rollout();
    report(&mut operation, "a", Paused, Reason::NodeUnreachable);
    let first = token(&operation);
    report(&mut operation, "b", Running, Reason::ComingBack);
    report(&mut operation, "b", Complete, Reason::Complete);
    assert_eq!((operation.phase(), token(&operation)), (Paused, first));
}

#[test]
fn a_resume_retries_only_the_failures_that_the_user_saw() {
    let mut operation = rollout();
    report(&mut operation, "a", Paused, Reason::NodeUnreachable);
    let first = token(&operation);
    report(&mut operation, "b", Failed, Reason::Failed);
    annotate(&mut operation, names::RESUME, &first);
    assert_eq!(operation.phase(), Paused);
    let second = token(&operation);
    annotate(&mut operation, names::RESUME, &second);
    assert_eq!(
        states(&operation),
        [State::Leaving, State::Waiting, State::Waiting]
    );
    assert_eq!(progress::names(operation.entries(), |m| m.retried), ["b"]);
}

#[test]
fn a_skip_requires_a_new_canary() {
    let mut operation = rollout();
    report(&mut operation, "a", Complete, Reason::Complete);
    report(&mut operation, "b", Paused, Reason::NodeUnreachable);
    let healthy = |proves| State::Healthy {
        proves,
        delaying: false,
    };
    assert_eq!(states(&operation)[0], healthy(true));
    annotate(&mut operation, names::SKIP, "b");
    assert_eq!(
        states(&operation),
        [healthy(false), State::Skipped, State::Waiting]
    );
}

#[test]
fn blocked_time_belongs_to_one_machine_and_staging_takes_no_slot() {
    let mut operation = rollout();
    report(&mut operation, "b", Running, Reason::DrainFailed);
    report(&mut operation, "c", Pending, Reason::NodeUnreachable);
    report(&mut operation, "a", Running, Reason::ComingBack);
    assert_eq!(
        progress::names(operation.entries(), |m| m.blocked_since.is_some()),
        ["b"]
    );
    report(&mut operation, "c", Running, Reason::Staging);
    assert_eq!(states(&operation)[2], State::Waiting);
}

#[test]
fn consent_expires_behind_a_failing_gate_but_not_while_waiting_for_a_turn() {
    for (reason, pauses) in [
        (Reason::HealthCheckFailed, true),
        (Reason::MaxUnavailable, true),
        (Reason::NodeUnknown, true),
        (Reason::Delay, false),
        (Reason::Yielded, false),
        (Reason::RolloutPaused, false),
    ] {
        let mut status = rollout().status.unwrap();
        let refusal = Obstacle::new(reason, String::new());
        progress::note_refusal(&mut status, &rollout(), &refusal, Duration::ZERO);
        assert_eq!(status.hold.is_some(), pauses, "{reason}");
    }
}

#[test]
fn paused_holds_automatic_operations_and_allow_downtime_needs_the_mark() {
    let spec = json!({"controlPlane": {"count": 1}, "talos": {"credentialsSecretRef": {"name": "talos"}}, "rollout": {"paused": true, "allowDowntime": true}});
    let cluster = TalosCluster::new("demo", serde_json::from_value(spec).unwrap());
    let orders = |operation: &TalosOperation| {
        let subject = Subject {
            operation,
            name: "c",
            machine: None,
            cluster: Some(&cluster),
        };
        let orders = OperationState::new(&Settings::default(), ())
            .orders(subject)
            .unwrap();
        (orders.pause, orders.request.is_override())
    };
    let mut operation = rollout();
    assert_eq!(orders(&operation), (None, false));
    operation.metadata.generate_name = Some("configuration-".into());
    assert_eq!(orders(&operation), (Some(Hold::Paused), false));
    annotate(&mut operation, names::AUTOMATIC, "configuration");
    assert_eq!(orders(&operation), (Some(Hold::Paused), true));
}

#[test]
fn a_hold_outlasts_manual_reboots_but_not_a_new_change() {
    let needs = |values: &[&str]| -> TalosMachine {
        let changes: Vec<Value> = values
            .iter()
            .map(|v| json!({"map": "m", "key": "k", "value": v}))
            .collect();
        let fields = json!({"status": {"pendingBootChanges": changes}});
        typed(objects::machine("worker-1", "worker", 1), fields)
    };
    let held = cancel::cause(&[needs(&["1"]), needs(&["2"])]);
    assert!(cancel::covers(&held, &[needs(&[]), needs(&["2"])]));
    assert!(!cancel::covers(&held, &[needs(&["1"]), needs(&["3"])]));
    assert!(!cancel::covers(&held, &[needs(&[])]));
}

#[test]
fn a_dead_worker_neither_hides_a_closed_window_nor_pauses_the_rollout_during_it() {
    let mut operation = rollout();
    report(&mut operation, "a", Complete, Reason::Skipped);
    assert_eq!(states(&operation)[0], State::Outside);
    report(&mut operation, "b", Complete, Reason::Complete);
    report(&mut operation, "c", Pending, Reason::NodeUnreachable);
    let closed = Obstacle::new(Reason::WindowClosed, String::new());
    let mut status = operation.status.clone().unwrap();
    progress::note_refusal(&mut status, &operation, &closed, Duration::ZERO);
    progress::summarize(&mut status, &operation, Some(&closed));
    assert_eq!(status.conditions[0].reason.as_str(), closed.reason.as_str());
    assert_eq!(status.blocked_since, None);
}
