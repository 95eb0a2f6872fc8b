//! The command line: kubectl's flags and manners.

mod parse;
#[cfg(test)]
mod tests;
mod writes;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::builder::TypedValueParser;
use clap::error::ErrorKind;
use clap::{ArgAction, Args, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use clap_complete::engine::ArgValueCompleter;

use self::parse::{
    parse_cluster, parse_cluster_or_machine, parse_machine, parse_machine_or_node, parse_namespace,
    parse_object, parse_operation, parse_timeout,
};
pub use self::writes::{
    DeletePatchArgs, DeletePatchWriteArgs, GatedArgs, GatedWriteArgs, ImportArgs, RemoveArgs,
    RemoveWriteArgs, ReplaceArgs, UpdatePatchArgs, UpdatePatchWriteArgs,
};
use crate::commands::completion::{
    complete_cluster_or_machine, complete_context, complete_machine,
};
use crate::commands::completion::{complete_machine_or_node, complete_namespace, complete_object};

/// What `-o` takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Output {
    /// One JSON document.
    Json,
    /// One YAML document.
    Yaml,
    /// The table with more columns.
    Wide,
    /// Names alone, as `kubectl get -o name` prints them.
    Name,
}

impl Output {
    /// The word as it is typed.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Json => "json",
            Self::Yaml => "yaml",
            Self::Wide => "wide",
            Self::Name => "name",
        }
    }
}

/// A path that may be empty, as a flag that was not given.
fn path() -> impl TypedValueParser<Value = PathBuf> {
    clap::builder::OsStringValueParser::new().map(PathBuf::from)
}

/// How to reach the API server, and as whom.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Connection")]
pub struct ConnectionFlags {
    /// Path of the kubeconfig file; without it KUBECONFIG (a list is merged), then ~/.kube/config
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", value_parser = path(), value_hint = clap::ValueHint::FilePath)]
    pub kubeconfig: Option<PathBuf>,
    /// Context of the kubeconfig to use
    #[arg(long, global = true, value_name = "NAME", add = ArgValueCompleter::new(complete_context))]
    pub context: Option<String>,
    /// Cluster of the kubeconfig to use
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME")]
    pub cluster: Option<String>,
    /// User of the kubeconfig to use
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME")]
    pub user: Option<String>,
    /// Namespace; without it, the context's
    #[arg(short, long, global = true, value_name = "NAME", value_parser = parse_namespace, add = ArgValueCompleter::new(complete_namespace))]
    pub namespace: Option<String>,
    /// User to act as
    #[arg(
        long = "as",
        global = true,
        hide_short_help = true,
        value_name = "USER"
    )]
    pub as_user: Option<String>,
    /// Group to act as; may be given several times
    #[arg(long, global = true, hide_short_help = true, value_name = "GROUP")]
    pub as_group: Vec<String>,
    /// UID to act as
    #[arg(long, global = true, hide_short_help = true, value_name = "UID")]
    pub as_uid: Option<String>,
    /// Extra of the user to act as; may be given several times
    #[arg(long, global = true, hide_short_help = true, value_name = "KEY=VALUE")]
    pub as_user_extra: Vec<String>,
    /// How long to wait for each answer: 5s, 2m, 1h, or seconds; 0 is for ever. Default 30s
    #[arg(long, global = true, hide_short_help = true, value_name = "TIME", value_parser = parse_timeout)]
    pub request_timeout: Option<Timeout>,
    /// Address and port of the API server
    #[arg(short, long, global = true, hide_short_help = true, value_name = "URL")]
    pub server: Option<String>,
    /// Bearer token
    #[arg(
        long,
        global = true,
        hide_short_help = true,
        value_name = "TOKEN",
        hide_env_values = true
    )]
    pub token: Option<String>,
    /// Name that the server's certificate is checked for
    #[arg(long, global = true, hide_short_help = true, value_name = "NAME")]
    pub tls_server_name: Option<String>,
    /// File with the certificate authority of the server
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", value_parser = path(), value_hint = clap::ValueHint::FilePath)]
    pub certificate_authority: Option<PathBuf>,
    /// File with a client certificate
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", value_parser = path(), value_hint = clap::ValueHint::FilePath)]
    pub client_certificate: Option<PathBuf>,
    /// File with the client certificate's key
    #[arg(long, global = true, hide_short_help = true, value_name = "FILE", value_parser = path(), value_hint = clap::ValueHint::FilePath)]
    pub client_key: Option<PathBuf>,
    /// Do not check the server's certificate (insecure)
    #[arg(long, global = true, hide_short_help = true)]
    pub insecure_skip_tls_verify: bool,
}

