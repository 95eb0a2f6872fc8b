//! `kubectl ichor config delete-patch`.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;

use crate::actions::gated::{self, Batch};
use crate::args::complete::complete_config_patch;
use crate::args::parse::{parse_config_patch, parse_server_dry_run};
use crate::client::session::{DryRun, Session};
use crate::plan::write::Action;
use crate::ui::error::Error;
use crate::ui::io::Io;

/// Delete configuration patches
///
/// Opens a pull request if the patches are managed from Git. Also available as kubectl ichor delete-patch.
#[derive(Args, Clone, Debug)]
#[command(name = "delete-patch")]
pub struct DeletePatchArgs {
    #[command(flatten)]
    pub write: DeletePatchWriteArgs,
    /// Delete a Git-managed patch immediately, then open the pull request. Requires the RBAC verb override
    #[arg(long = "override")]
    pub override_: bool,
}

/// Configuration patches that are deleted, and how.
#[derive(Args, Clone, Debug)]
pub struct DeletePatchWriteArgs {
    /// Names of TalosConfigPatches
    #[arg(value_name = "PATCH", required = true, value_parser = parse_config_patch, add = ArgValueCompleter::new(complete_config_patch))]
    pub names: Vec<String>,
    /// With an override, start on the machines without waiting for spec.configuration.settle
    #[arg(long)]
    pub now: bool,
    /// With an override, also pass the maintenance windows and spec.rollout.paused, as the command start does
    #[arg(long)]
    pub start: bool,
    /// Skip prompts. Does not imply --override
    #[arg(short, long)]
    pub yes: bool,
    /// Run admission and show the Git change without persisting anything. MODE is "server" or "none"
    #[arg(long, value_name = "MODE", value_parser = parse_server_dry_run, num_args = 0..=1, default_value = "none", default_missing_value = "server")]
    pub dry_run: DryRun,
}

pub async fn run(
    session: &Session,
    args: &DeletePatchWriteArgs,
    overridden: bool,
    io: &mut Io<'_>,
) -> Result<u8, Error> {
    let batch = Batch {
        dry_run: args.dry_run,
        overridden,
        now: args.now,
        start: args.start,
        ..Batch::new(Action::DeletePatch, &args.names, args.yes)
    };
    gated::run(session, batch, io).await
}
