//! `kubectl ichor approve`.

use clap::Args;

use crate::actions::gated::{self, Batch};
use crate::actions::write::Call;
use crate::args::examples;
use crate::args::machines::MachinesArg;
use crate::args::write::{GatedFlags, on_server};
use crate::client::session::Session;
use crate::ui::error::Error;
use crate::ui::io::Io;

/// Approve machines to join their cluster
///
/// Opens a pull request if they are managed from Git; -w also waits for its merge. --yes accepts the fingerprint that a machine reports.
///
/// On a terminal, `approve` and `reject` offer an override for a managed machine. They never overwrite a concurrent
/// change.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = examples!("approve cp-4", "approve cp-4 --override", "approve cp-3 --replace-member")
)]
#[command(mut_arg("dry_run", on_server))]
pub struct ApproveArgs {
    /// For a control plane with a new or wiped boot disk: remove its old etcd member before it joins
    #[arg(long)]
    pub replace_member: bool,
    #[command(flatten)]
    pub machines: MachinesArg,
    #[command(flatten)]
    pub flags: GatedFlags,
}

pub async fn run(session: &Session, args: &ApproveArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let batch = Batch {
        replace_member: args.replace_member,
        watch: session.watch,
        ..Batch::new(Call::Approve(None), &args.machines.names)
    };
    gated::run(session, batch, io).await
}
