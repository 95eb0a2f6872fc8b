//! `kubectl ichor drain NODE|MACHINE`: reports or watches a drain. It never starts one.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use futures::StreamExt as _;
use futures::stream::select;
use ichor_api::TalosMachine;
use serde_json::json;

use crate::args::complete::complete_machine_or_node;
use crate::args::parse::parse_machine_or_node;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::format::Output;
use crate::ui::io::Io;
use crate::ui::output;
use crate::view::drain;
use crate::watch::machine::Around;
use crate::watch::store::{Either, Known, operations};
use crate::watch::{self, Change, Frame};

/// Show which pods a drain is waiting for
///
/// Does not start a drain. Ichor drains a machine as part of a reboot, shutdown, upgrade or removal. To drain a Node for other work, use kubectl drain.
#[derive(Args, Clone, Debug)]
#[command(subcommand_negates_reqs = true)]
pub struct DrainArgs {
    #[command(subcommand)]
    pub action: Option<DrainAction>,
    /// A TalosMachine, by name, Node or address
    #[arg(value_name = "NODE|MACHINE", required = true, value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
    pub name: Option<String>,
    /// Watch for changes
    #[arg(short, long)]
    pub watch: bool,
}

/// What can be asked of a drain.
#[derive(Subcommand, Clone, Debug)]
pub enum DrainAction {
    /// Show the remaining pods and the PodDisruptionBudgets that block them
    Status {
        /// A TalosMachine, by name, Node or address
        #[arg(value_name = "NODE|MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        name: String,
        /// Watch for changes
        #[arg(short, long)]
        watch: bool,
    },
}

pub async fn run(session: &Session, args: &DrainArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let (name, watch) = match &args.action {
        Some(DrainAction::Status { name, watch }) => (name.as_str(), *watch),
        None => (args.name.as_deref().unwrap_or_default(), args.watch),
    };
    output::only(io.output, &output::TABLES, "drain status")?;
    let found = resources::find_machine(session, name).await;
    session.tell(io);
    let machine = found?;
    let around = Around::of(session, &machine).await;
    if watch {
        return follow_drain(session, &machine, around, io).await;
    }
    let group = around.group(&machine);
    match io.output {
        Some(form @ (Output::Json | Output::Yaml)) => {
            output::document(io, form, &drain::report(&machine, &group))?;
        }
        _ => io.out_lines(drain::lines(&machine, &group, &session.format(io))),
    }
    Ok(exit::DONE)
}

async fn follow_drain(
    session: &Session,
    machine: &TalosMachine,
    mut around: Around,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let name = name_of(&machine.metadata).to_owned();
    let uid = machine.metadata.uid.clone();
    let namespace = session.namespace.clone();
    let machines = watch::named::<TalosMachine>(session, &name)
        .map(|c| c.map(|c| Either::Machines(Box::new(c))));
    let changes = select(machines, operations(session, Some(&namespace)))
        .map(|change| change.map(Either::change));
    let (mut known_machines, mut known_operations) = (Known(None), Known(None));
    let mut was_draining = false;
    let output = io.output;
    watch::run(session, io, changes, |change, format| {
        match change {
            Some(Change::Applied(Either::Machines(change))) => known_machines.take(*change),
            Some(Change::Applied(Either::Operations(change))) => {
                known_operations.take(*change);
                around.set_operations(&known_operations);
            }
            _ => {}
        }
        let Some(machines) = &known_machines.0 else {
            return Frame::NotYet;
        };
        let Some(machine) = machines.values().find(|m| m.metadata.uid == uid) else {
            let gone = json!({"machine": name, "draining": false, "exists": false});
            return match output {
                Some(form @ (Output::Json | Output::Yaml)) => Frame::document(form, &gone).last(),
                _ => Frame::End(vec![format!("TalosMachine {name} no longer exists.")]),
            };
        };
        let group = around.group(machine);
        let is_draining = drain::by_operation(machine, &group).is_some();
        let operation_moved_on = std::mem::replace(&mut was_draining, is_draining) && !is_draining;
        let frame = match output {
            Some(form @ (Output::Json | Output::Yaml)) => {
                Frame::document(form, &drain::report(machine, &group))
            }
            _ if operation_moved_on => {
                Frame::Show(vec![format!("{name} is no longer being drained.")])
            }
            _ => Frame::Show(drain::lines(machine, &group, format)),
        };
        let nothing_left = machine
            .drain_under_way()
            .is_some_and(|d| d.remaining == 0 && d.last_pass_at.is_some());
        if nothing_left || machine.is_drained() || operation_moved_on {
            frame.last()
        } else {
            frame
        }
    })
    .await?;
    Ok(exit::DONE)
}
