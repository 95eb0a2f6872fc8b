//! Renders the progress of an upgrade, a rollback or a rolling reboot.

mod log;
pub mod patch;

use anstyle::AnsiColor;
use ichor_api::TalosOperation;
use ichor_api::kubernetes::KubernetesStep;
use ichor_api::operation::OperationPhase;
use ichor_api::upgrade::Component;
use ichor_diagnosis::age::{Clock, about, human, seconds_between};
use ichor_diagnosis::history::Pace;
use ichor_diagnosis::operation::action;
use ichor_diagnosis::progress::{self, Progress, Stage, Step, Work};
use ichor_diagnosis::{Group, State};
use ichor_text::{abridged, count, printable};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use self::log::Log;
use super::history::describe;
use super::rollout;
use crate::client::resources::name_of;
use crate::ui::format::Format;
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
    damaged: Vec<String>,
    change: Change,
    log: Log,
}

#[derive(Debug, Default)]
struct Change {
    /// The targets of an automatic upgrade, or else the name of the operation.
    id: String,
    percent: usize,
    started_at: Option<Time>,
    /// The old and the new version of each component. The machines forget the old one.
    versions: [(Option<String>, Option<String>); 2],
    extensions: Option<String>,
}

impl Display {
    /// A display that estimates with `pace`.
    pub fn new(pace: Pace) -> Self {
        Self {
            pace,
            ..Self::default()
        }
    }

    /// Names the machines with a loss. An operation reports their step as running until it times out.
    pub fn set_damaged(&mut self, machines: &[String]) -> &mut Self {
        machines.clone_into(&mut self.damaged);
        self
    }

    /// The frame for the change whose latest operation is `operation`.
    pub fn lines<'a>(
        &mut self,
        operation: &'a TalosOperation,
        group: &Group<'a>,
        format: &Format,
    ) -> Vec<String> {
        let mut progress = Progress::whole(operation, group);
        let mut has_loss = false;
        for step in &mut progress.steps {
            if step.stage == Stage::In(State::Running) && self.damaged.contains(&step.machine) {
                (step.stage, has_loss) = (Stage::In(State::NeedsAction), true);
            }
        }
        let earlier = self.change.id.clone();
        self.change.update(operation, &progress, group);
        self.log.title.take_if(|_| earlier != self.change.id);
        let state = match State::of(operation, group) {
            State::Done
                if operation.phase() == OperationPhase::Complete
                    && !progress.planned.is_empty() =>
            {
                State::Waiting
            }
            State::Running if has_loss => State::NeedsAction,
            state => state,
        };
        let headline = self.change.headline(operation, Some(state), format);
        let has_failed = operation.phase() == OperationPhase::Failed;
        let message =
            rollout::own_message(operation).filter(|_| has_failed || !operation.phase().is_over());
        let message = message.map(|message| printable(message).into_owned());
        let tally = tally(&progress);
        if format.is_log() {
            let mut lines = self.log.update(
                operation,
                &progress,
                self.change.percent,
                group,
                format.clock,
            );
            if state == State::Done {
                lines.push(format!("{headline} ({tally})"));
                lines.extend(message);
            } else {
                let title = self
                    .log
                    .title
                    .get_or_insert_with(|| self.change.headline(operation, None, format));
                lines.insert(0, title.clone());
                lines.extend((operation.phase() == OperationPhase::Paused).then_some(headline));
            }
            return lines;
        }
        let mut lines = vec![headline];
        if !progress.steps.is_empty() {
            let left = (state == State::Running)
                .then(|| time_left(&progress, group, self.pace, format.clock));
            lines.push(format!(
                "{}, {tally}{}",
                bar(self.change.percent),
                left.unwrap_or_default()
            ));
        }
        let is_in_row = |message: &String| {
            let mut entries = operation.entries().iter();
            entries.any(|own| {
                own.phase != OperationPhase::Complete
                    && !own.message.is_empty()
                    && message.ends_with(&*printable(&own.message))
            })
        };
        lines.extend(message.filter(|message| !is_in_row(message)));
        let table = table(&progress, self.has_all_rows, format.clock);
        if !table.is_empty() {
            lines.push(String::new());
            lines.extend(table.wrapping(format.width));
        }
        lines
    }
}

