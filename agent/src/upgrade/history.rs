//! Records upgrades on their TalosCluster, and holds automatic upgrades that would undo what a user did.

use ichor_api::conditions::UpgradeReason as Reason;
use ichor_api::operation::OperationPhase;
use ichor_api::upgrade::{
    Component, UpgradeHold, UpgradeOutcome as Outcome, UpgradeRecord, UpgradeRequest, UpgradeStatus,
};
use ichor_api::{TalosCluster, TalosOperation};
use ichor_fleet::requests;
use ichor_rules::deletion::list;
use ichor_upgrade::Version;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use crate::error::PassError;
use crate::rollout::progress;
use crate::runtime::context::Context;
use crate::runtime::time::{self, hold_token};
use crate::status::write;

/// The length of `status.upgrade.history`.
const KEPT: usize = 20;

/// Records the start or the end of an upgrade. Call it before the operation changes a machine, and
/// before its finalizer is removed. Safe to repeat.
pub async fn record(ctx: &Context, operation: &TalosOperation) -> Result<(), PassError> {
    if operation.upgrade_request().is_none() && operation.planned_for().is_none() {
        return Ok(());
    }
    let namespace = operation.namespace().unwrap_or_default();
    let name = &operation.spec.cluster_ref.name;
    let Some(cluster) = ctx.reader.get::<TalosCluster>(&namespace, name).await? else {
        return Ok(());
    };
    let written = write(&ctx.client, &cluster, |status| {
        apply(status.upgrade.get_or_insert_default(), &cluster, operation);
    });
    Box::pin(written).await?;
    if operation.phase().is_over() {
        ctx.wake_machines(&namespace, name);
        ctx.wake_cluster(&namespace, name);
    }
    Ok(())
}

/// Holds automatic upgrades until the target of `component` changes, in addition to an earlier hold.
pub fn hold(
    status: &mut UpgradeStatus,
    cluster: &TalosCluster,
    component: Component,
    reason: Reason,
    message: String,
) {
    if !cluster.manages(component) {
        return;
    }
    let earlier = status.hold.take().map(|hold| (hold.targets, hold.planned));
    let (mut targets, mut planned) = earlier.unwrap_or_default();
    for ids in [&mut targets, &mut planned] {
        ids.retain(|id| !id.starts_with(component.key()));
    }
    targets.push(cluster.target_id(component));
    status.hold = Some(UpgradeHold {
        reason: reason.into(),
        message,
        targets,
        machines: Vec::new(),
        planned,
        continues: false,
        token: hold_token(&cluster.uid().unwrap_or_default()),
    });
}

fn apply(status: &mut UpgradeStatus, cluster: &TalosCluster, operation: &TalosOperation) {
    let uid = operation.uid().unwrap_or_default();
    let request = operation.upgrade_request();
    if let Some(request) = request
        && status.history.iter().all(|record| record.uid != uid)
    {
        start(status, cluster, operation, request);
    }
    let is_stopped = requests::is_pause_requested(operation) || requests::hold(operation).is_some();
    let outcome = match operation.phase() {
        // A new target does not end a pause, so the deletion is what ends this operation.
        phase if !phase.is_over() && is_stopped && operation.is_being_deleted() => {
            Outcome::Canceled
        }
        phase if !phase.is_over() => return,
        _ if operation.is_superseded(cluster) => Outcome::Superseded,
        OperationPhase::Complete => Outcome::Complete,
        _ if operation.is_being_deleted() => Outcome::Canceled,
        OperationPhase::Canceled => Outcome::Superseded,
        _ => Outcome::Failed,
    };
    if let Some(record) = status.history.iter_mut().find(|record| record.uid == uid) {
        if record.outcome.is_some() {
            return;
        }
        (record.outcome, record.finished_at) = (Some(outcome), Some(Time(time::now())));
    }
    let planned = operation.planned_for().map(|(component, _)| component);
    let Some(component) = planned.or(request.map(UpgradeRequest::component)) else {
        return;
    };
    let name = operation.name_any();
    let mut skipped = progress::names(operation.entries(), |m| {
        m.skipped && operation.skips(&m.name)
    });
    let earlier = status.hold.as_ref().map(|hold| hold.machines.clone());
    let is_new = earlier
        .as_ref()
        .is_none_or(|held| !held.is_empty() && skipped.iter().any(|name| !held.contains(name)));
    let rolled_back = status
        .hold
        .as_ref()
        .filter(|hold| hold.reason == Reason::RolledBack);
    let (reason, message) = match (outcome, rolled_back) {
        // The advice for a canceled upgrade is to resume it, which would install the bad release again.
        (Outcome::Canceled, Some(hold)) => (Reason::RolledBack, hold.message.clone()),
        (Outcome::Canceled, None) => {
            let message = format!("TalosOperation {name} was canceled");
            (Reason::UpgradeCanceled, message)
        }
        (Outcome::Complete, _) if !skipped.is_empty() && is_new => {
            skipped.extend(earlier.into_iter().flatten());
            skipped.sort();
            skipped.dedup();
            let message = format!("TalosOperation {name} skipped {}", list(&skipped));
            (Reason::MachineSkipped, message)
        }
        _ => return,
    };
    hold(status, cluster, component, reason, message);
    if let (Reason::MachineSkipped, Some(hold)) = (reason, &mut status.hold) {
        hold.machines = skipped;
        hold.continues = true;
    }
}

