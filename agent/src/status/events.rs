//! Records the agent's Kubernetes Events (events.k8s.io/v1).

use ichor_api::conditions::{REMOVAL, RESTORED, RemovalStep};
use ichor_api::operation::OperationPhase;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_k8s::event::{NewEvent, Writer};
use itertools::Itertools as _;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::{Resource as _, ResourceExt as _};

use crate::error::Unsupported;
use crate::runtime::context::Context;
use crate::runtime::key::Key;
use crate::runtime::time;
use crate::status::history;

/// Records one Warning Event about the Namespace. It is stored in `default`, because a terminating
/// namespace deletes its own Events.
pub async fn namespace_let_go(ctx: &Context, machine: &TalosMachine, machines: &[TalosMachine]) {
    let namespace = machine.metadata.namespace.clone().unwrap_or_default();
    let describe = |m: &TalosMachine| match left_behind(m) {
        Some(how) => format!("{} ({how})", m.name_any()),
        None => m.name_any(),
    };
    let text = format!(
        "namespace {namespace} is terminating, so Ichor stops managing these machines without draining or wiping them: {}",
        machines.iter().map(describe).join(", ")
    );
    // A fixed name gives one Event per namespace, whichever machine records it first.
    let name = format!("{namespace}.ichor-let-go");
    let event = warning(name, "LetGo", "NamespaceTerminating", &text);
    let regarding = ObjectReference {
        api_version: Some("v1".into()),
        kind: Some("Namespace".into()),
        name: Some(namespace),
        ..ObjectReference::default()
    };
    record(ctx, regarding, event).await;
}

/// Describes the state in which an interrupted removal leaves `machine`, if it changed anything.
fn left_behind(machine: &TalosMachine) -> Option<String> {
    let status = machine.status.as_ref()?;
    if machine.has_finished(RemovalStep::Confirm) {
        return None;
    }
    let out = ichor_rules::count::leave_confirmed(machine);
    match &status.intent {
        Some(intent) if out => Some(format!(
            "out of etcd, wipe not confirmed: {} was sent and its outcome is unknown",
            intent.step
        )),
        Some(intent) => Some(format!(
            "{} was sent and its outcome is unknown",
            intent.step
        )),
        None if out => Some("out of etcd, not wiped".to_owned()),
        None if machine.has_finished(RemovalStep::Reset) => {
            Some("reset, wipe not confirmed".to_owned())
        }
        None => None,
    }
}

/// Records a Warning Event for a machine that is released during its removal, because its status
/// disappears with the TalosMachine.
pub async fn let_go_unwiped(ctx: &Context, machine: &TalosMachine) {
    let name = machine.metadata.name.clone().unwrap_or_default();
    let uid = machine.uid().unwrap_or_default();
    let text = format!(
        "Ichor stopped managing {name} at {} (hardware UUID {}) during its removal: {}. \
         Check whether it is still an etcd member, and reset it with talosctl before you reuse it",
        machine.spec.address,
        machine
            .identity()
            .hardware_uuid
            .as_deref()
            .unwrap_or("unknown"),
        left_behind(machine).as_deref().unwrap_or("not wiped"),
    );
    let name = format!("ichor-let-go.{uid}");
    let event = warning(name, "LetGo", "NotWiped", &text);
    record(ctx, machine.object_ref(&()), event).await;
}

/// Records an Event for the current removal step, with the `Removal` condition's message.
pub async fn step(ctx: &Context, machine: &TalosMachine, reason: &str) {
    let Some(condition) = machine.condition(REMOVAL) else {
        return;
    };
    let uid = machine.uid().unwrap_or_default();
    let name = format!("ichor-{}.{uid}", reason.to_lowercase());
    let action = condition.reason.as_str();
    let event = normal(name, action, reason, &condition.message);
    record(ctx, machine.object_ref(&()), event).await;
}

