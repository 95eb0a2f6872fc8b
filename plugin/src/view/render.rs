//! Renders a plan as text.

use anstyle::AnsiColor;
use ichor_api::operation::NodeAction;
use ichor_diagnosis::advice::Advice;
use ichor_rules::{Check, Rule, Verdict};
use ichor_storage::{Answer, Assessment};
use ichor_text::{abridged, count};
use itertools::Itertools as _;

use crate::plan::replace::{Report, Step};
use crate::plan::rollout::RolloutPlan;
use crate::plan::{Plan, PlanPod, grouped};
use crate::ui::error::Error;
use crate::ui::format::{Format, add_paragraph, escaped};
use crate::ui::table::Table;

/// The maximum number of pods to list for one reason.
const PODS: usize = 3;

/// The maximum number of warnings before a prompt.
const WARNINGS: usize = 5;

fn number(number: Option<i64>) -> String {
    number.map_or_else(|| "-".to_owned(), |n| n.to_string())
}

fn short_answer(verdict: Verdict) -> (AnsiColor, &'static str) {
    match verdict {
        Verdict::Proceed => (AnsiColor::Green, "Yes"),
        Verdict::Wait => (AnsiColor::Yellow, "Not yet"),
        Verdict::Refuse => (AnsiColor::Red, "No"),
    }
}

fn not_checked(subject: impl std::fmt::Display) -> String {
    format!("Not checked: {subject}")
}

/// Renders the plan and the suggested next step.
pub fn lines(plan: &Plan, format: &Format, wide: bool) -> Vec<String> {
    let mut lines = answer(plan, format, wide);
    lines.extend(plan.next.clone().into_iter().flat_map(Advice::lines));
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
    let is_unchecked = |volume: &Assessment| volume.verdict == Answer::NotChecked;
    let is_partial = !plan.unseen.is_empty() || plan.volumes.iter().any(is_unchecked);
    let (colour, word) = match plan.verdict {
        Verdict::Proceed if is_partial => (AnsiColor::Green, "Yes, but some checks were skipped"),
        verdict => short_answer(verdict),
    };
    let rest = match blocking.first() {
        Some(first) => format!(": {}.", first.cause.message),
        None => format!(": {name} can be {done}."),
    };
    let headline = format.headline(colour, word, &rest);
    let mut lines = Vec::new();
    if wide {
        add_paragraph(&mut lines, tables(plan, format.width));
    } else {
        let others = blocking.iter().skip(1);
        lines.extend(others.map(|check| format!("Also: {}.", check.cause.message)));
        let is_last = |check: &&Check| check.rule == Rule::LastWorker && check.after == Some(0);
        let passing = plan.checks.iter().filter(|check| check.passes());
        let worth_knowing = passing.filter(|check| check.rule == Rule::Drain || is_last(check));
        lines.extend(worth_knowing.map(|check| format!("{}.", check.cause.message)));
        lines.extend(pod_lines(plan, |pod| {
            pod.blocked_by.is_some() || pod.has_note
        }));
    }
    lines.extend(volume_lines(&plan.volumes, wide));
    lines.extend(risk_lines([plan]));
    lines.extend(plan.unseen.iter().map(not_checked));
    if let Some(reset) = &plan.reset
        && plan.verdict != Verdict::Refuse
    {
        lines.extend(reset.lines(name));
    }
    [vec![headline], escaped(lines)].concat()
}

/// The warnings of `plans` that block nothing.
pub fn risk_lines<'p>(plans: impl IntoIterator<Item = &'p Plan>) -> impl Iterator<Item = String> {
    let all = plans.into_iter().flat_map(|plan| &plan.warnings);
    all.map(|risk| format!("Warning: {risk}."))
}

/// Lists the pods for which `is_shown` holds, grouped by their explanation.
fn pod_lines(plan: &Plan, is_shown: impl Fn(&PlanPod) -> bool) -> Vec<String> {
    let shown = plan.pods.iter().filter(|pod| is_shown(pod));
    grouped(shown.map(|pod| (&pod.detail, format!("{}/{}", pod.namespace, pod.name))))
        .into_iter()
        .map(|(why, pods)| format!("  {}: {why}", abridged(&pods, PODS)))
        .collect()
}

/// An indented line for each blocking check, followed by the pods that cannot be evicted.
pub fn causes(plan: &Plan) -> Vec<String> {
    let checks = plan.blocking().into_iter();
    let checks = checks.map(|check| format!("  {}", check.cause.message));
    escaped(checks.chain(pod_lines(plan, |pod| pod.blocked_by.is_some())))
}

