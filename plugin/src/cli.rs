//! Defines the commands and flags. Their doc comments are the help text and the source of
//! `docs/reference/cli.md`.

mod backup;
mod changes;
pub(crate) mod complete;
mod config;
mod extensions;
pub mod help;
mod kinds;
mod machines;
mod operations;
mod parse;
#[cfg(test)]
mod tests;
mod upgrade;
mod writes;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{ArgAction, Args, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use clap_complete::engine::ArgValueCompleter;

pub use self::backup::{BackupAction, BackupTarget};
pub use self::changes::{CancelArgs, HistoryArgs, StartArgs};
use self::complete::{
    complete_cluster, complete_context, complete_machine, complete_machine_or_node,
    complete_namespace, complete_object, complete_status_target, complete_why_target,
};
pub use self::config::{CleanBaseArgs, ConfigPlanArgs, ImportArgs, RenderArgs};
pub use self::extensions::{ExtensionsAction, ExtensionsArgs, ExtensionsScope};
pub use self::kinds::{Kind, Named};
pub use self::machines::{AddArgs, ResetArgs, RollbackArgs};
pub use self::operations::{Mode, OperateArgs, PauseArgs, ResumeArgs, SelectionArgs, Target};
use self::parse::{
    parse_cluster, parse_machine, parse_machine_or_node, parse_namespace, parse_object,
    parse_status_target, parse_timeout,
};
pub use self::upgrade::{UpgradeArgs, UpgradeWriteArgs, VersionsArgs};
pub use self::writes::{
    ApproveArgs, DeletePatchArgs, DeletePatchWriteArgs, GatedArgs, GatedWriteArgs, RemoveArgs,
    RemoveWriteArgs, ReplaceArgs, UpdatePatchArgs, UpdatePatchWriteArgs,
};

/// What `-o` takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// JSON
    Json,
    /// YAML
    Yaml,
    /// Text with more detail
    Wide,
    /// Resource names only, as in kubectl get -o name
    Name,
}

impl Output {
    /// The value as written on the command line.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Yaml => "yaml",
            Self::Wide => "wide",
            Self::Name => "name",
        }
    }
}

/// Parses a path that may be empty. An empty path is treated as an unset flag.
fn path() -> impl TypedValueParser<Value = PathBuf> {
    clap::builder::OsStringValueParser::new().map(PathBuf::from)
}

/// How to reach the API server, and as whom.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Connection")]
pub struct ConnectionFlags {
    /// Path to the kubeconfig file. Defaults to the files in KUBECONFIG, then ~/.kube/config
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", value_parser = path(), value_hint = clap::ValueHint::FilePath)]
    pub kubeconfig: Option<PathBuf>,
    /// The kubeconfig context to use
    #[arg(long, global = true, value_name = "NAME", add = ArgValueCompleter::new(complete_context))]
    pub context: Option<String>,
    /// The kubeconfig cluster to use
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME")]
    pub cluster: Option<String>,
    /// The kubeconfig user to use
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME")]
    pub user: Option<String>,
    /// The namespace of the Ichor resources. Defaults to the namespace of the context
    #[arg(short, long, global = true, value_name = "NAME", value_parser = parse_namespace, add = ArgValueCompleter::new(complete_namespace))]
    pub namespace: Option<String>,
    /// Username to impersonate
    #[arg(
        long = "as",
        global = true,
        hide_short_help = true,
        value_name = "USER"
    )]
    pub as_user: Option<String>,
    /// Group to impersonate. Can be repeated
    #[arg(long, global = true, hide_short_help = true, value_name = "GROUP")]
    pub as_group: Vec<String>,
    /// UID to impersonate
    #[arg(long, global = true, hide_short_help = true, value_name = "UID")]
    pub as_uid: Option<String>,
    /// Extra user attribute to impersonate. Can be repeated
    #[arg(long, global = true, hide_short_help = true, value_name = "KEY=VALUE")]
    pub as_user_extra: Vec<String>,
    /// Timeout for each request except watches, such as 5s or 2m. Defaults to 30s; 0 disables it
    #[arg(long, global = true, hide_short_help = true, value_name = "TIME", value_parser = parse_timeout)]
    pub request_timeout: Option<Timeout>,
    /// Address and port of the API server
    #[arg(short, long, global = true, hide_short_help = true, value_name = "URL")]
    pub server: Option<String>,
    /// Bearer token for authentication to the API server
    #[arg(
        long,
        global = true,
        hide_short_help = true,
        value_name = "TOKEN",
        hide_env_values = true
    )]
    pub token: Option<String>,
    /// Server name to use when validating the API server's certificate
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME")]
    pub tls_server_name: Option<String>,
    /// Path to the CA certificate of the API server
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", value_parser = path(), value_hint = clap::ValueHint::FilePath)]
    pub certificate_authority: Option<PathBuf>,
    /// Path to a client certificate for TLS
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", value_parser = path(), value_hint = clap::ValueHint::FilePath)]
    pub client_certificate: Option<PathBuf>,
    /// Path to a client key for TLS
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", value_parser = path(), value_hint = clap::ValueHint::FilePath)]
    pub client_key: Option<PathBuf>,
    /// Skip validation of the API server's certificate (insecure)
    #[arg(long, global = true, hide_short_help = true)]
    pub insecure_skip_tls_verify: bool,
}

