//! Describes a change that restarts nothing in the machine's `status.recovery`.

use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::recovery::{Loss, Recovery};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_machine_config::{Effect, Plan, RecordIndex, on_record, title};

use super::Order;
use crate::error::PassError;
use crate::probe::recovery::NodeState;
use crate::runtime::context::Context;

/// The record for a change that restarts nothing. Only the first machine to get or lose a value is followed.
pub(super) async fn before_live_change(
    ctx: &Context,
    order: &dyn Order,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    all: &[&TalosMachine],
    plan: &Plan,
    (client, node): &(kube::Client, String),
) -> Result<Option<Box<Recovery>>, PassError> {
    let new: Vec<_> = plan
        .entries
        .iter()
        .filter(|own| {
            matches!(own.state, EntryState::Sending | EntryState::TakenBack)
                && own.boot_id.is_none()
        })
        .collect();
    if plan.effect != Effect::Live {
        return Ok(None);
    }
    if machine.damage().is_some() || !order.is_canary(machine, &new, all) {
        return Ok(release_undo(order, machine, all, &new));
    }
    let Some(state) = NodeState::read(client, node).await? else {
        return Ok(None);
    };
    let mut titles: Vec<_> = new.iter().map(|own| title(&own.map, &own.key)).collect();
    // An earlier change that is still unproven remains a possible cause.
    let earlier = machine.recovery();
    titles.extend(earlier.iter().flat_map(|record| record.entries.clone()));
    let have_passed = cluster
        .health_check_status()
        .is_some_and(|last| last.failures.is_empty());
    let passed = if have_passed {
        &cluster.rollout().health_checks[..]
    } else {
        &[]
    };
    let mut record = state.baseline(machine, passed, titles.into_iter(), &ctx.settings);
    if let Some(earlier) = earlier {
        record.talos_target.clone_from(&earlier.talos_target);
        record
            .kubernetes_target
            .clone_from(&earlier.kubernetes_target);
    }
    Ok(Some(record))
}

/// The record of a damaged machine without the entries that it undoes, if the damaging change may
/// have reached other machines. A health check can then keep failing until they have the undo too.
fn release_undo(
    order: &dyn Order,
    machine: &TalosMachine,
    all: &[&TalosMachine],
    new: &[&ConfigurationEntry],
) -> Option<Box<Recovery>> {
    let damage = machine
        .damage()
        .filter(|record| !record.losses.iter().any(Loss::blocks_others))?;
    let (mut record, recorded) = (damage.clone(), RecordIndex::new(on_record(machine)));
    for own in new {
        if !order.is_canary(machine, recorded.matching(own), all) {
            record
                .entries
                .retain(|entry| *entry != title(&own.map, &own.key));
        }
    }
    (record != *damage).then(|| Box::new(record))
}
