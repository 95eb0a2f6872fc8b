//! `kubectl ichor reboot`.

use clap::{Args, ValueEnum};
use ichor_api::operation::{NodeAction, RebootMode};

use crate::actions::operate;
use crate::args::examples;
use crate::args::machines::{OperateArgs, SelectionArgs};
use crate::client::session::Session;
use crate::ui::error::Error;
use crate::ui::io::Io;

/// Drain and reboot one machine, or several in a rollout
///
/// With -w or --queue, a blocked reboot stays queued.
///
/// Without those flags, the command deletes a blocked operation, even one that only waits for the cluster lock, and exits
/// with 4, or with 1 if the deletion fails. If the agent does not report within 15 seconds, or the operation already
/// existed, the operation stays and the exit code is 0.
/// With `-w`, the operation also stays after Ctrl-C, and the exit code 4 means that it has paused.
///
/// `-o json` prints one AuditRecord when the request is stored, even with `-w`. The record adds `machines`, `dryRun` and
/// `operation: {name, phase, message}`, which is null in a dry run. Its `object` is the machine, or the cluster for a
/// rollout. `-o name` prints the TalosOperation, or the machines in a dry run.
///
/// `-l` and `--pending` select at most 256 machines.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = examples!("reboot worker-1 -w", "reboot --role controlplane -w", "reboot --all --dry-run")
)]
pub struct RebootArgs {
    #[command(flatten)]
    pub selection: SelectionArgs,
    /// How the machines restart
    ///
    /// "powercycle" goes through the firmware instead of using kexec
    #[arg(long, default_value = "default")]
    pub mode: Mode,
    #[command(flatten)]
    pub how: OperateArgs,
}

/// The values of `reboot --mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Mode {
    Default,
    Powercycle,
}

pub async fn run(session: &Session, args: &RebootArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let mode = (args.mode == Mode::Powercycle).then_some(RebootMode::PowerCycle);
    let (selection, options) = (args.selection.selection()?, args.how.options());
    operate::run(session, selection, options, NodeAction::Reboot, mode, io).await
}
