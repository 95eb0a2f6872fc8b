//! `kubectl ichor reject`.

use clap::Args;

use crate::actions::gated::{self, Batch};
use crate::actions::write::Call;
use crate::args::examples;
use crate::args::machines::MachinesArg;
use crate::args::write::{OverrideFlag, WriteFlags, on_server};
use crate::client::session::Session;
use crate::ui::error::Error;
use crate::ui::io::Io;

/// Prevent machines from joining their cluster
///
/// Opens a pull request if they are managed from Git.
#[derive(Args, Clone, Debug)]
#[command(mut_arg("dry_run", on_server))]
#[command(after_help = examples!("reject worker-4"))]
pub struct RejectArgs {
    #[command(flatten)]
    pub machines: MachinesArg,
    #[command(flatten)]
    pub git: OverrideFlag,
    #[command(flatten)]
    pub write: WriteFlags,
}

pub async fn run(session: &Session, args: &RejectArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let batch = Batch::new(Call::Reject, &args.machines.names);
    gated::run(session, batch, io).await
}