/// Warns, once for each removal, of the Ceph pools that stay degraded.
pub async fn unfit_pools(ctx: &Context, machine: &TalosMachine, note: &str) {
    let uid = machine.uid().unwrap_or_default();
    let name = format!("ichor-pools.{uid}");
    let event = warning(name, "Remove", "TooFewStorageHosts", note);
    record(ctx, machine.object_ref(&()), event).await;
}

pub async fn joined(ctx: &Context, machine: &TalosMachine) {
    let uid = machine.uid().unwrap_or_default();
    let name = format!("ichor-joined.{uid}");
    let note = "the machine received its configuration and joined the cluster";
    let event = normal(name, "Join", "Joined", note);
    record(ctx, machine.object_ref(&()), event).await;
}

/// Records a failed or reverted configuration change.
pub async fn configuration_warning(
    ctx: &Context,
    machine: &TalosMachine,
    reason: &str,
    note: &str,
) {
    machine_warning(ctx, machine, ("Configure", reason), note).await;
}

/// Records a Warning Event with this action and reason.
pub async fn machine_warning(
    ctx: &Context,
    machine: &TalosMachine,
    (action, reason): (&str, &str),
    note: &str,
) {
    let uid = machine.uid().unwrap_or_default();
    let name = format!(
        "ichor-{}.{uid}.{}",
        reason.to_lowercase(),
        time::now().as_second()
    );
    let event = warning(name, action, reason, note);
    record(ctx, machine.object_ref(&()), event).await;
}

/// Reports a network trial without a path between pods, on `patch` or, if that is gone, on the machine.
pub async fn pod_network_not_checked(ctx: &Context, machine: &TalosMachine, patch: &str) {
    let patches = ctx.patches().unwrap_or_default();
    let stored = patches.iter().map(|parsed| &parsed.patch).find(|p| {
        p.metadata.namespace == machine.metadata.namespace
            && p.metadata.name.as_deref() == Some(patch)
    });
    let subject = stored.map_or_else(|| machine.object_ref(&()), |p| p.object_ref(&()));
    let key = Key::of(machine);
    let name = format!(
        "ichor-podnetwork.{}.{}.{}",
        subject.uid.as_deref().unwrap_or_default(),
        key.uid,
        time::now().as_second()
    );
    let note = format!(
        "the trial on {} does not check the pod network, because the machine was already unhealthy, or the agent had no connection between pods on that Node and another",
        key.name
    );
    let event = warning(name, "Configure", "PodNetworkNotChecked", &note);
    record(ctx, subject, event).await;
}

/// Warns that `operation` is about to stop the API server that the agent depends on.
pub async fn api_downtime(
    ctx: &Context,
    machine: &TalosMachine,
    operation: &TalosOperation,
    note: &str,
) {
    let uid = operation.uid().unwrap_or_default();
    let name = format!("ichor-downtime.{uid}");
    let action = operation.spec.operation().unwrap_or_default();
    let event = warning(name, action, "APIDowntime", note);
    record(ctx, machine.object_ref(&()), event).await;
}

/// Records a failed backup, or a change of where backups go.
pub async fn backup_warning(ctx: &Context, cluster: &TalosCluster, reason: &str, note: &str) {
    let uid = cluster.uid().unwrap_or_default();
    let name = format!("ichor-backup.{uid}.{}", time::now().as_microsecond());
    let event = warning(name, "Backup", reason, note);
    record(ctx, cluster.object_ref(&()), event).await;
}

pub async fn override_reverted(ctx: &Context, cluster: &TalosCluster, note: &str) {
    let uid = cluster.uid().unwrap_or_default();
    let name = format!("ichor-reverted.{uid}.{}", time::now().as_microsecond());
    let event = warning(name, "Sync", "OverrideReverted", note);
    record(ctx, cluster.object_ref(&()), event).await;
}

