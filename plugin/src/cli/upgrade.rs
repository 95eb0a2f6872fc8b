//! Defines the arguments of `upgrade` and `plan upgrade`.

use clap::{ArgGroup, Args};
use clap_complete::engine::ArgValueCompleter;
use ichor_upgrade::Version;

use super::DryRun;
use super::complete::complete_cluster;
use super::parse::{parse_cluster, parse_server_dry_run};

/// A cluster and its target versions.
#[derive(Args, Clone, Debug)]
pub struct VersionsArgs {
    /// Name of the TalosCluster. Defaults to the only one in the namespace
    #[arg(id = "talos-cluster", value_name = "CLUSTER", value_parser = parse_cluster, add = ArgValueCompleter::new(complete_cluster))]
    pub cluster: Option<String>,
    /// The Talos version, such as v1.14.1. Defaults to spec.talos.version
    #[arg(long, value_name = "VERSION")]
    pub talos: Option<Version>,
    /// The Kubernetes version, such as v1.37.0. Defaults to spec.kubernetes.version
    #[arg(long, value_name = "VERSION")]
    pub kubernetes: Option<Version>,
    /// URL of the Image Factory that is asked about the machines' extensions. Defaults to ICHOR_FACTORY, then the registry of each installer. "none" skips the check
    #[arg(long, value_name = "URL")]
    pub factory: Option<String>,
}

/// Arguments of `override upgrade`.
#[derive(Args, Clone, Debug)]
#[command(group(ArgGroup::new("request").args(["talos", "kubernetes", "watch"]).required(true).multiple(true)))]
pub struct UpgradeWriteArgs {
    /// The targets.
    #[command(flatten)]
    pub versions: VersionsArgs,
    /// Skip confirmation prompts. Does not imply --override
    #[arg(short, long)]
    pub yes: bool,
    /// Watch until the upgrade ends, pauses or is held. Without a version, only watches
    #[arg(short, long)]
    pub watch: bool,
    /// Set the versions even if the upgrade is blocked. It starts once the cause is fixed
    #[arg(long)]
    pub queue: bool,
    /// Show the plan and the Git change, and run admission, without persisting anything
    #[arg(long, value_name = "MODE", value_parser = parse_server_dry_run, num_args = 0..=1, require_equals = true, default_value = "none", default_missing_value = "server")]
    pub dry_run: DryRun,
}

/// Arguments of `upgrade`.
#[derive(Args, Debug)]
pub struct UpgradeArgs {
    /// The request.
    #[command(flatten)]
    pub write: UpgradeWriteArgs,
    /// Change a Git-managed cluster immediately, then open the pull request. Requires the RBAC verb override
    #[arg(long = "override")]
    pub override_: bool,
}
