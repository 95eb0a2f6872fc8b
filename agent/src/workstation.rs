//! The shared parts of `restore`, `defrag` and `rotate-ca`, which run outside the cluster.

pub mod cluster;
pub mod error;
pub mod output;
pub mod pace;
pub mod state;

use std::io;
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
    let text = ichor_text::decode(&bytes)
        .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "not UTF-8 or UTF-16 text"))
        .map_err(Error::file(&path))?;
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The error for a talosconfig with this content, and the file's path.
    fn rejection(content: &[u8]) -> (Error, PathBuf) {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), content).unwrap();
        let error = talosconfig(Some(file.path())).err().unwrap();
        (error, file.path().to_owned())
    }

    #[test]
    fn a_utf16_talosconfig_is_parsed_like_a_utf8_one() {
        let text = "context: lab\ncontexts: {}\n";
        let expected = rejection(text.as_bytes()).0.to_string();
        assert!(expected.contains("is malformed"), "{expected}");
        for encode in [u16::to_le_bytes, u16::to_be_bytes] {
            let units = std::iter::once(0xfeff).chain(text.encode_utf16());
            let content: Vec<u8> = units.flat_map(encode).collect();
            assert_eq!(rejection(&content).0.to_string(), expected);
        }
    }

    #[test]
    fn an_undecodable_talosconfig_is_reported_with_its_path() {
        // Invalid UTF-8, truncated UTF-16 and an unpaired surrogate.
        let contents: [&[u8]; 3] = [b"\xc3\x28", b"\xff\xfe\x61", b"\xff\xfe\x00\xd8"];
        for content in contents {
            let (error, path) = rejection(content);
            let Error::File(named, cause) = &error else {
                panic!("{error}");
            };
            assert_eq!(*named, path);
            assert_eq!(cause.kind(), io::ErrorKind::InvalidData);
        }
    }
}
