//! `kubectl ichor plan`: checks a removal, replacement, upgrade, reboot or shutdown without starting it.

use clap::{Args, Subcommand};
use ichor_api::operation::NodeAction;
use ichor_text::printable;
use serde::Serialize;

use crate::args::machines::{MachineArg, SelectionArgs};
use crate::args::versions::{VersionsArgs, factories, stored, with_targets};
use crate::args::{complete, examples, parse};
use crate::client::kinds;
use crate::client::session::Session;
use crate::client::target;
use crate::plan::disruption::Disruption;
use crate::plan::selection::Selection;
use crate::plan::upgrade::preview;
use crate::plan::{gather, replace};
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::view::render;

/// Preview an upgrade, reboot, shutdown, replacement or removal
///
/// Changes nothing.
///
/// Evaluates the safety checks of admission and the agent. The verdict `Proceed` exits with 0. `Wait` exits with 4, and
/// means that a rule or a pod blocks the operation, or that the etcd status is more than two minutes old. `Refuse` exits
/// with 3, and means that admission would refuse the operation, or that quorum is lost. A closed maintenance window does
/// not change the exit code. What the plugin cannot read appears as `Not checked`, and can still delay the start.
///
/// `-o wide` lists every rule and pod. In the row `drain`, BEFORE counts the pods to evict and AFTER the blocked pods. In
/// the row `local-data`, BEFORE counts volumes. In JSON, a check that waits for storage or for other machines also has
/// `objects` or `machines`. A pod's `action` is `Evict`, `Skip`, `Wait` or `Refuse`, and `blockedBy` is the name of a
/// PodDisruptionBudget, `Unmanaged`, `EmptyDir` or null.
///
/// Admission does not evaluate some rules, such as `live-etcd`. The agent checks them, and blocks the change if they fail.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = examples!("plan upgrade --talos v1.14.1", "plan remove cp-1 -o wide", "plan reboot --role worker")
)]
pub struct PlanArgs {
    #[command(subcommand)]
    pub action: PlanAction,
}

/// What can be planned.
#[derive(Subcommand, Clone, Debug)]
pub enum PlanAction {
    /// Check whether a machine can be removed
    #[command(after_help = examples!("plan remove cp-1 -o wide"))]
    Remove(MachineArg),
    /// Check whether a machine can be replaced, and show the order of the steps
    #[command(after_help = examples!("plan replace cp-2 --with cp-4"))]
    Replace {
        /// Name of the TalosMachine to replace, or its Node
        #[arg(value_name = "MACHINE", value_parser = parse::name(kinds::MACHINE_OR_NODE), add = complete::of(kinds::MACHINE_OR_NODE))]
        machine: String,
        /// The new TalosMachine. If omitted, the same machine is wiped and joins again
        #[arg(long, value_name = "MACHINE", value_parser = parse::name(kinds::MACHINE_OR_NODE), add = complete::of(kinds::MACHINE))]
        with: Option<String>,
    },
    /// Check whether machines can be rebooted
    ///
    /// For several machines, also reports losses, health checks and replicated storage.
    #[command(after_help = examples!("plan reboot --role worker"))]
    Reboot(SelectionArgs),
    /// Show the steps, images and blockers of an upgrade
    ///
    /// Exits with 4 if a drain, the last worker, replicated storage, a loss or a health check would block the upgrade
    /// now.
    ///
    /// `upgrade` only warns of these, because they may be gone when the window opens. Drains are checked for up to 15
    /// seconds. The JSON fields `obstacles`, `waits`, `startsAt` and `estimatedSeconds` are absent if they are unknown or
    /// empty.
    #[command(after_help = examples!("plan upgrade --talos v1.14.1"))]
    Upgrade(VersionsArgs),
    /// Check whether a machine can be shut down
    #[command(after_help = examples!("plan shutdown worker-1"))]
    Shutdown(MachineArg),
}

/// Prints the plan. The exit code gives its verdict.
pub async fn run(session: &Session, args: &PlanArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let (format, wide) = (session.format(io), io.is_wide());
    let (selection, action) = match &args.action {
        PlanAction::Upgrade(args) => return Box::pin(upgrade(session, args, io)).await,
        PlanAction::Reboot(args) => (args.selection()?, NodeAction::Reboot),
        PlanAction::Shutdown(MachineArg { machine }) => {
            let names = std::slice::from_ref(machine);
            (Selection::Names(names), NodeAction::Shutdown)
        }
        PlanAction::Remove(MachineArg { machine }) => {
            let machine = target::find(session, machine).await?;
            let plan = gather::plan_for(session, &machine, None).await?;
            print(&plan, render::lines(&plan, &format, wide), &plan.unseen, io)?;
            return Ok(plan.exit_code());
        }
        PlanAction::Replace { machine, with } => {
            let report = Box::pin(replace::gather(session, machine, with.as_deref())).await?;
            let lines = report.lines(&format, wide);
            print(&report, lines, &report.plan.unseen, io)?;
            return Ok(report.plan.exit_code());
        }
    };
    let machines = selection.machines(session, selection.reboot()).await?;
    let request = selection.request(session, &machines, action, None, false)?;
    let plan = Box::pin(Disruption::plan(session, selection, &machines, &request)).await?;
    print(&plan, plan.lines(&format, wide), plan.unseen(), io)?;
    Ok(plan.exit_code())
}

fn print<'a>(
    plan: &impl Serialize,
    lines: Vec<String>,
    unseen: impl IntoIterator<Item = &'a String>,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    if io.document(plan)? {
        for what in unseen {
            io.note(&format!("Not checked: {}", printable(what)));
        }
    } else {
        io.out_lines(lines);
    }
    Ok(())
}

/// Prints the plan. The exit code tells whether the upgrade is blocked.
pub async fn upgrade(session: &Session, args: &VersionsArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let cluster = with_targets(session, stored(session, args).await?, args).await?;
    let preview = preview(session, &cluster, factories(args, &session.env)).await?;
    io.show(&preview, preview.lines(io.is_wide()))?;
    let has_failure = preview.waits.iter().any(crate::plan::upgrade::is_failure);
    let is_blocked = preview.is_blocked() || !preview.obstacles.is_empty() || has_failure;
    Ok(exit::wait_if(is_blocked))
}
