//! `kubectl ichor reset`.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;

use crate::actions::remove::{Afterward, RemovalRequest, reset};
use crate::args::complete::complete_machine;
use crate::args::parse::parse_machine_or_node;
use crate::client::session::{DryRun, Session};
use crate::ui::error::Error;
use crate::ui::io::Io;

/// Wipe a machine and keep its TalosMachine, unapproved
///
/// Follows the steps and safety rules of remove, but changes nothing in Git. Requires the RBAC verb override on the TalosMachine. To let the machine join again, approve it.
#[derive(Args, Clone, Debug)]
#[command(
    after_help = "Examples:\n  kubectl ichor reset worker-1 -w\n  kubectl ichor reset worker-1 --dry-run"
)]
pub struct ResetArgs {
    /// Name of a TalosMachine. The name of its Node is accepted except with --yes
    #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine))]
    pub machine: String,
    /// Skip confirmation prompts. Does not accept data loss
    #[arg(short, long)]
    pub yes: bool,
    /// Watch until the reset ends or pauses
    #[arg(short, long)]
    pub watch: bool,
    /// Queue the reset if it is blocked. It continues automatically once it is safe
    #[arg(long)]
    pub queue: bool,
    /// Accept losing the data of these PersistentVolumeClaims, as listed in the plan
    #[arg(long, value_name = "NAMESPACE/CLAIM", value_delimiter = ',')]
    pub accept_data_loss: Vec<String>,
    /// Preview the reset. "client" shows the plan; "server" also runs admission
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none", default_missing_value = "client")]
    pub dry_run: DryRun,
}

pub async fn run(session: &Session, args: &ResetArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    let request = RemovalRequest {
        machines: vec![args.machine.clone()],
        afterward: Afterward::Unapproved,
        yes: args.yes,
        watch: args.watch,
        queue: args.queue,
        accept_data_loss: args.accept_data_loss.clone(),
        dry_run: args.dry_run,
        before_replacement: false,
    };
    reset::run(session, &request, io).await
}
