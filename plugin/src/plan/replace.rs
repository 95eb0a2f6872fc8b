//! Predicts the steps of a replacement, and finds the causes that would block them.

use ichor_api::cluster::RemovalOutcome;
use ichor_api::conditions::{BlockedReason, JOINING, MachineReadyReason, READY};
use ichor_api::config_record::HeldReason;
use ichor_api::{TalosMachine, names};
use ichor_diagnosis::advice::Advice;
use ichor_diagnosis::age::seconds_between;
use ichor_diagnosis::reachability;
use ichor_rules::count::counts_as_approved;
use ichor_rules::{Check, Rule, Verdict};
use ichor_text::shell::Command;
use k8s_openapi::jiff::Timestamp;
use serde::Serialize;

use super::gather::{plan_in, recently};
use super::snapshot::Snapshot;
use super::{Plan, highest};
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target::find;
use crate::client::tracking::{self, is_in_git};
use crate::ui::error::{Error, ichor};

/// A step of a replacement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub enum Step {
    Join,
    Remove,
}

/// The plan of the removal, adjusted for the machine that joins.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    #[serde(flatten)]
    pub plan: Plan,
    pub replacement: String,
    pub steps: &'static [Step],
}

pub(crate) async fn gather(
    session: &Session,
    old: &str,
    with: Option<&str>,
) -> Result<Report, Error> {
    recently(async || Box::pin(read(session, old, with)).await).await
}

async fn read(session: &Session, old: &str, with: Option<&str>) -> Result<Report, Error> {
    let mut old = find(session, old).await?;
    if with.is_none() {
        // The agent judges the removal with the annotation that `replace` sets.
        let annotations = old.metadata.annotations.get_or_insert_default();
        annotations.insert(names::JOIN_AGAIN.to_owned(), "true".to_owned());
    }
    let name = name_of(&old.metadata);
    let snapshot = Snapshot::read(session, &old.spec.cluster_ref.name).await?;
    let mut plan = Box::pin(plan_in(session, &snapshot, &old, None)).await?;
    let mut start = ichor("replace", name);
    let (steps, obstacle) = match with {
        Some(with) => {
            start = start.flag("--with", with);
            let new = replacement(session, with, &old).await?;
            Box::pin(exchange(session, &snapshot, &old, &new, &mut plan)).await?
        }
        None => Box::pin(reinstall(session, &old)).await?,
    };
    if !steps.contains(&Step::Remove) {
        plan = Plan::new(name, Vec::new(), Vec::new(), Vec::new());
    }
    let replacement = with.unwrap_or(name).to_owned();
    if steps.contains(&Step::Join) {
        plan.unseen.push(format!(
            "the join configuration of {replacement}, which only the agent can read"
        ));
    }
    plan.checks.splice(0..0, obstacle);
    plan.verdict = highest(&plan.checks);
    let here = session.here();
    plan.next = match plan.blocking().first() {
        None if steps.is_empty() => None,
        None => Some(Advice::run("To start the replacement:", start, &here)),
        Some(check) if check.rule == Rule::Replacement => Some(Advice::run(
            "To see the state of the machines:",
            Command::new("kubectl ichor status"),
            &here,
        )),
        Some(_) => Some(Advice::run(
            "To see what blocks the removal:",
            ichor("plan remove", name),
            &here,
        )),
    };
    Ok(Report {
        plan,
        replacement,
        steps,
    })
}