/// Names every deleted object, in as many Events as that takes.
pub async fn backups_pruned(ctx: &Context, cluster: &TalosCluster, keys: &[String]) {
    let uid = cluster.uid().unwrap_or_default();
    let longest = keys.iter().map(String::len).max().unwrap_or(0);
    let per_event = (ichor_api::common::NOTE - 64) / (longest + 2);
    for (index, keys) in keys.chunks(per_event.max(1)).enumerate() {
        let name = format!(
            "ichor-pruned.{uid}.{}.{index}",
            time::now().as_microsecond()
        );
        let note = format!("deleted because of spec.backup.keep: {}", keys.join(", "));
        let event = normal(name, "Backup", "BackupsPruned", &note);
        record(ctx, cluster.object_ref(&()), event).await;
    }
}

/// Warns that work is held after a possible etcd restore.
pub async fn restore_hold(ctx: &Context, cluster: &TalosCluster, token: &str) {
    let Some(condition) = cluster.condition(RESTORED) else {
        return;
    };
    let name = format!("ichor-restored.{token}");
    let reason = condition.reason.as_str();
    let event = warning(name, "Hold", reason, &condition.message);
    record(ctx, cluster.object_ref(&()), event).await;
}

/// Warns that the agent changes nothing in the cluster.
pub async fn unsupported_format(ctx: &Context, cluster: &TalosCluster, cause: &Unsupported) {
    let uid = cluster.uid().unwrap_or_default();
    let name = format!("ichor-format.{uid}.{}", cluster.format_version());
    let note = cause.to_string();
    let event = warning(name, "Migrate", "UnsupportedFormat", &note);
    record(ctx, cluster.object_ref(&()), event).await;
}

/// Records a new reason of the `UpToDate` condition.
pub async fn up_to_date(ctx: &Context, cluster: &TalosCluster, condition: &ichor_api::Condition) {
    let uid = cluster.uid().unwrap_or_default();
    let version = cluster.resource_version().unwrap_or_default();
    let name = format!("ichor-upgrade.{uid}.{version}");
    let of_type = if condition.reason.is_obstacle() {
        warning
    } else {
        normal
    };
    let reason = condition.reason.as_str();
    let event = of_type(name, "Upgrade", reason, &condition.message);
    record(ctx, cluster.object_ref(&()), event).await;
}

/// Warns that the agent proceeds with an operation whose override waives safety rules.
pub async fn override_used(ctx: &Context, operation: &TalosOperation, machine: &str) {
    let uid = operation.uid().unwrap_or_default();
    let action = operation.spec.operation().unwrap_or_default();
    let name = format!("ichor-override-used.{uid}");
    let note = format!(
        "{action} of {machine} proceeds with an override, which waives the protection of the last worker and of a sole control plane"
    );
    let event = warning(name, action, "OverrideUsed", &note);
    record(ctx, operation.object_ref(&()), event).await;
}

/// Records which machines a canceled rollout had finished.
pub async fn rollout_canceled(ctx: &Context, operation: &TalosOperation, note: &str) {
    let uid = operation.uid().unwrap_or_default();
    let name = format!("ichor-canceled.{uid}");
    let action = operation.spec.operation().unwrap_or_default();
    let event = normal(name, action, "RolloutCanceled", note);
    record(ctx, operation.object_ref(&()), event).await;
}

/// Warns that a rollout continues without `machine`, or without its workloads.
pub async fn rollout_warning(
    ctx: &Context,
    operation: &TalosOperation,
    machine: &str,
    reason: impl std::fmt::Display,
    note: &str,
) {
    let reason = &reason.to_string();
    let uid = operation.uid().unwrap_or_default();
    let name = format!("ichor-{}.{uid}.{machine}", reason.to_lowercase());
    let action = operation.spec.operation().unwrap_or_default();
    let event = warning(name, action, reason, note);
    record(ctx, operation.object_ref(&()), event).await;
}

