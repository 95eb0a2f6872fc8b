//! `kubectl ichor reset`.

use clap::Args;

use crate::actions::remove::{Afterward, reset};
use crate::args::machines::WipeFlags;
use crate::args::{complete, examples, parse};
use crate::client::kinds;
use crate::client::session::Session;
use crate::ui::error::Error;
use crate::ui::io::Io;

/// Wipe a machine and keep its TalosMachine, unapproved
///
/// Follows the steps and safety rules of remove, but changes nothing in Git. Requires the RBAC verb override on the TalosMachine. To let the machine join again, approve it.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("reset worker-1 -w", "reset worker-1 --dry-run"))]
pub struct ResetArgs {
    /// Name of a TalosMachine. The name of its Node is accepted except with --yes
    #[arg(value_name = "MACHINE", value_parser = parse::name(kinds::MACHINE_OR_NODE), add = complete::of(kinds::MACHINE))]
    pub machine: String,
    #[command(flatten)]
    pub wipe: WipeFlags,
}

pub async fn run(session: &Session, args: &ResetArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let request = args
        .wipe
        .request(vec![args.machine.clone()], Afterward::Unapproved);
    reset::run(session, &request, io).await
}
