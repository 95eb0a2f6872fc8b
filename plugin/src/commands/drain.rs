//! `kubectl ichor drain NODE|MACHINE`: reports or watches a drain. It never starts one.

use clap::{Args, Subcommand};
use ichor_api::{TalosMachine, TalosOperation};
use serde_json::json;

use crate::args::{complete, examples, parse};
use crate::client::kinds;
use crate::client::objects::Objects;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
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
    #[arg(value_name = "NODE|MACHINE", required = true, value_parser = parse::name(kinds::MACHINE_OR_NODE), add = complete::of(kinds::MACHINE_OR_NODE))]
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
        #[arg(value_name = "NODE|MACHINE", value_parser = parse::name(kinds::MACHINE_OR_NODE), add = complete::of(kinds::MACHINE_OR_NODE))]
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
    let machine = resources::find_machine(session, name).await?;
    let around = Objects::around(session, &machine).await;
    if !watch {
        let group = around.group(&machine);
        let lines = drain::lines(&machine, &group, &session.format(io));
        io.show(&drain::report(&machine, &group), lines)?;
        return Ok(exit::DONE);
    }
    let name = name_of(&machine.metadata);
    let watch = Watch::new(session, around)
        .required::<TalosMachine>(Select::Name(name))
        .optional::<TalosOperation>(Select::All);
    let mut was_draining = false;
    let followed = watch.follow(io, |store, format| {
        let Some(machine) = store::current(&store.objects.machines, &machine) else {
            let gone = json!({"machine": name, "draining": false, "exists": false});
            let text = format!("TalosMachine {name} no longer exists.");
            return Frame::of(format, &gone, [text]).ending(exit::DONE);
        };
        let group = store.objects.group(machine);
        let is_draining = drain::by_operation(machine, &group).is_some();
        let has_moved_on = std::mem::replace(&mut was_draining, is_draining) && !is_draining;
        let lines = if has_moved_on {
            vec![format!("{name} is no longer being drained.")]
        } else {
            drain::lines(machine, &group, format)
        };
        let frame = Frame::of(format, &drain::report(machine, &group), lines);
        let nothing_left = machine
            .drain_under_way()
            .is_some_and(|d| d.remaining == 0 && d.last_pass_at.is_some());
        frame.ending((nothing_left || machine.is_drained() || has_moved_on).then_some(exit::DONE))
    });
    followed.await
}
