//! `kubectl ichor shutdown`.

use clap::Args;
use ichor_api::operation::NodeAction;

use crate::actions::operate;
use crate::args::examples;
use crate::args::machines::{MachineArg, OperateArgs};
use crate::client::session::Session;
use crate::plan::selection::Selection;
use crate::ui::error::Error;
use crate::ui::io::Io;

/// Drain a machine and power it off
///
/// With -w or --queue, a blocked shutdown stays queued.
/// The exit codes and the output are the same as those of reboot.
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("shutdown worker-1 -w"))]
pub struct ShutdownArgs {
    #[command(flatten)]
    pub how: OperateArgs,
    #[command(flatten)]
    pub target: MachineArg,
}

pub async fn run(session: &Session, args: &ShutdownArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let selection = Selection::Names(std::slice::from_ref(&args.target.machine));
    let options = args.how.options();
    operate::run(session, selection, options, NodeAction::Shutdown, None, io).await
}
