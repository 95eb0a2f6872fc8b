//! Renders the progress of an upgrade, a rollback or a rolling reboot.
//!
//! A terminal gets one bar for the whole change, and a row for each machine. A skipped machine does not count as done, so
//! such a rollout ends below 100%. In an upgrade with several steps, the summary names the current step and counts its machines.

mod log;
pub mod patch;

use anstyle::AnsiColor;
use ichor_api::TalosOperation;
use ichor_api::kubernetes::KubernetesStep;
use ichor_api::operation::OperationPhase;
use ichor_api::upgrade::Component;
use ichor_diagnosis::age::{Clock, about, human, seconds_between};
use ichor_diagnosis::change::describe;
use ichor_diagnosis::history::Pace;
use ichor_diagnosis::operation::action;
use ichor_diagnosis::progress::{self, Progress, Stage, Step, Work};
use ichor_diagnosis::{Group, State};
use ichor_text::{abridged, count, printable};
use itertools::Itertools as _;

use self::log::Log;
use super::rollout;
use crate::client::resources::name_of;
use crate::ui::format::{Format, add_paragraph};
use crate::ui::table::Table;

const BAR_WIDTH: usize = 20;
/// With more machines, a watch has rows only for those that are not simply done or waiting.
const ROWS: usize = 12;

/// What a watch remembers between its frames.
#[derive(Debug, Default)]
pub struct Display {
    /// Improves the estimate.
    pub pace: Pace,
    /// Whether every machine has a row, however many there are.
    pub has_all_rows: bool,
    /// The name of the first operation of the change on display.
    first: String,
    /// The highest percentage so far, because a machine that joins adds steps.
    percent: usize,
    log: Log,
}

impl Display {
    /// A display that estimates with `pace`.
    pub fn new(pace: Pace) -> Self {
        Self {
            pace,
            ..Self::default()
        }
    }

    /// The frame for `progress`, whose latest operation is `operation`.
    pub fn lines(
        &mut self,
        operation: &TalosOperation,
        progress: &Progress<'_>,
        group: &Group<'_>,
        format: &Format,
    ) -> Vec<String> {
        let first = progress
            .operations
            .first()
            .map_or("", |o| name_of(&o.metadata));
        if self.first != first {
            (self.first, self.percent, self.log.title) = (first.to_owned(), 0, None);
        }
        self.percent = self.percent.max(progress.percent());
        let change = group.change_of(operation, format.clock.now);
        let state = match change.map(|change| change.state) {
            _ if operation.phase() == OperationPhase::Complete && !progress.planned.is_empty() => {
                State::Waiting
            }
            _ if operation.phase().is_over() => State::Done,
            // The agent has yet to store the result.
            Some(State::Done) if !operation.is_being_deleted() => State::Running,
            state => state.unwrap_or(State::Waiting),
        };
        let headline_in = |state| headline(operation, progress, state, group, format);
        let headline = headline_in(Some(state));
        let has_succeeded = operation.phase() == OperationPhase::Complete;
        let message = rollout::own_message(operation).filter(|_| !has_succeeded);
        let message = message.map(|message| printable(message).into_owned());
        let tally = tally(progress, group);
        if format.is_log() {
            let mut lines = self
                .log
                .update(operation, progress, self.percent, group, format.clock);
            if state == State::Done {
                lines.push(format!("{headline} ({tally})"));
                lines.extend(message);
            // The agent records the versions with its first report.
            } else if operation.status.iter().any(|status| status.phase.is_some()) {
                let title = self.log.title.get_or_insert_with(|| headline_in(None));
                lines.insert(0, title.clone());
                lines.extend((operation.phase() == OperationPhase::Paused).then_some(headline));
            }
            return lines;
        }
        let mut lines = vec![headline];
        if !progress.steps.is_empty() {
            let left = (state == State::Running)
                .then(|| time_left(progress, group, self.pace, format.clock));
            lines.push(format!(
                "{}, {tally}{}",
                bar(self.percent),
                left.unwrap_or_default()
            ));
        }
        let is_in_row = operation.entries().iter().any(|entry| {
            entry.phase != OperationPhase::Complete
                && Some(entry.reason) == super::operation::reason(operation)
        });
        lines.extend(message.filter(|_| !is_in_row));
        let table = table(progress, self.has_all_rows, format.clock);
        if !table.is_empty() {
            add_paragraph(&mut lines, table.wrapping(format.width));
        }
        lines
    }
}

