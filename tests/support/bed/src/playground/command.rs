//! The subcommands of `playground ctl`, which are sent to the playground as JSON.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use serde::{Deserialize, Serialize};

use crate::sim::installer::ImageFault;

/// One command to a running playground.
#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub enum Command {
    /// Change a machine's power, network, etcd or disk.
    Node {
        /// Name of the node, such as cp-1.
        name: String,
        /// The action to perform.
        #[command(subcommand)]
        action: NodeAction,
    },
    /// Inject faults between the API server and the agent (or the context `proxied`).
    Api {
        /// The action to perform.
        #[command(subcommand)]
        action: ApiAction,
    },
    /// Stop, kill, start or freeze the agent, or make it crash at a fail point.
    Agent {
        /// The agent pod to act on. Defaults to all pods, or to the leader for `failpoint`.
        #[arg(long, global = true)]
        pod: Option<String>,
        /// The action to perform.
        #[command(subcommand)]
        action: AgentAction,
    },
    /// List every Talos call that reached a node.
    Calls {
        /// List only the calls to this machine.
        #[arg(long)]
        node: Option<String>,
        /// Output options.
        #[command(flatten)]
        output: Output,
    },
    /// Print the configuration that a machine uses at its next boot.
    Config {
        /// Name of the node, such as worker-1.
        name: String,
        /// Replace OLD with NEW first, to simulate an edit with talosctl.
        #[arg(long, num_args = 2, value_names = ["OLD", "NEW"])]
        replace: Vec<String>,
    },
    /// Inject or clear an image fault.
    Image {
        /// Affect the images whose name contains this text, such as v1.14.1.
        part: String,
        /// The fault. Without one, the images work again.
        fault: Option<ImageFault>,
    },
    /// Start a workload that complicates drains or reboots, in the namespace default.
    Workload {
        /// The workload.
        #[command(subcommand)]
        workload: Workload,
    },
    /// List or merge pull requests, commit files, or sync the cluster from Git.
    Git {
        /// The action to perform.
        #[command(subcommand)]
        action: GitAction,
    },
    /// List etcd's members, or save or restore a snapshot.
    Etcd {
        /// The action to perform.
        #[command(subcommand)]
        action: EtcdAction,
    },
}

/// Workloads that simulate common software.
#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub enum Workload {
    /// A DaemonSet that tolerates everything, like a pod network.
    Network {
        /// Its pod is not Ready on Talos versions that contain this text, such as v1.14.
        #[arg(long, value_name = "VERSION", default_value = "none")]
        broken_on: String,
        /// Its pod is not Ready while the machine's active configuration contains this text, such as max-pods.
        #[arg(long, value_name = "TEXT")]
        broken_with: Option<String>,
    },
    /// A Deployment with one replica, whose PodDisruptionBudget never allows an eviction.
    Protected {
        /// Name of the Node.
        node: String,
    },
    /// A Deployment that tolerates the cordon, and so returns to its Node during a drain.
    Returning {
        /// Name of the Node.
        node: String,
    },
    /// A pod whose PodDisruptionBudget is deleted after the cordon, like Longhorn's instance manager.
    InstanceManager {
        /// Name of the Node.
        node: String,
    },
}

/// How to print a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Args, Serialize, Deserialize)]
pub struct Output {
    /// Output format.
    #[arg(short, long, value_enum, default_value_t)]
    pub output: OutputFormat,
}

/// Output formats.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub enum OutputFormat {
    /// A table.
    #[default]
    Table,
    /// JSON.
    Json,
}

/// Actions on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Subcommand, Serialize, Deserialize)]
pub enum NodeAction {
    /// Power the machine off abruptly.
    PowerOff {
        /// Drop packets to the machine instead of refusing connections.
        #[arg(long)]
        drop: bool,
    },
    /// Power the machine on.
    PowerOn,
    /// Disconnect the machine's Talos API, etcd and kubelet from the network.
    Cut,
    /// Undo `cut` and `slow`.
    Heal,
    /// Delay the responses of the machine's Talos API.
    Slow {
        /// The delay in milliseconds.
        ms: u64,
    },
    /// Stop the machine's etcd.
    EtcdStop,
    /// Start the machine's etcd.
    EtcdStart,
    /// Delete the machine's etcd database and reboot it.
    EtcdLose,
    /// Freeze the machine's etcd (SIGSTOP). Connections stay open without responses.
    EtcdFreeze,
    /// Undo `etcd-freeze`.
    EtcdThaw,
    /// Raise an etcd alarm. etcd rejects writes until the alarm is disarmed.
    EtcdAlarm {
        /// The alarm type.
        alarm: EtcdAlarm,
        /// Disarm the alarm.
        #[arg(long)]
        disarm: bool,
    },
    /// Keep a control plane's static pods from starting after its next boot.
    HoldStaticPods {
        /// Let the pods start.
        #[arg(long)]
        release: bool,
    },
    /// Make the Node report `DiskPressure` until the machine reboots.
    DiskPressure,
    /// Power-cycle the machine, which returns with the host name dhcp-NAME.
    Rename,
    /// Move the machine's Talos API and its Node to the one unused address.
    NewAddress,
    /// Make the machine's system disk fail.
    DiskGone,
    /// Replace the boot disk with an empty one, and boot into maintenance mode
    NewDisk,
    /// Change the hardware UUID that the machine reports.
    Uuid {
        /// The UUID to report.
        #[arg(value_enum)]
        uuid: Uuid,
    },
    /// Choose the machine's address after a wipe.
    AfterWipe {
        /// The address.
        #[arg(value_enum)]
        place: Place,
    },
    /// Simulate a cloud machine, which is powered off after a reset and rejoins at its next boot.
    Cloud,
    /// Join a machine in maintenance mode without Ichor, as with talosctl, and wait until it has
    /// joined.
    Join,
}

