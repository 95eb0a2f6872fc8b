//! `kubectl ichor version`.

use clap::Args;

pub use crate::actions::version::{client_only, run};

/// Show the versions of the plugin, the agent and the API server
#[derive(Args, Clone, Debug)]
pub struct VersionArgs {
    /// Show only the plugin version, without contacting the API server
    #[arg(long)]
    pub client: bool,
}
