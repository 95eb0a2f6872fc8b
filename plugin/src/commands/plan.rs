//! `kubectl ichor plan`: checks a removal, replacement, upgrade, reboot or shutdown without starting it.

use ichor_api::operation::NodeAction;
use ichor_text::printable;
use ichor_text::shell::Command;
use serde::Serialize;

use crate::cli::{Output, PlanAction};
use crate::commands::operate::Selection;
use crate::commands::{removal, replace, upgrade};
use crate::error::Error;
use crate::io::Io;
use crate::output;
use crate::plan::gather;
use crate::plan::render;
use crate::plan::rollout::{RolloutPlan, plans};
use crate::plan::snapshot::Snapshot;
use crate::session::Session;

/// Prints the plan. The exit code gives its verdict.
pub async fn run(session: &Session, action: &PlanAction, io: &mut Io<'_>) -> Result<u8, Error> {
    output::only(io.output, &output::TABLES, "plan")?;
    let (format, wide) = (session.format(io), io.output == Some(Output::Wide));
    let (machine, action) = match action {
        PlanAction::Remove { machine } => (machine, None),
        PlanAction::Upgrade(args) => {
            return Box::pin(upgrade::plan(session, args, io)).await;
        }
        PlanAction::Shutdown { machine } => (machine, Some(NodeAction::Shutdown)),
        PlanAction::Reboot(args) => match Selection::new(args)? {
            Selection::Names([machine]) => (machine, Some(NodeAction::Reboot)),
            selection => {
                let plan = Box::pin(rollout(session, selection)).await?;
                print(&plan, plan.lines(&format, wide), &plan.unseen, io)?;
                return Ok(plan.exit_code());
            }
        },
        PlanAction::Replace { machine, with } => {
            let report = Box::pin(replace::plan::gather(session, machine, with.as_deref())).await?;
            print(
                &report,
                report.lines(&format, wide),
                &report.plan.unseen,
                io,
            )?;
            return Ok(report.plan.exit_code());
        }
    };
    let machine = removal::find(session, machine).await?;
    let machines = std::slice::from_ref(&machine);
    let request = action.map(|a| Selection::Names(&[]).request(session, machines, a, None, false));
    let plan = gather::plan_for(session, &machine, request.transpose()?.as_ref()).await?;
    let mut lines = render::lines(&plan, &format, wide);
    if action.is_some() {
        lines.splice(1..1, crate::plan::storage::warning(session, &machine).await);
    }
    print(&plan, lines, &plan.unseen, io)?;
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
    // A single reboot passes no gate, but has the same risks to the storage.
    Box::pin(snapshot.fleet(session, ichor_fleet::Request::Planned(&request, &[]))).await;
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
