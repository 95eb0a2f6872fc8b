//! `kubectl ichor drain NODE|MACHINE`: reports or watches a drain. It never starts one.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use ichor_api::{TalosMachine, TalosOperation};
use serde_json::json;

use crate::args::complete::complete_machine_or_node;
use crate::args::examples;
use crate::args::parse::parse_machine_or_node;
use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::format::Output;
use crate::ui::io::Io;
use crate::ui::output;
use crate::view::drain;
use crate::watch::store::{self, Select};
use crate::watch::{Frame, Watch};

/// Show which pods a drain is waiting for
///
/// Does not start a drain. Ichor drains a machine as part of a reboot, shutdown, upgrade or removal. To drain a Node for other work, use kubectl drain.
#[derive(Args, Clone, Debug)]
#[command(subcommand_negates_reqs = true)]
#[command(after_help = examples!("drain worker-1 -w"))]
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
    #[command(after_help = examples!("drain status worker-1 -w"))]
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
    let around = Objects::around(session, &machine).await;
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
    around: Objects,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let (name, form) = (name_of(&machine.metadata), io.document_format());
    let watch = Watch::new(session, around)
        .required::<TalosMachine>(Select::Name(name))
        .optional::<TalosOperation>(Select::All);
    let mut was_draining = false;
    let followed = watch.follow(io, |store, format| {
        let Some(machine) = store::current(&store.objects.machines, machine) else {
            let gone = json!({"machine": name, "draining": false, "exists": false});
            let text = Frame::lines([format!("TalosMachine {name} no longer exists.")]);
            return form
                .map_or(text, |form| Frame::document(form, &gone))
                .ending(exit::DONE);
        };
        let group = store.objects.group(machine);
        let is_draining = drain::by_operation(machine, &group).is_some();
        let has_moved_on = std::mem::replace(&mut was_draining, is_draining) && !is_draining;
        let frame = match form {
            Some(form) => Frame::document(form, &drain::report(machine, &group)),
            None if has_moved_on => Frame::lines([format!("{name} is no longer being drained.")]),
            None => Frame::lines(drain::lines(machine, &group, format)),
        };
        let nothing_left = machine
            .drain_under_way()
            .is_some_and(|d| d.remaining == 0 && d.last_pass_at.is_some());
        frame.ending((nothing_left || machine.is_drained() || has_moved_on).then_some(exit::DONE))
    });
    followed.await
}