impl ConnectionFlags {
    /// Unsets flags that have an empty value, as kubectl does. For example, an unset variable in a
    /// script produces `--context ''`.
    pub fn drop_empty(&mut self) {
        let words = [
            &mut self.context,
            &mut self.cluster,
            &mut self.user,
            &mut self.namespace,
            &mut self.as_user,
            &mut self.as_uid,
            &mut self.server,
            &mut self.token,
            &mut self.tls_server_name,
        ];
        for word in words {
            word.take_if(|word| word.is_empty());
        }
        let files = [
            &mut self.kubeconfig,
            &mut self.certificate_authority,
            &mut self.client_certificate,
            &mut self.client_key,
        ];
        for file in files {
            file.take_if(|file| file.as_os_str().is_empty());
        }
    }
}

/// How results are shown.
#[derive(Args, Clone, Copy, Debug, Default)]
#[command(next_help_heading = "Output")]
pub struct OutputFlags {
    /// Output format
    #[arg(short, long, global = true, value_name = "FORMAT")]
    pub output: Option<Output>,
    /// Log verbosity. Level 6 or higher logs each request to stderr
    #[arg(
        short,
        long = "v",
        global = true,
        value_name = "LEVEL",
        default_value_t = 0
    )]
    pub verbosity: u8,
}

