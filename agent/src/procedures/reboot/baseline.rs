//! Describes a reboot in the machine's `status.recovery`.

use ichor_api::recovery::Recovery;
use ichor_api::upgrade::Component;
use ichor_machine_config::on_record;
use ichor_rollout::standing::Step;

use super::observe::Observed;
use crate::error::PassError;
use crate::probe::recovery::{baseline, passed_checks, step_entry};
use crate::runtime::context::Context;

/// The record to store with the reboot's intent.
pub(super) async fn read(
    ctx: &Context,
    observed: &Observed,
) -> Result<Option<Box<Recovery>>, PassError> {
    let (Some(machine), Some(cluster)) = (&observed.machine, &observed.cluster) else {
        return Ok(None);
    };
    let (operation, mut step) = (&observed.operation, Step::default());
    let staged = on_record(machine).iter().filter(|e| e.boot_id.is_some());
    step.entries = staged.map(step_entry).collect();
    let is_ready = observed.snapshot.node_ready == Some(true);
    // Only a rollout evaluates the health checks, and not for a repair.
    if operation.is_rollout() && is_ready {
        step.checks = passed_checks(ctx, cluster, &operation.metadata);
    }
    if machine.pending_installation().is_some() {
        let planned = operation.planned_for().map(|(_, id)| id.to_owned());
        step.talos_target = planned.or_else(|| Some(cluster.target_id(Component::Talos)));
    }
    let node = observed.kubernetes.as_ref().zip(observed.node.as_ref());
    baseline(ctx, machine, node.filter(|_| is_ready), step).await
}
