//! Renders `status MACHINE`: the machine's state, the progress of its removal and the next step.

use anstyle::AnsiColor;
use ichor_api::conditions::{READY, REMOVAL};
use ichor_api::machine::{Intent, RemovalStatus};
use ichor_api::upgrade::Component;
use ichor_api::{Condition, ConditionStatus, TalosMachine};
use ichor_diagnosis::advice::{self, Advice, Advisor};
use ichor_diagnosis::age::{Clock, human, point, seconds_between};
use ichor_diagnosis::operation::of_an_operation;
use ichor_diagnosis::progress::running_version;
use ichor_diagnosis::{Group, findings};
use ichor_text::printable;
use ichor_text::shell::Command;
use itertools::Itertools as _;
use serde::Serialize;

use crate::client::resources::{name_of, namespace_of, node_of};
use crate::ui::error::ichor;
use crate::ui::format::{Format, add_paragraph, escaped};
use crate::ui::table::Table;
use crate::view::drain;
use crate::view::status::{etcd_word, is_cordoned, is_under_pressure};

/// Returns the suggested next step, if there is one.
fn next_step(machine: &TalosMachine, group: &Group<'_>, format: &Format) -> Option<Advice> {
    if let Some(since) = group.agents_silence(format.clock) {
        let text = format!(
            "The agent has not reported{since}, so this status is stale. To check the agent:"
        );
        let here = format.given.at(group.namespace);
        let doctor = Command::new("kubectl ichor doctor");
        return Some(Advice::run(text, doctor, &here));
    }
    if machine.is_being_deleted() {
        return Some(Advisor::new(group, format.into()).removal(machine));
    }
    let trouble = findings::awaiting_power_on(machine, group)
        .or_else(|| findings::unready(machine))
        .or_else(|| findings::control_plane(machine))
        .or_else(|| findings::damage(machine))
        .or_else(|| findings::configuration(machine))?;
    Some(advice::of(&trouble, group, format))
}

fn headline(machine: &TalosMachine, format: &Format) -> String {
    let name = name_of(&machine.metadata);
    let (colour, told, condition) = if machine.is_being_deleted() {
        match machine.condition(REMOVAL) {
            None => {
                return format!("{name} is being deleted; the agent has not started the removal.");
            }
            Some(c) if c.status == ConditionStatus::True => {
                (AnsiColor::Green, "is being removed", c)
            }
            Some(c) => (AnsiColor::Yellow, "is blocked", c),
        }
    } else {
        let ready = machine.condition(READY);
        let unready = ready.filter(|c| c.status != ConditionStatus::True);
        match unready.or(machine.unready_control_plane()).or(ready) {
            None if !machine.spec.approved => return format!("{name} is not approved."),
            None => return format!("{name} is new: the agent has not checked it yet."),
            Some(c) if c.status == ConditionStatus::True => {
                let told = format!("{name} is healthy");
                return format!("{}.", format.paint(AnsiColor::Green, &told));
            }
            Some(c) => (AnsiColor::Yellow, "needs attention", c),
        }
    };
    let lasting = format
        .clock
        .lasting(Some(findings::since(machine, condition)));
    let rest = format!(": {}{lasting}", condition.reason);
    format.headline(colour, &format!("{name} {told}"), &rest)
}

/// Describes the machine's role, location and versions.
fn place(machine: &TalosMachine, group: &Group<'_>) -> String {
    let etcd = group.etcd();
    let version = |component| {
        running_version(machine, component).map(|version| format!("{component} {version}"))
    };
    let parts = [
        Some(format!(
            "{} of {} at {}",
            machine.spec.role, machine.spec.cluster_ref.name, machine.spec.address
        )),
        node_of(machine).map(|node| format!("Node {node}")),
        is_cordoned(machine).then(|| "cordoned".to_owned()),
        is_under_pressure(machine).then(|| "under pressure".to_owned()),
        (etcd.is_some() && machine.is_control_plane())
            .then(|| format!("etcd {}", etcd_word(machine, etcd))),
        version(Component::Talos),
        version(Component::Kubernetes),
    ];
    parts.into_iter().flatten().join(", ")
}

fn steps(removal: &RemovalStatus, clock: Clock) -> Vec<String> {
    let mut table = Table::new(["STEP", "STARTED", "FINISHED", "TOOK"]);
    for step in &removal.steps {
        let until = |end| human(seconds_between(&step.started_at, end));
        let (finished, took) = match &step.finished_at {
            Some(at) => (point(at), until(at.0)),
            None => (String::new(), until(clock.now) + " so far"),
        };
        table.row([step.name.clone(), point(&step.started_at), finished, took]);
    }
    table.lines()
}

