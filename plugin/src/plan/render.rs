//! Renders a plan as text.

use anstyle::AnsiColor;
use ichor_api::operation::NodeAction;
use ichor_rules::{Rule, Verdict};

use crate::format::{Format, abridged, escaped};
use crate::plan::{DRAIN, Plan, PlanCheck};
use crate::table::Table;

/// The maximum number of pods to list for one reason.
const PODS: usize = 3;

fn number(number: Option<i64>) -> String {
    number.map_or_else(|| "-".to_owned(), |n| n.to_string())
}

pub(super) fn word(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Proceed => "Proceed",
        Verdict::Wait => "Wait",
        Verdict::Refuse => "Refuse",
    }
}

/// Renders the plan and the suggested next step.
pub fn lines(plan: &Plan, format: &Format, wide: bool) -> Vec<String> {
    let mut lines = answer(plan, format, wide);
    lines.extend(
        plan.next
            .clone()
            .into_iter()
            .flat_map(crate::view::advice::Advice::lines),
    );
    lines
}

/// Renders the verdict, the blocking checks, and the pods that are blocked or would lose data. With
/// `wide`, lists every rule and pod.
pub fn answer(plan: &Plan, format: &Format, wide: bool) -> Vec<String> {
    let done = match plan.action {
        None => "removed",
        Some(NodeAction::Shutdown) => "shut down",
        Some(_) => "rebooted",
    };
    answer_for(plan, done, format, wide)
}

/// Like [`answer`], where `done` completes "the machine can be".
pub fn answer_for(plan: &Plan, done: &str, format: &Format, wide: bool) -> Vec<String> {
    let name = &plan.machine;
    let blocking = plan.blocking();
    let (colour, word) = match plan.verdict {
        Verdict::Proceed if plan.unseen.is_empty() => (AnsiColor::Green, "Yes"),
        Verdict::Proceed => (AnsiColor::Green, "Yes, but some checks were skipped"),
        Verdict::Wait => (AnsiColor::Yellow, "Not yet"),
        Verdict::Refuse => (AnsiColor::Red, "No"),
    };
    let rest = match blocking.first() {
        Some(first) => format!(": {}.", first.message),
        None => format!(": {name} can be {done}."),
    };
    let headline = format.headline(colour, word, &rest);
    let mut lines = Vec::new();
    if wide {
        lines.push(String::new());
        lines.extend(tables(plan));
    } else {
        let others = blocking.iter().skip(1);
        lines.extend(others.map(|check| format!("Also: {}.", check.message)));
        let is_last =
            |check: &&PlanCheck| check.rule == Rule::LastWorker.as_str() && check.after == Some(0);
        let passing = plan.checks.iter().filter(|check| check.passes());
        let worth_knowing = passing.filter(|check| check.rule == DRAIN || is_last(check));
        lines.extend(worth_knowing.map(|check| format!("{}.", check.message)));
        let mut named: Vec<(&str, Vec<String>)> = Vec::new();
        for pod in &plan.pods {
            if pod.blocked_by.is_none() && !pod.has_note {
                continue;
            }
            let name = format!("{}/{}", pod.namespace, pod.name);
            match named.iter_mut().find(|(why, _)| *why == pod.detail) {
                Some((_, pods)) => pods.push(name),
                None => named.push((&pod.detail, vec![name])),
            }
        }
        for (why, pods) in named {
            lines.push(format!("  {}: {why}", abridged(&pods, PODS)));
        }
    }
    lines.extend(
        plan.unseen
            .iter()
            .map(|unseen| format!("Not checked: {unseen}")),
    );
    if let Some(reset) = plan
        .reset
        .as_ref()
        .filter(|_| plan.verdict != Verdict::Refuse)
    {
        lines.extend(reset.lines(name));
    }
    [vec![headline], escaped(lines)].concat()
}

fn tables(plan: &Plan) -> Vec<String> {
    let mut rules = Table::new(["RULE", "VERDICT", "BEFORE", "AFTER", "MESSAGE"]);
    for check in &plan.checks {
        rules.row([
            check.rule.to_owned(),
            word(check.verdict).to_owned(),
            number(check.before),
            number(check.after),
            check.message.clone(),
        ]);
    }
    let mut lines = rules.lines();
    if !plan.pods.is_empty() {
        let mut pods = Table::new(["NAMESPACE", "POD", "ACTION", "BLOCKED BY", "WHY"]);
        for pod in &plan.pods {
            pods.row([
                pod.namespace.clone(),
                pod.name.clone(),
                pod.action.to_owned(),
                pod.blocked_by.clone().unwrap_or_default(),
                pod.detail.clone(),
            ]);
        }
        lines.push(String::new());
        lines.extend(pods.lines());
    }
    lines
}
