//! A program that was written against `ichor-api` at e004a3ce. Never edit this file: if it no
//! longer compiles or passes, the crate has broken its clients.

#![allow(
    warnings,
    clippy::all,
    clippy::pedantic,
    clippy::restriction,
    reason = "later lints and deprecations do not break a client"
)]

use std::time::Duration;

use ichor_api::cluster::Mode;
use ichor_api::common::find_condition;
use ichor_api::conditions::{self, BlockedReason};
use ichor_api::operation::{NodeAction, OperationPhase};
use ichor_api::reason::{Class, Reason, Remedy, is_obstacle, needs_action};
use ichor_api::{
    Condition, ConditionStatus, MachineRole, TalosCluster, TalosConfigPatch, TalosMachine,
    TalosOperation, TalosOperationSpec, names,
};
use kube::{CustomResourceExt as _, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

fn stored<K: Resource<DynamicType = ()> + DeserializeOwned>(file: &str) -> Vec<K> {
    let file: Value = serde_json::from_str(file).unwrap();
    let objects = file["cluster"]["objects"].as_array().unwrap().iter();
    let own = objects.filter(|object| object["kind"] == *K::kind(&()));
    own.map(|object| K::deserialize(object).unwrap()).collect()
}

fn advice(condition: &Condition) -> Option<Remedy> {
    match Reason::parse(&condition.reason)?.class(Duration::ZERO) {
        Class::Progressing | Class::Waiting => None,
        Class::NeedsAction(remedy) => Some(remedy),
    }
}

fn summary(machine: &TalosMachine) -> String {
    let role = match machine.spec.role {
        MachineRole::ControlPlane => "control plane",
        MachineRole::Worker => "worker",
    };
    let state = match machine.condition(conditions::READY).unwrap().status {
        ConditionStatus::True => "ready",
        ConditionStatus::False | ConditionStatus::Unknown => "not ready",
    };
    let version: &Option<String> = &machine.status.as_ref().unwrap().talos_version;
    format!(
        "{} {role} {state} {}",
        machine.name_any(),
        version.as_deref().unwrap()
    )
}

#[test]
fn reads_a_blocked_removal() {
    let machines: Vec<TalosMachine> = stored(include_str!("clusters/blocked_removal.json"));
    assert_eq!(summary(&machines[0]), "cp-1 control plane ready v1.14.1");
    let leaving = machines.iter().find(|m| m.is_being_deleted()).unwrap();
    assert!(leaving.consents(names::ALLOW_DELETE) && !leaving.is_past_leave());
    let removal: &Condition = leaving.condition(conditions::REMOVAL).unwrap();
    assert_eq!(removal.reason, BlockedReason::DrainFailed.as_str());
    assert_eq!(advice(removal), Some(Remedy::UnblockDrain));
    assert!(is_obstacle(&removal.reason) && needs_action(&removal.reason, Duration::ZERO));
    let pod = &leaving.drain_under_way().unwrap().pods[0];
    assert_eq!(pod.budget.as_ref().unwrap().name, "budget-worker-1");
}

#[test]
fn reads_an_upgrade_that_has_stopped() {
    let operations: Vec<TalosOperation> = stored(include_str!("clusters/fallback_boot.json"));
    let upgrade = operations.iter().find(|o| o.installs_talos()).unwrap();
    let has_stopped = match upgrade.phase() {
        OperationPhase::Paused | OperationPhase::Failed => true,
        OperationPhase::Pending | OperationPhase::Running | OperationPhase::Complete => false,
    };
    assert!(has_stopped && upgrade.is_automatic() && !upgrade.skips("cp-1"));
    let all: &[Condition] = &upgrade.status.as_ref().unwrap().conditions;
    assert_eq!(
        find_condition(all, conditions::PROGRESSING).unwrap().reason,
        "FallbackBoot"
    );
}

#[test]
fn reads_a_refused_patch() {
    let patches: Vec<TalosConfigPatch> = stored(include_str!("clusters/failed_trial.json"));
    assert_eq!(
        patches[0].spec.target.machines,
        Some(vec!["worker-1".to_owned()])
    );
    let status = patches[0].status.as_ref().unwrap();
    let ready = find_condition(&status.conditions, conditions::READY).unwrap();
    assert_eq!(advice(ready), Some(Remedy::CorrectPatch));
}

#[test]
fn edits_a_cluster() {
    let mut cluster: TalosCluster = stored(include_str!("clusters/observe_mode.json")).remove(0);
    assert!(cluster.is_observed());
    cluster.spec.mode = Some(Mode::Manage);
    cluster.spec.talos.version = Some("v1.14.3".to_owned());
    let spec = json!(cluster.spec);
    assert_eq!(
        [&spec["mode"], &spec["talos"]["version"]],
        ["Manage", "v1.14.3"]
    );
    assert_eq!(names::lease_name(&cluster.name_any()), "ichor-demo");
    assert_eq!(TalosCluster::crd_name(), "talosclusters.ichor.maesh.dev");
}

#[test]
fn requests_a_reboot() {
    let node = json!({"machineRef": {"name": "worker-1"}, "action": NodeAction::Reboot});
    let mut spec = TalosOperationSpec {
        node: serde_json::from_value(node).unwrap(),
        ..TalosOperationSpec::default()
    };
    spec.cluster_ref.name = "demo".to_owned();
    assert!(!spec.is_privileged());
    let request = json!(TalosOperation::new("reboot", spec));
    assert_eq!(request["apiVersion"], "ichor.maesh.dev/v1alpha1");
    assert_eq!(request["spec"]["node"]["action"], "Reboot");
}
