//! Measures a command's wall time and, if GNU time is installed, its memory. The child's own
//! resource usage is unsuitable, because Linux includes the memory of the process that forked it.

use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use ichor_bed::bed::Bed;
use ichor_bed::error::{BedError, Result};

/// The measurements of one command.
#[derive(Clone, Copy, Debug)]
pub struct Cost {
    /// Seconds, the fastest of the runs.
    pub wall: f64,
    /// Peak memory in megabytes; `None` if GNU time is not installed.
    pub memory: Option<f64>,
}

/// Runs `program` with `args` `runs` times. An empty value in `env` unsets the variable.
pub fn measure(program: &Path, args: &[&str], env: &[(&str, &str)], runs: usize) -> Result<Cost> {
    let failed = |why: String| BedError::Refused(format!("{} failed: {why}", program.display()));
    let run = |through: Option<&str>| {
        let mut command = match through {
            Some(time) => {
                let mut command = Command::new(time);
                command.args(["-f", "%M"]).arg(program);
                command
            }
            None => Command::new(program),
        };
        command.args(args).stdout(Stdio::null());
        for (key, value) in env {
            if value.is_empty() {
                command.env_remove(key);
            } else {
                command.env(key, value);
            }
        }
        command.output().map_err(|e| failed(e.to_string()))
    };
    let mut wall = f64::INFINITY;
    for _ in 0..runs {
        let began = Instant::now();
        let output = run(None)?;
        if !output.status.success() {
            return Err(failed(String::from_utf8_lossy(&output.stderr).into_owned()));
        }
        wall = wall.min(began.elapsed().as_secs_f64());
    }
    let time = "/usr/bin/time";
    let memory = if Path::new(time).exists() {
        let output = run(Some(time))?;
        String::from_utf8_lossy(&output.stderr)
            .lines()
            .last()
            .and_then(|line| line.trim().parse::<f64>().ok())
            .map(|kilobytes| kilobytes / 1024.0)
    } else {
        None
    };
    Ok(Cost { wall, memory })
}

/// Drains `node` with the options that match Ichor's defaults.
pub async fn kubectl_drain(bed: &Bed, node: &str, context: &str) -> Result<()> {
    let args = [
        "drain",
        node,
        "--context",
        context,
        "--ignore-daemonsets",
        "--delete-emptydir-data",
    ];
    kubectl(bed, &args).await
}

/// Runs kubectl against the test cluster.
pub async fn kubectl(bed: &Bed, args: &[&str]) -> Result<()> {
    let line = format!("kubectl {}", args.join(" "));
    let mut command = tokio::process::Command::from(bed.kubectl());
    command.args(args).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(Duration::from_mins(10), command.output())
        .await
        .map_err(|_| BedError::Refused(format!("{line} timed out")))?
        .map_err(|e| BedError::io(format!("failed to run {line}"), e))?;
    if output.status.success() {
        return Ok(());
    }
    let cause = String::from_utf8_lossy(&output.stderr);
    Err(BedError::Refused(format!("{line} failed: {cause}")))
}
