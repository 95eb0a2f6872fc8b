//! `kubectl ichor plan`: checks a removal, replacement, upgrade, reboot or shutdown without starting it.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use ichor_api::operation::NodeAction;
use ichor_text::printable;
use ichor_text::shell::Command;
use serde::Serialize;

use crate::args::complete::{complete_machine, complete_machine_or_node};
use crate::args::examples;
use crate::args::machines::{MachineArg, SelectionArgs};
use crate::args::parse::parse_machine_or_node;
use crate::args::versions::{VersionsArgs, factories, stored, with_targets};
use crate::client::session::Session;
use crate::client::target;
use crate::plan::rollout::{RolloutPlan, plans};
use crate::plan::selection::Selection;
use crate::plan::snapshot::Snapshot;
use crate::plan::upgrade::preview;
use crate::plan::{gather, replace};
use crate::ui::error::{Error, exit};
use crate::ui::format::Output;
use crate::ui::io::Io;
use crate::ui::output;
use crate::view::render;

/// Preview an upgrade, reboot, shutdown, replacement or removal
///
/// Changes nothing.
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
        #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machine: String,
        /// The new TalosMachine. If omitted, the same machine is wiped and joins again
        #[arg(long, value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine))]
        with: Option<String>,
    },
    /// Check whether machines can be rebooted
    #[command(after_help = examples!("plan reboot --role worker"))]
    Reboot(SelectionArgs),
    /// Show the steps, images and blockers of an upgrade
    #[command(after_help = examples!("plan upgrade --talos v1.14.1"))]
    Upgrade(VersionsArgs),
    /// Check whether a machine can be shut down
    #[command(after_help = examples!("plan shutdown worker-1"))]
    Shutdown(MachineArg),
}

/// Prints the plan. The exit code gives its verdict.
pub async fn run(session: &Session, args: &PlanArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    output::only(io.output, &output::TABLES, "plan")?;
    let (format, wide) = (session.format(io), io.output == Some(Output::Wide));
    let (machine, action) = match &args.action {
        PlanAction::Remove(MachineArg { machine }) => (machine, None),
        PlanAction::Upgrade(args) => {
            return Box::pin(upgrade(session, args, io)).await;
        }
        PlanAction::Shutdown(MachineArg { machine }) => (machine, Some(NodeAction::Shutdown)),
        PlanAction::Reboot(args) => match args.selection()? {
            Selection::Names([machine]) => (machine, Some(NodeAction::Reboot)),
            selection => {
                let plan = Box::pin(rollout(session, selection)).await?;
                print(&plan, plan.lines(&format, wide), &plan.unseen, io)?;
                return Ok(plan.exit_code());
            }
        },
        PlanAction::Replace { machine, with } => {
            let report = Box::pin(replace::gather(session, machine, with.as_deref())).await?;
            print(
                &report,
                report.lines(&format, wide),
                &report.plan.unseen,
                io,
            )?;
            return Ok(report.plan.exit_code());
        }
    };
    let machine = target::find(session, machine).await?;
    let machines = std::slice::from_ref(&machine);
    let request = action.map(|a| Selection::Names(&[]).request(session, machines, a, None, false));
    let plan = gather::plan_for(session, &machine, request.transpose()?.as_ref()).await?;
    print(&plan, render::lines(&plan, &format, wide), &plan.unseen, io)?;
    Ok(plan.exit_code())
}

async fn rollout(session: &Session, selection: Selection<'_>) -> Result<RolloutPlan, Error> {
    let machines = selection.machines(session, selection.reboot()).await?;
    let request = selection.request(session, &machines, NodeAction::Reboot, None, false)?;
    let snapshot = Snapshot::read(session, &request.spec.cluster_ref.name).await?;
    let plans = plans(session, &snapshot, &machines, &request).await?;
    let start = selection
        .append_to(Command::new("kubectl ichor reboot"))
        .words("-w");
    let here = session.here();
    Ok(RolloutPlan::new(&machines, plans, &snapshot, start, &here))
}

fn print<'a>(
    plan: &impl Serialize,
    lines: Vec<String>,
    unseen: impl IntoIterator<Item = &'a String>,
    io: &mut Io<'_>,
) -> Result<(), Error> {
    let Some(form @ (Output::Json | Output::Yaml)) = io.output else {
        io.out_lines(lines);
        return Ok(());
    };
    for what in unseen {
        io.note(&format!("Not checked: {}", printable(what)));
    }
    output::document(io, form, plan)
}

/// Prints the plan. The exit code tells whether the upgrade is blocked.
pub async fn upgrade(session: &Session, args: &VersionsArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let cluster = with_targets(session, stored(session, args).await?, args).await?;
    let preview = preview(session, &cluster, factories(args, &session.env)).await?;
    match io.output {
        Some(form @ (Output::Json | Output::Yaml)) => output::document(io, form, &preview)?,
        _ => io.out_lines(preview.lines(io.output == Some(Output::Wide))),
    }
    let has_failure = preview.waits.iter().any(crate::plan::upgrade::is_failure);
    Ok(
        if preview.is_blocked() || !preview.obstacles.is_empty() || has_failure {
            exit::WAIT
        } else {
            exit::DONE
        },
    )
}