impl Change {
    fn update(&mut self, operation: &TalosOperation, progress: &Progress<'_>, group: &Group<'_>) {
        let id = match group.cluster.zip(operation.planned_for()) {
            Some((cluster, (component, id))) if id == cluster.target_id(component) => {
                Component::ALL.map(|c| cluster.target_id(c)).concat()
            }
            _ => name_of(&operation.metadata).to_owned(),
        };
        if id != self.id {
            *self = Self {
                id,
                ..Self::default()
            };
        }
        // A machine that joins adds steps.
        self.percent = self.percent.max(progress.percent());
        let first = progress
            .operations
            .iter()
            .find_map(|o| o.status.as_ref()?.started_at.clone());
        self.started_at = self.started_at.take().or(first);
        if self.extensions.is_none() {
            self.extensions = progress::extensions(operation, group);
        }
        let begun = progress.operations.iter().filter_map(|o| {
            Some((
                o.upgrade_request()?.component(),
                progress::versions(o, group),
            ))
        });
        let planned = progress
            .planned
            .iter()
            .cloned()
            .map(|(component, from, to)| (component, (Some(from), Some(to))));
        for (component, (from, to)) in begun.chain(planned) {
            let (old, new) = &mut self.versions[usize::from(component == Component::Kubernetes)];
            (*old, *new) = (old.take().or(from), to.or(new.take()));
        }
    }

    /// Without a `state`, the line stays true until the change ends.
    fn headline(
        &self,
        operation: &TalosOperation,
        state: Option<State>,
        format: &Format,
    ) -> String {
        let (colour, word) = match state {
            _ if operation.phase() == OperationPhase::Failed => (AnsiColor::Red, "failed"),
            _ => (colour(state), state.map_or("requested", State::as_str)),
        };
        let verb = operation
            .planned_for()
            .map_or_else(|| action(operation), |_| "upgrade".to_owned());
        let ended = operation
            .status
            .as_ref()
            .and_then(|s| s.finished_at.as_ref())
            .filter(|_| state == Some(State::Done));
        let mut rest = self
            .started_at
            .as_ref()
            .zip(ended)
            .map_or_else(String::new, |(start, end)| {
                format!(" after {}", human(seconds_between(start, end.0)))
            });
        let each = Component::ALL.iter().zip(&self.versions);
        let each = each.filter_map(|(component, (from, to))| {
            let extensions = self
                .extensions
                .as_deref()
                .filter(|_| *component == Component::Talos);
            Some(describe(
                component,
                from.as_deref(),
                to.as_deref()?,
                extensions,
            ))
        });
        for (index, versions) in each.enumerate() {
            rest.extend([if index == 0 { ": " } else { ", " }, &versions]);
        }
        format.headline(
            colour,
            &format!(
                "{}: {verb} {}",
                operation.spec.cluster_ref.name,
                word.to_lowercase()
            ),
            &rest,
        )
    }
}

/// A bar with its percentage.
pub fn bar(percent: usize) -> String {
    format!(
        "[{:-<BAR_WIDTH$}] {percent}%",
        "#".repeat(percent * BAR_WIDTH / 100)
    )
}

/// Counts what is done, and names the skipped machines.
pub fn tally(progress: &Progress<'_>) -> String {
    let rows = progress.machines();
    let noun = if rows.len() == progress.steps.len() {
        "machine"
    } else {
        "step"
    };
    let done = progress.steps.iter().filter(|step| step.is_done()).count();
    let skipped = rows
        .iter()
        .filter(|row| row.iter().any(|step| step.stage == Stage::Skipped));
    let skipped: Vec<_> = skipped.map(|row| row[0].machine.as_str()).collect();
    let tally = format!("{done} of {} done", count(progress.steps.len(), noun));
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
    let open = progress
        .steps
        .iter()
        .filter(|step| !step.is_done() && step.stage != Stage::Skipped);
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
        let open = row
            .iter()
            .find(|step| !step.is_done() && step.stage != Stage::Skipped);
        let Some(step) = open
            .or(row.iter().rfind(|step| !step.is_done()))
            .or(row.last())
        else {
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
                last.map(|own| title(own) + &took(own))
                    .collect::<Vec<_>>()
                    .join(", ")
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
