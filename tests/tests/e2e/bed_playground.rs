//! Tests the `playground` command and the manual's playground steps.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use ichor_tests::assets::ControlPlanePrograms;
use ichor_tests::docs;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

/// The first start may build the control plane (11 minutes) and the agent.
const UP: Duration = Duration::from_mins(30);
const SOON: Duration = Duration::from_mins(1);

/// A playground in its own process, which is stopped when the test ends.
pub struct Playground {
    process: Child,
    pub state: tempfile::TempDir,
    pub ready: Value,
}

impl Playground {
    fn up(args: &[&str]) -> Self {
        ichor_tests::shared::reserve_slot();
        Self::start(args)
    }

    /// For a test that has already reserved its slot.
    pub fn start(args: &[&str]) -> Self {
        let state = tempfile::tempdir().unwrap();
        let mut process = Command::new(env!("CARGO_BIN_EXE_playground"))
            .args(["up", "--state"])
            .arg(state.path())
            .args(args)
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
        Self {
            process,
            state,
            ready,
        }
    }

    fn ctl(&self, args: &[&str]) -> Output {
        Command::new(env!("CARGO_BIN_EXE_playground"))
            .args(["ctl", "--state"])
            .arg(self.state.path())
            .args(args)
            .output()
            .unwrap()
    }

