//! Renders `drain`: the progress of a drain and the pods that block it.

use ichor_api::TalosMachine;
use ichor_api::machine::{DrainPodStatus, DrainStatus};
use ichor_api::reason::Reason;
use ichor_diagnosis::advice::Advice;
use ichor_diagnosis::operation::of_an_operation;
use ichor_diagnosis::{Finding, Group, Subject, advice};
use ichor_text::count;
use serde::Serialize;

use crate::client::resources::{name_of, namespace_of, node_of};
use crate::ui::error::ichor;
use crate::ui::format::{Format, add_paragraph, escaped};
use crate::ui::table::Table;

/// Summarizes the drain's progress in one line.
pub fn totals(drain: &DrainStatus) -> String {
    format!(
        "{} of {} evicted, {} left",
        drain.evicted,
        count(drain.total, "pod"),
        drain.remaining
    )
}

/// The reboot or shutdown that is draining `machine`.
pub fn by_operation<'a>(machine: &TalosMachine, group: &Group<'a>) -> Option<Finding<'a>> {
    of_an_operation(machine, group).filter(|matter| {
        !machine.is_being_deleted()
            && matches!(matter.wait.reason, Reason::Drain | Reason::DrainFailed)
    })
}

/// The pods that the operation of `matter` has recorded for its drain.
fn recorded<'a>(matter: &Finding<'a>) -> Option<&'a DrainStatus> {
    let Subject::Operation(operation) = matter.subject else {
        return None;
    };
    operation.entry(&matter.name)?.drain.as_deref()
}

/// Describes the drain of `machine`.
pub fn lines(machine: &TalosMachine, group: &Group<'_>, format: &Format) -> Vec<String> {
    let Some(matter) = by_operation(machine, group) else {
        return escaped(describe(machine, machine.drain_under_way(), format));
    };
    if let Some(drain) = recorded(&matter).filter(|drain| drain.remaining > 0) {
        let mut lines = escaped(describe(machine, Some(drain), format));
        lines.insert(0, matter.headline(format.clock));
        return lines;
    }
    let mut lines = vec![matter.headline(format.clock), matter.cause()];
    lines.extend(advice::of(&matter, group, format).lines());
    lines
}

fn describe(machine: &TalosMachine, drain: Option<&DrainStatus>, format: &Format) -> Vec<String> {
    let clock = format.clock;
    let name = name_of(&machine.metadata);
    let here = format.given.at(namespace_of(&machine.metadata));
    let node = node_of(machine).unwrap_or_else(|| "unknown".to_owned());
    let Some(drain) = drain else {
        let state = if machine.is_drained() {
            "is drained"
        } else if machine.is_being_deleted() {
            "is not being drained yet"
        } else {
            return vec![format!(
                "{name} (Node {node}) is not being drained by Ichor. This command only reports drains."
            )];
        };
        return vec![
            format!("{name} (Node {node}) {state}. To see the progress of its removal:"),
            format!("  {}{here}", ichor("status", name)),
        ];
    };
    let mut head = format!("{name} (Node {node}): {}", totals(drain));
    if let Some(at) = &drain.started_at {
        head = format!("{head}; started {}", clock.ago(at));
    }
    if let Some(at) = drain.last_pass_at.as_ref().filter(|_| !format.is_log()) {
        head = format!("{head}, last checked {}", clock.ago(at));
    }
    let mut lines = vec![head];
    if drain.pods.is_empty() {
        return lines;
    }
    let mut pods: Vec<&DrainPodStatus> = drain.pods.iter().collect();
    // Blocked pods come first, and terminating pods last.
    pods.sort_by_key(|pod| match (&pod.budget, pod.reason) {
        (Some(_), _) => 0,
        (None, Reason::Terminating) => 2,
        (None, _) => 1,
    });
    let mut table = Table::new(["NAMESPACE", "POD", "WHY", "BUDGET", "SINCE", "MESSAGE"]);
    for pod in pods {
        table.row([
            pod.namespace.clone(),
            pod.name.clone(),
            pod.reason.to_string(),
            pod.budget
                .as_ref()
                .map(ichor_diagnosis::describe_budget)
                .unwrap_or_default(),
            clock.age(pod.since.as_ref()),
            pod.message.clone(),
        ]);
    }
    add_paragraph(&mut lines, table.folded(format.width));
    let shown = i32::try_from(drain.pods.len()).unwrap_or(i32::MAX);
    if let more @ 1.. = drain.remaining - shown {
        lines.push(format!("and {more} more"));
    }
    let is_leaving = |pod: &DrainPodStatus| {
        matches!(
            pod.reason,
            Reason::Terminating
                | Reason::Waiting
                | Reason::LastReplica
                | Reason::Agent
                | Reason::GracePeriod
        )
    };
    if !drain.pods.iter().all(is_leaving) {
        let text = "To see how to unblock the drain:";
        let why = Advice::run(text, ichor("why", name), &here);
        add_paragraph(&mut lines, why.lines());
    }
    lines
}

/// The output of `-o json` and `-o yaml`.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report<'a> {
    machine: &'a str,
    node: Option<String>,
    draining: bool,
    #[serde(flatten)]
    operation: Option<OperationDrain<'a>>,
    #[serde(flatten)]
    drain: Option<DrainStatus>,
}

/// The operation that drains the machine.
#[derive(Serialize)]
struct OperationDrain<'a> {
    operation: &'a str,
    reason: Reason,
    message: String,
}

/// The report that `-o json` prints.
pub fn report<'a>(machine: &'a TalosMachine, group: &Group<'a>) -> Report<'a> {
    let matter = by_operation(machine, group);
    let recorded = matter.as_ref().and_then(recorded).cloned();
    let operation = matter.and_then(|matter| match matter.subject {
        Subject::Operation(operation) => Some(OperationDrain {
            operation: name_of(&operation.metadata),
            reason: matter.wait.reason,
            message: matter.wait.message,
        }),
        _ => None,
    });
    let drain = machine.drain_under_way().cloned();
    Report {
        machine: name_of(&machine.metadata),
        node: node_of(machine),
        draining: drain.is_some() || operation.is_some(),
        drain: recorded.or_else(|| operation.is_none().then(|| drain.unwrap_or_default())),
        operation,
    }
}
