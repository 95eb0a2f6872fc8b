//! `kubectl ichor shutdown`.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use ichor_api::operation::NodeAction;

use crate::actions::operate;
use crate::args::complete::complete_machine_or_node;
use crate::args::machines::OperateArgs;
use crate::args::parse::parse_machine_or_node;
use crate::client::session::Session;
use crate::plan::selection::Selection;
use crate::ui::error::Error;
use crate::ui::io::Io;

/// Drain a machine and power it off
#[derive(Args, Clone, Debug)]
pub struct ShutdownArgs {
    /// A TalosMachine, by name, Node or address
    #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
    pub machine: String,
    #[command(flatten)]
    pub how: OperateArgs,
}

pub async fn run(session: &Session, args: &ShutdownArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let selection = Selection::Names(std::slice::from_ref(&args.machine));
    let options = args.how.options();
    operate::run(session, selection, options, NodeAction::Shutdown, None, io).await
}
