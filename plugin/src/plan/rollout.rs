//! Combines the plans of several machines into the plan of a rolling reboot, without I/O.

use std::collections::BTreeSet;

use anstyle::AnsiColor;
use ichor_api::conditions::MachineReadyReason;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_diagnosis::advice::Advice;
use ichor_rollout::{Change, Fleet, Machine, State, Wait};
use ichor_rules::Verdict;
use ichor_rules::availability::is_off;
use ichor_rules::availability::{Health, reported_node_ready};
use ichor_rules::membership::{is_member, workers};
use ichor_storage::{Problem, Recovery};
use ichor_text::shell::Command;
use ichor_text::{abridged, count};
use serde::Serialize;

use super::gather::Snapshot;
use super::{Plan, PlanCheck, exit_code, render, storage};
use crate::format::{Format, escaped};
use crate::resources::name_of;
use crate::table::Table;

/// The result of `plan reboot` for several machines.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RolloutPlan {
    verdict: Verdict,
    max_unavailable: Option<usize>,
    machines: Vec<Plan>,
    /// Selected machines that are not members of the cluster.
    skipped: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    powered_off: Vec<String>,
    next: Advice,
    #[serde(skip)]
    notes: Vec<String>,
    /// What the plan could not check.
    #[serde(skip)]
    pub unseen: BTreeSet<String>,
}

/// The unavailable workers that the rollout does not reboot.
fn unavailable_outside<'a>(selected: &[TalosMachine], all: &'a [TalosMachine]) -> Vec<&'a str> {
    all.iter()
        .filter(|m| !m.is_control_plane() && Machine::reported(m).health == Health::Unavailable)
        .filter(|m| selected.iter().all(|s| s.metadata.name != m.metadata.name))
        .map(|m| name_of(&m.metadata))
        .collect()
}

fn powered_off(selected: &[TalosMachine]) -> Vec<String> {
    let off = selected.iter().filter(|m| is_off(m));
    off.map(|m| name_of(&m.metadata).to_owned()).collect()
}

/// Describes the pace of a rollout of `selected`, and the machines that would block it.
pub fn notes(
    selected: &[TalosMachine],
    cluster: Option<&TalosCluster>,
    all: &[TalosMachine],
    here: &str,
) -> Vec<String> {
    let mut lines = Vec::new();
    let has_workers = workers(selected) > 0;
    if let Some(cluster) = cluster.filter(|_| has_workers) {
        lines.push(match cluster.max_unavailable(workers(all)) {
            0 => "Warning: no worker can restart, because spec.workers.maxUnavailable is 0."
                .to_owned(),
            1 => "Workers restart one at a time.".to_owned(),
            limit => {
                format!("One worker restarts first as a canary, then up to {limit} at a time.")
            }
        });
    }
    if selected.iter().any(TalosMachine::is_control_plane) {
        lines.push("Control planes restart one at a time.".to_owned());
    }
    if cluster.is_some_and(|c| c.rollout().paused || !c.rollout().windows.is_empty()) {
        lines.push(
            "A reboot that you request ignores spec.rollout.paused and maintenance windows."
                .to_owned(),
        );
    }
    let lost = all.iter().flat_map(TalosMachine::workload_losses);
    let lost = Vec::from_iter(lost.map(|loss| loss.name.as_str()).collect::<BTreeSet<_>>());
    if !lost.is_empty() {
        lines.push(format!(
            "Warning: a rollout that you request does not wait for these failing workloads: {}.",
            abridged(&lost, 20)
        ));
    }
    let off = powered_off(selected);
    if !off.is_empty() {
        lines.push(format!("Skipped (PoweredOff): {}.", abridged(&off, 20)));
    }
    let mut down: Vec<_> = selected
        .iter()
        .filter(|m| {
            is_member(m)
                && !is_off(m)
                && m.ready_reason() == Some(MachineReadyReason::NodeUnreachable)
        })
        .map(|m| name_of(&m.metadata))
        .collect();
    if has_workers {
        down.extend(unavailable_outside(selected, all));
    }
    if !down.is_empty() {
        lines.push(format!(
            "Warning: unreachable or not Ready: {}. This can block the rollout.",
            abridged(&down, 20)
        ));
        let skip = Command::new("kubectl ichor resume").flag("--skip", down.join(","));
        lines.extend(
            Advice::run(
                "To continue anyway, start the rollout with --queue or -w, then run:",
                skip,
                here,
            )
            .lines(),
        );
    }
    escaped(lines)
}