/// Without a `state`, the line stays true until the change ends.
fn headline(
    operation: &TalosOperation,
    progress: &Progress<'_>,
    state: Option<State>,
    group: &Group<'_>,
    format: &Format,
) -> String {
    let (colour, word) = match operation.phase() {
        OperationPhase::Failed => (AnsiColor::Red, "failed"),
        OperationPhase::Canceled => (AnsiColor::Yellow, "canceled"),
        phase if !phase.is_over() && state == Some(State::Done) => (AnsiColor::Yellow, "canceled"),
        _ => (colour(state), state.map_or("requested", State::as_str)),
    };
    let verb = operation
        .planned_for()
        .map_or_else(|| action(operation), |_| "upgrade".to_owned());
    let statuses = || progress.operations.iter().flat_map(|o| &o.status);
    let started = statuses().find_map(|s| s.started_at.as_ref());
    let ended = operation
        .status
        .as_ref()
        .and_then(|s| s.finished_at.as_ref());
    let times = started.zip(ended).filter(|_| state == Some(State::Done));
    let took = times.map(|(start, end)| format!(" after {}", human(seconds_between(start, end.0))));
    let begun = progress.operations.iter().filter_map(|o| {
        let (from, to) = progress::versions(o, group);
        Some((o.upgrade_request()?.component(), from, to?))
    });
    let planned = progress.planned.iter().cloned();
    let hops: Vec<_> = begun
        .chain(planned.map(|(of, from, to)| (of, Some(from), to)))
        .collect();
    let each = Component::ALL.into_iter().filter_map(|component| {
        let mut hops = hops.iter().filter(|hop| hop.0 == component);
        let (from, to) = (hops.clone().next()?.1.as_deref(), &hops.next_back()?.2);
        let extensions = statuses().find_map(|s| s.talos.as_ref()?.extensions.as_deref());
        let extensions = extensions.filter(|_| component == Component::Talos);
        Some(describe(component, from, to, extensions))
    });
    let versions = each.reduce(|talos, kubernetes| format!("{talos}, {kubernetes}"));
    let rest =
        took.unwrap_or_default() + &versions.map(|all| format!(": {all}")).unwrap_or_default();
    let head = format!(
        "{}: {verb} {}",
        operation.spec.cluster_ref.name,
        word.to_lowercase()
    );
    format.headline(colour, &head, &rest)
}

/// A bar with its percentage.
pub fn bar(percent: usize) -> String {
    format!(
        "[{:-<BAR_WIDTH$}] {percent}%",
        "#".repeat(percent * BAR_WIDTH / 100)
    )
}

/// Counts the steps as `plan upgrade` does and the machines as `history` does, and names the skipped machines.
pub fn tally(progress: &Progress<'_>, group: &Group<'_>) -> String {
    let current = progress
        .operations
        .last()
        .map(|o| Progress::of(o, group))
        .unwrap_or_default();
    let (number, rows) = (progress.operations.len(), current.machines());
    let step = match number + progress.planned.len() {
        ..=1 => String::new(),
        steps => format!("step {number} of {steps}, "),
    };
    let done = rows
        .iter()
        .filter(|row| row.iter().all(|step| step.is_done()))
        .count();
    let skipped = rows
        .iter()
        .filter(|row| row.iter().any(|step| step.stage == Stage::Skipped));
    let skipped: Vec<_> = skipped.map(|row| row[0].machine.as_str()).collect();
    let tally = format!("{step}{done} of {} done", count(rows.len(), "machine"));
    match skipped[..] {
        [] => tally,
        _ => format!("{tally}, skipped {}", printable(&abridged(&skipped, 3))),
    }
}

