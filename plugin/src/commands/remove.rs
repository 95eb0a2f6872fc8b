//! `kubectl ichor remove`.

use clap::Args;

use crate::actions::remove::{self, Afterward};
use crate::args::machines::WipeFlags;
use crate::args::write::OverrideFlag;
use crate::args::{complete, examples, parse};
use crate::client::kinds;
use crate::client::session::Session;
use crate::ui::error::Error;
use crate::ui::io::Io;

/// Drain machines, remove them from the cluster and wipe them
///
/// Removes several machines in turn, and stops at the first failure. With -w, exits with 1 if the removal is canceled.
///
/// Even with `-w`, `-o json` prints one record when the request is stored, and the exit code gives the outcome.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = examples!("remove cp-1 -w", "remove cp-1 --dry-run")
)]
pub struct RemoveArgs {
    /// Names of TalosMachines. Node names are accepted except with --yes
    #[arg(value_name = "MACHINE", required = true, value_parser = parse::name(kinds::MACHINE_OR_NODE), add = complete::of(kinds::MACHINE))]
    pub machines: Vec<String>,
    #[command(flatten)]
    pub wipe: WipeFlags,
    #[command(flatten)]
    pub git: OverrideFlag,
}

pub async fn run(session: &Session, args: &RemoveArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let request = args.wipe.request(args.machines.clone(), Afterward::Deleted);
    remove::run(session, &request, io).await
}
