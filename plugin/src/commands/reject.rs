//! `kubectl ichor reject`.

use clap::Args;

use crate::actions::gated;
use crate::args::machines::GatedArgs;
use crate::client::session::Session;
use crate::plan::write::Action;
use crate::ui::error::Error;
use crate::ui::io::Io;

/// Prevent machines from joining their cluster
///
/// Opens a pull request if they are managed from Git.
#[derive(Args, Clone, Debug)]
pub struct RejectArgs {
    #[command(flatten)]
    gated: GatedArgs,
}

pub async fn run(session: &Session, args: &RejectArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    gated::run(
        session,
        args.gated.write.batch(Action::Reject, args.gated.override_),
        io,
    )
    .await
}
