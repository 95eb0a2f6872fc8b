//! Which machines a configuration change is disrupting.

use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::{TalosMachine, TalosOperation};

use crate::record::read_record;
use crate::wanted::{current, withhold};
use crate::{Effect, Wanted, boot, changes, on_record, risk::risk};

/// Whether the entry is on trial or is restarting a service. A staged entry is neither.
pub fn is_disruptive(own: &ConfigurationEntry) -> bool {
    let restarts =
        own.is_open() && (boot::is_verifying(own) || risk(&own.map, &own.key, None).restarts);
    own.state == EntryState::Tried || (own.boot_id.is_none() && restarts)
}

/// Whether a configuration change is disrupting `machine` now.
pub fn is_restarting(machine: &TalosMachine) -> bool {
    !machine.awaits_trial() && on_record(machine).iter().any(is_disruptive)
}

/// The machines that are recovering from a configuration change, or from one of `operations`.
pub fn disrupted<'m>(
    machines: impl IntoIterator<Item = &'m TalosMachine>,
    operations: &[&TalosOperation],
) -> Vec<&'m TalosMachine> {
    let is_disrupted = |machine: &&TalosMachine| {
        ichor_rules::disruption::is_disrupted(
            machine,
            is_restarting(machine),
            operations.iter().copied(),
        )
    };
    machines.into_iter().filter(is_disrupted).collect()
}

/// `wanted` without the new changes that take effect before a boot, which are normally sent first.
/// Live ones are withheld too, because they may have to be sent together with a trial.
pub fn only_boot_changes(wanted: &Wanted, machine: &TalosMachine) -> Wanted {
    let (mut rest, recorded) = (wanted.clone(), read_record(on_record(machine)));
    for change in changes(wanted, on_record(machine)) {
        let entry = &change.0;
        let risk = risk(&entry.map, &entry.key, None);
        let is_new = recorded
            .get(entry)
            .is_none_or(|own| own.state == EntryState::Applied);
        if is_new
            && risk.class.effect() != Effect::AtBoot
            && !boot::contains(machine.pending_boot_changes(), &change)
        {
            withhold(&mut rest, entry, &recorded, current);
        }
    }
    rest
}
