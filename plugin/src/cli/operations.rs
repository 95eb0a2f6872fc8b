//! Defines the arguments of the commands that start, pause and resume operations.

use clap::{Args, ValueEnum};
use clap_complete::engine::ArgValueCompleter;

use super::DryRun;
use super::complete::{complete_machine_or_node, complete_pause_target, complete_resume_target};
use super::parse::{parse_machine_or_node, parse_resume_target, parse_status_target};

/// The machines of `reboot` and `plan reboot`.
#[derive(Args, Debug)]
pub struct SelectionArgs {
    /// TalosMachines, by name, Node or address
    #[arg(value_name = "MACHINE", required_unless_present_any = ["all", "role", "selector", "pending"], value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
    pub machines: Vec<String>,
    /// Select all approved machines
    #[arg(long, conflicts_with_all = ["machines", "pending", "role", "selector"])]
    pub all: bool,
    /// Select the machines that need a reboot to apply configuration changes
    #[arg(long, conflicts_with_all = ["machines", "role", "selector"])]
    pub pending: bool,
    /// Select the machines with this role
    #[arg(long, value_parser = ["controlplane", "worker"], conflicts_with = "machines")]
    pub role: Option<String>,
    /// Select machines by TalosMachine labels (not Node labels)
    #[arg(short = 'l', long, value_name = "LABELS", conflicts_with = "machines")]
    pub selector: Option<String>,
}

/// The values of `reboot --mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Mode {
    /// Use kexec where Talos can
    Default,
    /// Restart through the firmware
    Powercycle,
}

/// Arguments of `reboot` and `shutdown`.
#[derive(Args, Clone, Copy, Debug)]
pub struct OperateArgs {
    /// Watch until the operation ends or pauses. A blocked operation stays queued
    #[arg(short, long)]
    pub watch: bool,
    /// Queue the operation if it is blocked. It starts automatically once it is safe
    #[arg(long, alias = "wait")]
    pub queue: bool,
    /// Wait until replicated storage is healthy, as a reboot of several machines always does. Implies --queue
    #[arg(long)]
    pub wait_for_storage: bool,
    /// Allow downtime of the last worker or the only control plane. Also spelled --allow-downtime, because here it does not concern Git. Requires the RBAC verb override
    #[arg(long = "override", alias = "allow-downtime")]
    pub override_: bool,
    /// Skip the confirmation prompt, which is shown only on a terminal
    #[arg(short, long)]
    pub yes: bool,
    /// Preview the operation. "client" lists the machines; "server" also runs admission
    #[arg(long, value_name = "MODE", num_args = 0..=1, require_equals = true, default_value = "none", default_missing_value = "client")]
    pub dry_run: DryRun,
}

/// The object that `resume` acts on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A TalosCluster.
    Cluster(String),
    /// A TalosOperation or a TalosMachine.
    Work(String),
    /// A TalosConfigPatch.
    Patch(String),
}

/// Arguments of `pause`.
#[derive(Args, Debug)]
pub struct PauseArgs {
    /// A TalosOperation, one of its machines, or a TalosCluster. Optional if only one rollout is unfinished
    #[arg(value_name = "NAME", value_parser = parse_status_target, add = ArgValueCompleter::new(complete_pause_target))]
    pub target: Option<super::Named>,
    /// Pause a Git-managed TalosCluster immediately, then open a pull request. Requires the RBAC verb override
    #[arg(long = "override")]
    pub override_: bool,
}

/// Arguments of `resume`.
#[derive(Args, Debug)]
pub struct ResumeArgs {
    /// A TalosMachine, a TalosOperation, a TalosCluster as tcl/NAME, or a TalosConfigPatch whose trial has failed as tcp/NAME. Optional if only one operation is paused
    #[arg(value_name = "NAME", value_parser = parse_resume_target, add = ArgValueCompleter::new(complete_resume_target))]
    pub target: Option<Target>,
    /// Continue a rollout without these machines. A machine that did not recover from its reboot requires the RBAC verb override
    #[arg(long, value_name = "MACHINE", value_delimiter = ',', value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
    pub skip: Vec<String>,
    /// Let other machines change although the machine NAME has not recovered from its last change. Requires the RBAC verb override
    #[arg(long, requires = "target", conflicts_with = "skip")]
    pub accept_loss: bool,
    /// Skip confirmation prompts
    #[arg(short, long)]
    pub yes: bool,
    /// Unpause a Git-managed TalosCluster immediately, then open a pull request. Requires the RBAC verb override
    #[arg(long = "override")]
    pub override_: bool,
}
