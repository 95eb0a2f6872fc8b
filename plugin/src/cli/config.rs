//! Arguments of the commands that deal with configuration patches.

use std::path::PathBuf;

use clap::{Args, ValueHint};
use clap_complete::engine::ArgValueCompleter;
use ichor_api::MachineRole;

use super::complete::{complete_cluster, complete_machine};
use super::parse::{parse_cluster, parse_machine, role};

/// Arguments of `config import`.
#[derive(Args, Clone, Debug)]
pub struct ImportArgs {
    /// Patch files in the order in which they apply, a talconfig.yaml, a topf.yaml or an Omni cluster template. Use - for stdin
    #[arg(value_name = "FILE", required_unless_present = "rendered", value_hint = ValueHint::FilePath)]
    pub files: Vec<PathBuf>,
    /// Import complete machine configurations: a directory of HOST.yaml files, or the output of talosctl get machineconfig -o yaml. Use - for stdin
    #[arg(long, value_name = "PATH", value_hint = ValueHint::AnyPath, conflicts_with_all = ["files", "role", "machine", "env_file", "against"])]
    pub rendered: Option<PathBuf>,
    /// With --rendered, also create controlplane.yaml and worker.yaml for new machines in this directory. They have the cluster's keys and Talos' defaults, but not the settings of the patches
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath, conflicts_with_all = ["files", "partial"])]
    pub base_dir: Option<PathBuf>,
    /// The TalosCluster to target. Defaults to the cluster name in the input
    #[arg(long, value_name = "CLUSTER", value_parser = parse_cluster, add = ArgValueCompleter::new(complete_cluster))]
    pub of: Option<String>,
    /// The role that plain patch files target. Defaults to both roles
    #[arg(long, value_parser = role())]
    pub role: Option<MachineRole>,
    /// A TalosMachine that plain patch files target. Can be repeated
    #[arg(long, value_name = "MACHINE", value_parser = parse_machine, add = ArgValueCompleter::new(complete_machine))]
    pub machine: Vec<String>,
    /// The TalosMachine of a host or Omni machine ID, if it is not named after the host. Can be repeated
    #[arg(long, value_name = "HOST=MACHINE", value_parser = parse_rename)]
    pub rename: Vec<(String, String)>,
    /// A file with variables. Can be repeated. Defaults to the talenv files beside a talconfig.yaml
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub env_file: Vec<PathBuf>,
    /// Fail if the patches would change a machine configuration in this directory, such as talhelper's clusterconfig
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub against: Option<PathBuf>,
    /// Write Secrets to this new file instead of printing them
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub secrets_file: Option<PathBuf>,
    /// The priority of the first patch. Each later patch for the same machines gets the next one
    #[arg(long, value_name = "NUMBER", default_value_t = -100, allow_negative_numbers = true, value_parser = clap::value_parser!(i32).range(-1000..=1000))]
    pub priority: i32,
    /// Start the name of every generated object with this text, so that it differs from those of other imports
    #[arg(long, value_name = "NAME", value_parser = parse_prefix)]
    pub prefix: Option<String>,
    /// Print the remaining settings and succeed even if some cannot be imported
    #[arg(long)]
    pub partial: bool,
}

/// Arguments of `config render`.
#[derive(Args, Clone, Debug)]
pub struct RenderArgs {
    /// A file with the TalosCluster, its TalosMachines, its TalosConfigPatches or their Secrets. Use - for stdin. Can be repeated
    #[arg(short, long, value_name = "FILE", required = true, value_hint = ValueHint::FilePath)]
    pub filename: Vec<PathBuf>,
    /// A directory with controlplane.yaml and worker.yaml from talosctl gen config or config import --base-dir, or MACHINE.yaml for one machine
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub base: PathBuf,
    /// The directory in which to create MACHINE.yaml for each machine. No file is overwritten
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub output_dir: PathBuf,
}

/// Arguments of `config clean-base`.
#[derive(Args, Clone, Debug)]
pub struct CleanBaseArgs {
    /// A directory of base configurations, or a file with the manifest of a join Secret. Use - for stdin
    #[arg(value_name = "DIR|FILE", value_hint = ValueHint::AnyPath)]
    pub input: PathBuf,
    /// A file or key to clean besides controlplane.yaml and worker.yaml, such as worker-1.yaml. Can be repeated
    #[arg(long, value_name = "NAME")]
    pub also: Vec<String>,
    /// The directory in which to create the cleaned files of DIR. No file is overwritten
    #[arg(long, value_name = "DIR", value_hint = ValueHint::DirPath)]
    pub output_dir: Option<PathBuf>,
}

/// Arguments of `config plan`.
#[derive(Args, Clone, Debug)]
pub struct ConfigPlanArgs {
    /// A file with TalosConfigPatch manifests and their Secrets, or a Talos patch. Use - for stdin. Can be repeated
    #[arg(short, long, value_name = "FILE", required = true, value_hint = ValueHint::FilePath)]
    pub filename: Vec<PathBuf>,
    /// The role that a Talos patch targets. Defaults to both roles. Manifests have their own target
    #[arg(long, value_parser = role())]
    pub role: Option<MachineRole>,
}

fn parse_rename(text: &str) -> Result<(String, String), String> {
    let (host, machine) = text.split_once('=').ok_or("expected HOST=MACHINE")?;
    Ok((host.to_owned(), parse_machine(machine)?))
}

fn parse_prefix(text: &str) -> Result<String, String> {
    let is_word = |word: &str| {
        !word.is_empty() && word.bytes().all(|c| matches!(c, b'a'..=b'z' | b'0'..=b'9'))
    };
    if text.len() <= 40 && text.split('-').all(is_word) {
        Ok(text.to_owned())
    } else {
        Err("expected up to 40 lowercase letters, digits and hyphens between them".to_owned())
    }
}
