//! Finds staged values that have damaged another machine after their canary had proven them.

use ichor_api::TalosMachine;
use ichor_api::machine::ConfigurationEntry;
use ichor_rollout::Machine;
use ichor_rollout::stored::{name_of, staged};

use super::{is_superseded, last_working};
use crate::record::owned_value;
use crate::{on_record, title};

/// A value that the next boot of `machine` activates, and with which `damaged` has not recovered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StagedDamage<'m> {
    /// The machine that has staged the value.
    pub machine: &'m str,
    /// The name of the entry.
    pub entry: String,
    /// The machine that runs the value.
    pub damaged: &'m str,
}

impl std::fmt::Display for StagedDamage<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "The next boot of {} activates the change to {} from which {} has not recovered",
            self.machine, self.entry, self.damaged
        )
    }
}

/// The first value that is staged on `machine`, and is a possible cause of a loss on one of `others`.
/// `is_overdue` tells whether a machine has been unhealthy for longer than a reboot takes.
pub fn staged_damage<'m>(
    machine: &'m TalosMachine,
    others: impl IntoIterator<Item = &'m TalosMachine>,
    is_overdue: impl Fn(&TalosMachine) -> bool,
) -> Option<StagedDamage<'m>> {
    staged(machine).next()?;
    let others = others.into_iter();
    let mut others = others.filter(|other| name_of(other) != name_of(machine));
    others.find_map(|other| {
        let mut entries = staged(machine).filter_map(|next| {
            let is_same = |own: &&ConfigurationEntry| own.map == next.map && own.key == next.key;
            let running = match staged(other).find(is_same) {
                // The record of a failed boot has only the value to return to.
                Some(own) if is_superseded(own) => return None,
                Some(own) => last_working(own).map(|(value, _)| value.as_str()),
                None => on_record(other).iter().find(is_same).and_then(owned_value),
            };
            (running == owned_value(next)).then(|| title(&next.map, &next.key))
        });
        let lost = other.workload_record().filter(|own| own.blames_machine());
        // A machine that never returned has no loss.
        let absent = other.recovery().filter(|_| is_overdue(other));
        let absent = absent.filter(|record| record.healthy_since.is_none() && !record.skipped);
        let entry = entries.find(|entry| {
            Machine::reported(other).blames(entry)
                || absent.is_some_and(|record| record.entries.contains(entry))
                || lost.is_some_and(|lost| lost.suspected_entries.contains_key(entry))
        })?;
        Some(StagedDamage {
            machine: name_of(machine),
            entry,
            damaged: name_of(other),
        })
    })
}