/// Manage Talos Linux machines without losing etcd quorum or data.
///
/// The plugin uses only the Kubernetes API, with your permissions. The state of Talos and etcd
/// comes from the status that the Ichor agent last reported.
#[derive(Parser, Debug)]
#[command(
    name = "kubectl-ichor",
    bin_name = "kubectl ichor",
    version,
    subcommand_required = true,
    arg_required_else_help = true,
    after_help = "Exit codes: 0 success, 1 error, 2 invalid usage, 3 refused by a safety rule or RBAC, 4 blocked or needs attention.\nPut flags after the plugin name: kubectl ichor --context prod status"
)]
pub struct Cli {
    /// Connection flags.
    #[command(flatten)]
    pub connection: ConnectionFlags,
    /// Output flags.
    #[command(flatten)]
    pub output: OutputFlags,
    /// What to do.
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Subcommand, Debug)]
pub enum Command {
    /// Generate the objects for a running Talos cluster
    ///
    /// Generates a TalosCluster, and a TalosMachine for each Node, in the namespace ichor-clusters unless -n is set.
    Init(InitArgs),
    /// Check the Ichor installation and suggest fixes
    ///
    /// Exits with 4 if a check fails or its result is unknown. Warnings do not change the exit code.
    Doctor {
        /// How long to wait for components that are starting; 0 checks once
        #[arg(long, value_name = "TIME", default_value = "3m", value_parser = parse_timeout)]
        timeout: Timeout,
    },
    /// Show the status of clusters, or of one object
    #[command(
        after_help = "Examples:\n  kubectl ichor status\n  kubectl ichor status cp-1 -w\n  kubectl ichor status tcp/inotify"
    )]
    Status(StatusArgs),
    /// Explain why operations are blocked and suggest fixes
    #[command(after_help = "Examples:\n  kubectl ichor why\n  kubectl ichor why cp-1")]
    Why {
        /// A TalosCluster, TalosOperation or TalosConfigPatch, or a machine by name, Node or address. Defaults to everything in the namespace
        #[arg(value_name = "NAME", value_parser = parse_status_target, add = ArgValueCompleter::new(complete_why_target))]
        machine: Option<Named>,
        /// Include all namespaces
        #[arg(short = 'A', long, conflicts_with = "machine")]
        all_namespaces: bool,
    },
    /// Preview an upgrade, reboot, shutdown, replacement or removal
    ///
    /// Changes nothing. Without a subcommand, previews the removal of MACHINE.
    #[command(
        subcommand_negates_reqs = true,
        after_help = "Examples:\n  kubectl ichor plan upgrade --talos v1.14.1\n  kubectl ichor plan cp-1\n  kubectl ichor plan remove cp-1 -o wide\n  kubectl ichor plan reboot --role worker"
    )]
    Plan {
        /// What is planned.
        #[command(subcommand)]
        action: Option<PlanAction>,
        /// A TalosMachine, by name, Node or address
        #[arg(value_name = "MACHINE", required = true, value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machine: Option<String>,
    },
    /// Add a machine to a cluster
    ///
    /// Creates the TalosMachine, then continues with approve. If Git manages the TalosCluster, opens a pull request instead; run the command again after the merge, or add -w.
    #[command(
        after_help = "Examples:\n  kubectl ichor add worker-4 --address 10.0.0.24 --role worker\n  kubectl ichor add cp-4 --address 10.0.0.14 --role controlplane --no-approve"
    )]
    Add(AddArgs),
    /// Drain machines, remove them from the cluster and wipe them
    #[command(
        alias = "delete",
        after_help = "Examples:\n  kubectl ichor remove cp-1 -w\n  kubectl ichor remove cp-1 --cancel"
    )]
    Remove(RemoveArgs),
    /// Replace a machine with a new one, or wipe it and join it again
    #[command(
        after_help = "Examples:\n  kubectl ichor replace cp-2 --with cp-4\n  kubectl ichor replace worker-1"
    )]
    Replace(ReplaceArgs),
    /// Wipe a machine and keep its TalosMachine, unapproved
    ///
    /// Follows the steps and safety rules of remove, but changes nothing in Git. Requires the RBAC verb override on the TalosMachine. To let the machine join again, approve it.
    #[command(
        after_help = "Examples:\n  kubectl ichor reset worker-1 -w\n  kubectl ichor reset worker-1 --dry-run"
    )]
    Reset(ResetArgs),
    /// Drain and reboot one machine, or several in a rollout
    #[command(
        after_help = "Examples:\n  kubectl ichor reboot worker-1 -w\n  kubectl ichor reboot --role controlplane -w\n  kubectl ichor reboot --all --dry-run"
    )]
    Reboot {
        /// The machines.
        #[command(flatten)]
        selection: SelectionArgs,
        /// How the machines restart. "powercycle" goes through the firmware instead of using kexec
        #[arg(long, default_value = "default")]
        mode: Mode,
        /// How.
        #[command(flatten)]
        how: OperateArgs,
    },
    /// Drain a machine and power it off
    Shutdown {
        /// A TalosMachine, by name, Node or address
        #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machine: String,
        /// How.
        #[command(flatten)]
        how: OperateArgs,
    },
    /// Upgrade Talos and Kubernetes
    ///
    /// Opens a pull request if the cluster is managed from Git.
    #[command(
        override_usage = "kubectl ichor upgrade [OPTIONS] [CLUSTER]",
        after_help = "Examples:\n  kubectl ichor upgrade --talos v1.14.1 --kubernetes v1.37.0 -w\n  kubectl ichor upgrade -w"
    )]
    Upgrade(UpgradeArgs),
    /// Return machines to their previous Talos image
    ///
    /// Drains each machine, installs the image that it ran before its last upgrade, and reboots it. Without --revert, automatic upgrades are then held until the target version changes or the TalosCluster is resumed. Requires the RBAC verb override on the TalosCluster.
    #[command(
        after_help = "Examples:\n  kubectl ichor rollback --revert -w\n  kubectl ichor rollback worker-1\n  kubectl ichor rollback --all --dry-run"
    )]
    Rollback(RollbackArgs),
    /// List, add and remove system extensions
    #[command(
        after_help = "Examples:\n  kubectl ichor extensions list --available\n  kubectl ichor extensions add iscsi-tools --role worker\n  kubectl ichor extensions remove gvisor --machine worker-1"
    )]
    Extensions {
        /// The subcommand.
        #[command(subcommand)]
        action: ExtensionsAction,
    },
    /// Take and list verified etcd backups
    #[command(
        after_help = "Examples:\n  kubectl ichor backup create -w\n  kubectl ichor backup list"
    )]
    Backup {
        /// The subcommand.
        #[command(subcommand)]
        action: BackupAction,
    },
    /// Start one waiting change now, outside its window
    ///
    /// The change passes the maintenance windows, spec.rollout.paused and the settle time. Every other safety rule applies, and other operations keep waiting. Starting a patch or a Talos upgrade starts all pending patches. Requires the RBAC verb override.
    #[command(
        after_help = "Examples:\n  kubectl ichor start\n  kubectl ichor start tcp/kubelet --dry-run"
    )]
    Start(StartArgs),
    /// Cancel an operation, a removal or a join
    ///
    /// Machines that have already changed stay as they are. To undo a Talos upgrade, use rollback --revert.
    #[command(
        after_help = "Examples:\n  kubectl ichor cancel reboot-demo-x7k2p\n  kubectl ichor cancel worker-1"
    )]
    Cancel(CancelArgs),
    /// Pause one rollout, or the automatic rollouts of a cluster
    #[command(
        after_help = "Examples:\n  kubectl ichor pause reboot-demo-x7k2p\n  kubectl ichor pause tcl/demo"
    )]
    Pause(PauseArgs),
    /// Resume paused or held work
    ///
    /// Also skips a machine in a rollout, or retries a failed configuration change.
    #[command(
        after_help = "Examples:\n  kubectl ichor resume worker-1\n  kubectl ichor resume --skip worker-2\n  kubectl ichor resume tcp/inotify\n  kubectl ichor resume tcl/demo"
    )]
    Resume(ResumeArgs),
    /// Approve machines to join their cluster
    ///
    /// Opens a pull request if they are managed from Git.
    #[command(
        after_help = "Examples:\n  kubectl ichor approve cp-4\n  kubectl ichor approve cp-4 --override\n  kubectl ichor approve cp-3 --replace-member"
    )]
    Approve(ApproveArgs),
    /// Prevent machines from joining their cluster
    ///
    /// Opens a pull request if they are managed from Git.
    Reject(GatedArgs),
    /// Same as config update-patch
    #[command(name = "update-patch", hide = true)]
    UpdatePatch(UpdatePatchArgs),
    /// Same as config delete-patch
    #[command(name = "delete-patch", hide = true)]
    DeletePatch(DeletePatchArgs),
    /// Preview, edit, compare, import and render configuration patches
    Config {
        /// What is done.
        #[command(subcommand)]
        action: ConfigAction,
    },
    /// Change a Git-managed object now, then open its pull request
    ///
    /// These commands and their --override flags skip the review in Git, but no safety rule. The --override flag of reboot and shutdown is different: it allows downtime. Both require the RBAC verb override.
    Override {
        /// What is done.
        #[command(subcommand)]
        action: OverrideAction,
    },
    /// Show the Git repository, branch and file that define an object
    Where(WhereArgs),
    /// Show which pods a drain is waiting for
    ///
    /// Does not start a drain. Ichor drains a machine as part of a reboot, shutdown, upgrade or removal. To drain a Node for other work, use kubectl drain.
    #[command(subcommand_negates_reqs = true)]
    Drain {
        /// What is asked.
        #[command(subcommand)]
        action: Option<DrainAction>,
        /// A TalosMachine, by name, Node or address
        #[arg(value_name = "NODE|MACHINE", required = true, value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        name: Option<String>,
        /// Watch for changes
        #[arg(short, long)]
        watch: bool,
    },
    /// Inspect the removal of a machine
    #[command(hide = true)]
    Removal {
        /// What is asked.
        #[command(subcommand)]
        action: RemovalAction,
    },
    /// List recent and unfinished changes, with their results and causes
    #[command(
        after_help = "Examples:\n  kubectl ichor history --since 12h\n  kubectl ichor history worker-1"
    )]
    History(HistoryArgs),
    /// Print a cluster's objects as manifests for Git
    ///
    /// Prints the TalosCluster with its TalosMachines and TalosConfigPatches, without status, tracking labels and one-time consents. Secrets are not included.
    #[command(after_help = "Examples:\n  kubectl ichor export demo --only machines,patches")]
    Export {
        /// Name of the TalosCluster. Defaults to the only one in the namespace
        #[arg(id = "talos-cluster", value_name = "CLUSTER", value_parser = parse_cluster, add = ArgValueCompleter::new(complete_cluster))]
        cluster: Option<String>,
        /// Print only the objects of these kinds
        #[arg(long, value_name = "KIND", value_delimiter = ',')]
        only: Vec<Exported>,
    },
    /// Write an archive for a bug report, without secrets
    ///
    /// The archive holds the versions, Ichor's objects and Events, the output of why, and the agent's logs if you may read them. No Secret is read, and patch values are left out. In messages and logs, any word that Ichor does not know is replaced by ***. Object names and machine addresses are kept.
    #[command(
        after_help = "Examples:\n  kubectl ichor report\n  kubectl ichor report -A --file report.tar.gz"
    )]
    Report(ReportArgs),
    /// Set up shell completion
    Completion(CompletionArgs),
    /// Show the versions of the plugin, the agent and the API server
    Version(VersionArgs),
    /// Answers kubectl's completion protocol.
    #[command(name = "__complete", hide = true, disable_help_flag = true)]
    Complete {
        /// The words typed so far; the last one is being completed.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        words: Vec<std::ffi::OsString>,
    },
}