/// Renders one machine's state, the progress of its removal, and the next step.
pub fn lines(machine: &TalosMachine, group: &Group<'_>, format: &Format) -> Vec<String> {
    if !machine.is_being_deleted()
        && let Some(matter) = of_an_operation(machine, group)
            .map(|step| findings::unreported_by(&step, machine, group).unwrap_or(step))
            .or_else(|| findings::awaiting_power_on(machine, group))
            .or_else(|| findings::damage(machine).filter(|_| machine.is(READY)))
    {
        let advice = advice::of(&matter, group, format);
        let mut told = vec![matter.headline(format.clock), matter.cause()];
        if format.is_log() {
            told = vec![told.join(": ")];
        }
        let last = [place(machine, group), String::new()];
        return escaped(told.into_iter().chain(last).chain(advice.lines()));
    }
    let mut lines = Vec::new();
    let type_ = if machine.is_being_deleted() {
        REMOVAL
    } else {
        READY
    };
    let condition = machine.condition(type_);
    let told = condition
        .filter(|c| !c.message.is_empty() && c.reason != ichor_api::reason::Reason::Healthy);
    let mut headline = headline(machine, format);
    match told {
        Some(told) if format.is_log() => {
            headline = format!("{headline}: {}", printable(&told.message));
        }
        _ => lines.extend(told.map(|c| c.message.clone())),
    }
    if let Some(pods) = machine
        .unready_control_plane()
        .filter(|_| !machine.is_being_deleted())
    {
        lines.push(format!("Control plane not ready: {}", pods.message));
    }
    if findings::unready(machine).is_none()
        && let Some(matter) = findings::configuration(machine)
    {
        lines.push(format!("Configuration: {}", matter.wait.message));
    }
    lines.push(place(machine, group));
    if machine.is_being_deleted() {
        if let Some(removal) = machine.removal() {
            // In a log, each step already has its line.
            if !format.is_log() && !removal.steps.is_empty() {
                add_paragraph(&mut lines, steps(removal, format.clock));
            }
            if let Some(by) = &removal.last_worker_waived_by {
                lines.push(format!(
                    "User {by} used an override to allow the removal of the last worker."
                ));
            }
            if !removal.wiped.is_empty() {
                lines.push(format!(
                    "Partitions to wipe: {}{}",
                    removal.wiped.join(", "),
                    match removal.confirmed {
                        Some(true) => " (confirmed: the machine is in maintenance mode)",
                        Some(false) =>
                            " (not confirmed: the machine has been unreachable since the reset)",
                        None => "",
                    }
                ));
            }
        }
        if let Some(found) = machine.drain_under_way().filter(|d| d.remaining > 0) {
            lines.push(format!("Drain: {}", drain::totals(found)));
        }
        if let Some(intent) = machine.intent() {
            lines.push(format!(
                "{} request sent; waiting for the result.",
                intent.step
            ));
        }
    }
    if let Some(advice) = next_step(machine, group, format) {
        add_paragraph(&mut lines, advice.lines());
    }
    let stands = machine
        .condition(REMOVAL)
        .is_some_and(|c| c.status == ConditionStatus::False);
    if machine.is_being_deleted() && stands && !machine.is_past_leave() {
        let here = format.given.at(namespace_of(&machine.metadata));
        let cancel = ichor("cancel", name_of(&machine.metadata));
        let cancel = format!("  {cancel}{here}");
        if !lines.contains(&cancel) {
            lines.extend(["To cancel the removal:".to_owned(), cancel]);
        }
    }
    [vec![headline], escaped(lines)].concat()
}

/// The output of `-o json` and `-o yaml`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report<'a> {
    machine: &'a str,
    namespace: &'a str,
    exists: bool,
    deleting: bool,
    condition: Option<&'a Condition>,
    removal: Option<&'a RemovalStatus>,
    intent: Option<&'a Intent>,
    can_be_cancelled: bool,
    next: String,
}

/// The report that `-o json` prints.
pub fn report<'a>(machine: &'a TalosMachine, group: &Group<'_>, format: &Format) -> Report<'a> {
    Report {
        machine: name_of(&machine.metadata),
        namespace: namespace_of(&machine.metadata),
        exists: true,
        deleting: machine.is_being_deleted(),
        condition: machine.condition(REMOVAL),
        removal: machine.removal(),
        intent: machine.intent(),
        can_be_cancelled: machine.is_being_deleted() && !machine.is_past_return(),
        next: next_step(machine, group, format).map_or_else(String::new, |next| next.to_string()),
    }
}
