//! Defines the `backup` commands.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;

use super::complete::complete_cluster;
use super::parse::parse_cluster;

/// The subcommands of `backup`.
#[derive(Subcommand, Debug)]
pub enum BackupAction {
    /// Take a verified backup now, to the bucket in spec.backup
    Create {
        /// The cluster.
        #[command(flatten)]
        target: BackupTarget,
        /// Watch until the backup is verified or has failed
        #[arg(short, long)]
        watch: bool,
    },
    /// List the verified backups, newest first
    List(BackupTarget),
}

/// The cluster of a `backup` command.
#[derive(Args, Debug)]
pub struct BackupTarget {
    /// Name of a TalosCluster. Optional if the namespace has only one
    #[arg(value_name = "CLUSTER", value_parser = parse_cluster, add = ArgValueCompleter::new(complete_cluster))]
    pub name: Option<String>,
}
