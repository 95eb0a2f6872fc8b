//! Takes a verified backup before the first machine of a minor upgrade, and again before its last
//! control plane. Each backup is a TalosOperation, so the gate keeps nothing in memory.
//!
//! A backup is requested only after the next machine has passed its other checks, so a blocked upgrade takes none.

use std::time::Duration;

use ichor_api::conditions::RolloutReason::{BackingUp, BackupUnavailable};
use ichor_api::kubernetes::KubernetesStep;
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::{EtcdSnapshotOperation, OperationPhase};
use ichor_api::upgrade::UpgradeRequest;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_rollout::stored::name_of;
use ichor_upgrade::{Installer, Version, check_backup, running};
use kube::{Api, ResourceExt as _};

use crate::error::PassError;
use crate::rollout::progress;
use crate::runtime::context::Context;
use crate::runtime::deletion::delete_by_uid;
use crate::runtime::time::elapsed;
use crate::status::activity::operations;
use ichor_rules::membership::may_be_member;

/// An older backup is taken again, for example in the next maintenance window.
const FRESH: Duration = Duration::from_hours(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Before {
    FirstMachine,
    LastControlPlane,
}

/// Whether `machine` may start. A backup is requested only once the machine `is_ready`, which means
/// that it has passed all other checks. Otherwise a blocked upgrade would take one every hour.
pub async fn backup_gate(
    ctx: &Context,
    cluster: &TalosCluster,
    operation: &TalosOperation,
    machine: &str,
    is_ready: bool,
) -> Result<(), Obstacle> {
    if operation.spec.upgrade.is_none() || !cluster.requires_upgrade_backup() {
        return Ok(());
    }
    let machines = ctx.watched_in(cluster);
    let machines: Vec<&TalosMachine> = machines.iter().map(AsRef::as_ref).collect();
    let Some(before) = required(operation, &machines, machine) else {
        return Ok(());
    };
    let unavailable = |message| Obstacle::new(BackupUnavailable, message);
    check_backup(cluster).map_err(|blocker| unavailable(blocker.message))?;
    match Box::pin(request(ctx, cluster, operation, before, is_ready)).await {
        Ok(closed) => closed.map_or(Ok(()), Err),
        Err(error) => Err(unavailable(format!(
            "failed to request the etcd backup; retrying: {error}"
        ))),
    }
}

/// The backup that must precede `machine`. An unknown version counts as a new minor version.
fn required(
    operation: &TalosOperation,
    machines: &[&TalosMachine],
    machine: &str,
) -> Option<Before> {
    let request = operation.upgrade_request()?;
    let to: Option<Version> = match request {
        UpgradeRequest::Rollback => return None,
        UpgradeRequest::Kubernetes(_)
            if operation.kubernetes_step() != KubernetesStep::ApiServer =>
        {
            return None;
        }
        UpgradeRequest::Talos(to) | UpgradeRequest::Kubernetes(to) => to.parse().ok(),
        UpgradeRequest::Image(image) => Installer::parse(image).version,
    };
    let is_done = |name: &str| operation.entry(name).is_some_and(progress::is_done);
    let is_behind = |m: &TalosMachine| {
        let versions = running::version(m, request.component()).zip(to.as_ref());
        !is_done(&m.name_any()) && versions.is_none_or(|(from, to)| from.minor() < to.minor())
    };
    let control_planes = machines
        .iter()
        .filter(|m| m.is_control_plane() && may_be_member(m) && is_behind(m));
    if control_planes.map(|m| m.name_any()).eq([machine]) {
        return Some(Before::LastControlPlane);
    }
    let entries = operation.entries();
    let find = |name: &str| machines.iter().find(|m| name_of(m) == name);
    let is_control_plane = |name: &str| find(name).is_some_and(|m| m.is_control_plane());
    // The repair of a worker needs no backup, so it does not replace the first control plane's.
    let is_first = entries
        .iter()
        .filter(|e| is_control_plane(&e.name) || !is_control_plane(machine))
        .all(|e| e.boot_id.is_none() && !is_done(&e.name));
    let mut listed = entries.iter().map(|e| find(&e.name));
    (is_first && listed.any(|m| m.is_none_or(|m| is_behind(m)))).then_some(Before::FirstMachine)
}

/// Requests the backup if necessary. Returns `None` once a recent one has been verified.
async fn request(
    ctx: &Context,
    cluster: &TalosCluster,
    operation: &TalosOperation,
    before: Before,
    is_ready: bool,
) -> Result<Option<Obstacle>, PassError> {
    let (key, subject) = match before {
        Before::FirstMachine => ("first", "first machine"),
        Before::LastControlPlane => ("last", "last control plane"),
    };
    let mark = format!("backup-{key}-{}", operation.uid().unwrap_or_default());
    let namespace = cluster.namespace().unwrap_or_default();
    let mut backups = operations(ctx, &namespace, &cluster.name_any()).await?;
    backups.retain(|backup| backup.annotation(names::AUTOMATIC) == Some(&mark));
    let age = |backup: &TalosOperation| backup.status.as_ref()?.finished_at.as_ref().map(elapsed);
    // An unfinished one sorts first, then the newest.
    backups.sort_by_cached_key(age);
    let is_within = |backup: &TalosOperation, limit| age(backup).is_none_or(|age| age < limit);
    if backups
        .iter()
        .any(|b| b.phase() == OperationPhase::Complete && is_within(b, FRESH))
    {
        return Ok(None);
    }
    if !backups
        .iter()
        .any(|b| is_within(b, ctx.settings.retry * 10))
    {
        if !is_ready {
            return Ok(None);
        }
        let uids = backups.iter().filter_map(TalosOperation::uid).collect();
        let mut backup = super::marked(cluster, "upgrade-backup", &mark, uids);
        backup.spec.etcd_snapshot = Some(EtcdSnapshotOperation::default());
        super::create(ctx, &backup).await?;
        // Attempts must not pile up while the bucket is unreachable.
        let api: Api<TalosOperation> = Api::namespaced(ctx.client.clone(), &namespace);
        for old in backups.iter().skip(1) {
            api.delete(&old.name_any(), &delete_by_uid(old.uid()))
                .await?;
        }
    }
    let failed = backups
        .iter()
        .find(|b| b.phase().is_over())
        .filter(|b| b.phase() == OperationPhase::Failed);
    let Some(status) = failed.and_then(|backup| backup.status.as_ref()) else {
        let message = format!("taking an etcd backup before the {subject}");
        return Ok(Some(Obstacle::new(BackingUp, message)));
    };
    let cause = &status.message;
    let message = format!("the etcd backup before the {subject} failed (retrying): {cause}");
    Ok(Some(Obstacle::new(BackupUnavailable, message)))
}

#[cfg(test)]
mod tests {
    use ichor_fake_kubernetes::objects::{self, typed};
    use serde_json::{Value, json};

    use super::Before::{FirstMachine, LastControlPlane};
    use super::*;

    /// The backup before each of `names`. The machines' status never catches up, as in a stale cache.
    fn backups(upgrade: &Value, step: &str, names: &[&str]) -> Vec<Option<Before>> {
        let machine = |name: &&str| {
            let role = if name.starts_with("cp") {
                "controlplane"
            } else {
                "worker"
            };
            let fields =
                json!({"status": {"talosVersion": "v1.13.9", "kubernetesVersion": "v1.36.3"}});
            typed(objects::machine(name, role, 1), fields)
        };
        let machines: Vec<TalosMachine> = names.iter().map(machine).collect();
        let entries: Vec<_> = names
            .iter()
            .map(|name| json!({"name": name, "phase": "Pending"}))
            .collect();
        let mut operation: TalosOperation = serde_json::from_value(json!({
            "metadata": {}, "spec": {"clusterRef": {"name": "demo"}, "upgrade": upgrade},
            "status": {"machines": entries, "kubernetes": {"step": step, "from": "v1.36.3"}},
        }))
        .unwrap();
        let mut found = Vec::new();
        for (index, name) in names.iter().enumerate() {
            found.push(required(&operation, &Vec::from_iter(&machines), name));
            operation.status.as_mut().unwrap().machines[index].phase = OperationPhase::Complete;
        }
        found
    }

    #[test]
    fn only_a_minor_upgrade_is_backed_up_first_and_before_its_last_control_plane() {
        let names = ["cp-1", "cp-2", "cp-3", "w-1"];
        let twice = [Some(FirstMachine), None, Some(LastControlPlane), None];
        for (upgrade, step, expected) in [
            (json!({"talos": "v1.14.1"}), "Preflight", twice),
            (
                json!({"image": "example.com/installer:nightly"}),
                "Preflight",
                twice,
            ),
            (json!({"kubernetes": "v1.37.0"}), "APIServer", twice),
            (json!({"kubernetes": "v1.37.0"}), "Kubelet", [None; 4]),
            (json!({"kubernetes": "v1.36.4"}), "APIServer", [None; 4]),
            (json!({"talos": "v1.13.10"}), "Preflight", [None; 4]),
        ] {
            assert_eq!(
                backups(&upgrade, step, &names),
                expected,
                "{upgrade} {step}"
            );
        }
        assert_eq!(
            backups(&json!({"talos": "v1.14.1"}), "Preflight", &["cp-1", "w-1"]),
            [Some(LastControlPlane), None]
        );
        assert_eq!(
            backups(
                &json!({"talos": "v1.14.1"}),
                "Preflight",
                &["w-1", "cp-1", "cp-2"]
            )[1],
            Some(FirstMachine)
        );
    }
}
