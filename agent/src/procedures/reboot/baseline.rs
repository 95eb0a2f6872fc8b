//! Describes a reboot in the machine's `status.recovery`.

use ichor_api::recovery::Recovery;
use ichor_api::upgrade::Component;
use ichor_machine_config::{on_record, title};
use kube::ResourceExt as _;

use super::observe::Observed;
use crate::error::PassError;
use crate::probe::recovery::{NodeState, digest, is_lasting};
use crate::runtime::context::Context;

/// The record to store with the reboot's intent, if the Node is Ready.
pub(super) async fn read(
    ctx: &Context,
    observed: &Observed,
) -> Result<Option<Box<Recovery>>, PassError> {
    let (Some(client), Some(node), Some(machine), Some(cluster)) = (
        &observed.kubernetes,
        &observed.node,
        &observed.machine,
        &observed.cluster,
    ) else {
        return Ok(None);
    };
    let Some(state) = NodeState::read(client, node).await? else {
        return Ok(None);
    };
    // Only a rollout evaluates the health checks, and it may have ignored those that were lost earlier.
    let all = ctx.watched_of(
        &cluster.namespace().unwrap_or_default(),
        &cluster.name_any(),
    );
    let losses = || {
        all.iter()
            .filter_map(|m| m.damage())
            .flat_map(|record| &record.losses)
    };
    let mut passed = cluster.rollout().health_checks.clone();
    passed.retain(|check| {
        observed.operation.is_rollout()
            && !losses().any(|loss| is_lasting(loss) && loss.name == digest(check))
    });
    let staged = on_record(machine)
        .iter()
        .filter(|own| own.boot_id.is_some());
    let mut record = state.baseline(
        machine,
        &passed,
        staged.map(|own| title(&own.map, &own.key)),
        &ctx.settings,
    );
    if machine.pending_installation().is_some() {
        let planned = observed
            .operation
            .planned_for()
            .map(|(_, id)| id.to_owned());
        record.talos_target = planned.or_else(|| Some(cluster.target_id(Component::Talos)));
    }
    Ok(Some(record))
}
