//! `kubectl ichor approve`.

use clap::Args;

use crate::actions::gated::{self, Batch};
use crate::args::machines::GatedArgs;
use crate::client::session::Session;
use crate::plan::write::Action;
use crate::ui::error::Error;
use crate::ui::io::Io;

/// Approve machines to join their cluster
///
/// Opens a pull request if they are managed from Git.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = "Examples:\n  kubectl ichor approve cp-4\n  kubectl ichor approve cp-4 --override\n  kubectl ichor approve cp-3 --replace-member"
)]
pub struct ApproveArgs {
    #[command(flatten)]
    pub gated: GatedArgs,
    /// For a control plane with a new or wiped boot disk: remove its old etcd member before it joins
    #[arg(long)]
    pub replace_member: bool,
}

pub async fn run(session: &Session, args: &ApproveArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let batch = Batch {
        replace_member: args.replace_member,
        ..args
            .gated
            .write
            .batch(Action::Approve, args.gated.override_)
    };
    gated::run(session, batch, io).await
}