/// Warns before a prompt about what blocks `work`, such as "reboot". Machines with the same causes
/// share a warning.
pub fn warnings(work: &str, plans: Result<&[Plan], &Error>) -> Vec<String> {
    let plans = match plans {
        Ok(plans) => plans,
        Err(error) => return escaped([format!("Not checked: what may block the {work}: {error}")]),
    };
    let blocked = plans.iter().filter(|plan| !plan.blocking().is_empty());
    let mut blocked = grouped(blocked.map(|plan| (causes(plan), plan.machine.as_str())));
    let others = blocked.split_off(blocked.len().min(WARNINGS));
    let mut lines = Vec::new();
    for (causes, machines) in blocked {
        let machines = abridged(&machines, WARNINGS);
        lines.push(format!("Warning: the {work} of {machines} is blocked:"));
        lines.extend(causes);
    }
    let others: Vec<&str> = others.into_iter().flat_map(|(_, names)| names).collect();
    if !others.is_empty() {
        lines.push(format!("Also blocked: {}", abridged(&others, 20)));
    }
    let actions = plans.iter().filter(|plan| plan.action.is_some());
    lines.extend(escaped(risk_lines(actions.clone()).take(WARNINGS)));
    let unseen = actions.flat_map(|p| &p.unseen).sorted().dedup();
    lines.extend(escaped(unseen.map(not_checked)));
    lines
}

fn tables(plan: &Plan, width: Option<usize>) -> Vec<String> {
    let mut rules = Table::new(["RULE", "VERDICT", "BEFORE", "AFTER", "MESSAGE"]);
    for check in &plan.checks {
        rules.row([
            check.rule.to_string(),
            format!("{:?}", check.verdict),
            number(check.before),
            number(check.after),
            check.cause.message.clone(),
        ]);
    }
    let mut lines = rules.folded(width);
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
        add_paragraph(&mut lines, pods.folded(width));
    }
    lines
}

/// The most volumes that the short plan names in one line.
const NAMED: usize = 5;

/// One line for all volumes with the same answer and reason.
fn volume_lines(volumes: &[Assessment], wide: bool) -> Vec<String> {
    let mut sorted = Vec::from_iter(volumes);
    sorted.sort_by(|a, b| (a.verdict, &a.message).cmp(&(b.verdict, &b.message)));
    let groups =
        sorted.chunk_by(|a, b| !wide && (a.verdict, &a.message) == (b.verdict, &b.message));
    let lines = groups.map(|group| {
        let word = match group[0].verdict {
            Answer::Lost => "Lost",
            Answer::NotChecked => "Not checked",
            Answer::Safe => "Safe",
        };
        let names: Vec<_> = group.iter().map(|volume| volume.name.as_str()).collect();
        let (names, cause) = (abridged(&names, NAMED), &group[0].message);
        format!("  {word}: {names} ({cause})")
    });
    let title = volumes.first().map(|_| "Volumes:".to_owned());
    title.into_iter().chain(lines).collect()
}

impl RolloutPlan {
    /// One row for each machine. `wide` adds its rules and pods.
    pub fn answer(&self, format: &Format, wide: bool) -> Vec<String> {
        let (colour, answer_word) = short_answer(self.verdict);
        let ready = self
            .machines
            .iter()
            .filter(|plan| plan.verdict == Verdict::Proceed)
            .count();
        let summary = format!(
            ": {ready} of {} can be rebooted.",
            count(self.machines.len(), "machine")
        );
        let mut table = Table::new(["NAME", "VERDICT", "EVICTIONS", "BLOCKED BY"]);
        for plan in &self.machines {
            let evicted = plan.pods.iter().filter(|pod| pod.action == "Evict");
            let cause = plan.blocking().first().map(|c| c.cause.message.clone());
            table.row([
                plan.machine.clone(),
                format!("{:?}", plan.verdict),
                evicted.count().to_string(),
                cause.unwrap_or_default(),
            ]);
        }
        let mut lines = vec![format.headline(colour, answer_word, &summary)];
        add_paragraph(&mut lines, table.folded(format.width));
        for plan in self.machines.iter().filter(|_| wide) {
            lines.extend([String::new(), format!("{}:", plan.machine)]);
            lines.extend(answer(plan, format, true));
        }
        lines.push(String::new());
        if !self.skipped.is_empty() {
            lines.push(format!(
                "Skipped (not joined, or being removed): {}",
                abridged(&self.skipped, 20)
            ));
        }
        lines.extend(escaped(risk_lines(&self.machines).take(WARNINGS)));
        lines.extend_from_slice(&self.notes);
        lines.extend(escaped(self.unseen.iter().map(not_checked)));

        lines
    }
}

impl Report {
    pub(crate) fn lines(&self, format: &Format, wide: bool) -> Vec<String> {
        let (old, new) = (&self.plan.machine, &self.replacement);
        if self.steps.is_empty() {
            return vec![format!(
                "{old} was reinstalled within the last hour, so replace would change nothing."
            )];
        }
        let mut lines = answer_for(&self.plan, "replaced", format, wide);
        if self.plan.verdict != Verdict::Refuse {
            lines.push("Steps:".to_owned());
            lines.extend(self.steps.iter().zip(1..).map(|(step, number)| match step {
                Step::Join => format!("  {number}. {new} joins the cluster."),
                Step::Remove => format!("  {number}. {old} is removed and wiped."),
            }));
        }
        lines.extend(self.plan.next.clone().into_iter().flat_map(Advice::lines));
        lines
    }
}