/// Arguments of `init`.
#[derive(Args, Debug)]
pub struct InitArgs {
    /// Name of the TalosCluster. Defaults to the existing one, or "main"
    // The argument needs its own ID, because --cluster is the kubeconfig cluster.
    #[arg(id = "talos-cluster", value_name = "CLUSTER", value_parser = parse_cluster)]
    pub cluster: Option<String>,
    /// Create the objects instead of printing them
    #[arg(long)]
    pub apply: bool,
    /// Set spec.mode to Observe: Ichor changes no machine, and needs only the Talos roles os:reader and os:etcd:backup
    #[arg(long, conflicts_with = "only_namespace")]
    pub observe: bool,
    /// Generate only the Namespace and the agent's Role and RoleBinding
    #[arg(long, conflicts_with = "talos-cluster")]
    pub only_namespace: bool,
}

/// Arguments of `status`.
#[derive(Args, Debug)]
pub struct StatusArgs {
    /// A TalosCluster, TalosMachine, Node, TalosOperation (top/NAME) or TalosConfigPatch (tcp/NAME). Defaults to all clusters in the namespace
    #[arg(value_name = "NAME", value_parser = parse_status_target, add = ArgValueCompleter::new(complete_status_target))]
    pub name: Option<Named>,
    /// Include all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Watch for changes
    #[arg(short, long)]
    pub watch: bool,
}

