//! Defines the arguments of `add`, `rollback` and `reset`.

use clap::Args;
use clap::builder::NonEmptyStringValueParser;
use clap_complete::engine::ArgValueCompleter;
use ichor_api::MachineRole;

use super::complete::{complete_cluster, complete_machine};
use super::parse::{parse_cluster, parse_label, parse_machine, parse_machine_or_node, role};
use super::{DryRun, RemoveWriteArgs, SelectionArgs};

/// Arguments of `add`.
#[derive(Args, Debug)]
pub struct AddArgs {
    /// Name of the new TalosMachine
    #[arg(value_name = "NAME", value_parser = parse_machine)]
    pub name: String,
    /// IP address or host name of the machine's Talos API, with an optional port
    #[arg(long, value_name = "ADDRESS", value_parser = NonEmptyStringValueParser::new())]
    pub address: String,
    /// The role of the machine
    #[arg(long, value_parser = role())]
    pub role: MachineRole,
    /// The TalosCluster to join. Defaults to the only one in the namespace
    #[arg(long, value_name = "CLUSTER", value_parser = parse_cluster, add = ArgValueCompleter::new(complete_cluster))]
    pub of: Option<String>,
    /// The machine's host name and Node name. Defaults to NAME if Ichor configures the machine. Set it if the machine already runs in a remote cluster
    #[arg(long, value_name = "NODE", value_parser = parse_machine_or_node)]
    pub node_name: Option<String>,
    /// A label of the TalosMachine, by which patches and installers can select it. Can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = parse_label)]
    pub label: Vec<(String, String)>,
    /// Only create the TalosMachine, for example for replace --with
    #[arg(long)]
    pub no_approve: bool,
    /// If a pull request is needed, wait until it is merged and synced, then continue with the approval
    #[arg(short, long)]
    pub watch: bool,
    /// Skip prompts and accept the reported fingerprint. Does not imply --override
    #[arg(short, long)]
    pub yes: bool,
    /// If Git manages the cluster, add the machine immediately, then open the pull request. Requires the RBAC verb override
    #[arg(long = "override")]
    pub override_: bool,
    /// Preview the change. "client" prints the manifest; "server" runs admission or shows the Git change
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none", default_missing_value = "client")]
    pub dry_run: DryRun,
}

/// Arguments of `rollback`.
#[derive(Args, Debug)]
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct RollbackArgs {
    /// TalosMachines, by name, Node or address. A TalosCluster or its last upgrade selects all of its upgraded machines
    #[arg(value_name = "MACHINE", required_unless_present_any = ["all", "role", "selector", "revert"], value_parser = super::parse::parse_pause_target, add = ArgValueCompleter::new(complete_machine))]
    pub machines: Vec<super::Named>,
    /// Undo the whole upgrade: cancel it, roll back every upgraded machine, and set the target versions back. Opens a pull request if the cluster is managed from Git
    #[arg(long, conflicts_with_all = ["role", "selector"])]
    pub revert: bool,
    /// Pass the health checks that fail now
    #[arg(long)]
    pub ignore_checks: bool,
    /// Select all machines that run the last upgrade
    #[arg(long, conflicts_with_all = ["machines", "role", "selector"])]
    pub all: bool,
    /// Select the machines with this role that run the last upgrade
    #[arg(long, value_parser = ["controlplane", "worker"], conflicts_with = "machines")]
    pub role: Option<String>,
    /// Select the machines with these TalosMachine labels that run the last upgrade
    #[arg(short = 'l', long, value_name = "LABELS", conflicts_with = "machines", value_parser = NonEmptyStringValueParser::new())]
    pub selector: Option<String>,
    /// Select only machines of this TalosCluster
    #[arg(long, value_name = "CLUSTER", conflicts_with = "machines", value_parser = parse_cluster, add = ArgValueCompleter::new(complete_cluster))]
    pub of: Option<String>,
    /// Watch until the rollback ends or pauses
    #[arg(short, long)]
    pub watch: bool,
    /// Skip the confirmation prompt. Required without a terminal
    #[arg(short, long)]
    pub yes: bool,
    /// Preview the rollback. "client" lists the machines and images; "server" also runs admission
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none", default_missing_value = "client")]
    pub dry_run: DryRun,
}

impl RollbackArgs {
    /// Converts to the selection that `reboot` uses.
    pub fn selection(&self) -> SelectionArgs {
        SelectionArgs {
            machines: self.machines.iter().map(|own| own.name.clone()).collect(),
            all: self.all || self.revert,
            pending: false,
            role: self.role.clone(),
            selector: self.selector.clone(),
        }
    }
}

/// Arguments of `reset`.
#[derive(Args, Debug)]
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

impl ResetArgs {
    /// Converts to the arguments of the removal that a reset performs.
    pub fn removal(&self) -> RemoveWriteArgs {
        RemoveWriteArgs {
            machines: vec![self.machine.clone()],
            yes: self.yes,
            watch: self.watch,
            wait: self.queue,
            accept_data_loss: self.accept_data_loss.clone(),
            dry_run: self.dry_run,
            again: false,
            before_replacement: false,
            reset: true,
        }
    }
}
