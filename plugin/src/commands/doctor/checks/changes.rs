//! Reports the findings of `why` about changes that have stopped.

use ichor_diagnosis::advice::Advice;
use ichor_diagnosis::age::Clock;
use ichor_diagnosis::{Finding, Group, Subject};

use super::{Check, State, check};
use ichor_diagnosis::findings::damage;

/// The most findings for one cluster.
const SHOWN: usize = 5;

/// Whether the finding is about a damaged machine, or about an unfinished operation that needs action.
pub fn is_stopped_change(matter: &Finding<'_>, group: &Group<'_>) -> bool {
    match matter.subject {
        Subject::Damaged(_) => true,
        Subject::Operation(own) => !own.phase().is_over() && matter.needs_action(group),
        _ => false,
    }
}

/// Only damage that needs action changes the exit code.
pub fn stopped_changes(
    explained: &[(Finding<'_>, Advice)],
    group: &Group<'_>,
    clock: Clock,
) -> Vec<Check> {
    let checks = explained.iter().take(SHOWN).map(|(matter, advice)| {
        let is_damaged = group.machine(&matter.name).and_then(damage).is_some();
        let state = if is_damaged && matter.needs_action(group) {
            State::Wrong
        } else {
            State::Warning
        };
        let title = format!("changes of {} in {}", group.name, group.namespace);
        let message = format!("{}: {}", matter.headline(clock), matter.cause());
        let result = check(title, state, message);
        match advice.clone().first() {
            Some(first) => result.with_hint(&first.text).with_commands(first.command),
            None => result,
        }
    });
    checks.collect()
}