    /// Runs a command that must succeed and returns its stdout.
    fn told(&self, args: &[&str]) -> String {
        let output = self.ctl(args);
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{args:?}: {error}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn asked(&self, args: &[&str]) -> Value {
        serde_json::from_str(&self.told(args)).unwrap()
    }

    fn kubectl(&self, args: &[&str]) -> Output {
        Command::new(self.ready["kubectl"].as_str().unwrap())
            .env("KUBECONFIG", self.ready["kubeconfig"].as_str().unwrap())
            .args(args)
            .output()
            .unwrap()
    }

    /// Runs the commands under `heading` in `page`, with retries while earlier changes propagate.
    /// `refused` lists the prefixes of the commands that must fail, in order.
    fn follows(&self, page: &str, heading: &str, refused: &[&str]) {
        let mut refused = refused.iter().peekable();
        let mut exports = String::new();
        let path = std::env::var("PATH").unwrap();
        let path = format!("{}:{path}", self.ready["path"].as_str().unwrap());
        for command in docs::section(page, heading).unwrap() {
            let line = command
                .replace(
                    "cargo run --bin playground --",
                    env!("CARGO_BIN_EXE_playground"),
                )
                .replace("/tmp/ichor", self.state.path().to_str().unwrap());
            if line.contains(" up --state ") {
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
    fn agent(&self) -> Value {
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
    fn children(&self) -> Vec<(PathBuf, i32)> {
        let pids = self.state.path().join("pids");
        let read = |entry: std::io::Result<std::fs::DirEntry>| {
            let path = entry.unwrap().path();
            let text = std::fs::read_to_string(&path).ok()?;
            let pid = text.split_whitespace().next()?.parse().ok()?;
            Some((path, pid))
        };
        std::fs::read_dir(pids).unwrap().filter_map(read).collect()
    }

    fn signal(&self, signal: Signal) {
        let pid = i32::try_from(self.process.id()).unwrap();
        kill_process(Pid::from_raw(pid).unwrap(), signal).unwrap();
    }
}

impl Drop for Playground {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        // Child cleanup depends on files in `state`, so wait for it before deleting them.
        let pids = self.state.path().join("pids");
        let end = Instant::now() + SOON;
        let left = || std::fs::read_dir(&pids).is_ok_and(|mut all| all.next().is_some());
        while left() && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(50));
        }
    }
}

fn wait_until(what: &str, mut look: impl FnMut() -> bool) {
    let end = Instant::now() + SOON;
    while !look() {
        assert!(Instant::now() < end, "waited in vain for {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

fn runs(pid: i32) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // A zombie counts as exited.
    stat.rsplit(") ")
        .next()
        .is_some_and(|rest| !rest.is_empty() && !rest.starts_with('Z'))
}

fn exit_code(output: &Output) -> Option<i32> {
    output.status.code()
}

#[test]
#[ignore = "make proof: needs real processes"]
fn killing_the_playground_stops_its_children() {
    let mut playground =
        Playground::up(&["--agents", "0", "--control-planes", "1", "--workers", "0"]);
    let children = playground.children();
    let names: Vec<_> = children
        .iter()
        .filter_map(|(path, _)| path.file_stem())
        .collect();
    // Two etcds, the API server, the controller manager.
    assert_eq!(children.len(), 4, "{names:?}");
    assert!(children.iter().all(|(_, pid)| runs(*pid)));
    playground.signal(Signal::KILL);
    playground.process.wait().unwrap();
    for (path, pid) in children {
        let what = format!("{} to end", path.display());
        wait_until(&what, || !runs(pid) && !path.exists());
    }
}

#[test]
#[ignore = "make proof: tests the test bed itself"]
fn playground_commands_match_their_help() {
    let mut playground = Playground::up(&["--etcd", "shared", "--workers", "1"]);
    says_what_there_is(&playground);
    knows_names(&playground);
    knows_no_git_where_there_is_none(&playground);
    guards_with_the_shipped_webhook(&playground);
    injects_faults_into_context_proxied_alone(&playground);
    runs_the_agents_pod(&playground);
    joins_the_spare(&playground);

    let children = playground.children();
    playground.signal(Signal::TERM);
    assert!(playground.process.wait().unwrap().success());
    for (path, pid) in children {
        wait_until(&format!("{} to end", path.display()), || !runs(pid));
    }
}

#[test]
#[ignore = "make proof: tests the test bed itself"]
fn a_playground_injects_image_and_workload_faults() {
    let playground = Playground::up(&["--divide-durations", "10"]);
    let until = |command: &str, part: &str| {
        let words: Vec<_> = command.split(' ').collect();
        wait_until(command, || {
            String::from_utf8_lossy(&playground.kubectl(&words).stdout).contains(part)
        });
    };
    playground.told(&["workload", "instance-manager", "worker-1"]);
    until("ichor plan reboot worker-1", "Longhorn");
    playground.told(&["workload", "returning", "worker-1"]);
    until(
        "get pods -A --field-selector spec.nodeName=worker-1",
        "operator-worker-1",
    );

    playground.told(&["image", "v1.14.2", "missing"]);
    until("ichor upgrade --talos v1.14.2 --yes", "updated");
    until("get top -o yaml", "InstallerUnavailable");
    playground.told(&["image", "v1.14.2", "installer-fails-late"]);
    until("get top -o yaml", "failed to write META");
    // The failed installer has already changed the next boot.
    for action in ["power-off", "power-on"] {
        for node in ["cp-1", "cp-2", "cp-3"] {
            playground.told(&["node", node, action]);
        }
    }
    until("get tm -o jsonpath={..talosVersion}", "v1.14.2");
}

fn says_what_there_is(playground: &Playground) {
    let ready = &playground.ready;
    let nodes: Vec<_> = ready["nodes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|n| (n["name"].as_str().unwrap(), n["role"].as_str().unwrap()))
        .collect();
    let expected = [
        ("cp-1", "controlplane"),
        ("cp-2", "controlplane"),
        ("cp-3", "controlplane"),
        ("worker-1", "worker"),
    ];
    assert_eq!(nodes, expected);
    assert!(
        Path::new(ready["path"].as_str().unwrap())
            .join("kubectl-ichor")
            .is_file()
    );
    for context in ["admin", "editor", "viewer", "proxied"] {
        let output = playground.kubectl(&["--context", context, "get", "tm", "-o", "name"]);
        let names = String::from_utf8_lossy(&output.stdout).lines().count();
        assert_eq!(
            names,
            5,
            "{context}: {}",
            String::from_utf8_lossy(&output.stderr)
        );
    }
    let plugin = playground.kubectl(&["ichor", "version", "--client"]);
    assert!(
        plugin.status.success(),
        "{}",
        String::from_utf8_lossy(&plugin.stderr)
    );
    let members = playground.asked(&["etcd", "members", "-o", "json"]);
    let members = members.as_array().unwrap();
    assert_eq!(members.len(), 3);
    for member in members {
        let id = member["id"].as_str().unwrap();
        assert!(
            id.len() == 16
                && id
                    .chars()
                    .all(|c| c.is_ascii_hexdigit() && !c.is_ascii_uppercase()),
            "{id}"
        );
        assert_eq!(
            (&member["started"], &member["learner"]),
            (&true.into(), &false.into())
        );
    }
}

fn knows_names(playground: &Playground) {
    for unknown in [
        &["node", "cp-9", "power-off"][..],
        &["calls", "--node", "nobody", "-o", "json"],
        &["agent", "--pod", "nobody", "kill"],
        &["agent", "failpoint", "nowhere"],
    ] {
        let output = playground.ctl(unknown);
        assert_eq!(exit_code(&output), Some(2), "{unknown:?}");
        assert!(!output.stderr.is_empty(), "{unknown:?}");
    }
    let refused = playground.ctl(&["api", "status", "409", "--match", "FETCH /"]);
    assert_eq!(exit_code(&refused), Some(1));
    let calls = playground.asked(&["calls", "--node", "cp-2", "-o", "json"]);
    let calls = calls.as_array().unwrap();
    assert!(!calls.is_empty(), "the agent has adopted it without a call");
    for call in calls {
        assert_eq!(call["node"], "cp-2");
        for field in ["time", "method", "request", "code"] {
            assert!(!call[field].is_null(), "{field} in {call}");
        }
    }
}

fn knows_no_git_where_there_is_none(playground: &Playground) {
    assert!(playground.ready["gitHost"].is_null());
    let refused = playground.ctl(&["git", "pulls"]);
    let text = String::from_utf8_lossy(&refused.stderr);
    assert!(
        exit_code(&refused) == Some(1) && text.contains("--gitops none"),
        "{text}"
    );
}

fn guards_with_the_shipped_webhook(playground: &Playground) {
    let refused = playground.kubectl(&["delete", "tm", "cp-1", "--wait=false"]);
    let text = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && text.contains("allow-delete"),
        "{text}"
    );
}

fn injects_faults_into_context_proxied_alone(playground: &Playground) {
    let create = |context: &str, name: &str| {
        playground
            .kubectl(&["--context", context, "create", "configmap", name])
            .status
            .success()
    };
    playground.told(&["api", "status", "503", "--match", "POST /configmaps"]);
    assert!(!create("proxied", "a"));
    assert!(create("admin", "a"));
    playground.told(&["api", "clear"]);
    assert!(create("proxied", "b"));
}

fn runs_the_agents_pod(playground: &Playground) {
    let ready = |what: &str| wait_until(what, || playground.agent()["ready"] == true);
    let first = playground.agent();
    playground.told(&["agent", "kill"]);
    assert_eq!(playground.agent()["state"], "Stopped");
    playground.told(&["agent", "start"]);
    ready("the killed agent");
    let same = playground.agent();
    assert_eq!(same["uid"], first["uid"]);
    assert_ne!(same["pid"], first["pid"]);

    playground.told(&["agent", "freeze"]);
    // A finalizer keeps the pod in the otherwise brief terminating state.
    let old = first["pod"].as_str().unwrap();
    let hold = |finalizers: &str| {
        let patch = format!(r#"{{"metadata":{{"finalizers":{finalizers}}}}}"#);
        let held = playground.kubectl(&[
            "--namespace=ichor-system",
            "patch",
            "pod",
            old,
            "--type=merge",
            "--patch",
            &patch,
        ]);
        let text = String::from_utf8_lossy(&held.stderr);
        assert!(held.status.success(), "{text}");
    };
    hold(r#"["ichor.example/hold"]"#);
    playground.told(&["agent", "start", "--new-pod"]);
    ready("the agent in another pod");
    let other = playground.agent();
    assert_ne!(other["uid"], first["uid"]);
    let all = playground.asked(&["agent", "status", "-o", "json"]);
    assert!(
        all.as_array()
            .unwrap()
            .iter()
            .any(|a| a["state"] == "Frozen"),
        "{all}"
    );
    playground.told(&["agent", "thaw"]);
    hold("null");
    playground.told(&["agent", "--pod", old, "kill"]);

    // The agent exits once at the failpoint and stays down for inspection.
    playground.told(&["agent", "failpoint", "after-acquire"]);
    ready("the agent with a fail point");
    let annotate = [
        "annotate",
        "tm",
        "worker-1",
        "ichor.maesh.dev/allow-delete=true",
    ];
    assert!(playground.kubectl(&annotate).status.success());
    assert!(
        playground
            .kubectl(&["delete", "tm", "worker-1", "--wait=false"])
            .status
            .success()
    );
    wait_until("the agent to end at its fail point", || {
        playground.agent()["state"] == "Stopped"
    });
    let ended = playground.agent();
    assert_eq!(
        (&ended["uid"], &ended["crashes"]),
        (&other["uid"], &0.into())
    );
    playground.told(&["agent", "start"]);
    let gone = playground.kubectl(&["wait", "--for=delete", "tm/worker-1", "--timeout=60s"]);
    assert!(
        gone.status.success(),
        "{}",
        String::from_utf8_lossy(&gone.stderr)
    );
}

fn joins_the_spare(playground: &Playground) {
    playground.told(&["node", "cp-4", "join"]);
    let members = playground.asked(&["etcd", "members", "-o", "json"]);
    let joined = members
        .as_array()
        .unwrap()
        .iter()
        .find(|m| m["name"] == "cp-4")
        .unwrap();
    assert_eq!(joined["learner"], false);
    let node = playground.kubectl(&["get", "node", "cp-4", "-o", "name"]);
    assert!(node.status.success());
}

#[test]
fn documented_gitops_playground_commands_work() {
    let incident = "Perform an override";
    let commands = docs::section("docs/emergency-override.md", incident).unwrap();
    let (_, options) = commands[0].split_once(" up --state /tmp/ichor ").unwrap();
    let playground = Playground::up(&options.split(' ').collect::<Vec<_>>());
    // Otherwise the patch from Git takes the cluster lock at an arbitrary point of a slow run.
    let settle = r#"{"spec":{"configuration":{"settle":"24h"}}}"#;
    let held = playground.kubectl(&[
        "--context=admin",
        "patch",
        "tcl/demo",
        "--type=merge",
        "-p",
        settle,
    ]);
    assert!(held.status.success(), "{held:?}");
    let ready = &playground.ready;
    let host = ready["gitHost"].as_str().unwrap();
    assert_eq!(ready["repository"], format!("{host}/acme/infra.git"));
    assert_eq!(ready["pending"]["name"], "m2");
    let token = std::fs::read_to_string(ready["gitTokenFile"].as_str().unwrap()).unwrap();
    assert!(!ready.to_string().contains(&token));
    let source = playground.kubectl(&["ichor", "where", "tcp/inotify"]);
    assert!(
        String::from_utf8_lossy(&source.stdout).contains("clusters/demo/patches.yaml"),
        "{source:?}"
    );

    playground.follows("docs/quickstart.md", "Use the playground", &[]);
    let alice = "kubectl auth can-i";
    playground.follows("docs/security.md", "Roles", &[alice, alice]);
    playground.follows(
        "docs/emergency-override.md",
        "Perform an override",
        &["kubectl label tm m1", "kubectl ichor override check"],
    );
    let pulls = playground.asked(&["git", "pulls", "-o", "json"]);
    assert_eq!(
        (&pulls[0]["number"], &pulls[0]["state"]),
        (&1.into(), &"merged".into())
    );
    let diff = pulls[0]["diff"].as_str().unwrap();
    assert!(
        diff.contains("\n-  approved: false # ") && diff.contains("\n+  approved: true # "),
        "{diff}"
    );
    let listed = playground.kubectl(&["ichor", "override", "list", "-o", "json"]);
    let listed = String::from_utf8(listed.stdout).unwrap();
    assert!(listed.contains(r#""git": "merged""#), "{listed}");
    let again = playground.ctl(&["git", "merge", "1"]);
    assert_eq!(exit_code(&again), Some(1));
    let text = String::from_utf8_lossy(&again.stderr);
    assert!(
        text.contains("pull request 1") && text.contains("merged"),
        "{text}"
    );

    // A sync reverts changes that bypassed Git.
    let approved = || {
        let get = ["get", "tm", "m2", "-o", "jsonpath={.spec.approved}"];
        String::from_utf8(playground.kubectl(&get).stdout).unwrap()
    };
    assert_eq!(approved(), "true");
    let by_hand = r#"{"spec":{"approved":false}}"#;
    let by_hand = [
        "--context=admin",
        "patch",
        "tm",
        "m2",
        "--type=merge",
        "-p",
        by_hand,
    ];
    assert!(playground.kubectl(&by_hand).status.success());
    assert_eq!(approved(), "false");
    playground.told(&["git", "sync"]);
    assert_eq!(approved(), "true");

    let label = "kubectl label tm m1";
    playground.follows(
        "docs/emergency-override.md",
        "When GitOps ownership is unknown",
        &[label],
    );
    playground.follows(
        "docs/emergency-override.md",
        "When the agent is unavailable",
        &[label],
    );
}

#[test]
fn make_package_builds_every_documented_manifest() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let programs = runtime.block_on(ControlPlanePrograms::find(|line| println!("{line}")));
    let folder = tempfile::tempdir().unwrap();
    let path = std::env::var_os("PATH").unwrap();
    let first = std::iter::once(programs.unwrap().dir().to_owned());
    let path = std::env::join_paths(first.chain(std::env::split_paths(&path))).unwrap();
    let mut package = Command::new(docs::root().join("deploy/package.sh"));
    let made = package.arg(folder.path()).env("PATH", path).status();
    assert!(made.unwrap().success());
    let texts = docs::pages()
        .into_iter()
        .map(|page| std::fs::read_to_string(page).unwrap());
    let commands = texts.flat_map(|text| docs::commands(&text));
    let files: BTreeSet<String> = commands
        .filter(|(_, command)| command.contains(" -f https://"))
        .map(|(_, command)| command.rsplit('/').next().unwrap().to_owned())
        .collect();
    assert!(files.len() >= 3, "{files:?}");
    for file in files {
        assert!(folder.path().join(&file).exists(), "{file}");
    }
}