/// The facts for `change` according to the agent's last reports. Its machines, `names`, come first.
pub fn fleet(
    change: Change,
    names: &[&str],
    cluster: &TalosCluster,
    all: &[TalosMachine],
    operations: &[TalosOperation],
) -> Fleet {
    let facts = |m| Machine::of(m, reported_node_ready(m), operations);
    let mut machines: Vec<_> = all.iter().map(facts).collect();
    machines.sort_by_cached_key(|m| names.iter().take_while(|name| **name != m.name).count());
    for machine in machines.iter_mut().take(names.len()) {
        machine.state = State::Waiting;
    }
    let now = ichor_clock::now();
    Fleet {
        change,
        machines,
        limit: cluster.max_unavailable(workers(all)),
        failing_checks: ichor_fleet::Live::reported_checks(cluster, now),
        now,
        closed: ichor_schedule::window::check(cluster, now).err(),
        hold: None,
        rival: None,
        storage: None,
        census: None,
    }
}

/// Adds to `plan` the gates at which its machine would wait once its turn has come.
fn add_gates(plan: &mut Plan, mut fleet: Fleet) {
    let Some(at) = fleet.machines.iter().position(|m| m.name == plan.machine) else {
        return;
    };
    for other in &mut fleet.machines {
        if other.state == State::Waiting && other.name != plan.machine {
            other.state = State::Skipped;
        }
    }
    let full = |down: usize| {
        let limit = count(fleet.limit, "worker");
        (
            "max-unavailable",
            format!("spec.workers.maxUnavailable allows {limit}, with {down} already unavailable"),
            "Raise spec.workers.maxUnavailable, or repair or skip the unavailable workers.",
        )
    };
    let fix = "Fix the cause first. The reboot of a single machine does not wait for it.";
    let health = fleet.assess_health(at).waits.into_iter().next();
    for verdict in [fleet.may_start(at).map(drop), health.map_or(Ok(()), Err)] {
        let (rule, message, next) = match verdict {
            Err(Wait::ZeroLimit) => full(0),
            Err(Wait::Unavailable(down)) => full(down.len()),
            Err(Wait::Loss { machine, loss }) => (
                "recovery",
                format!("{machine} has not recovered from its last change: {loss}"),
                fix,
            ),
            Err(Wait::HealthCheck(check)) => ("health-checks", check.stored.message, fix),
            // The machine's own plan reports the machines that are restarting.
            _ => continue,
        };
        plan.checks
            .push(PlanCheck::own(rule, Verdict::Wait, message));
        if plan.verdict == Verdict::Proceed {
            (plan.verdict, plan.next) = (Verdict::Wait, Some(Advice::note(next)));
        }
    }
}

