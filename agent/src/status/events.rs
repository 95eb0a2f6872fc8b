//! Records the agent's Kubernetes Events (events.k8s.io/v1).

use ichor_api::conditions::{REMOVAL, RESTORED, RemovalStep};
use ichor_api::operation::OperationPhase;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_k8s::event::{NewEvent, Writer};
use k8s_openapi::api::core::v1::ObjectReference;
use kube::Resource as _;

use crate::error::Unsupported;
use crate::runtime::context::Context;
use crate::runtime::key::Key;
use crate::runtime::time;
use crate::status::history;

/// Records one Warning Event about the Namespace. It is stored in `default`, because a terminating
/// namespace deletes its own Events.
pub async fn namespace_let_go(ctx: &Context, machine: &TalosMachine, machines: &[TalosMachine]) {
    let namespace = machine.metadata.namespace.clone().unwrap_or_default();
    let names: Vec<String> = machines
        .iter()
        .map(|m| {
            let name = m.metadata.name.clone().unwrap_or_default();
            left_behind(m).map_or_else(|| name.clone(), |how| format!("{name} ({how})"))
        })
        .collect();
    let text = format!(
        "namespace {namespace} is terminating, so Ichor stops managing these machines without draining or wiping them: {}",
        names.join(", ")
    );
    let event = NewEvent {
        // A fixed name gives one Event per namespace, whichever machine records it first.
        name: format!("{namespace}.ichor-let-go"),
        type_: "Warning",
        action: "LetGo",
        reason: "NamespaceTerminating",
        note: &text,
    };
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
    let uid = machine.metadata.uid.clone().unwrap_or_default();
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
    let event = NewEvent {
        name: format!("ichor-let-go.{uid}"),
        type_: "Warning",
        action: "LetGo",
        reason: "NotWiped",
        note: &text,
    };
    record(ctx, machine.object_ref(&()), event).await;
}

/// Records an Event for the current removal step, with the `Removal` condition's message.
pub async fn step(ctx: &Context, machine: &TalosMachine, reason: &str) {
    let Some(condition) = machine.condition(REMOVAL) else {
        return;
    };
    let uid = machine.metadata.uid.as_deref().unwrap_or_default();
    let event = NewEvent {
        name: format!("ichor-{}.{uid}", reason.to_lowercase()),
        type_: "Normal",
        action: condition.reason.as_str(),
        reason,
        note: &condition.message,
    };
    record(ctx, machine.object_ref(&()), event).await;
}

/// Warns, once for each removal, of the Ceph pools that stay degraded.
pub async fn unfit_pools(ctx: &Context, machine: &TalosMachine, note: &str) {
    let uid = machine.metadata.uid.as_deref().unwrap_or_default();
    let event = NewEvent {
        name: format!("ichor-pools.{uid}"),
        type_: "Warning",
        action: "Remove",
        reason: "TooFewStorageHosts",
        note,
    };
    record(ctx, machine.object_ref(&()), event).await;
}

pub async fn joined(ctx: &Context, machine: &TalosMachine) {
    let uid = machine.metadata.uid.as_deref().unwrap_or_default();
    let event = NewEvent {
        name: format!("ichor-joined.{uid}"),
        type_: "Normal",
        action: "Join",
        reason: "Joined",
        note: "the machine received its configuration and joined the cluster",
    };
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
    let uid = machine.metadata.uid.as_deref().unwrap_or_default();
    let event = NewEvent {
        name: format!(
            "ichor-{}.{uid}.{}",
            reason.to_lowercase(),
            time::now().as_second()
        ),
        type_: "Warning",
        action,
        reason,
        note,
    };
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
    let event = NewEvent {
        name: format!(
            "ichor-podnetwork.{}.{}.{}",
            subject.uid.as_deref().unwrap_or_default(),
            key.uid,
            time::now().as_second()
        ),
        type_: "Warning",
        action: "Configure",
        reason: "PodNetworkNotChecked",
        note: &format!(
            "the trial on {} does not check the pod network, because the machine was already unhealthy, or the agent had no connection between pods on that Node and another",
            key.name
        ),
    };
    record(ctx, subject, event).await;
}

/// Warns that `operation` is about to stop the API server that the agent depends on.
pub async fn api_downtime(
    ctx: &Context,
    machine: &TalosMachine,
    operation: &TalosOperation,
    note: &str,
) {
    let uid = operation.metadata.uid.as_deref().unwrap_or_default();
    let event = NewEvent {
        name: format!("ichor-downtime.{uid}"),
        type_: "Warning",
        action: operation.spec.operation().unwrap_or_default(),
        reason: "APIDowntime",
        note,
    };
    record(ctx, machine.object_ref(&()), event).await;
}

/// Records a failed backup, or a change of where backups go.
pub async fn backup_warning(ctx: &Context, cluster: &TalosCluster, reason: &str, note: &str) {
    let uid = cluster.metadata.uid.as_deref().unwrap_or_default();
    let event = NewEvent {
        name: format!("ichor-backup.{uid}.{}", time::now().as_microsecond()),
        type_: "Warning",
        action: "Backup",
        reason,
        note,
    };
    record(ctx, cluster.object_ref(&()), event).await;
}

pub async fn override_reverted(ctx: &Context, cluster: &TalosCluster, note: &str) {
    let uid = cluster.metadata.uid.as_deref().unwrap_or_default();
    let event = NewEvent {
        name: format!("ichor-reverted.{uid}.{}", time::now().as_microsecond()),
        type_: "Warning",
        action: "Sync",
        reason: "OverrideReverted",
        note,
    };
    record(ctx, cluster.object_ref(&()), event).await;
}