/// The estimate as a suffix. It says so if it does not cover the whole change.
pub fn time_left(progress: &Progress<'_>, group: &Group<'_>, pace: Pace, clock: Clock) -> String {
    let Some(current) = progress.operations.last() else {
        return String::new();
    };
    let control_planes = group.machines.iter().filter(|m| m.is_control_plane());
    let control_planes = control_planes.map(|m| name_of(&m.metadata)).collect();
    let measured = rollout::estimate(current.entries(), &control_planes, clock.now)
        .filter(|_| current.kubernetes_target().is_none());
    let machines = progress.machines().len();
    let per_upgrade = i64::try_from(machines + 2 * control_planes.len()).unwrap_or(i64::MAX);
    let open = progress.steps.iter().filter(|step| is_open(step));
    let unmeasured = open.filter(|step| measured.is_none() || step.entry.is_none());
    let rest: Option<i64> = unmeasured
        .map(|step| match step.work {
            Work::Kubernetes(_) => pace
                .seconds(Component::Kubernetes, machines)?
                .checked_div(per_upgrade),
            Work::Talos => pace.seconds(Component::Talos, 1),
            Work::Reboot | Work::Rollback => None,
        })
        .sum();
    match (measured, rest) {
        (None, None | Some(0)) => String::new(),
        (Some(own), None) => format!(", {} left in this operation", about(own)),
        (own, Some(rest)) => format!(", {} left", about(own.unwrap_or_default() + rest)),
    }
}

fn is_open(step: &Step<'_>) -> bool {
    !step.is_done() && step.stage != Stage::Skipped
}

fn title(step: &Step<'_>) -> String {
    let subject = match step.work {
        Work::Reboot => return "reboot".to_owned(),
        Work::Rollback => return "rollback".to_owned(),
        Work::Talos => "Talos",
        Work::Kubernetes(KubernetesStep::ApiServer) => "API server",
        Work::Kubernetes(KubernetesStep::Controllers) => "controllers",
        Work::Kubernetes(_) => "kubelet",
    };
    format!("{subject} {}", step.version)
}

/// ` in 3m`, if the agent still has the times of the step.
fn took(step: &Step<'_>) -> String {
    let times = step
        .entry
        .and_then(|own| own.started_at.as_ref().zip(own.finished_at.as_ref()));
    times.map_or_else(String::new, |(start, end)| {
        format!(" in {}", human(seconds_between(start, end.0)))
    })
}

fn table(progress: &Progress<'_>, has_all_rows: bool, clock: Clock) -> Table {
    let rows = progress.machines();
    let mut table = Table::new(["MACHINE", "STATE", "DETAILS"]);
    for row in &rows {
        let open = row.iter().find(|step| is_open(step));
        let unfinished = open.or(row.iter().rfind(|step| !step.is_done()));
        let Some(step) = unfinished.or(row.last()) else {
            continue;
        };
        let entry = step
            .entry
            .filter(|own| !own.message.is_empty() && !step.is_done());
        if entry.is_none() && rows.len() > ROWS && !has_all_rows {
            continue;
        }
        let details = match (entry, row.iter().rfind(|step| step.is_done())) {
            (Some(entry), _) if entry.phase == OperationPhase::Running => format!(
                "{}{}: {}",
                title(step),
                clock.lasting(entry.started_at.as_ref()),
                entry.message
            ),
            (Some(entry), _) => entry.message.clone(),
            _ if step.is_done() => {
                let last = row.iter().filter(|own| !matches!(own.work, Work::Kubernetes(step) if step != KubernetesStep::Kubelet));
                last.map(|part| title(part) + &took(part)).join(", ")
            }
            (None, Some(done)) => format!("{} done; next: {}", title(done), title(step)),
            (None, None) => format!("next: {}", title(step)),
        };
        let state = match step.stage {
            Stage::In(state) => state.as_str(),
            Stage::Skipped => "Skipped",
        };
        table.row([step.machine.clone(), state.to_owned(), details]);
    }
    table
}

fn colour(state: Option<State>) -> AnsiColor {
    match state {
        Some(State::NeedsAction | State::Paused) => AnsiColor::Yellow,
        _ => AnsiColor::Green,
    }
}