/// Arguments of `report`.
#[derive(Args, Debug)]
pub struct ReportArgs {
    /// The archive to create. Defaults to ichor-report-TIME.tar.gz in the current directory. No file is overwritten
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub file: Option<PathBuf>,
    /// Include all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
}

/// What can be done about configuration.
#[derive(Subcommand, Debug)]
pub enum ConfigAction {
    /// Show pending configuration changes and drift
    Diff {
        /// A TalosMachine or Node. Defaults to all machines in the namespace
        #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machine: Option<String>,
    },
    /// Edit a configuration patch
    ///
    /// Opens a pull request if the patch is managed from Git. Also available as kubectl ichor update-patch.
    #[command(
        name = "update-patch",
        after_help = "Examples:\n  kubectl ichor config update-patch inotify\n  kubectl ichor config update-patch inotify -f inotify.yaml"
    )]
    UpdatePatch(UpdatePatchArgs),
    /// Delete configuration patches
    ///
    /// Opens a pull request if the patches are managed from Git. Also available as kubectl ichor delete-patch.
    #[command(name = "delete-patch")]
    DeletePatch(DeletePatchArgs),
    /// Reapply a machine's patches, overwriting changes made outside Ichor
    ///
    /// Takes no file, unlike talosctl apply-config. To change the configuration, use config update-patch, or create a TalosConfigPatch with kubectl apply.
    #[command(visible_alias = "reapply")]
    Apply {
        /// A TalosMachine, by name, Node or address
        #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machine: String,
    },
    /// Preview which machines a patch reaches and how each path is applied. Changes nothing
    Plan(ConfigPlanArgs),
    /// Convert talosctl, talhelper, topf or Omni patches, or complete configurations, to TalosConfigPatch manifests and print them
    #[command(
        after_help = "Examples:\n  kubectl ichor config import talconfig.yaml > patches.yaml\n  kubectl ichor config import sysctls.yaml --role worker --of demo\n  kubectl ichor config import --rendered clusterconfig --of demo"
    )]
    Import(ImportArgs),
    /// Write each machine's complete Talos configuration from manifests, without contacting a cluster
    #[command(
        override_usage = "kubectl ichor config render -f <FILE> --base <DIR> --output-dir <DIR>",
        after_help = "Examples:\n  kubectl ichor config render -f demo.yaml --base generated --output-dir out"
    )]
    Render(RenderArgs),
    /// Remove the settings that belong in patches from base configurations, without contacting a cluster
    ///
    /// For a join Secret, prints the new manifest, which contains the cluster's keys.
    #[command(
        name = "clean-base",
        after_help = "Examples:\n  kubectl ichor config clean-base base --output-dir clean-base"
    )]
    CleanBase(CleanBaseArgs),
}

