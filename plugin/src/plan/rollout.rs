//! Combines the plans of several machines into the plan of a rollout.
//!
//! Only the first machine can block the request, because the agent checks each later one in its turn.

use std::collections::BTreeSet;

use futures::{StreamExt as _, TryStreamExt as _, stream};
use ichor_api::conditions::{BlockedReason, MachineReadyReason};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_diagnosis::advice::{AUTOMATIC, Advice};
use ichor_fleet::Request;
use ichor_rollout::{Machine, Wait};
use ichor_rules::availability::{Health, is_off};
use ichor_rules::membership::{is_member, workers};
use ichor_rules::{Check, Rule, Verdict};
use ichor_text::shell::Command;
use ichor_text::{abridged, count};
use serde::Serialize;

use super::gather::{CONCURRENCY, plan_in};
use super::selection::Selection;
use super::snapshot::Snapshot;
use super::{Plan, highest};
use crate::client::resources::{name_of, names_of};
use crate::client::session::Session;
use crate::ui::error::{Error, ichor};
use crate::ui::format::escaped;

/// The result of `plan reboot` for several machines.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RolloutPlan {
    pub verdict: Verdict,
    pub max_unavailable: Option<usize>,
    pub machines: Vec<Plan>,
    /// Selected machines that are not members of the cluster.
    pub skipped: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub powered_off: Vec<String>,
    pub next: Advice,
    #[serde(skip)]
    pub notes: Vec<String>,
    /// What the plan could not check.
    #[serde(skip)]
    pub unseen: BTreeSet<String>,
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
    let mut down = names_of(selected.iter().filter(|m| {
        is_member(m) && !is_off(m) && m.ready_reason() == Some(MachineReadyReason::NodeUnreachable)
    }));
    if has_workers {
        // An unavailable worker counts even if the rollout does not reboot it.
        down.extend(names_of(all.iter().filter(|m| {
            !m.is_control_plane()
                && Machine::reported(m).health == Health::Unavailable
                && selected.iter().all(|s| s.metadata.name != m.metadata.name)
        })));
    }
    if !down.is_empty() {
        lines.push(format!(
            "Warning: unreachable or not Ready: {}. This can block the rollout.",
            abridged(&down, 20)
        ));
        let skip = Command::new("kubectl ichor resume").flag("--skip", down.join(","));
        let text = "To continue anyway, start the rollout with --queue or -w, then run:";
        lines.extend(Advice::run(text, skip, here).lines());
    }
    escaped(lines)
}

/// Plans `request` for each of `machines` that is a member of the cluster.
pub async fn plans(
    session: &Session,
    snapshot: &Snapshot,
    machines: &[TalosMachine],
    request: &TalosOperation,
) -> Result<Vec<Plan>, Error> {
    // Only a rollout passes over a machine that is off.
    let is_reached = |m: &&TalosMachine| is_member(m) && !(is_off(m) && request.is_rollout());
    let reached = machines.iter().filter(is_reached);
    let each = stream::iter(reached.clone()).map(|m| plan_in(session, snapshot, m, Some(request)));
    let mut plans: Vec<_> = each.buffered(CONCURRENCY).try_collect().await?;
    let names = names_of(reached);
    if request.is_rollout() {
        let fleet = Box::pin(snapshot.fleet(session, Request::Planned(request, &names))).await;
        for (at, plan) in plans.iter_mut().enumerate() {
            let forecast = fleet.forecast(at);
            for wait in &forecast.waits {
                add_wait(plan, wait, fleet.limit);
            }
            plan.unseen
                .extend(forecast.unchecked.iter().map(|&f| snapshot.unchecked(f)));
        }
    }
    Ok(plans)
}

/// Adds a gate at which the plan's machine would wait once its turn has come.
fn add_wait(plan: &mut Plan, wait: &Wait, limit: usize) {
    let full = |down: usize| {
        let limit = count(limit, "worker");
        (
            Rule::MaxUnavailable,
            format!("spec.workers.maxUnavailable allows {limit}, with {down} already unavailable"),
            "Raise spec.workers.maxUnavailable, or repair or skip the unavailable workers.",
        )
    };
    let fix = "Fix the cause first. The reboot of a single machine does not wait for it.";
    let (rule, message, next) = match wait {
        Wait::ZeroLimit => full(0),
        Wait::Unavailable(down) => full(down.len()),
        Wait::Loss { machine, loss } => (
            Rule::Recovery,
            format!("{machine} has not recovered from its last change: {loss}"),
            fix,
        ),
        Wait::Workload { .. } => (Rule::Recovery, wait.to_string(), fix),
        Wait::HealthCheck(check) => (Rule::HealthChecks, check.stored.message.clone(), fix),
        Wait::Storage(problem) => (
            Rule::Storage,
            problem.cause.clone(),
            "The rollout would wait until the storage has recovered.",
        ),
        Wait::LastNode(_) => (Rule::LastWorker, wait.to_string(), fix),
        Wait::Held(_) | Wait::Closed(_) => (Rule::Schedule, wait.to_string(), fix),
        Wait::Yielded(_)
        | Wait::Turn(_)
        | Wait::ControlPlane(_)
        | Wait::Canary(_)
        | Wait::Alone(_)
        | Wait::Zone(_)
        | Wait::Delay(_)
        | Wait::Full(_)
        | Wait::Call(_)
        | Wait::Patches(_)
        | Wait::Queue(..) => (Rule::Alone, wait.to_string(), AUTOMATIC),
    };
    let mut check = Check::new(rule, Verdict::Wait, "");
    check.cause = wait.into();
    check.cause.message = message;
    if rule == Rule::Alone {
        check.cause.reason = BlockedReason::Yielded.into();
    }
    plan.add_wait(check, Advice::note(next));
}

impl RolloutPlan {
    /// Plans `request`, which `selection` has made for the `selected` machines.
    pub async fn read(
        session: &Session,
        selection: Selection<'_>,
        selected: &[TalosMachine],
        request: &TalosOperation,
    ) -> Result<Self, Error> {
        let snapshot = Snapshot::read(session, &request.spec.cluster_ref.name).await?;
        let machines = plans(session, &snapshot, selected, request).await?;
        let start = selection.append_to(Command::new("kubectl ichor reboot"));
        let here = &session.here();
        let (cluster, all) = (snapshot.cluster.as_ref(), &snapshot.machines[..]);
        let max_unavailable = cluster.map(|c| c.max_unavailable(workers(all)));
        let mut notes = notes(selected, cluster, all, here);
        // The plan of a single machine has these warnings itself.
        notes.extend(snapshot.storage_warnings().filter(|_| selected.len() > 1));
        let verdict = highest(machines.iter().flat_map(|plan| &plan.checks));
        let next = match machines.iter().find(|plan| plan.verdict == verdict) {
            Some(blocked) if verdict != Verdict::Proceed => match &blocked.next {
                Some(advice) if advice.command.is_none() => advice.clone(),
                // The suggested command of one machine could start a reboot of only that machine.
                _ => Advice::run("For details:", ichor("plan reboot", &blocked.machine), here),
            },
            _ => Advice::run("To start the rollout:", start.words("-w"), here),
        };
        let unseen = machines.iter().flat_map(|p| p.unseen.clone()).collect();

        let skipped = selected.iter().filter(|m| !is_member(m));
        Ok(Self {
            verdict,
            max_unavailable,
            machines,
            skipped: skipped.map(|m| name_of(&m.metadata).to_owned()).collect(),
            powered_off: powered_off(selected),
            next,
            notes,
            unseen,
        })
    }
}
