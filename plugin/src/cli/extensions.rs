//! Defines the arguments of `extensions`.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;

use super::DryRun;
use super::complete::{complete_cluster, complete_machine};
use super::parse::{parse_cluster, parse_machine_or_node};

/// The subcommands of `extensions`.
#[derive(Subcommand, Debug)]
pub enum ExtensionsAction {
    /// List the extensions that the machines run
    List {
        /// The machines.
        #[command(flatten)]
        scope: ExtensionsScope,
        /// List the extensions that the Image Factory offers for the cluster's Talos version instead
        #[arg(long)]
        available: bool,
    },
    /// Add extensions, which reboots the machines
    ///
    /// Opens a pull request if Git manages the TalosCluster. A direct change requires the RBAC verb override, because an installer runs as root.
    Add(ExtensionsArgs),
    /// Remove extensions, which reboots the machines
    ///
    /// Opens a pull request if Git manages the TalosCluster. A direct change requires the RBAC verb override, because an installer runs as root.
    Remove(ExtensionsArgs),
}

/// The machines of `extensions`, and their Image Factory.
#[derive(Args, Debug)]
pub struct ExtensionsScope {
    /// Name of the TalosCluster. Defaults to the only one in the namespace
    #[arg(long, value_name = "CLUSTER", value_parser = parse_cluster, add = ArgValueCompleter::new(complete_cluster))]
    pub of: Option<String>,
    /// Select the machines with this role. Defaults to all machines
    #[arg(long, value_parser = ["controlplane", "worker"], conflicts_with_all = ["machine", "selector"])]
    pub role: Option<String>,
    /// Select these TalosMachines or Nodes
    #[arg(long, value_name = "MACHINE", value_delimiter = ',', conflicts_with = "selector", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine))]
    pub machine: Vec<String>,
    /// Select machines by TalosMachine labels (not Node labels)
    #[arg(short = 'l', long, value_name = "LABELS", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    pub selector: Option<String>,
    /// URL of the Image Factory. Defaults to ICHOR_FACTORY, then the registry of each machine's installer
    #[arg(long, value_name = "URL")]
    pub factory: Option<String>,
}

/// Arguments of `extensions add` and `extensions remove`.
#[derive(Args, Debug)]
pub struct ExtensionsArgs {
    /// Names of extensions, such as iscsi-tools or siderolabs/iscsi-tools
    #[arg(value_name = "EXTENSION", required = true)]
    pub names: Vec<String>,
    /// The machines.
    #[command(flatten)]
    pub scope: ExtensionsScope,
    /// Skip confirmation prompts. Does not imply --override
    #[arg(short, long)]
    pub yes: bool,
    /// Make the change even if the installation is blocked. It starts once the cause is fixed
    #[arg(long)]
    pub queue: bool,
    /// Change a Git-managed cluster immediately, then open the pull request. Requires the RBAC verb override
    #[arg(long = "override")]
    pub override_: bool,
    /// Preview the change. "client" uploads nothing; "server" uploads the schematic, shows the Git change and runs admission
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none", default_missing_value = "client")]
    pub dry_run: DryRun,
}
