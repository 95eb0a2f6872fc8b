//! Deletes finished operations after their retention period.
//!
//! These operations are kept for longer, and checked again once a day:
//!
//! - One that Argo CD or Flux manages, or whose GitOps ownership cannot be read.
//! - A named one with Argo CD's tracking annotation, Flux's labels, a Helm release or an owner reference.
//! - A failed automatic upgrade to the current target, and the backups of a running upgrade.
//! - One whose Talos call, installation, reset or configuration revert is unresolved.

use std::time::Duration;

use ichor_api::operation::OperationPhase;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_gitops::TrackingDecision;
use ichor_gitops::tracking::{Subject, track};
use kube::ResourceExt as _;
use kube::api::{DeleteParams, Preconditions};

use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::errors::is_not_found;
use crate::runtime::requests::api_of;
use crate::runtime::time::elapsed;

/// How often an expired operation that must be kept is checked again.
const RECHECK: Duration = Duration::from_hours(24);
const HELM_RELEASE: &str = "meta.helm.sh/release-name";

/// Deletes a finished operation if it has expired, or returns when to check it again.
pub(super) async fn expire(
    ctx: &Context,
    operation: &TalosOperation,
) -> Result<Option<Duration>, PassError> {
    let meta = &operation.metadata;
    let status = operation.status.as_ref();
    let ended = status.and_then(|s| s.finished_at.as_ref());
    let Some(ended) = ended.or(meta.creation_timestamp.as_ref()) else {
        return Ok(None);
    };
    if meta.generate_name.is_none() && !ctx.settings.delete_named_operations {
        return Ok(None);
    }
    let left = ctx.settings.keep_operations.saturating_sub(elapsed(ended));
    if !left.is_zero() {
        return Ok(Some(left));
    }
    if may_be_recreated(ctx, operation).await || is_needed(ctx, operation).await? {
        return Ok(Some(RECHECK));
    }
    let api = api_of(&ctx.client, operation);
    // The cached operation may lack the labels of a new owner.
    let params = DeleteParams::default().preconditions(Preconditions {
        uid: meta.uid.clone(),
        resource_version: meta.resource_version.clone(),
    });
    match api.delete(&operation.name_any(), &params).await {
        Err(error) if !is_not_found(&error) => Err(error.into()),
        _ => Ok(None),
    }
}

/// Whether another tool may create the operation again after its deletion, which would run it again.
async fn may_be_recreated(ctx: &Context, operation: &TalosOperation) -> bool {
    let subject = Subject::of(operation);
    let has_owner = subject.is_marked()
        || operation.annotation(HELM_RELEASE).is_some()
        || !operation.owner_references().is_empty();
    if has_owner && operation.metadata.generate_name.is_none() {
        return true;
    }
    match track(&ctx.reader, &subject, &ctx.instance.argocd_namespace).await {
        TrackingDecision::Known(tracking) => tracking.is_managed(),
        TrackingDecision::CannotTell(error) => {
            tracing::warn!(
                operation = subject.name,
                %error,
                "keeping the finished operation, because its GitOps ownership is unknown"
            );
            true
        }
    }
}

/// Whether other state depends on the operation. A finished operation gains no new dependents, so a
/// stale cache can only delay its deletion.
async fn is_needed(ctx: &Context, operation: &TalosOperation) -> Result<bool, PassError> {
    let namespace = operation.namespace().unwrap_or_default();
    let name = &operation.spec.cluster_ref.name;
    let cluster: Option<TalosCluster> = ctx.reader.get(&namespace, name).await?;
    let others = ctx.watched_operations(&namespace, name);
    if cluster.is_some_and(|cluster| cluster_needs(&cluster, operation))
        || others.iter().any(|other| parent_needs(other, operation))
    {
        return Ok(true);
    }
    let cached = ctx.watched_of(&namespace, name);
    if cached.is_empty() {
        // The cache may not have been filled yet.
        let machines = ctx.reader.machines_of(&namespace, name).await?;
        return Ok(machines.iter().any(|m| machine_needs(m, operation)));
    }
    Ok(cached.iter().any(|m| machine_needs(m, operation)))
}

