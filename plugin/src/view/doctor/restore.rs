//! Reports clusters whose work is held after an etcd restore.

use super::{Check, Found, State, check};
use crate::age::Clock;
use crate::format::Format;
use crate::view::{advice, status, trouble};

pub(super) fn holds(found: &Found, clock: Clock) -> Vec<Check> {
    let format = Format::plain(clock, found.given.clone());
    let groups = status::group(
        found.clusters.iter().flatten().flatten(),
        found.machines.iter().flatten().flatten(),
        None,
    );
    let checks = groups.iter().filter_map(|group| {
        let hold = trouble::restore_hold(group)?;
        let mut advice = advice::of(&hold, group, &format);
        let commands = advice.command.take().into_iter().collect();
        let lines: Vec<_> = [hold.cause()].into_iter().chain(advice.lines()).collect();
        let title = format!("restore hold of {} in {}", group.name, group.namespace);
        Some(Check {
            message: lines.join("\n"),
            commands,
            ..check(title, State::Wrong, "")
        })
    });
    checks.collect()
}
