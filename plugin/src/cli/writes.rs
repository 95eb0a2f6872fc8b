//! Defines the arguments of the commands that change machines and patches.

use std::path::PathBuf;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;

use super::DryRun;
use super::complete::{complete_config_patch, complete_machine};
use super::parse::{
    parse_config_patch, parse_machine, parse_machine_or_node, parse_server_dry_run,
};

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
    /// Whether it joins again once it is wiped.
    #[arg(skip)]
    pub again: bool,
    /// Whether `replace` is removing a failed control plane before its replacement joins.
    #[arg(skip)]
    pub before_replacement: bool,
    /// Whether the command is `reset`.
    #[arg(skip)]
    pub reset: bool,
}

/// Arguments of `replace`.
#[derive(Args, Debug)]
pub struct ReplaceArgs {
    /// Name of the TalosMachine to replace, or its Node
    #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine))]
    pub machine: String,
    /// The new TalosMachine, in maintenance mode. If omitted, the same machine is wiped and joins again
    #[arg(long, value_name = "MACHINE", value_parser = parse_machine, add = ArgValueCompleter::new(complete_machine))]
    pub with: Option<String>,
    /// Skip confirmation prompts and accept the reported fingerprint. Does not accept data loss
    #[arg(short, long)]
    pub yes: bool,
    /// Queue the removal if it is blocked. It continues automatically once it is safe
    #[arg(long = "queue", alias = "wait")]
    pub wait: bool,
    /// Accept losing the data of these PersistentVolumeClaims, as listed in the plan
    #[arg(long, value_name = "NAMESPACE/CLAIM", value_delimiter = ',')]
    pub accept_data_loss: Vec<String>,
    /// Has no effect: replace always watches
    #[arg(short, long, hide = true)]
    pub watch: bool,
}

/// Arguments of `remove`.
#[derive(Args, Debug)]
pub struct RemoveArgs {
    /// What is removed.
    #[command(flatten)]
    pub write: RemoveWriteArgs,
    /// Cancel a removal that has not reached an irreversible step
    #[arg(long, conflicts_with_all = ["wait", "override_"])]
    pub cancel: bool,
    /// Remove a Git-managed machine immediately, then open the pull request. Requires the RBAC verb override
    #[arg(long = "override")]
    pub override_: bool,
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
#[allow(clippy::struct_excessive_bools, reason = "independent flags")]
pub struct GatedArgs {
    /// What it is done to.
    #[command(flatten)]
    pub write: GatedWriteArgs,
    /// Change a Git-managed object immediately, then open the pull request. Requires the RBAC verb override
    #[arg(long = "override")]
    pub override_: bool,
    /// See [`ApproveArgs::replace_member`].
    #[arg(skip)]
    pub replace_member: bool,
    /// See [`DeletePatchWriteArgs::now`].
    #[arg(skip)]
    pub now: bool,
    /// See [`DeletePatchWriteArgs::start`].
    #[arg(skip)]
    pub start: bool,
}

/// Arguments of `approve`.
#[derive(Args, Clone, Debug)]
pub struct ApproveArgs {
    /// The arguments that `reject` has too.
    #[command(flatten)]
    pub gated: GatedArgs,
    /// For a control plane with a new or wiped boot disk: remove its old etcd member before it joins
    #[arg(long)]
    pub replace_member: bool,
}

/// A configuration patch and its new content.
#[derive(Args, Clone, Debug)]
pub struct UpdatePatchWriteArgs {
    /// Name of a TalosConfigPatch
    #[arg(value_name = "PATCH", value_parser = parse_config_patch, add = ArgValueCompleter::new(complete_config_patch))]
    pub name: String,
    /// File containing a Talos patch or the TalosConfigPatch, or - for stdin. If omitted, opens KUBE_EDITOR or EDITOR
    #[arg(short, long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub filename: Option<PathBuf>,
    /// With an override, start on the machines without waiting for spec.configuration.settle
    #[arg(long)]
    pub now: bool,
    /// With an override, also pass the maintenance windows and spec.rollout.paused, as the command start does
    #[arg(long)]
    pub start: bool,
    /// Skip prompts. Does not imply --override
    #[arg(short, long)]
    pub yes: bool,
    /// Run admission and show the Git change without persisting anything. MODE is "server" or "none"
    #[arg(long, value_name = "MODE", value_parser = parse_server_dry_run, num_args = 0..=1, default_value = "none", default_missing_value = "server")]
    pub dry_run: DryRun,
}

/// Arguments of `update-patch`.
#[derive(Args, Clone, Debug)]
pub struct UpdatePatchArgs {
    /// What becomes of what.
    #[command(flatten)]
    pub write: UpdatePatchWriteArgs,
    /// Change a Git-managed object immediately, then open the pull request. Requires the RBAC verb override
    #[arg(long = "override")]
    pub override_: bool,
}

/// Configuration patches that are deleted, and how.
#[derive(Args, Clone, Debug)]
pub struct DeletePatchWriteArgs {
    /// Names of TalosConfigPatches
    #[arg(value_name = "PATCH", required = true, value_parser = parse_config_patch, add = ArgValueCompleter::new(complete_config_patch))]
    pub names: Vec<String>,
    /// With an override, start on the machines without waiting for spec.configuration.settle
    #[arg(long)]
    pub now: bool,
    /// With an override, also pass the maintenance windows and spec.rollout.paused, as the command start does
    #[arg(long)]
    pub start: bool,
    /// Skip prompts. Does not imply --override
    #[arg(short, long)]
    pub yes: bool,
    /// Run admission and show the Git change without persisting anything. MODE is "server" or "none"
    #[arg(long, value_name = "MODE", value_parser = parse_server_dry_run, num_args = 0..=1, default_value = "none", default_missing_value = "server")]
    pub dry_run: DryRun,
}

impl DeletePatchWriteArgs {
    /// Converts to the arguments that all gated writes share.
    pub fn gated(&self, override_: bool) -> GatedArgs {
        GatedArgs {
            write: GatedWriteArgs {
                names: self.names.clone(),
                yes: self.yes,
                dry_run: self.dry_run,
            },
            override_,
            replace_member: false,
            now: self.now,
            start: self.start,
        }
    }
}

/// Arguments of `delete-patch`.
#[derive(Args, Clone, Debug)]
pub struct DeletePatchArgs {
    /// What is deleted.
    #[command(flatten)]
    pub write: DeletePatchWriteArgs,
    /// Delete a Git-managed patch immediately, then open the pull request. Requires the RBAC verb override
    #[arg(long = "override")]
    pub override_: bool,
}
