//! The arguments that select machines, and those that `reboot` and `shutdown` share.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use ichor_api::MachineRole;

use super::complete::{complete_machine, complete_machine_or_node};
use super::parse::{parse_machine, parse_machine_or_node, parse_server_dry_run};
use crate::actions::gated::Batch;
use crate::actions::operate::Options;
use crate::client::session::DryRun;
use crate::plan::selection::Selection;
use crate::plan::write::Action;
use crate::ui::error::Error;

/// The machines of `reboot` and `plan reboot`.
#[derive(Args, Clone, Debug)]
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

/// What a gated write is done to, and how.
#[derive(Args, Clone, Debug, Default)]
pub struct GatedWriteArgs {
    /// TalosMachines, by name or address
    #[arg(value_name = "MACHINE", required = true, value_parser = parse_machine, add = ArgValueCompleter::new(complete_machine))]
    pub names: Vec<String>,
    /// Skip prompts. For approve, accepts the reported fingerprint. Does not imply --override
    #[arg(short, long)]
    pub yes: bool,
    /// Run admission and show the Git change without persisting anything. MODE is "server" or "none"
    #[arg(long, value_name = "MODE", value_parser = parse_server_dry_run, num_args = 0..=1, default_value = "none", default_missing_value = "server")]
    pub dry_run: DryRun,
}

/// Arguments of `approve` and `reject`.
#[derive(Args, Clone, Debug, Default)]
pub struct GatedArgs {
    #[command(flatten)]
    pub write: GatedWriteArgs,
    /// Change a Git-managed object immediately, then open the pull request. Requires the RBAC verb override
    #[arg(long = "override")]
    pub override_: bool,
}

impl GatedWriteArgs {
    pub fn batch(&self, action: Action, overridden: bool) -> Batch<'_> {
        Batch {
            dry_run: self.dry_run,
            overridden,
            ..Batch::new(action, &self.names, self.yes)
        }
    }
}

impl SelectionArgs {
    /// Fails if no flag selects anything, as with `--all=false`.
    pub fn selection(&self) -> Result<Selection<'_>, Error> {
        if !self.machines.is_empty() {
            return Ok(Selection::Names(&self.machines));
        }
        if !self.all && !self.pending && self.role.is_none() && self.selector.is_none() {
            return Err(Error::usage(
                "no machines are selected: name them, or use --all, --pending, --role or --selector",
            ));
        }
        Ok(Selection::Matching {
            role: self.role.as_deref().map(|role| match role {
                "worker" => MachineRole::Worker,
                _ => MachineRole::ControlPlane,
            }),
            labels: self.selector.as_deref(),
            pending: self.pending,
        })
    }
}

impl OperateArgs {
    pub fn options(self) -> Options {
        Options {
            watch: self.watch,
            queue: self.queue || self.wait_for_storage,
            wait_for_storage: self.wait_for_storage,
            allow_downtime: self.override_,
            yes: self.yes,
            dry_run: self.dry_run,
        }
    }
}
