//! `kubectl ichor completion`: sets up shell completion.

use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use clap_complete::env::{Bash, EnvCompleter, Fish, Powershell, Zsh};

use crate::args::examples;
use crate::ui::error::{Error, exit};
use crate::ui::io::Io;

/// Set up shell completion
#[derive(Args, Clone, Debug)]
#[command(after_help = examples!("completion --install ~/.local/bin"))]
pub struct CompletionArgs {
    /// Print this shell's completion script for `kubectl-ichor`. For `kubectl ichor`, use --install
    #[arg(value_name = "SHELL", required_unless_present = "install")]
    pub shell: Option<Shell>,
    /// Install `kubectl_complete-ichor` in this directory, which must be on your PATH
    #[arg(long, value_name = "DIR", value_hint = clap::ValueHint::DirPath)]
    pub install: Option<PathBuf>,
}

/// Shells that completion is written for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Shell {
    Bash,
    Zsh,
    Fish,
    Powershell,
}

/// The name of the executable that kubectl runs for completions.
pub const COMPLETER: &str = "kubectl_complete-ichor";
/// The environment variable that the shell completion scripts set.
pub const SHELL_VARIABLE: &str = "_KUBECTL_ICHOR_COMPLETE";

const SCRIPT: &str = "#!/bin/sh\n# Completes `kubectl ichor ...` for kubectl's own shell completion.\nexec kubectl-ichor __complete \"$@\"\n";

pub fn shell(shell: Shell) -> &'static dyn EnvCompleter {
    match shell {
        Shell::Bash => &Bash,
        Shell::Zsh => &Zsh,
        Shell::Fish => &Fish,
        Shell::Powershell => &Powershell,
    }
}

pub fn run(args: &CompletionArgs, io: &mut Io<'_>) -> Result<u8, Error> {
    if let Some(folder) = &args.install {
        let file = install(folder)?;
        io.note(&format!(
            "Installed {}. Make sure that its directory is on your PATH.",
            file.display()
        ));
    }
    if let Some(chosen) = args.shell {
        let mut script = Vec::new();
        shell(chosen)
            .write_registration(
                SHELL_VARIABLE,
                "kubectl-ichor",
                "kubectl-ichor",
                "kubectl-ichor",
                &mut script,
            )
            .map_err(|error| {
                Error::failed(format!("failed to generate the completion script: {error}"))
            })?;
        io.out(&String::from_utf8_lossy(&script));
    }
    Ok(exit::DONE)
}

/// Writes the wrapper script into `folder`. krew links only one executable, and kubectl looks for
/// completions under a different name.
fn install(folder: &Path) -> Result<std::path::PathBuf, Error> {
    let (suffix, text) = if cfg!(windows) {
        (".cmd", "@echo off\r\nkubectl-ichor __complete %*\r\n")
    } else {
        ("", SCRIPT)
    };
    let file = folder.join(format!("{COMPLETER}{suffix}"));
    let failed = |error: std::io::Error| {
        Error::failed(format!("failed to write {}: {error}", file.display()))
            .note("Pass a writable directory on your PATH to --install.")
    };
    std::fs::create_dir_all(folder).map_err(failed)?;
    std::fs::write(&file, text).map_err(failed)?;
    #[cfg(unix)]
    {
        use std::os::unix::fs::PermissionsExt as _;
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(0o755)).map_err(failed)?;
    }
    Ok(file)
}