/// Records the result of an operation as an Event on `machine`.
pub async fn operation_ended(
    ctx: &Context,
    machine: &TalosMachine,
    operation: &TalosOperation,
    phase: OperationPhase,
    message: &str,
) {
    let uid = operation.uid().unwrap_or_default();
    let name = format!("ichor-operation.{uid}.{}", machine.name_any());
    let action = operation.spec.operation().unwrap_or_default();
    let reason = format!("{action}{}", phase.as_str());
    let is_expected = phase == OperationPhase::Complete || operation.is_being_deleted();
    let of_type = if is_expected { normal } else { warning };
    let event = of_type(name, action, &reason, message);
    record(ctx, machine.object_ref(&()), event).await;
}

/// Records the end of a removal as an Event on the cluster, because the TalosMachine is deleted.
pub async fn ended(ctx: &Context, cluster: &TalosCluster, key: &Key) {
    let removals = cluster.status.as_ref().map(|s| &s.removals);
    let Some(removal) = removals.and_then(|all| all.iter().find(|r| r.uid == key.uid)) else {
        return;
    };
    let name = format!("ichor-removalfinished.{}", key.uid);
    let note = history::sentence(removal);
    let event = normal(name, RemovalStep::Finish.as_str(), "RemovalFinished", &note);
    record(ctx, cluster.object_ref(&()), event).await;
}

fn warning<'a>(name: String, action: &'a str, reason: &'a str, note: &'a str) -> NewEvent<'a> {
    NewEvent {
        name,
        type_: "Warning",
        action,
        reason,
        note,
    }
}

fn normal<'a>(name: String, action: &'a str, reason: &'a str, note: &'a str) -> NewEvent<'a> {
    NewEvent {
        type_: "Normal",
        ..warning(name, action, reason, note)
    }
}

async fn record(ctx: &Context, regarding: ObjectReference, event: NewEvent<'_>) {
    let writer = Writer {
        client: &ctx.client,
        component: "agent",
        instance: &ctx.instance.pod_name,
        field_manager: None,
    };
    if let Err(error) = writer.create(&event, &regarding, None, time::now()).await {
        tracing::warn!(error = %error, "failed to record an Event");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ichor_fake_kubernetes::objects::{self, typed};

    #[test]
    fn released_machine_reports_the_calls_that_were_sent() {
        let machine = |done: &[&str], intent: Option<&str>| -> TalosMachine {
            let steps: Vec<_> = done
                .iter()
                .map(|step| serde_json::json!({"name": step, "startedAt": "2026-01-01T00:00:00Z", "finishedAt": "2026-01-01T00:00:00Z"}))
                .collect();
            let intent = intent.map(|step| {
                serde_json::json!({
                    "step": step, "operation": "o", "instance": "i",
                    "deadline": "2026-01-01T00:00:00Z", "deadlineSeconds": 1, "leaseTransitions": 1,
                })
            });
            let status = serde_json::json!({"removal": {"steps": steps}, "intent": intent});
            let fields = serde_json::json!({"metadata": {"deletionTimestamp": objects::CREATED}, "status": status});
            typed(objects::machine("cp-1", "controlplane", 1), fields)
        };
        let said = |done: &[&str], intent| left_behind(&machine(done, intent)).unwrap_or_default();
        assert_eq!(said(&["Drain"], None), "");
        assert_eq!(
            said(&["Drain", "LeaveEtcd"], None),
            "out of etcd, not wiped"
        );
        assert!(said(&["Drain"], Some("LeaveEtcd")).starts_with("LeaveEtcd was sent"));
        let both = said(&["Drain", "LeaveEtcd"], Some("Reset"));
        assert!(
            both.contains("out of etcd") && both.contains("Reset was sent"),
            "{both}"
        );
        assert_eq!(said(&["Drain", "Reset"], None), "reset, wipe not confirmed");
        assert_eq!(said(&["Drain", "LeaveEtcd", "Reset", "Confirm"], None), "");
    }
}
