//! `kubectl ichor config apply`: overwrites drift.

use clap::Args;
use ichor_api::names;
use serde_json::json;

use crate::actions::audit;
use crate::args::examples;
use crate::args::machines::MachineArg;
use crate::args::write::{WatchFlag, WriteFlags};
use crate::client::resources::{self, name_of};
use crate::client::session::Session;
use crate::client::target::find;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;
use crate::watch::work;

/// Reapply a machine's patches, overwriting changes made outside Ichor
///
/// Takes no file, unlike talosctl apply-config. To change the configuration, use config update-patch, or create a TalosConfigPatch with kubectl apply.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("config apply worker-1 -w"))]
pub struct ApplyArgs {
    #[command(flatten)]
    pub target: MachineArg,
    #[command(flatten)]
    pub follow: WatchFlag,
    #[command(flatten)]
    pub write: WriteFlags,
}

/// Asks the agent to overwrite settings that were changed outside Ichor.
pub async fn run(session: &Session, args: &ApplyArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let machine = find(session, &args.target.machine).await?;
    let name = name_of(&machine.metadata);
    let Some(conflict) = machine.conflict() else {
        let message = format!("{name} is unchanged: the agent has reported no drift to overwrite.");
        audit::done(session, "config-apply", &machine, &message, io).await?;
        return Ok(exit::DONE);
    };
    // The token names the reported drift, so the request cannot overwrite a later one.
    let patch = json!({"metadata": {
        "annotations": {names::OVERWRITE_CONFIGURATION: conflict},
    }});
    resources::patch(session, &machine, patch).await?;
    let message = format!("Overwrite requested: the agent will reapply the patches to {name}.");
    audit::done(session, "config-apply", &machine, &message, io).await?;
    let cluster = &machine.spec.cluster_ref.name;
    work::cluster(session, cluster, Some(&machine), io).await
}