/// Deleting a failed upgrade retries it, and an upgrade whose end is not recorded counts as canceled.
fn cluster_needs(cluster: &TalosCluster, operation: &TalosOperation) -> bool {
    let is_current = operation
        .planned_for()
        .is_some_and(|(component, id)| id == cluster.target_id(component));
    let uid = operation.uid().unwrap_or_default();
    let is_unrecorded = cluster.upgrade_status().is_some_and(|status| {
        let mut records = status.history.iter();
        records.any(|record| record.uid == uid && record.outcome.is_none())
    });
    (is_current && operation.phase() == OperationPhase::Failed) || is_unrecorded
}

/// The mark of an upgrade's backup ends with the upgrade's UID.
fn parent_needs(parent: &TalosOperation, operation: &TalosOperation) -> bool {
    let (mark, uid) = (operation.annotation(names::AUTOMATIC), &parent.metadata.uid);
    let is_child = mark
        .zip(uid.as_deref())
        .is_some_and(|(mark, uid)| mark.ends_with(uid));
    is_child && !parent.phase().is_over()
}

/// Whether the operation's call, installation, reset or revert on `machine` is unresolved.
fn machine_needs(machine: &TalosMachine, operation: &TalosOperation) -> bool {
    let (name, uid) = (operation.name_any(), operation.uid().unwrap_or_default());
    let caller = machine
        .intent()
        .and_then(|intent| ichor_lock::Operation::parse(&intent.operation, ""));
    let installation = machine.pending_installation();
    caller.is_some_and(|caller| caller.uid == uid)
        || installation.is_some_and(|installation| installation.operation_uid == uid)
        || machine.reset().is_some_and(|reset| reset.operation == name)
        || machine
            .boot_failure()
            .is_some_and(|failure| !failure.reverted && failure.operation.as_ref() == Some(&name))
}

#[cfg(test)]
mod tests {
    use ichor_api::upgrade::Component;
    use serde_json::{Value, json};

    use super::*;

    fn operation(uid: &str, mark: &str, phase: &str) -> TalosOperation {
        serde_json::from_value(json!({
            "metadata": {"name": "op", "uid": uid, "annotations": {names::AUTOMATIC: mark}},
            "spec": {"clusterRef": {"name": "demo"}},
            "status": {"phase": phase},
        }))
        .unwrap()
    }

    #[test]
    fn a_failed_upgrade_is_needed_until_the_target_changes() {
        let spec = json!({"controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": {"name": "talos"}}});
        let cluster = TalosCluster::new("demo", serde_json::from_value(spec).unwrap());
        let current = cluster.target_id(Component::Talos);
        for (mark, phase, expected) in [
            (current.as_str(), "Failed", true),
            (current.as_str(), "Complete", false),
            ("talos-earlier", "Failed", false),
        ] {
            let operation = operation("u1", mark, phase);
            assert_eq!(cluster_needs(&cluster, &operation), expected, "{mark}");
        }
    }

    #[test]
    fn a_backup_is_needed_while_its_upgrade_runs() {
        let backup = operation("u1", "backup-first-u2", "Complete");
        assert!(parent_needs(&operation("u2", "", "Running"), &backup));
        assert!(!parent_needs(&operation("u2", "", "Complete"), &backup));
        assert!(!parent_needs(&operation("u3", "", "Running"), &backup));
    }

    #[test]
    fn an_operation_is_needed_while_its_call_or_reset_is_unresolved() {
        let needs = |status: Value| {
            let machine = serde_json::from_value(json!({
                "metadata": {"name": "m"},
                "spec": {"clusterRef": {"name": "demo"}, "role": "worker", "address": "192.0.2.1"},
                "status": status,
            }));
            machine_needs(&machine.unwrap(), &operation("u1", "", "Failed"))
        };
        let intent = |uid: &str| {
            json!({"intent": {
                "step": "Reboot", "operation": format!("reboot/TalosOperation/op/{uid}"),
                "instance": "pod", "deadline": "2026-01-01T00:00:00Z",
            }})
        };
        assert!(needs(intent("u1")));
        assert!(!needs(intent("u2")));
        assert!(needs(
            json!({"reset": {"operation": "op", "requestedBy": "alice"}})
        ));
    }
}
