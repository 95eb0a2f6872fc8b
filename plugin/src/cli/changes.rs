//! Defines the arguments of `start`, `cancel` and `history`.

use clap::Args;
use clap_complete::ArgValueCompleter;

use super::complete::complete_change;
use super::parse::{parse_lifetime, parse_period, parse_status_target};
use super::{DryRun, Named};

/// Arguments of `start`.
#[derive(Args, Debug)]
pub struct StartArgs {
    /// A TalosOperation or TalosConfigPatch, or its cluster or machine. Optional if only one change is unfinished
    #[arg(value_name = "NAME", value_parser = parse_status_target, add = ArgValueCompleter::new(complete_change))]
    pub name: Option<Named>,
    /// Also pass the health checks that fail now
    #[arg(long)]
    pub ignore_checks: bool,
    /// How long machines may start, at most 168h. Defaults to 4h
    #[arg(long = "for", value_name = "TIME", value_parser = parse_lifetime)]
    pub lifetime: Option<std::time::Duration>,
    /// Skip the confirmation prompt. Required without a terminal
    #[arg(short, long)]
    pub yes: bool,
    /// Preview the start. "client" lists what would start; "server" also runs admission
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none", default_missing_value = "client")]
    pub dry_run: DryRun,
}

/// Arguments of `cancel`.
#[derive(Args, Debug)]
pub struct CancelArgs {
    /// A TalosOperation, a TalosCluster, or a machine by name, Node or address. Optional if only one change is unfinished
    #[arg(value_name = "NAME", value_parser = parse_status_target, add = ArgValueCompleter::new(complete_change))]
    pub name: Option<Named>,
    /// Skip the confirmation prompt, which is shown only on a terminal
    #[arg(short, long)]
    pub yes: bool,
    /// Cancel the join of a Git-managed machine immediately, then open the pull request. Requires the RBAC verb override
    #[arg(long = "override")]
    pub override_: bool,
    /// Preview the cancellation. "client" names the change; "server" also runs admission
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none", default_missing_value = "client")]
    pub dry_run: DryRun,
}

/// Arguments of `history`.
#[derive(Debug, Args)]
pub struct HistoryArgs {
    /// List only the changes of this cluster, machine, patch or operation, even if it was deleted
    #[arg(value_name = "NAME", value_parser = parse_status_target, add = ArgValueCompleter::new(complete_change))]
    pub name: Option<Named>,
    /// Omit the changes that ended more than this long ago, such as 12h or 7d
    #[arg(long, value_name = "TIME", value_parser = parse_period)]
    pub since: Option<i64>,
    /// Include unfinished changes in JSON and YAML. The table always has them
    #[arg(long)]
    pub unfinished: bool,
    /// Include all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
}
