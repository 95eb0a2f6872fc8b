//! `kubectl ichor plan replace`: predicts the steps of a replacement and what would block them.

use ichor_api::TalosMachine;
use ichor_api::conditions::{BlockedReason, JOINING};
use ichor_diagnosis::advice::Advice;
use ichor_rules::count::counts_as_approved;
use ichor_rules::{Rule, Verdict};
use ichor_text::shell::Command;
use serde::Serialize;

use super::{check_pair, in_maintenance, is_dead, is_ready, require_unmanaged, was_wiped};
use crate::commands::removal::find;
use crate::commands::remove::is_in_git;
use crate::error::Error;
use crate::format::Format;
use crate::plan::gather::plan_in;
use crate::plan::snapshot::Snapshot;
use crate::plan::{Plan, PlanCheck, render};
use crate::resources::name_of;
use crate::session::Session;

/// The name of the checks of the machine that joins.
const REPLACEMENT: &str = "replacement";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
enum Step {
    Join,
    Remove,
}

/// The plan of the removal, adjusted for the machine that joins.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    #[serde(flatten)]
    pub plan: Plan,
    replacement: String,
    steps: &'static [Step],
}

pub(crate) async fn gather(
    session: &Session,
    old: &str,
    with: Option<&str>,
) -> Result<Report, Error> {
    let old = find(session, old).await?;
    let name = name_of(&old.metadata);
    let snapshot = Snapshot::read(session, &old.spec.cluster_ref.name).await?;
    let mut plan = Box::pin(plan_in(session, &snapshot, &old, None)).await?;
    let mut start = Command::new("kubectl ichor replace").arg(name);
    let (steps, obstacle) = match with {
        Some(with) => {
            start = start.flag("--with", with);
            let new = crate::commands::add::replacement(session, with, &old).await?;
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
    plan.verdict = plan
        .checks
        .iter()
        .map(|check| check.verdict)
        .max()
        .unwrap_or(Verdict::Proceed);
    let here = session.here();
    plan.next = match plan.blocking().first() {
        None if steps.is_empty() => None,
        None => Some(Advice::run("To start the replacement:", start, &here)),
        Some(check) if check.rule == REPLACEMENT => Some(Advice::run(
            "To see the state of the machines:",
            Command::new("kubectl ichor status"),
            &here,
        )),
        Some(_) => Some(Advice::run(
            "To see what blocks the removal:",
            Command::new("kubectl ichor plan remove").arg(name),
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
type Forecast = (&'static [Step], Option<PlanCheck>);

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
    Ok((
        &[Step::Remove, Step::Join],
        refusal(require_unmanaged(session, machine).await)?,
    ))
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
        let refused = cause
            .map(|cause| PlanCheck::own(REPLACEMENT, Verdict::Refuse, format!("{with} {cause}")));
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
        let is_waived =
            reason == BlockedReason::LastWorker && check.rule == Rule::LastWorker.as_str();
        if check.reason == Some(reason) || is_waived {
            *check = PlanCheck::own(check.rule, Verdict::Proceed, message);
        }
    }
}

fn wait(message: String) -> PlanCheck {
    PlanCheck::own(REPLACEMENT, Verdict::Wait, message)
}

fn join_obstacle(new: &TalosMachine) -> Option<PlanCheck> {
    (!in_maintenance(new) && new.condition(JOINING).is_none()).then(|| {
        wait(format!(
            "{} has not been seen in maintenance mode at {}",
            name_of(&new.metadata),
            new.spec.address
        ))
    })
}

/// Converts a refusal of `replace` into a check. Its first line is the cause.
fn refusal(result: Result<(), Error>) -> Result<Option<PlanCheck>, Error> {
    let Err(Error::Refused(text)) = result else {
        return result.map(|()| None);
    };
    let cause = text
        .lines()
        .next()
        .unwrap_or_default()
        .trim_end_matches('.');
    Ok(Some(PlanCheck::own(REPLACEMENT, Verdict::Refuse, cause)))
}

impl Report {
    pub(crate) fn lines(&self, format: &Format, wide: bool) -> Vec<String> {
        let (old, new) = (&self.plan.machine, &self.replacement);
        if self.steps.is_empty() {
            return vec![format!(
                "{old} was reinstalled within the last hour, so replace would change nothing."
            )];
        }
        let mut lines = render::answer_for(&self.plan, "replaced", format, wide);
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