impl ConnectionFlags {
    /// Without those that were given as nothing (`--context ''`, as a script's unset variable
    /// comes out): to kubectl they were not given.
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
    /// Form of the output
    #[arg(short, long, global = true, value_name = "FORM")]
    pub output: Option<Output>,
    /// How much to tell on stderr: 6 and more shows each request
    #[arg(
        short,
        long = "v",
        global = true,
        value_name = "LEVEL",
        default_value_t = 0
    )]
    pub verbosity: u8,
}

/// Safe hands for Talos Linux clusters.
///
/// Everything is asked of the Kubernetes API, with your own rights. What is said of
/// etcd is what the agent last saw, with its age.
#[derive(Parser, Debug)]
#[command(
    name = "kubectl-ichor",
    bin_name = "kubectl ichor",
    version,
    subcommand_required = true,
    arg_required_else_help = true,
    after_help = "Exit codes: 0 done (plan: would complete), 1 error, 2 usage, 3 refused by a rule or by RBAC, 4 would wait (why, doctor: not all is well).\nFlags come after the name: kubectl ichor --context prod status."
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
    /// Declare this running cluster: a TalosCluster, and a TalosMachine for each of its Nodes, in ichor-clusters or where -n says
    Init(InitArgs),
    /// Check the installation, and show how to mend it
    Doctor {
        /// How long to wait for components that are starting; 0 checks once
        #[arg(long, value_name = "TIME", default_value = "3m", value_parser = parse_timeout)]
        timeout: Timeout,
    },
    /// The clusters at a glance, or one machine's story
    #[command(after_help = "Examples:\n  kubectl ichor status\n  kubectl ichor status cp-1 -w")]
    Status(StatusArgs),
    /// Show what is stuck, and the command that mends it
    #[command(after_help = "Examples:\n  kubectl ichor why\n  kubectl ichor why cp-1")]
    Why {
        /// One machine; without it, all that stands still
        #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machine: Option<String>,
        /// In all namespaces
        #[arg(short = 'A', long, conflicts_with = "machine")]
        all_namespaces: bool,
    },
    /// Check whether a machine can be removed; changes nothing
    #[command(
        subcommand_negates_reqs = true,
        after_help = "Examples:\n  kubectl ichor plan cp-1\n  kubectl ichor plan remove cp-1 -o wide"
    )]
    Plan {
        /// What is planned.
        #[command(subcommand)]
        action: Option<PlanAction>,
        /// The TalosMachine, or its Node
        #[arg(value_name = "MACHINE", required = true, value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machine: Option<String>,
    },
    /// Remove machines: drain them, take them out of etcd, wipe them, and confirm that
    #[command(
        alias = "delete",
        after_help = "Examples:\n  kubectl ichor remove cp-1 -w\n  kubectl ichor remove cp-1 --cancel"
    )]
    Remove(RemoveArgs),
    /// Put a new machine in another one's place, or wipe one and let it join again
    #[command(
        after_help = "Examples:\n  kubectl ichor replace cp-2 --with cp-4\n  kubectl ichor replace worker-1"
    )]
    Replace(ReplaceArgs),
    /// Drain machines, reboot them one after the other, and see each come back
    #[command(
        after_help = "Examples:\n  kubectl ichor reboot worker-1 -w\n  kubectl ichor reboot --role controlplane -w"
    )]
    Reboot {
        /// TalosMachines, or their Nodes
        #[arg(value_name = "MACHINE", required_unless_present_any = ["role", "selector", "pending"], value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machines: Vec<String>,
        /// Every machine whose configuration waits for a boot
        #[arg(long, conflicts_with_all = ["machines", "role", "selector"])]
        pending: bool,
        /// Every machine of this role
        #[arg(long, value_parser = ["controlplane", "worker"], conflicts_with = "machines")]
        role: Option<String>,
        /// Every machine with these labels
        #[arg(short = 'l', long, value_name = "LABELS", conflicts_with = "machines")]
        selector: Option<String>,
        /// How.
        #[command(flatten)]
        how: OperateArgs,
    },
    /// Drain a machine, and power it off
    Shutdown {
        /// The TalosMachine, or its Node
        #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machine: String,
        /// How.
        #[command(flatten)]
        how: OperateArgs,
    },
    /// Let a paused reboot or shutdown go on
    Resume {
        /// The machine, or the TalosOperation
        #[arg(value_name = "MACHINE", value_parser = parse_operation)]
        operation: String,
    },
    /// Let machines into their cluster: at once, or by pull request if Git manages them
    #[command(
        after_help = "Examples:\n  kubectl ichor approve cp-4\n  kubectl ichor approve cp-4 --override"
    )]
    Approve(GatedArgs),
    /// Keep machines out of their cluster: at once, or by pull request if Git manages them
    Reject(GatedArgs),
    /// Change the content of a configuration patch: at once, or by pull request if Git manages it
    #[command(name = "update-patch")]
    UpdatePatch(UpdatePatchArgs),
    /// Delete configuration patches: at once, or by pull request if Git manages them
    #[command(name = "delete-patch")]
    DeletePatch(DeletePatchArgs),
    /// What machines have of their configuration patches
    Config {
        /// What is done.
        #[command(subcommand)]
        action: ConfigAction,
    },
    /// Write at once what goes through Git, and open the pull request too
    Override {
        /// What is done.
        #[command(subcommand)]
        action: OverrideAction,
    },
    /// The repository, branch and file that an object comes from
    Where(WhereArgs),
    /// How far the draining of a Node has come, and which pods and budgets hold it up
    #[command(subcommand_negates_reqs = true)]
    Drain {
        /// What is asked.
        #[command(subcommand)]
        action: Option<DrainAction>,
        /// The Node, or its TalosMachine
        #[arg(value_name = "NODE|MACHINE", required = true, value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        name: Option<String>,
        /// Keep showing it as it changes
        #[arg(short, long)]
        watch: bool,
    },
    /// The removal of a machine, as status shows it
    #[command(hide = true)]
    Removal {
        /// What is asked.
        #[command(subcommand)]
        action: RemovalAction,
    },
    /// The last removals: which machine, who asked, how long it took, and how it ended
    History {
        /// Those of all namespaces
        #[arg(short = 'A', long)]
        all_namespaces: bool,
    },
    /// Shell completion
    Completion(CompletionArgs),
    /// Versions of the plugin, the agent and the API server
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
    /// Name of the TalosCluster; without it, that of the one there is, else main
    // An id of its own: --cluster is another thing.
    #[arg(id = "talos-cluster", value_name = "CLUSTER", value_parser = parse_cluster)]
    pub cluster: Option<String>,
    /// Create the objects, instead of printing them as YAML
    #[arg(long)]
    pub apply: bool,
    /// Only what lets the agent work in the namespace
    #[arg(long, conflicts_with = "talos-cluster")]
    pub only_namespace: bool,
}