/// What can be planned.
#[derive(Subcommand, Debug)]
pub enum PlanAction {
    /// Check whether a machine can be removed
    Remove {
        /// A TalosMachine, by name, Node or address
        #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machine: String,
    },
    /// Check whether a machine can be replaced, and show the order of the steps
    Replace {
        /// Name of the TalosMachine to replace, or its Node
        #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machine: String,
        /// The new TalosMachine. If omitted, the same machine is wiped and joins again
        #[arg(long, value_name = "MACHINE", value_parser = parse_machine, add = ArgValueCompleter::new(complete_machine))]
        with: Option<String>,
    },
    /// Check whether machines can be rebooted
    Reboot(SelectionArgs),
    /// Show the steps, images and blockers of an upgrade
    Upgrade(VersionsArgs),
    /// Check whether a machine can be shut down
    Shutdown {
        /// A TalosMachine, by name, Node or address
        #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machine: String,
    },
}

/// How far a dry run goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum DryRun {
    /// Make the change
    #[default]
    None,
    /// Only show the plan
    Client,
    /// Submit the change to the API server without persisting it
    Server,
}

/// The objects that `export` prints.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Exported {
    /// The TalosCluster
    Cluster,
    /// The TalosMachines
    Machines,
    /// The TalosConfigPatches
    Patches,
}

/// What can be done under override.
#[derive(Subcommand, Debug)]
pub enum OverrideAction {
    /// Same as approve --override
    Approve(GatedWriteArgs),
    /// Same as reject --override
    Reject(GatedWriteArgs),
    /// Same as update-patch --override
    #[command(name = "update-patch")]
    UpdatePatch(UpdatePatchWriteArgs),
    /// Same as delete-patch --override
    #[command(name = "delete-patch")]
    DeletePatch(DeletePatchWriteArgs),
    /// Same as remove --override
    Remove(RemoveWriteArgs),
    /// Same as upgrade --override
    #[command(override_usage = "kubectl ichor override upgrade [OPTIONS] [CLUSTER]")]
    Upgrade(UpgradeWriteArgs),
    /// Check whether you have permission to override, and when a GitOps sync would revert the change
    Check {
        /// The object to check. KIND defaults to talosmachine. If omitted, checks the permission for all TalosMachines in the namespace
        #[arg(value_name = "KIND/NAME", value_parser = parse_object, add = ArgValueCompleter::new(complete_object))]
        object: Option<Object>,
    },
    /// List recent overrides, whether the machines and Git have them, and whether the sync is paused
    List {
        /// Include all namespaces
        #[arg(short = 'A', long)]
        all_namespaces: bool,
    },
}

/// Arguments of `where`.
#[derive(Args, Debug)]
pub struct WhereArgs {
    /// The object to locate. KIND defaults to talosmachine
    #[arg(value_name = "KIND/NAME", value_parser = parse_object, add = ArgValueCompleter::new(complete_object))]
    pub object: Object,
}

/// A reference to an Ichor object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The plural resource name, as in API paths.
    pub plural: &'static str,
    /// Kind.
    pub kind: &'static str,
    /// Name.
    pub name: String,
}

