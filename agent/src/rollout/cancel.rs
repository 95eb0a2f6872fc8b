//! Records a canceled rollout on its TalosCluster, and keeps a canceled automatic one from returning.

use std::collections::BTreeSet;

use ichor_api::cluster::{CanceledRollout, RolloutHold};
use ichor_api::operation::OperationPhase::Complete;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_diagnosis::objects;
use ichor_fleet::requests::is_for_configuration;
use ichor_machine_config::{boot, on_record};
use ichor_rules::deletion::list;
use kube::ResourceExt as _;
use sha2::{Digest as _, Sha256};

use super::progress;
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::time::hold_token;
use crate::status::{events, write};

/// The length of `status.canceledRollouts`.
const KEPT: usize = 5;

/// Records the operation if it was deleted before it finished, and returns its final message.
/// Safe to repeat.
pub async fn record(
    ctx: &Context,
    operation: &TalosOperation,
    cluster: Option<&TalosCluster>,
) -> Result<Option<String>, PassError> {
    let remaining = progress::names(operation.entries(), |m| m.phase != Complete);
    let Some(canceled_at) = operation
        .metadata
        .deletion_timestamp
        .clone()
        // The machines of a Kubernetes upgrade describe only its current step.
        .filter(|_| !remaining.is_empty() || operation.kubernetes_target().is_some())
    else {
        return Ok(None);
    };
    let done = progress::names(operation.entries(), progress::is_done);
    let verb = if operation.spec.reboot.is_some() {
        "Rebooted"
    } else {
        "Finished"
    };
    let mut message = format!(
        "the rollout was canceled. {verb}: {}. Not finished: {}",
        list(&done),
        list(&remaining)
    );
    if let Some(cluster) = cluster {
        let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let uid = operation.uid().unwrap_or_default();
        let machines = ctx.reader.machines_of(&namespace, &name).await?;
        if operation.installs_talos() {
            let pending = machines
                .iter()
                .filter(|m| m.pending_installation().is_some());
            let pending: Vec<_> = pending.map(TalosMachine::name_any).collect();
            if !pending.is_empty() {
                message = format!(
                    "{message}. Installed, so that the next boot is an upgrade: {}",
                    list(&pending)
                );
            }
        }
        let mut hold = None;
        if is_for_configuration(operation) {
            hold = Some(RolloutHold {
                operation: operation.name_any(),
                cause: cause(&machines),
                token: hold_token(&uid),
            });
            message = format!(
                "{message}. Automatic reboots are held until the pending configuration changes"
            );
        }
        write(&ctx.client, cluster, |status| {
            let records = &mut status.canceled_rollouts;
            if records.iter().all(|record| record.uid != uid) {
                records.push(CanceledRollout {
                    operation: operation.name_any(),
                    uid,
                    requested_by: operation.requested_by().map(str::to_owned),
                    canceled_at,
                    done,
                    remaining,
                });
                records.drain(..records.len().saturating_sub(KEPT));
                status.rollout_hold = hold.or(status.rollout_hold.take());
            }
        })
        .await?;
    }
    events::rollout_canceled(ctx, operation, &message).await;
    Ok(Some(message))
}

/// Whether automatic reboots are held. Clears a hold that was resumed or whose cause has changed.
pub async fn is_held(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) -> Result<bool, PassError> {
    let Some(hold) = objects::hold(cluster) else {
        return Ok(false);
    };
    if cluster.annotations().get(names::RESUME_ROLLOUT) != Some(&hold.token)
        && covers(&hold.cause, machines)
    {
        return Ok(true);
    }
    write(&ctx.client, cluster, |status| status.rollout_hold = None).await?;
    Ok(false)
}

/// One digest for each change that waits for a reboot, whichever machines still need it.
pub(super) fn cause(machines: &[TalosMachine]) -> String {
    let mut digests = BTreeSet::new();
    for machine in machines {
        let staged = boot::in_flight(on_record(machine));
        for change in staged.iter().chain(machine.pending_boot_changes()) {
            let digest = Sha256::digest(
                serde_json::json!([change.map, change.key, change.value]).to_string(),
            );
            digests.insert(format!("{digest:.8x}"));
        }
    }
    Vec::from_iter(digests).join(",")
}

/// Whether reboots are still needed, and only for changes that `held` includes.
pub(super) fn covers(held: &str, machines: &[TalosMachine]) -> bool {
    machines.iter().any(TalosMachine::waits_for_boot)
        && cause(machines)
            .split(',')
            .all(|digest| held.contains(digest))
}
