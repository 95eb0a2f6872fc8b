//! `kubectl ichor remove`.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;

use crate::actions::remove::{self, RemovalRequest};
use crate::args::complete::complete_machine;
use crate::args::parse::parse_machine_or_node;
use crate::client::session::{DryRun, Session};
use crate::ui::error::Error;
use crate::ui::io::Io;

/// Drain machines, remove them from the cluster and wipe them
#[derive(Args, Clone, Debug)]
#[command(
    alias = "delete",
    after_help = "Examples:\n  kubectl ichor remove cp-1 -w\n  kubectl ichor remove cp-1 --cancel"
)]
pub struct RemoveArgs {
    #[command(flatten)]
    pub write: RemoveWriteArgs,
    /// Cancel a removal that has not reached an irreversible step
    #[arg(long, conflicts_with_all = ["wait", "override_"])]
    pub cancel: bool,
    /// Remove a Git-managed machine immediately, then open the pull request. Requires the RBAC verb override
    #[arg(long = "override")]
    pub override_: bool,
}

/// What is removed, and how.
#[derive(Args, Clone, Debug, Default)]
pub struct RemoveWriteArgs {
    /// Names of TalosMachines. Node names are accepted except with --yes or --cancel
    #[arg(value_name = "MACHINE", required = true, value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine))]
    pub machines: Vec<String>,
    /// Skip confirmation prompts. Does not accept data loss
    #[arg(short, long)]
    pub yes: bool,
    /// Watch until the removal ends
    #[arg(short, long)]
    pub watch: bool,
    /// Queue the removal if it is blocked. It continues automatically once it is safe
    #[arg(long = "queue", alias = "wait")]
    pub wait: bool,
    /// Accept losing the data of these PersistentVolumeClaims, as listed in the plan
    #[arg(long, value_name = "NAMESPACE/CLAIM", value_delimiter = ',')]
    pub accept_data_loss: Vec<String>,
    /// Preview the change. "client" shows the plan; "server" also runs admission
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none", default_missing_value = "client")]
    pub dry_run: DryRun,
}

impl RemoveWriteArgs {
    pub fn request(&self) -> RemovalRequest {
        RemovalRequest {
            machines: self.machines.clone(),
            yes: self.yes,
            watch: self.watch,
            queue: self.wait,
            accept_data_loss: self.accept_data_loss.clone(),
            dry_run: self.dry_run,
            ..RemovalRequest::default()
        }
    }
}

pub async fn run(session: &Session, args: &RemoveArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    if args.cancel {
        return remove::cancel(session, &args.write.request(), io).await;
    }
    remove::run(session, &args.write.request(), args.override_, io).await
}
