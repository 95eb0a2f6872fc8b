//! An administrator's shell in the lab, with a timestamped transcript on standard output.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Instant;

use crate::error::{BedError, Result};
use crate::real_talos::variable;

/// Runs commands with the lab's credentials and tools, and none of the user's.
#[derive(Debug)]
pub struct Terminal {
    home: PathBuf,
    /// Assignments for `env`.
    environment: Vec<String>,
    started: Instant,
}

impl Terminal {
    pub(super) fn new(home: PathBuf, tools: &[PathBuf]) -> Result<Self> {
        fs::create_dir_all(&home).map_err(|e| BedError::file(&home, e))?;
        let tools: Vec<_> = tools.iter().map(|dir| dir.to_string_lossy()).collect();
        let (dir, tools) = (home.display(), tools.join(":"));
        let (talos, path) = (variable("ICHOR_TALOS")?, variable("PATH")?);
        let environment = vec![
            format!("HOME={dir}"),
            format!("PATH={dir}/.krew/bin:{dir}/.faults:{tools}:{talos}:{path}"),
            format!("TALOSCONFIG={dir}/talosconfig"),
            format!("KREW_DEFAULT_INDEX_URI={dir}/krew-index"),
            "KREW_NO_UPGRADE_CHECK=1".to_owned(),
        ];
        Ok(Self {
            home,
            environment,
            started: Instant::now(),
        })
    }

    /// The working directory of every command.
    pub fn home(&self) -> &Path {
        &self.home
    }

    /// Adds a line to the transcript.
    pub fn log(&self, text: impl std::fmt::Display) {
        let now = jiff::Timestamp::now().strftime("%T");
        println!("{now} {:>4}s {text}", self.started.elapsed().as_secs());
    }

    /// Runs a script and returns its standard output and standard error, interleaved.
    ///
    /// Errors: a command fails, or the script takes more than ten minutes.
    pub async fn run(&self, script: &str) -> Result<String> {
        self.log(format_args!("$ {script}"));
        let output = tokio::process::Command::new("timeout")
            .args(["10m", "env", "-i"])
            .args(&self.environment)
            .args([
                "bash",
                "-euo",
                "pipefail",
                "-c",
                &format!("exec 2>&1\n{script}"),
            ])
            .current_dir(&self.home)
            .stdin(Stdio::null())
            .output()
            .await
            .map_err(|e| BedError::io("failed to run a shell", e))?;
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        print!("{text}");
        if !output.status.success() {
            return Err(BedError::Refused(format!(
                "`{script}` failed ({})",
                output.status
            )));
        }
        Ok(text)
    }

    /// Writes a script that opens this shell from the host while the lab runs.
    pub(super) fn write_launcher(&self, path: &Path) -> Result<()> {
        let script = format!(
            "#!/bin/sh\ncd '{}' && exec nsenter --net --target {} env -i TERM=\"$TERM\" '{}' bash \"$@\"\n",
            self.home.display(),
            variable("ICHOR_LAB_PID")?,
            self.environment.join("' '"),
        );
        fs::write(path, script)
            .and_then(|()| fs::set_permissions(path, fs::Permissions::from_mode(0o755)))
            .map_err(|e| BedError::file(path, e))
    }
}
