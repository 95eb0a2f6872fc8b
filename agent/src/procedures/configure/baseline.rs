//! Describes a change that restarts nothing in the machine's `status.recovery`.

use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::recovery::Recovery;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_machine_config::{Effect, Plan, RecordIndex, on_record, title};
use kube::ResourceExt as _;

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
        return Ok(with_extent(machine, all, &new));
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

/// The record of a damaged machine, with the other machines that have the values which `new` replaces.
fn with_extent(
    machine: &TalosMachine,
    all: &[&TalosMachine],
    new: &[&ConfigurationEntry],
) -> Option<Box<Recovery>> {
    let damage = machine.damage()?;
    let (mut record, recorded) = (damage.clone(), RecordIndex::new(on_record(machine)));
    let others: Vec<_> = all
        .iter()
        .filter(|other| other.metadata.uid != machine.metadata.uid)
        .map(|other| (other.name_any(), RecordIndex::new(on_record(other))))
        .collect();
    for own in new {
        let entry = title(&own.map, &own.key);
        if record.entries.contains(&entry) && record.shared_with(&entry).is_none() {
            let equal = others
                .iter()
                .filter(|(_, theirs)| value(theirs, own) == value(&recorded, own));
            record.share(entry, equal.map(|(name, _)| name.clone()).collect());
        }
    }
    (record != *damage).then(|| Box::new(record))
}

/// The value that a patch has set for `entry`.
fn value<'r>(record: &RecordIndex<'r>, entry: &ConfigurationEntry) -> Option<&'r str> {
    let own = record
        .matching(entry)
        .iter()
        .find(|own| !own.patch.is_empty())?;
    Some(&own.value)
}