/// The remaining steps, and what blocks them besides the rules of a removal.
type Forecast = (&'static [Step], Option<Check>);

async fn reinstall(session: &Session, machine: &TalosMachine) -> Result<Forecast, Error> {
    if !machine.is_being_deleted() {
        if in_maintenance(machine)
            || (machine.condition(JOINING).is_some() && !is_ready(machine))
            || (!machine.spec.approved && machine.identity().node_id.is_none())
        {
            return Ok((&[Step::Join], join_obstacle(machine)));
        }
        if was_wiped(session, machine).await? {
            return Ok((&[], None));
        }
    }
    let refused = refusal(require_unmanaged(session, machine).await)?;
    Ok((&[Step::Remove, Step::Join], refused))
}

async fn exchange(
    session: &Session,
    snapshot: &Snapshot,
    old: &TalosMachine,
    new: &TalosMachine,
    plan: &mut Plan,
) -> Result<Forecast, Error> {
    let (name, with) = (name_of(&old.metadata), name_of(&new.metadata));
    let refused = refusal(check_pair(session, old, new).await)?;
    if new.identity().node_id.is_some() {
        let unready =
            (!is_ready(new)).then(|| wait(format!("{with} has joined, but is not Ready")));
        return Ok((&[Step::Remove], refused.or(unready)));
    }
    let obstacle = refused.or_else(|| join_obstacle(new));
    if is_dead(old, session.clock().now) {
        let message = format!("{name} is removed first, once it has been unhealthy for 5 minutes");
        resolve(plan, BlockedReason::BelowDeclaredCount, &message);
        let cause = if old.is_being_deleted() {
            None
        } else if new.spec.rejected {
            Some("has spec.rejected set")
        } else if in_maintenance(new)
            && is_in_git(session, new).await
            && !is_in_git(session, old).await
        {
            Some("is managed from Git, so Ichor cannot check before the removal that it can join")
        } else {
            None
        };
        let refused = cause.map(|cause| refuse(format!("{with} {cause}")));
        return Ok((&[Step::Remove, Step::Join], refused.or(obstacle)));
    }
    let message = format!("{with} joins before {name} is removed");
    resolve(plan, BlockedReason::LastWorker, &message);
    let is_other = |m: &&TalosMachine| counts_as_approved(m) && name_of(&m.metadata) != with;
    let voters: Vec<_> = snapshot.machines.iter().filter(is_other).collect();
    let declared = snapshot
        .cluster
        .as_ref()
        .and_then(|c| usize::try_from(c.spec.control_plane.count).ok());
    if declared.is_some_and(|declared| voters.len() >= declared) {
        resolve(plan, BlockedReason::BelowDeclaredCount, &message);
    }
    let down = voters
        .iter()
        .find(|m| old.is_control_plane() && !is_ready(m));
    let down = down.map(|m| {
        wait(format!(
            "{} is not Ready, and etcd accepts no new member while one is down",
            name_of(&m.metadata)
        ))
    });
    Ok((&[Step::Join, Step::Remove], obstacle.or(down)))
}

/// Passes the checks that block a plain removal for `reason`.
fn resolve(plan: &mut Plan, reason: BlockedReason, message: &str) {
    for check in &mut plan.checks {
        // For a user with the verb override, the last-worker check passes with a warning.
        let is_waived = reason == BlockedReason::LastWorker && check.rule == Rule::LastWorker;
        if check.reason() == Some(reason) || is_waived {
            *check = Check::new(check.rule, Verdict::Proceed, message);
        }
    }
}

fn refuse(message: String) -> Check {
    Check::new(Rule::Replacement, Verdict::Refuse, message)
}

fn wait(message: String) -> Check {
    Check::new(Rule::Replacement, Verdict::Wait, message)
}

fn join_obstacle(new: &TalosMachine) -> Option<Check> {
    (!in_maintenance(new) && new.condition(JOINING).is_none()).then(|| {
        wait(format!(
            "{} has not been seen in maintenance mode at {}",
            name_of(&new.metadata),
            new.spec.address
        ))
    })
}

/// Converts a refusal of `replace` into a check.
fn refusal(result: Result<(), Error>) -> Result<Option<Check>, Error> {
    match result {
        Err(error) if error.is_refused() => {
            Ok(Some(refuse(error.message.trim_end_matches('.').to_owned())))
        }
        result => result.map(|()| None),
    }
}

/// Fails unless `new` can take the place of `old`.
pub async fn check_pair(
    session: &Session,
    old: &TalosMachine,
    new: &TalosMachine,
) -> Result<(), Error> {
    let (name, with) = (name_of(&old.metadata), name_of(&new.metadata));
    let fits = new.metadata.uid != old.metadata.uid
        && !new.is_being_deleted()
        && new.spec.role == old.spec.role
        && new.spec.cluster_ref == old.spec.cluster_ref;
    if !fits {
        return Err(Error::refused(format!(
            "cannot replace {name} with {with}: the replacement must be another {} of cluster {} that is not being removed",
            old.spec.role, old.spec.cluster_ref.name
        )));
    }
    let has_joined = new.identity().node_id.is_some();
    // Workers have no declared count, so any worker may be the result of an interrupted run.
    if has_joined
        && new.is_control_plane()
        && !old.is_being_deleted()
        && !is_spare(session, new).await?
    {
        return Err(Error::refused(format!("cannot replace {name} with {with}: {with} is already one of the control planes that spec.controlPlane.count requires.")).hint(format!("To remove {name} without a replacement:"), ichor("remove", name)));
    }
    Ok(())
}

/// Fails if Git manages the machine, which then cannot be reinstalled.
pub async fn require_unmanaged(session: &Session, machine: &TalosMachine) -> Result<(), Error> {
    let name = name_of(&machine.metadata);
    if tracking::is_in_git(session, machine).await {
        return Err(Error::refused(format!("cannot reinstall {name}: its TalosMachine is managed from Git, and a sync would recreate it during the wipe.")).hint("To use a different machine:", ichor("replace", name).words("--with NEW")));
    }
    Ok(())
}

pub fn in_maintenance(machine: &TalosMachine) -> bool {
    machine.maintenance().is_some()
}

/// Whether `new` is a control plane, and the cluster has more of them than it declares.
pub async fn is_spare(session: &Session, new: &TalosMachine) -> Result<bool, Error> {
    let cluster = &new.spec.cluster_ref.name;
    let namespace = Some(session.namespace.as_str());
    let clusters = resources::clusters(session, namespace, None).await?;
    let found = clusters.iter().find(|c| name_of(&c.metadata) == cluster);
    let declared = found.map(|c| c.spec.control_plane.count);
    let machines = resources::machines(session, namespace, None).await?;
    let stay = machines.iter().filter(|m| {
        m.is_control_plane()
            && m.spec.approved
            && !m.is_being_deleted()
            && m.spec.cluster_ref.name == *cluster
    });
    let stay = i32::try_from(stay.count()).unwrap_or(i32::MAX);
    Ok(new.is_control_plane() && declared.is_some_and(|declared| stay > declared))
}

/// Whether an earlier TalosMachine with this name was wiped within the last hour. This keeps a
/// repeated command from wiping the machine again, unless a later change needs another installation.
pub async fn was_wiped(session: &Session, machine: &TalosMachine) -> Result<bool, Error> {
    let mut held = machine.held_changes().iter();
    if held.any(|change| change.reason == HeldReason::NeedsReinstall) {
        return Ok(false);
    }
    let (meta, now) = (&machine.metadata, session.clock().now);
    let clusters = resources::clusters(session, Some(&session.namespace), None).await?;
    let removals = clusters.iter().filter_map(|c| c.status.as_ref());
    let mut removals = removals.flat_map(|status| &status.removals);
    Ok(removals.any(|removal| {
        Some(&removal.machine) == meta.name.as_ref()
            && Some(&removal.uid) != meta.uid.as_ref()
            && removal.outcome == RemovalOutcome::Wiped
            && seconds_between(&removal.finished_at, now) < 3600
    }))
}

pub fn is_ready(machine: &TalosMachine) -> bool {
    machine.is(READY)
}

/// Whether to remove the machine first. Only etcd needs this, and a brief election does not count.
pub fn is_dead(machine: &TalosMachine, now: Timestamp) -> bool {
    use MachineReadyReason::{EtcdUnhealthy, NodeUnreachable};
    let is_silent =
        machine
            .condition(READY)
            .is_some_and(|ready| match MachineReadyReason::of(ready.reason) {
                Some(NodeUnreachable) => !reachability::is_cut_off(machine),
                Some(EtcdUnhealthy) => seconds_between(&ready.last_transition_time, now) > 300,
                _ => false,
            });
    machine.is_being_deleted() || (machine.is_control_plane() && is_silent)
}

/// The TalosMachine `name` that is to replace `old`. If it is missing, the error says how to add it.
pub async fn replacement(
    session: &Session,
    name: &str,
    old: &TalosMachine,
) -> Result<TalosMachine, Error> {
    let mut found = resources::find_machine(session, name).await;
    if let Err(error) = &mut found
        && error.is_missing()
    {
        let add = ichor("add", name)
            .words("--address ADDRESS")
            .flag("--role", old.spec.role.as_str())
            .flag("--of", &old.spec.cluster_ref.name)
            .words("--no-approve");
        error.hints = vec![Advice::run("To create it:", add, "")];
    }
    found
}
