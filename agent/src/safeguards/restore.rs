//! Detects an etcd restore and holds pending work until an administrator confirms it.
//!
//! A restore brings back requests that were canceled or completed after the snapshot. The
//! TalosCluster's status records the raft index and the control planes' boot IDs, and the snapshot
//! carries that record. Always read the record before the machines: a record that is newer than
//! the evidence would look like a restore.
//!
//! The comparison runs every 30 seconds, before the agent takes the cluster lock, and before each Talos call that
//! changes a machine. A discarded etcd cluster is recognized by two of its member IDs.

mod decide;
mod evidence;
#[cfg(test)]
mod tests;

use ichor_api::conditions::{BlockedReason, RESTORED};
use ichor_api::migration::HOLD_CAUSE;
use ichor_api::obstacle::Obstacle;
use ichor_api::{TalosCluster, TalosOperation};
use ichor_k8s::reader::ReadError;
use kube::ResourceExt as _;

pub(crate) use self::decide::{Assessment, is_left_behind, note_discarded, update};
pub(crate) use self::evidence::assess;
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::status::write;

/// Why disruptive work must not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Hold {
    /// The message of the `Restored` condition.
    #[error("{0}")]
    Recorded(String),
    /// The message of the `Ready` condition.
    #[error("{0}")]
    MultipleClusters(String),
    /// `spec.mode` is `Observe`.
    #[error("{0}")]
    Observed(String),
    #[error("waiting for the agent to leave Observe mode")]
    LeavingObserve,
    #[error("checking whether etcd was restored: {0}")]
    Suspected(decide::Suspicion),
    #[error("cannot check whether etcd was restored: {0}")]
    Unreadable(#[from] ReadError),
    #[error("waiting for a resume of the TalosCluster, because {HOLD_CAUSE}")]
    IchorUpgraded,
}

impl From<Hold> for Obstacle {
    fn from(hold: Hold) -> Self {
        Self::new(hold.reason(), hold.to_string())
    }
}

impl Hold {
    pub(crate) fn reason(&self) -> BlockedReason {
        match self {
            Self::Recorded(_) | Self::Suspected(_) => BlockedReason::Restored,
            Self::MultipleClusters(_) => BlockedReason::MultipleEtcdClusters,
            Self::Observed(_) | Self::LeavingObserve => BlockedReason::ObserveMode,
            Self::IchorUpgraded => BlockedReason::IchorUpgraded,
            // As for any other read that fails while the lock is taken.
            Self::Unreadable(_) => BlockedReason::ClusterLockHeld,
        }
    }
}

/// Checks the named cluster. Changes to machines use [`super::mode::admit_disruption`] instead.
pub(crate) async fn check(ctx: &Context, namespace: &str, name: &str) -> Result<(), Hold> {
    let cluster = ctx.reader.get::<TalosCluster>(namespace, name).await?;
    check_cluster(ctx, cluster.as_ref()).await
}

/// Checks a cluster that was just read. Only the cluster controller advances the record.
pub(super) async fn check_cluster(
    ctx: &Context,
    cluster: Option<&TalosCluster>,
) -> Result<(), Hold> {
    let Some(cluster) = cluster else {
        return Ok(());
    };
    if cluster.restore_hold().is_some() {
        let message = cluster.condition(RESTORED).map(|c| c.message.clone());
        return Err(Hold::Recorded(message.unwrap_or_default()));
    }
    if let Some(message) = cluster.untrusted_etcd() {
        return Err(Hold::MultipleClusters(message.to_owned()));
    }
    let Some(suspicion) = evidence::suspicion(ctx, cluster).await? else {
        return Ok(());
    };
    let namespace = cluster.namespace().unwrap_or_default();
    ctx.wake_cluster(&namespace, &cluster.name_any());
    Err(Hold::Suspected(suspicion))
}

/// Removes the boots that `operation` has ended from the record. Only the operation explains why they
/// are gone, so call this before its finalizer is removed. Safe to repeat.
pub(crate) async fn forget_boots(
    ctx: &Context,
    operation: &TalosOperation,
) -> Result<(), PassError> {
    let ended: Vec<_> = operation
        .entries()
        .iter()
        .flat_map(|entry| entry.boot_id.iter().chain(&entry.earlier_boot_id))
        .collect();
    if ended.is_empty() {
        return Ok(());
    }
    let namespace = operation.namespace().unwrap_or_default();
    let name = &operation.spec.cluster_ref.name;
    let Some(cluster) = ctx.reader.get::<TalosCluster>(&namespace, name).await? else {
        return Ok(());
    };
    let written = write(&ctx.client, &cluster, |status| {
        if let Some(record) = &mut status.restore_detection {
            record.boots.retain(|boot| !ended.contains(&&boot.boot_id));
        }
    })
    .await?;
    if written.restore_detection() != cluster.restore_detection() {
        ctx.wake_cluster_now(&namespace, name);
    }
    Ok(())
}
