//! Runs a program in the lab's namespaces and verifies that the host is unaffected.
//!
//! The lab has no route to the host or the internet. Each node's root is a tmpfs, because Talos unmounts its root when it
//! exits. Nodes get copies of the host's sysctls and their own cgroup, and cannot set the clock or load kernel modules.
//! A test fails if the host's sysctls, mounts or clock changed while it ran, even if another program changed them.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use jiff::Timestamp;

use crate::assets::workspace_root;
use crate::error::{BedError, Result};

/// Runs the calling test in a lab of its own. It must be the test's only statement.
///
/// Errors: the host lacks a prerequisite, the test fails, or the lab changed the host.
pub fn isolated_test(test: impl AsyncFnOnce()) -> Result<()> {
    let thread = std::thread::current();
    let name = thread.name().unwrap_or_default();
    let args = ["--exact", name, "--include-ignored", "--nocapture"];
    isolated(&name.replace("::", "-"), &args, async || {
        test().await;
        Ok(())
    })
}

/// Runs this program again with `args` in a new lab, where the same call runs `body`.
/// Logs are kept in `target/lab/NAME`.
pub fn isolated(name: &str, args: &[&str], body: impl AsyncFnOnce() -> Result<()>) -> Result<()> {
    let logs = workspace_root().join("target/lab").join(name);
    // The exit status is not enough: a test binary succeeds if no test has the given name.
    let passed = logs.join("passed");
    if std::env::var_os("ICHOR_LAB_PID").is_some() {
        let runtime = tokio::runtime::Runtime::new();
        let runtime = runtime.map_err(|e| BedError::io("failed to start the runtime", e))?;
        check_routes()?;
        runtime.block_on(body())?;
        check_routes()?;
        return fs::write(&passed, "").map_err(|e| BedError::file(passed, e));
    }
    let _ = fs::remove_dir_all(&logs);
    fs::create_dir_all(&logs).map_err(|e| BedError::file(&logs, e))?;
    let script = workspace_root().join("tests/support/go/talos/enter.sh");
    let program = std::env::current_exe().map_err(|e| BedError::file("/proc/self/exe", e))?;
    let before = Host::read()?;
    let mut enter = Command::new(&script);
    enter.arg(program).args(args).env("ICHOR_LAB_LOGS", &logs);
    let status = transcribe(enter, name, &logs.join("transcript.txt"))
        .map_err(|e| BedError::file(script, e))?;
    let changes = before.changes(&Host::read()?);
    if !changes.is_empty() {
        let changes = changes.join("; ");
        return Err(BedError::Refused(format!(
            "the host changed while the lab ran: {changes}"
        )));
    }
    if !status.success() || !passed.exists() {
        let logs = logs.display();
        return Err(BedError::Refused(format!(
            "{name} failed ({status}); logs are in {logs}"
        )));
    }
    Ok(())
}

/// Copies a command's output to a file, and to standard output with the lab's name, because
/// several labs may run at once.
fn transcribe(mut command: Command, name: &str, file: &Path) -> std::io::Result<ExitStatus> {
    let mut file = fs::File::create(file)?;
    let (reader, writer) = std::io::pipe()?;
    let mut child = command.stdout(writer.try_clone()?).stderr(writer).spawn()?;
    drop(command); // Closes this process's end of the pipe.
    let label = name.rsplit('-').next().unwrap_or(name);
    for line in BufReader::new(reader).lines() {
        let line = line?;
        writeln!(file, "{line}")?;
        if line.starts_with("proof: ") {
            println!("{line}");
        } else {
            println!("{label:.18} | {line}");
        }
    }
    child.wait()
}

/// The nodes' gateway must have no route except the one to the nodes.
fn check_routes() -> Result<()> {
    let output = Command::new("ip").arg("route").output();
    let output = output.map_err(|e| BedError::io("failed to run ip", e))?;
    let routes = String::from_utf8_lossy(&output.stdout);
    if routes.lines().count() == 1 && routes.starts_with("10.77.0.0/24 dev br0 ") {
        return Ok(());
    }
    Err(BedError::Refused(format!(
        "the lab has unexpected routes: {routes}"
    )))
}

/// The state that Talos, the kubelet and kube-proxy would change on a machine of their own.
#[derive(Clone)]
struct Host {
    sysctls: BTreeMap<PathBuf, String>,
    mounts: String,
    clock: Timestamp,
    monotonic: Instant,
}

impl Host {
    fn read() -> Result<Self> {
        const MOUNTS: &str = "/proc/self/mountinfo";
        let mut sysctls = BTreeMap::new();
        read_sysctls(Path::new("/proc/sys"), &mut sysctls)
            .map_err(|e| BedError::file("/proc/sys", e))?;
        Ok(Self {
            sysctls,
            mounts: fs::read_to_string(MOUNTS).map_err(|e| BedError::file(MOUNTS, e))?,
            clock: Timestamp::now(),
            monotonic: Instant::now(),
        })
    }

    fn changes(&self, later: &Self) -> Vec<String> {
        let mut changes = Vec::new();
        for (path, old) in &self.sysctls {
            if let Some(new) = later.sysctls.get(path).filter(|new| *new != old) {
                changes.push(format!("{} was {old} and is {new}", path.display()));
            }
        }
        for (these, others, verb) in [(self, later, "unmounted"), (later, self, "mounted")] {
            let mounts = these
                .mounts
                .lines()
                .filter(|line| !others.mounts.contains(line));
            changes.extend(mounts.map(|line| format!("{verb} {line}")));
        }
        let expected = self.clock + (later.monotonic - self.monotonic);
        let step = later.clock.duration_since(expected).unsigned_abs();
        if step > Duration::from_secs(1) {
            changes.push(format!("the clock moved by {step:?}"));
        }
        changes
    }
}

fn read_sysctls(dir: &Path, values: &mut BTreeMap<PathBuf, String>) -> std::io::Result<()> {
    /// Writable, but maintained by the kernel.
    const VOLATILE: [&str; 3] = ["ns_last_pid", "perf_event_max_sample_rate", "binfmt_misc"];
    for entry in dir.read_dir()? {
        let path = entry?.path();
        if VOLATILE.iter().any(|name| path.ends_with(name)) {
            continue;
        }
        if path.is_dir() {
            read_sysctls(&path, values)?;
        } else if path.metadata()?.permissions().mode() & 0o644 == 0o644
            && let Ok(value) = fs::read_to_string(&path)
        {
            values.insert(path, value.trim().to_owned());
        }
    }
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn reports_changed_sysctls_mounts_and_clock() -> Result<()> {
        let before = Host::read()?;
        let mut after = before.clone();
        assert!(before.changes(&after).is_empty());
        after
            .sysctls
            .insert("/proc/sys/kernel/panic".into(), "other".into());
        after.mounts.push_str("a new mount\n");
        after.clock -= Duration::from_secs(5);
        let changes = before.changes(&after);
        assert!(changes[0].starts_with("/proc/sys/kernel/panic was"));
        assert_eq!(
            changes[1..],
            ["mounted a new mount", "the clock moved by 5s"]
        );
        Ok(())
    }
}
