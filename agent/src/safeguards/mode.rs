//! Enforces `spec.mode`.
//!
//! The cluster lock, every Talos call under it, image pulls and the Node writes that need no lock
//! all pass [`admit`]. In `Observe` mode it admits only work that has begun, and nothing at all once
//! the condition `Observing` is True. The cluster controller sets that condition while it holds the
//! cluster's barrier, so no admitted change can follow it.

use ichor_api::TalosOperation;
use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason, JOINING, JoiningReason};
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::obstacle::Obstacle;
use ichor_api::restore::HeldWorkKind;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_machine_config::boot::is_reverting;
use ichor_machine_config::on_record;
use kube::ResourceExt as _;
use tokio::sync::OwnedRwLockReadGuard;

use super::restore::{self, Hold};
use crate::runtime::context::Context;
use crate::status::overwrite::overwritten;

/// Whether a change belongs to work that is already under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    New,
    /// The change brings a machine to a safe state.
    Begun,
}

impl Work {
    /// The kind of a change to `machine`. An upgrade that has run the installer also boots the image.
    pub fn on(machine: &TalosMachine) -> Self {
        // A join reports `Sending` as soon as it has the lock.
        let is_unsent = machine.intent().is_none()
            && machine
                .condition(JOINING)
                .is_some_and(|c| c.reason == JoiningReason::Sending);
        if (unfinished(machine).is_some() && !is_unsent) || machine.pending_installation().is_some()
        {
            Self::Begun
        } else {
            Self::New
        }
    }
}

/// The work that the agent must finish on `machine`, according to the machine's own status.
pub fn unfinished(machine: &TalosMachine) -> Option<&'static str> {
    let entries = on_record(machine);
    let is_open = entries.iter().any(ConfigurationEntry::is_open);
    let applied = machine.condition(CONFIG_APPLIED);
    // With these reasons, the agent has stopped waiting for the open entries.
    let is_given_up = match applied.and_then(|c| ConfigurationReason::of(c.reason)) {
        Some(ConfigurationReason::NotWell) => true,
        Some(ConfigurationReason::ObserveMode) => {
            entries.iter().all(|own| own.state != EntryState::Tried)
        }
        _ => false,
    };
    Some(if !machine.has_finalizer() {
        return None;
    } else if machine.is_past_return() {
        "removal"
    } else if machine.is(JOINING) {
        "join"
    } else if is_reverting(machine) {
        "configuration revert"
    } else if (is_open && !machine.awaits_trial() && !is_given_up) || overwritten(machine).is_some()
    {
        "configuration change"
    } else if machine.intent().is_some()
        || (machine.handover().is_some() && !machine.is_being_deleted())
    {
        "Talos request"
    } else {
        return None;
    })
}

/// Keeps the condition `Observing` from becoming True. Hold it until the change has ended, or is
/// visible in the cluster lock or in a status.
#[must_use]
pub struct Admitted {
    _barrier: OwnedRwLockReadGuard<()>,
}

/// Admits a change to a machine or a Node of the named cluster.
pub(crate) async fn admit(
    ctx: &Context,
    namespace: &str,
    name: &str,
    work: Work,
) -> Result<Admitted, Hold> {
    Ok(Box::pin(read(ctx, namespace, name, work)).await?.0)
}

/// Like [`admit`], for a change that an etcd restore also holds.
pub(crate) async fn admit_disruption(
    ctx: &Context,
    namespace: &str,
    name: &str,
    work: Work,
) -> Result<Admitted, Hold> {
    let (admitted, cluster) = Box::pin(read(ctx, namespace, name, work)).await?;
    Box::pin(restore::check_cluster(ctx, cluster.as_deref())).await?;
    Ok(admitted)
}

/// Refuses the work that `status.migrationHold` of `cluster` lists.
pub(crate) fn check_migration(
    cluster: &TalosCluster,
    kind: HeldWorkKind,
    name: &str,
) -> Result<(), Hold> {
    if cluster.holds_after_migration(kind, name) {
        return Err(Hold::IchorUpgraded);
    }
    Ok(())
}

async fn read(
    ctx: &Context,
    namespace: &str,
    name: &str,
    work: Work,
) -> Result<(Admitted, Option<Box<TalosCluster>>), Hold> {
    // Taken before the read, so that the controller either waits for this change or is seen by it.
    let barrier = ctx.barrier(namespace, name).read_owned().await;
    let cluster = ctx.reader.get::<TalosCluster>(namespace, name).await?;
    if let Some(cluster) = &cluster {
        let is_idle = cluster.is_at_rest();
        if cluster.is_observed() && (is_idle || work == Work::New) {
            return Err(Hold::Observed(ichor_rules::mode::cause(cluster)));
        }
        if is_idle {
            return Err(Hold::LeavingObserve);
        }
    }
    Ok((Admitted { _barrier: barrier }, cluster.map(Box::new)))
}

/// Why `operation` starts no machine, if the operation is held after a migration.
pub fn after_migration(cluster: &TalosCluster, operation: &TalosOperation) -> Option<Obstacle> {
    let hold = check_migration(cluster, HeldWorkKind::Operation, &operation.name_any());
    hold.err().map(Obstacle::from)
}