/// Names every deleted object, in as many Events as that takes.
pub async fn backups_pruned(ctx: &Context, cluster: &TalosCluster, keys: &[String]) {
    let uid = cluster.metadata.uid.as_deref().unwrap_or_default();
    let longest = keys.iter().map(String::len).max().unwrap_or(0);
    let per_event = (ichor_api::common::NOTE - 64) / (longest + 2);
    for (index, keys) in keys.chunks(per_event.max(1)).enumerate() {
        let event = NewEvent {
            name: format!(
                "ichor-pruned.{uid}.{}.{index}",
                time::now().as_microsecond()
            ),
            type_: "Normal",
            action: "Backup",
            reason: "BackupsPruned",
            note: &format!("deleted because of spec.backup.keep: {}", keys.join(", ")),
        };
        record(ctx, cluster.object_ref(&()), event).await;
    }
}

/// Warns that work is held after a possible etcd restore.
pub async fn restore_hold(ctx: &Context, cluster: &TalosCluster, token: &str) {
    let Some(condition) = cluster.condition(RESTORED) else {
        return;
    };
    let event = NewEvent {
        name: format!("ichor-restored.{token}"),
        type_: "Warning",
        action: "Hold",
        reason: condition.reason.as_str(),
        note: &condition.message,
    };
    record(ctx, cluster.object_ref(&()), event).await;
}

/// Warns that the agent changes nothing in the cluster.
pub async fn unsupported_format(ctx: &Context, cluster: &TalosCluster, cause: &Unsupported) {
    let uid = cluster.metadata.uid.as_deref().unwrap_or_default();
    let event = NewEvent {
        name: format!("ichor-format.{uid}.{}", cluster.format_version()),
        type_: "Warning",
        action: "Migrate",
        reason: "UnsupportedFormat",
        note: &cause.to_string(),
    };
    record(ctx, cluster.object_ref(&()), event).await;
}

/// Records a new reason of the `UpToDate` condition.
pub async fn up_to_date(ctx: &Context, cluster: &TalosCluster, condition: &ichor_api::Condition) {
    let uid = cluster.metadata.uid.as_deref().unwrap_or_default();
    let version = cluster
        .metadata
        .resource_version
        .as_deref()
        .unwrap_or_default();
    let event = NewEvent {
        name: format!("ichor-upgrade.{uid}.{version}"),
        type_: if condition.reason.is_obstacle() {
            "Warning"
        } else {
            "Normal"
        },
        action: "Upgrade",
        reason: condition.reason.as_str(),
        note: &condition.message,
    };
    record(ctx, cluster.object_ref(&()), event).await;
}

/// Warns that the agent proceeds with an operation whose override waives safety rules.
pub async fn override_used(ctx: &Context, operation: &TalosOperation, machine: &str) {
    let uid = operation.metadata.uid.as_deref().unwrap_or_default();
    let action = operation.spec.operation().unwrap_or_default();
    let event = NewEvent {
        name: format!("ichor-override-used.{uid}"),
        type_: "Warning",
        action,
        reason: "OverrideUsed",
        note: &format!(
            "{action} of {machine} proceeds with an override, which waives the protection of the last worker and of a sole control plane"
        ),
    };
    record(ctx, operation.object_ref(&()), event).await;
}

/// Records which machines a canceled rollout had finished.
pub async fn rollout_canceled(ctx: &Context, operation: &TalosOperation, note: &str) {
    let uid = operation.metadata.uid.as_deref().unwrap_or_default();
    let event = NewEvent {
        name: format!("ichor-canceled.{uid}"),
        type_: "Normal",
        action: operation.spec.operation().unwrap_or_default(),
        reason: "RolloutCanceled",
        note,
    };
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
    let uid = operation.metadata.uid.as_deref().unwrap_or_default();
    let event = NewEvent {
        name: format!("ichor-{}.{uid}.{machine}", reason.to_lowercase()),
        type_: "Warning",
        action: operation.spec.operation().unwrap_or_default(),
        reason,
        note,
    };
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
    let uid = operation.metadata.uid.as_deref().unwrap_or_default();
    let name = machine.metadata.name.as_deref().unwrap_or_default();
    let word = operation.spec.operation().unwrap_or_default();
    let well = phase == OperationPhase::Complete;
    let event = NewEvent {
        name: format!("ichor-operation.{uid}.{name}"),
        type_: if well || operation.is_being_deleted() {
            "Normal"
        } else {
            "Warning"
        },
        action: word,
        reason: &format!("{word}{}", phase.as_str()),
        note: message,
    };
    record(ctx, machine.object_ref(&()), event).await;
}

/// Records the end of a removal as an Event on the cluster, because the TalosMachine is deleted.
pub async fn ended(ctx: &Context, cluster: &TalosCluster, key: &Key) {
    let removals = cluster.status.as_ref().map(|s| &s.removals);
    let Some(removal) = removals.and_then(|all| all.iter().find(|r| r.uid == key.uid)) else {
        return;
    };
    let event = NewEvent {
        name: format!("ichor-removalfinished.{}", key.uid),
        type_: "Normal",
        action: RemovalStep::Finish.as_str(),
        reason: "RemovalFinished",
        note: &history::sentence(removal),
    };
    record(ctx, cluster.object_ref(&()), event).await;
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
