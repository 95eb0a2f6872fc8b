//! Reports clusters whose work is held after an etcd restore or an upgrade of Ichor.

use ichor_diagnosis::age::Clock;
use ichor_diagnosis::{advice, findings};

use super::{Check, Found, State, check};
use crate::ui::format::Format;

pub(super) fn holds(found: &Found, clock: Clock) -> Vec<Check> {
    let format = Format::plain(clock, found.given.clone());
    let groups = ichor_diagnosis::group(found.clusters(), found.machines(), None);
    let checks = groups.iter().filter_map(|group| {
        let (kind, hold) = match findings::restore_hold(group) {
            Some(hold) => ("restore", hold),
            None => ("migration", findings::migration_hold(group)?),
        };
        let mut advice = advice::of(&hold, group, &format);
        let commands = advice.command.take().into_iter().collect();
        let lines: Vec<_> = [hold.cause()].into_iter().chain(advice.lines()).collect();
        let title = format!("{kind} hold of {} in {}", group.name, group.namespace);
        Some(Check {
            message: lines.join("\n"),
            commands,
            ..check(title, State::Wrong, "")
        })
    });
    checks.collect()
}
