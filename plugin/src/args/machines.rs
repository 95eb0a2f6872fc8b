//! The arguments that select machines, and the flags for restarting or wiping them.

use clap::Args;
use ichor_api::MachineRole;

use super::cluster::OfFlag;
use super::write::{WatchFlag, WriteFlags};
use crate::actions::operate::Options;
use crate::actions::remove::{Afterward, RemovalRequest};
use crate::args::{complete, parse};
use crate::client::kinds;
use crate::plan::selection::Selection;
use crate::ui::error::Error;

#[derive(Args, Clone, Debug)]
pub struct MachineArg {
    /// A TalosMachine, by name, Node or address
    #[arg(value_name = "MACHINE", value_parser = parse::name(kinds::MACHINE_OR_NODE), add = complete::of(kinds::MACHINE_OR_NODE))]
    pub machine: String,
}

#[derive(Args, Clone, Debug)]
pub struct MachinesArg {
    /// TalosMachines, by name, Node or address
    #[arg(value_name = "MACHINE", required = true, value_parser = parse::name(kinds::MACHINE_OR_NODE), add = complete::of(kinds::MACHINE_OR_NODE))]
    pub names: Vec<String>,
}

/// The flags of the commands that wipe a machine.
#[derive(Args, Clone, Debug)]
pub struct WipeFlags {
    /// If the request is blocked, queue it. It continues automatically once it is safe
    ///
    /// After a rule has blocked the request for an hour, it is held until you repeat the command
    #[arg(long)]
    pub queue: bool,
    /// Accept losing the data of these PersistentVolumeClaims, each as NAMESPACE/NAME. --yes does not accept that
    ///
    /// The flag also takes MACHINE:PATH, MACHINE:VOLUME, NAMESPACE/POOL:redundancy, or '*' for any data
    #[arg(long, value_name = "CLAIMS", value_delimiter = ',')]
    pub accept_data_loss: Vec<String>,
    #[command(flatten)]
    pub follow: WatchFlag,
    #[command(flatten)]
    pub write: WriteFlags,
}

impl WipeFlags {
    pub fn request(&self, machines: Vec<String>, afterward: Afterward) -> RemovalRequest {
        RemovalRequest {
            machines,
            afterward,

            watch: self.follow.watch,
            queue: self.queue,
            accept_data_loss: self.accept_data_loss.clone(),
            before_replacement: false,
        }
    }
}

/// The machines of `reboot` and `plan reboot`.
#[derive(Args, Clone, Debug)]
#[command(mut_arg("of", |of| of.conflicts_with("machines")))]
pub struct SelectionArgs {
    /// TalosMachines, by name, Node or address
    #[arg(value_name = "MACHINE", required_unless_present_any = ["all", "role", "selector", "pending"], value_parser = parse::name(kinds::MACHINE_OR_NODE), add = complete::of(kinds::MACHINE_OR_NODE))]
    pub machines: Vec<String>,
    /// Select all approved machines
    #[arg(long, conflicts_with_all = ["machines", "pending", "role", "selector"])]
    pub all: bool,
    /// Select the machines that need a reboot to apply configuration changes
    #[arg(long, conflicts_with_all = ["machines", "role", "selector"])]
    pub pending: bool,
    /// Select machines by role
    #[arg(long, value_parser = parse::role(), conflicts_with = "machines")]
    pub role: Option<MachineRole>,
    /// Select machines by TalosMachine labels (not Node labels)
    #[arg(short = 'l', long, value_name = "LABELS", conflicts_with = "machines")]
    pub selector: Option<String>,
    #[command(flatten)]
    pub scope: OfFlag,
}

/// Arguments of `reboot` and `shutdown`.
#[derive(Args, Clone, Copy, Debug)]
pub struct OperateArgs {
    /// Queue a blocked operation, which then starts as soon as that is safe
    #[arg(long)]
    pub queue: bool,
    /// Whether one machine waits until replicated storage is healthy
    ///
    /// Defaults to true for a reboot, and to false for a shutdown. Setting the flag to true implies --queue. A reboot of several machines always waits
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true", hide_possible_values = true)]
    pub wait_for_storage: Option<bool>,
    /// Allow downtime of the last worker or the only control plane. Requires the RBAC verb override
    ///
    /// Also allows booting an image that an unfinished upgrade has installed
    #[arg(long, visible_alias = "override")]
    pub allow_downtime: bool,
    #[command(flatten)]
    pub follow: WatchFlag,
    #[command(flatten)]
    pub write: WriteFlags,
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
            role: self.role,
            labels: self.selector.as_deref(),
            pending: self.pending,
            cluster: self.scope.of.as_deref(),
        })
    }
}

impl OperateArgs {
    pub fn options(self) -> Options {
        Options {
            queue: self.queue || self.wait_for_storage == Some(true),
            wait_for_storage: self.wait_for_storage,
            allow_downtime: self.allow_downtime,
        }
    }
}
