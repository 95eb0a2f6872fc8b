//! The shared parts of `restore`, `defrag` and `rotate-ca`, which run outside the cluster.

pub mod cluster;
pub mod error;
pub mod output;
pub mod pace;
pub mod state;

use std::path::{Path, PathBuf};
use std::time::Duration;

use ichor_talos::{CallError, ClientOptions, TalosClient, TalosConfig};
use jiff::Timestamp;

use self::error::{Error, Result};
use crate::runtime::settings::duration;

/// The flags that `defrag` and `rotate-ca` share.
#[derive(Debug, clap::Args)]
pub struct CommonArgs {
    /// A talosconfig with the role os:admin. Defaults to ~/.talos/config.
    #[arg(long, env = "TALOSCONFIG", value_name = "FILE")]
    pub talosconfig: Option<PathBuf>,
    /// An administrator's kubeconfig for the cluster in which Ichor runs. Defaults to that of kubectl.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// The kubeconfig context to use.
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    /// Run the checks and show the plan, without changing anything.
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation.
    #[arg(long, short)]
    yes: bool,
    /// How long to wait without progress.
    #[arg(long, default_value = "10m", value_parser = duration, value_name = "DURATION")]
    pub timeout: Duration,
}

impl CommonArgs {
    pub fn talosconfig(&self) -> Result<TalosConfig> {
        talosconfig(self.talosconfig.as_deref())
    }

    pub fn confirm(&self, warning: &str) -> Result<()> {
        let is_confirmed =
            self.yes || output::types(warning, "yes").ok_or(Error::NeedsConfirmation)?;
        is_confirmed.then_some(()).ok_or(Error::Declined)
    }
}

/// Reads the `given` talosconfig, or else the user's default one.
pub fn talosconfig(given: Option<&Path>) -> Result<TalosConfig> {
    let home = std::env::home_dir().unwrap_or_default();
    let path = given.map_or_else(|| home.join(".talos/config"), Path::to_owned);
    let bytes = std::fs::read(&path).map_err(Error::file(&path))?;
    let text = ichor_text::decode(&bytes).unwrap_or_default();
    Ok(TalosConfig::parse(&text, Timestamp::now())?)
}

/// The client keeps one connection, so a later call reaches the boot that was observed, or fails.
pub fn connect(config: &TalosConfig, address: &str) -> Result<TalosClient, CallError> {
    let options = ClientOptions {
        connect_timeout: Duration::from_secs(10),
        read_deadline: Duration::from_secs(20),
    };
    TalosClient::connect_with(config, address, options)
}
