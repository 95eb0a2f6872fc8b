//! `kubectl ichor config apply`: overwrites drift.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use ichor_api::names;
use serde_json::json;

use crate::actions::audit;
use crate::args::complete::complete_machine_or_node;
use crate::args::parse::parse_machine_or_node;
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target::find;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::ui::output;

/// Reapply a machine's patches, overwriting changes made outside Ichor
///
/// Takes no file, unlike talosctl apply-config. To change the configuration, use config update-patch, or create a TalosConfigPatch with kubectl apply.
#[derive(Args, Clone, Debug)]
#[command(visible_alias = "reapply")]
pub struct ApplyArgs {
    /// A TalosMachine, by name, Node or address
    #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
    pub machine: String,
}

/// Asks the agent to overwrite settings that were changed outside Ichor.
pub async fn run(session: &Session, args: &ApplyArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    output::only(io.output, &output::CHANGES, "config apply")?;
    let machine = find(session, &args.machine).await;
    session.tell(io);
    let machine = machine?;
    let name = name_of(&machine.metadata);
    let Some(conflict) = machine.conflict() else {
        let message = format!("{name} is unchanged: the agent has reported no drift to overwrite.");
        audit::changed(session, "config-apply", &machine, &message, io).await?;
        return Ok(exit::DONE);
    };
    let patch = json!({"metadata": {
        "resourceVersion": machine.metadata.resource_version,
        "annotations": {names::OVERWRITE_CONFIGURATION: conflict},
    }});
    resources::patch(session, &machine, patch).await?;
    session.tell(io);
    let message = format!("Overwrite requested: the agent will reapply the patches to {name}.");
    audit::changed(session, "config-apply", &machine, &message, io).await?;
    Ok(exit::DONE)
}