/// What can be asked of a drain.
#[derive(Subcommand, Debug)]
pub enum DrainAction {
    /// Show the remaining pods and the PodDisruptionBudgets that block them
    Status {
        /// A TalosMachine, by name, Node or address
        #[arg(value_name = "NODE|MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        name: String,
        /// Watch for changes
        #[arg(short, long)]
        watch: bool,
    },
}

/// What can be asked of a removal.
#[derive(Subcommand, Debug)]
pub enum RemovalAction {
    /// Show the progress of a removal
    Status {
        /// Name of a TalosMachine
        #[arg(value_name = "MACHINE", value_parser = parse_machine, add = ArgValueCompleter::new(complete_machine))]
        machine: String,
        /// Watch until the machine is removed
        #[arg(short, long)]
        watch: bool,
    },
}

/// Shells that completion is written for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Shell {
    /// bash
    Bash,
    /// zsh
    Zsh,
    /// fish
    Fish,
    /// PowerShell
    Powershell,
}

/// Arguments of `completion`.
#[derive(Args, Debug)]
pub struct CompletionArgs {
    /// Print this shell's completion script for `kubectl-ichor`. For `kubectl ichor`, use --install
    #[arg(value_name = "SHELL", required_unless_present = "install")]
    pub shell: Option<Shell>,
    /// Install `kubectl_complete-ichor` in this directory, which must be on your PATH
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    pub install: Option<PathBuf>,
}

/// Arguments of `version`.
#[derive(Args, Debug)]
pub struct VersionArgs {
    /// Show only the plugin version, without contacting the API server
    #[arg(long)]
    pub client: bool,
}

/// A timeout for each request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeout(pub Option<std::time::Duration>);

impl Default for Timeout {
    fn default() -> Self {
        Self(Some(std::time::Duration::from_secs(30)))
    }
}

/// Parses a command line.
///
/// # Errors
/// If the command line is invalid or requests help.
pub fn parsed(command: clap::Command, args: Vec<OsString>) -> Result<Cli, clap::Error> {
    let args = with_dry_run_mode(&command, args);
    let plain = command.clone().try_get_matches_from(&args);
    let matches = match plain {
        // kubectl accepts `--watch=true` and `--watch=false` for every boolean flag, and users and
        // scripts rely on that. Accept values only on a retry, so that help does not show them.
        Err(error) if error.kind() == ErrorKind::TooManyValues => {
            switches_with_values(command).try_get_matches_from(&args)
        }
        plain => plain,
    };
    Cli::from_arg_matches(&matches?)
}

/// Some commands accept `--dry-run server`, so clap also takes the name in `--dry-run NAME` for a mode.
fn with_dry_run_mode(command: &clap::Command, mut args: Vec<OsString>) -> Vec<OsString> {
    let is_bare = |pair: &[OsString]| {
        pair[0] == "--dry-run"
            && ["client", "server", "none"]
                .iter()
                .all(|mode| pair[1] != *mode)
    };
    if let Some(at) = args.windows(2).position(is_bare)
        && let Err(error) = switches_with_values(command.clone()).try_get_matches_from(&args)
        && error.kind() == ErrorKind::ValueValidation
    {
        args[at] = "--dry-run=server".into();
    }
    args
}

fn switches_with_values(command: clap::Command) -> clap::Command {
    let switch = |arg: clap::Arg| match arg.get_action() {
        ArgAction::SetTrue => arg
            .action(ArgAction::Set)
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .default_value("false"),
        _ => arg,
    };
    command
        .mut_args(switch)
        .mut_subcommands(switches_with_values)
}

/// Returns the program name for usage lines, which depends on whether the program was run directly
/// or through kubectl. kubectl starts plugins by their full path.
pub fn called_as(argv0: &std::path::Path, env: &crate::io::Env) -> &'static str {
    const DIRECT: &str = "kubectl-ichor";
    let stem = |path: &std::path::Path| path.file_stem().map(|s| s.to_string_lossy().into_owned());
    // A shell passes the name as typed, and sets `_` to the program that it started.
    let typed = argv0.components().count() == 1;
    let by_shell = env
        .get("_")
        .and_then(|path| stem(std::path::Path::new(path)))
        .is_some_and(|stem| stem == DIRECT);
    if typed || by_shell {
        DIRECT
    } else {
        "kubectl ichor"
    }
}
