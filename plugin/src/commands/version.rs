//! `kubectl ichor version`.

use clap::Args;

use crate::args::examples;

pub use crate::actions::version::{client_only, run};

/// Show the versions of the plugin, the agent and the API server
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("version --client"))]
pub struct VersionArgs {
    /// Show only the plugin version, without contacting the API server
    #[arg(long)]
    pub client: bool,
}