fn start(
    status: &mut UpgradeStatus,
    cluster: &TalosCluster,
    operation: &TalosOperation,
    request: UpgradeRequest<'_>,
) {
    let (name, component) = (operation.name_any(), request.component());
    status.history.push(UpgradeRecord {
        operation: name.clone(),
        uid: operation.uid().unwrap_or_default(),
        component,
        to: request.to().map(str::to_owned),
        requested_by: operation.requested_by().map(str::to_owned),
        requested_at: operation.creation_timestamp().unwrap_or(Time(time::now())),
        finished_at: None,
        outcome: None,
    });
    // An unfinished operation would add its record again.
    let mut surplus = status.history.len().saturating_sub(KEPT);
    status.history.retain(|record| {
        let is_dropped = surplus > 0 && record.outcome.is_some();
        surplus -= usize::from(is_dropped);
        !is_dropped
    });
    let target = cluster.target_version(component).map(str::parse::<Version>);
    // An agent that was away may see an undo only after the spec has been set back.
    let mut records = status.history.iter();
    let undone = records.find(|record| Some(record.operation.as_str()) == operation.undoes());
    let undone = undone.and_then(|record| Some(record.to.as_ref()?.parse()));
    let is_set_back =
        undone.is_some() && target != undone && target == operation.return_to().map(str::parse);
    let (reason, what) = match request.to() {
        None if is_set_back => return,
        Some(to) if operation.is_automatic() || target == Some(to.parse()) => return,
        Some(to) if operation.undoes().is_some() => (Reason::RolledBack, to),
        Some(to) => (Reason::ExplicitUpgrade, to),
        None => (Reason::RolledBack, "a rollback"),
    };
    let message = format!("TalosOperation {name} requested {what}");
    hold(status, cluster, component, reason, message);
}

#[cfg(test)]
mod tests {
    use ichor_api::names;
    use serde_json::json;

    use super::*;

    #[test]
    fn each_operation_is_recorded_once_and_holds_only_what_a_user_stopped_or_undid() {
        let cluster: TalosCluster = serde_json::from_value(json!({"metadata": {}, "spec": {
            "controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": {"name": "t"}, "version": "v1.14.1"},
        }})).unwrap();
        let (target, deleted) = (
            json!({"upgrade": {"talos": "1.14.1"}}),
            "2026-01-01T00:00:00Z",
        );
        let outdated =
            json!({"deletionTimestamp": deleted, "annotations": {names::AUTOMATIC: "talos-0"}});
        let mut paused = outdated.clone();
        paused["annotations"][names::PAUSE] = json!("true");
        for (spec, metadata, phase, reason) in [
            (&target, json!({}), "Complete", None),
            (&target, json!({}), "Failed", None),
            (
                &target,
                json!({"deletionTimestamp": deleted}),
                "Failed",
                Some("UpgradeCanceled"),
            ),
            (&target, outdated, "Failed", None),
            (&target, paused, "Paused", Some("UpgradeCanceled")),
            (
                &target,
                json!({"annotations": {names::SKIP: "w-1"}}),
                "Complete",
                Some("MachineSkipped"),
            ),
            (
                &json!({"upgrade": {"talos": "v1.14.0"}}),
                json!({}),
                "Pending",
                Some("ExplicitUpgrade"),
            ),
            (
                &json!({"upgrade": {"image": "example.com/i:v1.14.1"}}),
                json!({}),
                "Pending",
                Some("ExplicitUpgrade"),
            ),
            (
                &json!({"rollback": {"target": {"role": "worker"}}}),
                json!({}),
                "Pending",
                Some("RolledBack"),
            ),
            (
                &json!({"upgrade": {"kubernetes": "v1.37.0"}}),
                json!({}),
                "Pending",
                None,
            ),
        ] {
            let machine = json!({"name": "w-1", "phase": phase, "skipped": phase == "Complete"});
            let mut object = json!({"metadata": metadata, "spec": spec, "status": {"phase": phase, "machines": [machine]}});
            object["spec"]["clusterRef"] = json!({"name": "demo"});
            let operation = serde_json::from_value(object.clone()).unwrap();
            let mut status = UpgradeStatus::default();
            apply(&mut status, &cluster, &operation);
            assert_eq!(
                status.hold.take().map(|hold| hold.reason.as_str()),
                reason,
                "{object}"
            );
            apply(&mut status, &cluster, &operation);
            assert_eq!((status.history.len(), status.hold), (1, None), "{object}");
        }
    }

    #[test]
    fn a_later_skip_joins_the_hold() {
        let cluster: TalosCluster = serde_json::from_value(json!({"metadata": {}, "spec": {
            "controlPlane": {"count": 3}, "kubernetes": {"version": "v1.37.0"},
            "talos": {"credentialsSecretRef": {"name": "t"}, "version": "v1.14.1"},
        }}))
        .unwrap();
        let mut status = UpgradeStatus::default();
        for (machine, upgrade) in [
            ("w-1", json!({"talos": "v1.14.1"})),
            ("w-2", json!({"kubernetes": "v1.37.0"})),
        ] {
            let operation = json!({
                "metadata": {"uid": machine, "annotations": {names::SKIP: machine}},
                "spec": {"clusterRef": {"name": "demo"}, "upgrade": upgrade},
                "status": {"phase": "Complete", "machines": [{"name": machine, "phase": "Complete", "skipped": true}]},
            });
            apply(
                &mut status,
                &cluster,
                &serde_json::from_value(operation).unwrap(),
            );
        }
        assert_eq!(status.hold.unwrap().machines, ["w-1", "w-2"]);
    }
}