impl RolloutPlan {
    /// `machines` are the plans of the members among `selected`. `start` begins the rollout.
    pub fn new(
        change: Change,
        selected: &[TalosMachine],
        mut machines: Vec<Plan>,
        snapshot: &Snapshot,
        start: Command,
        here: &str,
    ) -> Self {
        let (cluster, all) = (snapshot.cluster.as_ref(), &snapshot.machines[..]);
        let max_unavailable = cluster.map(|c| c.max_unavailable(workers(all)));
        // A selection of one machine becomes a single reboot.
        if let Some(cluster) = cluster.filter(|_| selected.len() > 1) {
            let names: Vec<_> = selected.iter().map(|m| name_of(&m.metadata)).collect();
            let fleet = fleet(change, &names, cluster, all, &snapshot.operations);
            for plan in &mut machines {
                add_gates(plan, fleet.clone());
            }
        }
        let verdict = machines
            .iter()
            .map(|plan| plan.verdict)
            .max()
            .unwrap_or(Verdict::Proceed);
        let next = match machines.iter().find(|plan| plan.verdict == verdict) {
            Some(blocked) if verdict != Verdict::Proceed => match &blocked.next {
                Some(advice) if advice.command.is_none() => advice.clone(),
                // The suggested command of one machine could start a reboot of only that machine.
                _ => Advice::run(
                    "For details:",
                    Command::new("kubectl ichor plan reboot").arg(&blocked.machine),
                    here,
                ),
            },
            _ => Advice::run("To start the rollout:", start, here),
        };
        let unseen: BTreeSet<_> = machines
            .iter()
            .flat_map(|plan| plan.unseen.clone())
            .collect();

        let skipped = selected.iter().filter(|m| !is_member(m));
        Self {
            verdict,
            max_unavailable,
            machines,
            skipped: skipped.map(|m| name_of(&m.metadata).to_owned()).collect(),
            powered_off: powered_off(selected),
            next,
            notes: notes(selected, cluster, all, here),
            unseen,
        }
    }

    /// Adds the wait for replicated storage, and the risks that it does not cover.
    pub fn add_storage(&mut self, recovery: Result<Recovery, storage::Unchecked>) {
        let recovery = match recovery {
            Ok(recovery) => recovery,
            Err(cause) => {
                self.unseen.insert(cause.to_string());
                return;
            }
        };
        self.notes.extend(storage::warnings(&recovery));
        let problems = recovery.beyond(None);
        // A selection of one machine becomes a single reboot, which does not wait.
        if problems.is_empty()
            || self.machines.len() + self.skipped.len() + self.powered_off.len() < 2
        {
            return;
        }
        for plan in &mut self.machines {
            plan.checks.push(PlanCheck::own(
                "storage",
                Verdict::Wait,
                Problem::list(&problems),
            ));
            plan.verdict = plan.verdict.max(Verdict::Wait);
        }
        if self.verdict == Verdict::Proceed {
            (self.verdict, self.next) = (
                Verdict::Wait,
                Advice::note("The rollout would wait until the storage has recovered."),
            );
        }
    }

    /// The exit code for the most restrictive verdict.
    pub fn exit_code(&self) -> u8 {
        exit_code(self.verdict)
    }

    /// One row for each machine. `wide` adds its rules and pods.
    pub fn lines(&self, format: &Format, wide: bool) -> Vec<String> {
        let (colour, word) = match self.verdict {
            Verdict::Proceed => (AnsiColor::Green, "Yes"),
            Verdict::Wait => (AnsiColor::Yellow, "Not yet"),
            Verdict::Refuse => (AnsiColor::Red, "No"),
        };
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
            table.row([
                plan.machine.clone(),
                render::word(plan.verdict).to_owned(),
                plan.pods
                    .iter()
                    .filter(|pod| pod.action == "Evict")
                    .count()
                    .to_string(),
                plan.blocking()
                    .first()
                    .map(|check| check.message.clone())
                    .unwrap_or_default(),
            ]);
        }
        let mut lines = vec![format.headline(colour, word, &summary), String::new()];
        lines.extend(table.folded(format.width));
        for plan in self.machines.iter().filter(|_| wide) {
            lines.extend([String::new(), format!("{}:", plan.machine)]);
            lines.extend(render::answer(plan, format, true));
        }
        lines.push(String::new());
        if !self.skipped.is_empty() {
            lines.push(format!(
                "Skipped (not joined, or being removed): {}",
                abridged(&self.skipped, 20)
            ));
        }
        lines.extend_from_slice(&self.notes);
        lines.extend(escaped(
            self.unseen
                .iter()
                .map(|what| format!("Not checked: {what}")),
        ));
        lines.extend(self.next.clone().lines());
        lines
    }
}
