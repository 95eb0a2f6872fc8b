//! Controls a playground through the `playground` command.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::sync::Arc;
use std::sync::mpsc;
use std::time::{Duration, Instant};

use ichor_bed::assets::own_program;
use ichor_bed::bed::Bed;
use ichor_bed::docs;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// The first start may build the control plane (11 minutes) and the agent.
pub const UP: Duration = Duration::from_mins(30);
pub const SOON: Duration = Duration::from_mins(1);

/// A playground in its own process, which is stopped when the test ends.
pub struct Playground {
    pub process: Child,
    session: Session,
    _directory: tempfile::TempDir,
}

impl Playground {
    pub fn up(args: &[&str]) -> Self {
        ichor_bed::shared::reserve_slot();
        Self::start(args)
    }

    /// For a test that has already reserved its slot.
    pub fn start(args: &[&str]) -> Self {
        Self::start_with(args, &[])
    }

    /// Like `start`, with more environment variables.
    pub fn start_with(args: &[&str], variables: &[(&str, &str)]) -> Self {
        let state = tempfile::tempdir().unwrap();
        let mut process = Command::new(program())
            .args(["up", "--state"])
            .arg(state.path())
            .args(args)
            .envs(variables.iter().copied())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let (line, lines) = mpsc::channel();
        let out = process.stdout.take().unwrap();
        std::thread::spawn(move || {
            for text in BufReader::new(out).lines() {
                let _ = line.send(text.unwrap());
            }
        });
        let ready = match lines.recv_timeout(UP) {
            Ok(line) => serde_json::from_str(&line).unwrap(),
            Err(error) => {
                let _ = process.kill();
                panic!("the playground did not come up: {error}");
            }
        };
        let session = Session {
            state: state.path().to_owned(),
            ready,
        };
        Self {
            process,
            session,
            _directory: state,
        }
    }

    pub fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.process.id()).unwrap();
        kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
    }
}

impl Drop for Playground {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        // Child cleanup depends on files in `state`, so wait for it before deleting them.
        let pids = self.state.join("pids");
        let end = Instant::now() + SOON;
        let left = || std::fs::read_dir(&pids).is_ok_and(|mut all| all.next().is_some());
        while left() && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

pub fn wait_until(what: &str, mut look: impl FnMut() -> bool) {
    let end = Instant::now() + SOON;
    while !look() {
        assert!(Instant::now() < end, "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

pub fn exit_code(output: &Output) -> Option<i32> {
    output.status.code()
}

impl std::ops::Deref for Playground {
    type Target = Session;

    fn deref(&self) -> &Session {
        &self.session
    }
}

/// A running playground, in this process or another.
pub struct Session {
    pub state: PathBuf,
    pub ready: Value,
}

impl Session {
    pub fn ctl(&self, args: &[&str]) -> Output {
        Command::new(program())
            .args(["ctl", "--state"])
            .arg(self.state.as_path())
            .args(args)
            .output()
            .unwrap()
    }

    /// Runs a command that must succeed and returns its stdout.
    pub fn told(&self, args: &[&str]) -> String {
        let output = self.ctl(args);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{args:?}: {error}");
        String::from_utf8(output.stdout).unwrap()
    }

    pub fn asked(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.told(args)).unwrap()
    }

    pub fn kubectl(&self, args: &[&str]) -> Output {
        Command::new(self.ready["kubectl"].as_str().unwrap())
            .env("KUBECONFIG", self.ready["kubeconfig"].as_str().unwrap())
            .args(args)
            .output()
            .unwrap()
    }

    /// Runs the commands under `heading` in `page`, with retries while earlier changes propagate.
    /// `refused` lists the prefixes of the commands that must fail, in order.
    pub fn follows(&self, page: &str, heading: &str, refused: &[&str]) {
        let mut refused = refused.iter().peekable();
        let mut exports = String::new();
        let path = std::env::var("PATH").unwrap();
        let path = format!("{}:{path}", self.ready["path"].as_str().unwrap());
        for command in docs::section(page, heading).unwrap() {
            let line = command
                .replace("target/debug/playground", program().to_str().unwrap())
                .replace("/tmp/ichor", self.state.to_str().unwrap());
            if line == "make playground" || line.contains(" up --state ") {
                continue;
            }
            if line.starts_with("export ") {
                exports = line;
                continue;
            }
            let fails = refused
                .next_if(|begin| command.starts_with(**begin))
                .is_some();
            // `remove` prompts for the name and `approve` for the fingerprint, but only on a
            // terminal.
            let words: Vec<&str> = line.split(' ').collect();
            let answer = match words[..] {
                ["kubectl", "ichor", "remove", name, ..] => Some(name),
                ["kubectl", "ichor", "approve", ..] => Some("y"),
                _ => None,
            };
            let typed = match answer {
                Some(answer) => format!("echo {answer} | script -qec '{line}' /dev/null"),
                None => line,
            };
            wait_until(&command, || {
                let output = Command::new("bash")
                    .args(["-c", &format!("{exports}\n{typed}")])
                    .env("KUBECONFIG", self.ready["kubeconfig"].as_str().unwrap())
                    .env("PATH", &path)
                    .output()
                    .unwrap();
                println!("$ {command}\n{}", String::from_utf8_lossy(&output.stdout));
                println!("{}", String::from_utf8_lossy(&output.stderr));
                output.status.success() != fails
            });
        }
        assert_eq!(refused.next(), None, "{page}, {heading}");
    }

    /// The one agent whose pod was not replaced.
    pub fn agent(&self) -> Value {
        let all = self.asked(&["agent", "status", "-o", "json"]);
        let mut current = all
            .as_array()
            .unwrap()
            .iter()
            .filter(|a| a["replaced"] == false);
        let agent = current.next().unwrap().clone();
        assert!(current.next().is_none(), "{all}");
        agent
    }

    /// The running processes that the bed started.
    pub fn children(&self) -> Vec<(PathBuf, i32)> {
        let pids = self.state.join("pids");
        let read = |entry: std::io::Result<std::fs::DirEntry>| {
            let path = entry.unwrap().path();
            let text = std::fs::read_to_string(&path).ok()?;
            let pid = text.split_whitespace().next()?.parse().ok()?;
            Some((path, pid))
        };
        std::fs::read_dir(pids).unwrap().filter_map(read).collect()
    }
}

fn program() -> PathBuf {
    ichor_bed::assets::profile_dir().unwrap().join("playground")
}

/// Resets the Git repository of a shared bed, and turns the bed into a playground.
pub async fn take_over(bed: &Arc<Bed>) -> ichor_bed::playground::Playground {
    let git = bed.gitops().unwrap();
    git.reset();
    git.sync().await.unwrap();
    let plugin = own_program("kubectl-ichor", "KUBECTL_ICHOR", |line| eprintln!("{line}")).await;
    ichor_bed::playground::Playground::on(bed.clone(), &plugin.unwrap())
        .await
        .unwrap()
}
