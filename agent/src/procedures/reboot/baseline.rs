//! Describes a reboot in the machine's `status.recovery`.

use ichor_api::recovery::Recovery;
use ichor_api::upgrade::Component;
use ichor_machine_config::{on_record, title};

use super::observe::Observed;
use crate::error::PassError;
use crate::probe::recovery::{NodeState, passed_checks};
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
    // Only a rollout evaluates the health checks.
    let passed = if observed.operation.is_rollout() {
        passed_checks(ctx, cluster)
    } else {
        Vec::new()
    };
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
