//! Decides from cached objects which machines have configuration work, without any API request.

use ichor_api::conditions::{CONFIG_APPLIED, JOINING};
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::{ConditionStatus, TalosMachine, names};
use ichor_lock::LeaseKey;
use ichor_machine_config::boot::{self, Reboots};
use ichor_machine_config::{Change, Said, Wanted, changes, due, is_of, on_record};
use ichor_rules::unique::is_of_one_cluster;

use crate::procedures::configure::record::is_resumed;
use crate::procedures::configure::report::waits_for;
use crate::procedures::configure::{STEP, overwrite};
use crate::rollout::order::ahead;
use crate::runtime::context::Context;

/// Whether the configuration procedure runs for a machine.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Due {
    No,
    Now,
    /// The machine is queued, and the message names what it waits for.
    Later(String),
}

pub(crate) fn is_due(ctx: &Context, machine: &TalosMachine) -> Due {
    let Some(patches) = ctx.patches().filter(|_| is_managed(machine)) else {
        return Due::No;
    };
    let recorded = on_record(machine);
    // A boot has to be noticed even while its reboot holds the lock.
    if is_in_progress(machine)
        || recorded.iter().any(|own| own.boot_id.is_some())
        || boot::is_reverting(machine)
        || is_resumed(machine)
        || overwrite::stored(machine).is_some()
    {
        return Due::Now;
    }
    let mut all = ctx.watched();
    all.retain(|other| is_of_one_cluster(other, machine));
    let others: Vec<&TalosMachine> = all.iter().map(AsRef::as_ref).collect();
    let changes = outstanding(&due(&patches, machine, &others), recorded, machine);
    if !changes.is_empty() {
        return match (
            ahead(machine, &changes, &patches, &others),
            ctx.locks.live(&lock_of(machine)),
        ) {
            (Some(first), _) => Due::Later(waits_for(first)),
            (None, Some(holder)) => Due::Later(format!(
                "waiting for the cluster lock, which {} {} holds ({})",
                holder.kind, holder.name, holder.purpose
            )),
            (None, None) => Due::Now,
        };
    }
    let is_due = machine
        .condition(CONFIG_APPLIED)
        .is_some_and(|c| c.status != ConditionStatus::True)
        || machine.waits_for_boot()
        || boot::rejected_by(&patches, machine, &others).is_some()
        || (!recorded.is_empty() && is_its_turn(ctx, machine));
    if is_due { Due::Now } else { Due::No }
}

/// Whether the caches show nothing that keeps `machine` from being configured.
pub fn may_begin(ctx: &Context, machine: &TalosMachine) -> bool {
    is_due(ctx, machine) == Due::Now
}

/// Whether the agent would send something to `machine` without a further request. `all` are the
/// machines of its cluster.
pub(crate) fn has_pending_work(
    machine: &TalosMachine,
    patches: &[Said],
    all: &[&TalosMachine],
) -> bool {
    let mut pending = machine
        .pending_boot_changes()
        .chunk_by(|a, b| a.map == b.map);
    is_managed(machine)
        && (lacks(machine, patches, all)
            || on_record(machine)
                .iter()
                .any(|own| own.is_open() && !boot::is_verifying(own))
            || pending.any(|group| boot::hold(group, machine, all, &Reboots::default()).is_none())
            || boot::is_reverting(machine)
            || overwrite::stored(machine).is_some())
}

/// The changes that `machine` has neither received nor recorded as waiting for a reboot.
pub(crate) fn outstanding(
    wanted: &Wanted,
    recorded: &[ConfigurationEntry],
    machine: &TalosMachine,
) -> Vec<Change> {
    let mut changes = changes(wanted, recorded);
    changes.retain(|change| !boot::contains(machine.pending_boot_changes(), change));
    changes
}

/// Whether `machine` is about to receive a change.
pub(crate) fn lacks(machine: &TalosMachine, patches: &[Said], all: &[&TalosMachine]) -> bool {
    let recorded = on_record(machine);
    // A removal that has failed, or that has been sent, stays on record.
    let is_handled = |(entry, value): &Change| {
        value.is_none()
            && recorded.iter().any(|own| {
                is_of(own, entry)
                    && own.patch.is_empty()
                    && (own.state == EntryState::Failed || boot::is_verifying(own))
            })
    };
    !outstanding(&due(patches, machine, all), recorded, machine)
        .iter()
        .all(is_handled)
}

/// Whether a change has been sent to `machine`, which has not been confirmed healthy since.
pub(crate) fn is_in_progress(machine: &TalosMachine) -> bool {
    let intent = machine.status.as_ref().and_then(|s| s.intent.as_ref());
    on_record(machine).iter().any(ConfigurationEntry::is_open)
        || intent.is_some_and(|intent| intent.step == STEP)
}

pub(crate) fn lock_of(machine: &TalosMachine) -> LeaseKey {
    let namespace = machine.metadata.namespace.clone().unwrap_or_default();
    LeaseKey::new(namespace, names::lease_name(&machine.spec.cluster_ref.name))
}

/// Whether it is given configurations at all.
fn is_managed(machine: &TalosMachine) -> bool {
    let is_joined = machine.identity().node_id.is_some() && machine.condition(JOINING).is_none();
    machine.has_finalizer() && is_joined
}

/// Every tenth look at a machine also sees whether it still has what its patches say.
fn is_its_turn(ctx: &Context, machine: &TalosMachine) -> bool {
    use std::hash::{DefaultHasher, Hash, Hasher};
    let mut hasher = DefaultHasher::new();
    machine.metadata.uid.hash(&mut hasher);
    let every = if machine.is_control_plane() {
        ctx.settings.observe
    } else {
        ctx.settings.observe_worker
    };
    let looks = ctx.clock.now().as_millis() / every.as_millis().max(1);
    looks % 10 == u128::from(hasher.finish() % 10)
}