/// Alarms of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub enum EtcdAlarm {
    /// The database is full.
    Nospace,
    /// The member's data is corrupt.
    Corrupt,
}

/// The hardware UUID that the firmware reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub enum Uuid {
    /// The machine's original UUID.
    Own,
    /// No UUID.
    None,
    /// Only zeros.
    Zeros,
    /// A placeholder UUID that many mainboards share.
    Common,
}

/// A machine's address after a wipe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
pub enum Place {
    /// The same address.
    Same,
    /// A new address, which the command prints.
    Elsewhere,
    /// No address: the machine is unreachable.
    Lost,
}

/// Actions on API requests.
#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub enum ApiAction {
    /// Delay requests. They reach the API server even if the client has timed out.
    Delay {
        /// The delay in milliseconds.
        ms: u64,
        /// The requests to affect.
        #[command(flatten)]
        which: Which,
    },
    /// Apply requests, then close the connection without a response.
    DropAnswer {
        /// The requests to affect.
        #[command(flatten)]
        which: Which,
    },
    /// Fail requests with an HTTP status code.
    Status {
        /// The HTTP status code, 400 to 599.
        #[arg(value_parser = clap::value_parser!(u16).range(400..=599))]
        code: u16,
        /// Apply the requests before failing them.
        #[arg(long)]
        after: bool,
        /// The requests to affect.
        #[command(flatten)]
        which: Which,
    },
    /// Close all connections and refuse new ones.
    Unavailable {
        /// The duration in seconds.
        seconds: u64,
    },
    /// Drop all packets of the open connections, as when an API server loses power.
    PowerLoss,
    /// Respond with 429 to the next list of each Ichor resource, as after a restart.
    Restarted,
    /// Remove all API faults.
    Clear,
    /// Count the proxied requests, or list them with -o json.
    Requests {
        /// Output options.
        #[command(flatten)]
        output: Output,
    },
}

/// The requests to affect.
#[derive(Clone, Debug, Args, Serialize, Deserialize)]
pub struct Which {
    /// Affect only requests with this HTTP method and a path that matches the expression.
    #[arg(long = "match", value_name = "METHOD PATH-REGEX")]
    pub matching: Option<String>,
    /// Affect only this many requests. By default, the fault lasts until `clear`.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
    pub times: Option<u64>,
}

/// Actions on the agent.
#[derive(Clone, Debug, PartialEq, Eq, Subcommand, Serialize, Deserialize)]
pub enum AgentAction {
    /// Stop the agent gracefully (SIGTERM) and wait for it to exit.
    Stop,
    /// Kill the agent (SIGKILL).
    Kill,
    /// Restart the agent in the same pod.
    Start {
        /// Start a new pod instead, without stopping the old process.
        #[arg(long)]
        new_pod: bool,
    },
    /// Freeze the agent (SIGSTOP).
    Freeze,
    /// Undo `freeze`.
    Thaw,
    /// Restart the agent so that it crashes once at a fail point. It stays down until `start`.
    Failpoint {
        /// The name of the fail point.
        name: String,
    },
    /// Show the state of each agent pod.
    Status {
        /// Output options.
        #[command(flatten)]
        output: Output,
    },
}

/// Actions on the Git repository.
#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub enum GitAction {
    /// List the pull requests, each with its diff.
    Pulls {
        /// Output options.
        #[command(flatten)]
        output: Output,
    },
    /// Merge a pull request and sync the cluster.
    Merge {
        /// The pull request's number.
        number: u64,
    },
    /// Commit Ichor manifests to the deployed directory, and sync the cluster.
    ///
    /// A file replaces the one with the same name. Files of other kinds are applied without a
    /// commit. The default namespace is the playground's.
    Commit {
        /// Files, or directories of YAML files.
        #[arg(required = true, value_parser = absolute)]
        paths: Vec<PathBuf>,
    },
    /// Sync the cluster from Git. The playground never syncs automatically.
    Sync,
}

/// Actions on etcd.
#[derive(Clone, Debug, Subcommand, Serialize, Deserialize)]
pub enum EtcdAction {
    /// List the members.
    Members {
        /// Output options.
        #[command(flatten)]
        output: Output,
    },
    /// Save a snapshot. Requires `up --etcd shared`.
    Snapshot {
        /// The file to write.
        #[arg(value_parser = absolute)]
        file: PathBuf,
    },
    /// Restore a snapshot, which reboots all control planes. Requires `up --etcd shared`.
    ///
    /// Use this to see only what Ichor does after a restore. Unlike a restore by Talos, it raises
    /// etcd's revision. The first restore builds etcdutl, which requires Go.
    Restore {
        /// A file from `etcd snapshot`.
        #[arg(value_parser = absolute)]
        file: PathBuf,
    },
}

/// The playground has a different working directory.
fn absolute(path: &str) -> std::io::Result<PathBuf> {
    std::path::absolute(path)
}

/// The playground's response to a command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reply {
    /// Exit code: 0 done, 1 failed, 2 an unknown name.
    pub code: u8,
    /// For standard output.
    pub out: String,
    /// For standard error.
    pub err: String,
}

/// How long a command may take: the first restore builds etcdutl.
pub const LIMIT: Duration = Duration::from_mins(10);
