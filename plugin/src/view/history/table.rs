//! Renders `history` as a table, oldest change first.

use ichor_api::history::ChangeResult;
use ichor_api::names::AUTOMATIC_USER;
use ichor_api::obstacle::Obstacle;
use ichor_api::reason::Reason;
use ichor_diagnosis::State;
use ichor_diagnosis::age::{human, point, seconds_between};
use ichor_diagnosis::change::{exception, title};
use ichor_text::{abridged, count};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::tz::TimeZone;

use super::report::Entry;
use crate::ui::format::Format;
use crate::ui::table::Table;

fn started<'a>(entry: &Entry<'a>) -> Option<&'a Time> {
    entry
        .change
        .map(|change| &change.started_at)
        .or(entry.requested_at)
        .or(entry.finished_at)
}

/// A terminal gets times in `zone`, and omits the namespace and the cluster if there is only one.
/// `wide` adds the routine backups, and the names of operations and machines.
pub fn lines(entries: &[Entry<'_>], zone: &TimeZone, format: &Format, wide: bool) -> Vec<String> {
    let is_quiet = |entry: &&Entry<'_>| {
        !wide && entry.is_routine() && entry.outcome == ChangeResult::Complete.as_str()
    };
    let (routine, mut shown): (Vec<_>, Vec<_>) = entries.iter().rev().partition(is_quiet);
    shown.sort_by_key(|entry| started(entry));
    let now = format.clock.now.to_zoned(zone.clone());
    let time = |at: &Time| {
        let pattern = if seconds_between(at, format.clock.now) > 300 * 24 * 3600 {
            "%F"
        } else {
            "%b %-d %R"
        };
        format.width.map_or_else(
            || point(at),
            |_| at.0.to_zoned(zone.clone()).strftime(pattern).to_string(),
        )
    };
    let mut table = Table::new([
        "NAMESPACE",
        "CLUSTER",
        "STARTED",
        "CHANGE",
        "STATE",
        "MACHINES",
        "TOOK",
        "DETAILS",
    ]);
    for entry in &shown {
        let (title, result) = match entry.change {
            Some(change) => (title(change), exception(change)),
            None => (
                entry.type_.to_owned(),
                Some(entry.outcome).filter(|own| *own != ChangeResult::Complete.as_str()),
            ),
        };
        let end = entry.finished_at.map_or(format.clock.now, |at| at.0);
        table.row([
            entry.namespace.to_owned(),
            entry.cluster.to_owned(),
            started(entry).map(time).unwrap_or_default(),
            if entry.is_routine() {
                "backup".to_owned()
            } else {
                title
            },
            result.map_or(entry.state.as_str().to_owned(), |result| {
                format!("{} ({})", entry.state.as_str(), result.to_lowercase())
            }),
            entry
                .change
                .filter(|own| own.total > 0)
                .map(|own| format!("{}/{}", own.done, own.total))
                .unwrap_or_default(),
            started(entry)
                .filter(|_| {
                    entry.state != State::Waiting
                        || entry.change.is_some_and(|own| !own.machines.is_empty())
                })
                .map(|start| human(seconds_between(start, end).max(0)))
                .unwrap_or_default(),
            details(entry, &time, wide).join("; "),
        ]);
    }
    let (mut lines, mut notes) = (Vec::new(), Vec::new());
    if !table.is_empty() {
        if format.width.is_some() {
            table.omit_uniform("NAMESPACE");
            table.omit_uniform("CLUSTER");
            notes.push(format!("Times are in {}.", now.strftime("%Z")));
        }
        lines = table.folded(format.width);
    }
    if !routine.is_empty() && (format.width.is_some() || lines.is_empty()) {
        notes.push(format!(
            "To also list {}, add -o wide.",
            count(routine.len(), "automatic backup")
        ));
    }
    lines.extend((!notes.is_empty()).then(|| notes.join(" ")));
    lines
}

fn details(entry: &Entry<'_>, time: &dyn Fn(&Time) -> String, wide: bool) -> Vec<String> {
    let when = if entry.is_cause_past { "earlier " } else { "" };
    // An operation that still exists has the whole message of its failure.
    let cause = entry
        .cause
        .filter(|cause| entry.message.is_none() || cause.reason != Reason::Failed);
    let mut details = Vec::from_iter(
        cause
            .map(|cause| format!("{when}{}", describe(cause)))
            .or(entry.message.map(str::to_owned)),
    );
    let user = entry
        .change
        .and_then(|change| change.user.as_deref())
        .or(entry.requested_by);
    details.extend(
        user.filter(|user| *user != AUTOMATIC_USER)
            .map(|user| format!("requested by {user}")),
    );
    if let Some(change) = entry.change {
        details.extend(match (entry.undone, &change.undoes) {
            (Some(undone), None) => {
                Some(format!("undoes the change of {}", time(&undone.started_at)))
            }
            (Some(undone), Some(_)) => Some(format!("undoes {}", title(undone))),
            (None, name) => name.as_ref().map(|name| format!("undoes {name}")),
        });
        let shown = if wide { usize::MAX } else { 3 };
        details.extend((!change.paths.is_empty()).then(|| abridged(&change.paths, shown)));
        details.extend_from_slice(&change.actions);
    }
    if let Some(machines) = entry
        .machines
        .as_ref()
        .filter(|own| !own.skipped.is_empty() && entry.outcome == ChangeResult::Complete.as_str())
    {
        details.push(format!("skipped {}", abridged(&machines.skipped, 3)));
    }
    if wide {
        details.extend(entry.operation.map(|name| format!("TalosOperation {name}")));
        details.extend(entry.key.map(str::to_owned));
        let reached = entry
            .change
            .map(|change| change.machines.join(", "))
            .or(entry.machine.map(str::to_owned));
        details.extend(
            reached
                .filter(|names| !names.is_empty())
                .map(|names| format!("reached {names}")),
        );
    }
    details
}

fn describe(cause: &Obstacle) -> String {
    let parts = [(" on ", &cause.machine), (": ", &cause.message)];
    let present = parts.iter().filter(|(_, part)| !part.is_empty());
    present.fold(cause.reason.to_string(), |text, (separator, part)| {
        text + separator + part
    })
}