/// Arguments of `status`.
#[derive(Args, Debug)]
pub struct StatusArgs {
    /// A TalosCluster, a machine or its Node; without it, every cluster of the namespace
    #[arg(value_name = "CLUSTER|MACHINE", value_parser = parse_cluster_or_machine, add = ArgValueCompleter::new(complete_cluster_or_machine))]
    pub name: Option<String>,
    /// Clusters of all namespaces
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Keep showing it as it changes
    #[arg(short, long)]
    pub watch: bool,
}

/// Arguments of `reboot` and `shutdown`.
#[derive(Args, Clone, Copy, Debug)]
pub struct OperateArgs {
    /// Follow it to its end
    #[arg(short, long)]
    pub watch: bool,
    /// Also the last worker, or the only control plane; takes the verb override on the machine
    #[arg(long = "override")]
    pub override_: bool,
}

/// What can be done about configuration.
#[derive(Subcommand, Debug)]
pub enum ConfigAction {
    /// Show where machines do not have what their patches say
    Diff {
        /// The TalosMachine, or its Node; without it, all of the namespace
        #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machine: Option<String>,
    },
    /// Overwrite what somebody else has set on a machine with what its patches say
    Apply {
        /// The TalosMachine, or its Node
        #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machine: String,
    },
    /// Print talosctl's and talhelper's patches as configuration patches; changes nothing
    #[command(
        after_help = "Examples:\n  kubectl ichor config import talconfig.yaml > patches.yaml\n  kubectl ichor config import sysctls.yaml --role worker --of prod"
    )]
    Import(ImportArgs),
}

/// What can be planned.
#[derive(Subcommand, Debug)]
pub enum PlanAction {
    /// Would a removal of this machine complete
    Remove {
        /// The TalosMachine, or its Node
        #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machine: String,
    },
    /// Would a reboot or shutdown of this machine begin
    #[command(alias = "shutdown")]
    Reboot {
        /// The TalosMachine, or its Node
        #[arg(value_name = "MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        machine: String,
    },
}

/// How far a dry run goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum DryRun {
    /// None: it is done.
    None,
    /// Only the plan is shown.
    Client,
    /// The API server is asked to judge each write without keeping it.
    Server,
}

/// What can be done under override.
#[derive(Subcommand, Debug)]
pub enum OverrideAction {
    /// The same as approve --override
    Approve(GatedWriteArgs),
    /// The same as reject --override
    Reject(GatedWriteArgs),
    /// The same as update-patch --override
    #[command(name = "update-patch")]
    UpdatePatch(UpdatePatchWriteArgs),
    /// The same as delete-patch --override
    #[command(name = "delete-patch")]
    DeletePatch(DeletePatchWriteArgs),
    /// The same as remove --override
    Remove(RemoveWriteArgs),
    /// Check whether you may override, and whether Git would take it back
    Check {
        /// KIND/NAME; a bare name is a TalosMachine. Without it: every TalosMachine of the namespace
        #[arg(value_name = "KIND/NAME", value_parser = parse_object, add = ArgValueCompleter::new(complete_object))]
        object: Option<Object>,
    },
    /// The last overrides: who, what, when, and whether Git has caught up
    List {
        /// Those of all namespaces
        #[arg(short = 'A', long)]
        all_namespaces: bool,
    },
}

/// Arguments of `where`.
#[derive(Args, Debug)]
pub struct WhereArgs {
    /// KIND/NAME; a bare name is a TalosMachine
    #[arg(value_name = "KIND/NAME", value_parser = parse_object, add = ArgValueCompleter::new(complete_object))]
    pub object: Object,
}

/// An object of Ichor's.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// Plural name, as in paths.
    pub plural: &'static str,
    /// Kind.
    pub kind: &'static str,
    /// Name.
    pub name: String,
}

/// What can be asked of a drain.
#[derive(Subcommand, Debug)]
pub enum DrainAction {
    /// How far it has come, and which pods and budgets hold it up
    Status {
        /// The Node, or its TalosMachine
        #[arg(value_name = "NODE|MACHINE", value_parser = parse_machine_or_node, add = ArgValueCompleter::new(complete_machine_or_node))]
        name: String,
        /// Keep showing it as it changes
        #[arg(short, long)]
        watch: bool,
    },
}

/// What can be asked of a removal.
#[derive(Subcommand, Debug)]
pub enum RemovalAction {
    /// How far it has come, what it waits for, and what to do next
    Status {
        /// The TalosMachine
        #[arg(value_name = "MACHINE", value_parser = parse_machine, add = ArgValueCompleter::new(complete_machine))]
        machine: String,
        /// Keep showing it until the machine is gone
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
    /// Print the script that completes `kubectl-ichor`; `kubectl ichor` itself needs --install
    #[arg(value_name = "SHELL", required_unless_present = "install")]
    pub shell: Option<Shell>,
    /// Write `kubectl_complete-ichor`, which kubectl's own completion calls, into this folder of the PATH
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    pub install: Option<PathBuf>,
}

/// Arguments of `version`.
#[derive(Args, Debug)]
pub struct VersionArgs {
    /// The plugin's alone: nothing is asked of the API server
    #[arg(long)]
    pub client: bool,
}

/// A limit on each request.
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
/// What is wrong with it, or the help that it asks for.
pub fn parsed(command: clap::Command, args: Vec<OsString>) -> Result<Cli, clap::Error> {
    let plain = command.clone().try_get_matches_from(&args);
    let matches = match plain {
        // kubectl takes `--watch=true` and `--watch=false` of every switch, and people and
        // scripts write it. Help stays without.
        Err(error) if error.kind() == ErrorKind::TooManyValues => {
            switches_with_values(command).try_get_matches_from(&args)
        }
        plain => plain,
    };
    Cli::from_arg_matches(&matches?)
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

/// How the program was called, for its usage lines (field report P7): by its file name,
/// or through kubectl, which starts plugins by their full path.
pub fn called_as(argv0: &std::path::Path, env: &crate::io::Env) -> &'static str {
    const DIRECT: &str = "kubectl-ichor";
    let stem = |path: &std::path::Path| path.file_stem().map(|s| s.to_string_lossy().into_owned());
    // A shell passes on what was typed, and says in `_` which program it started.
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
