//! `make demo`: checks and merges an upgrade of a local test cluster, undoes a bad release, overrides a patch and
//! replaces a control plane.
//!
//! The API server uses the etcd of the simulated control planes. If a removal broke quorum, the API
//! would become unavailable and the demo would fail.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ichor_api::TalosMachine;
use ichor_api::conditions::REMOVAL;
use ichor_bed::bed::{Bed, BedOptions, EtcdMode};
use ichor_bed::gitops::{BRANCH, FOLDER, Manager};
use ichor_bed::playground::Playground;
use ichor_bed::wait;
use ichor_bed::writes::Writes;
use kube::Api;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The timeout for each wait in the demo.
const LIMIT: Duration = Duration::from_secs(90);

/// The demo must fit a terminal of this width, and stay within this number of lines.
const COLUMNS: usize = 100;
const MAX_LINES: usize = 130;
static LINES: AtomicUsize = AtomicUsize::new(0);

fn main() -> ExitCode {
    if std::env::args().len() > 1 {
        println!(
            "demo takes no arguments. It upgrades a local test cluster, undoes a bad release, overrides Git and replaces a control plane"
        );
        return ExitCode::SUCCESS;
    }
    if rustls::crypto::ring::default_provider()
        .install_default()
        .is_err()
    {
        eprintln!("error: another TLS provider is installed already");
        return ExitCode::FAILURE;
    }
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("error: failed to start: {error}");
            return ExitCode::FAILURE;
        }
    };
    match runtime.block_on(tour()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("\nerror: the demo failed: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Prints a line, and continues a long one below it.
fn show(line: &str) {
    let indent = " ".repeat(line.len() - line.trim_start().len() + 2);
    let mut rest = line.to_owned();
    while let Some((limit, _)) = rest.char_indices().nth(COLUMNS) {
        let space = rest[..limit].rfind(' ').filter(|at| *at > indent.len());
        let (head, tail) = rest.split_at(space.unwrap_or(limit));
        println!("{head}");
        LINES.fetch_add(1, Ordering::Relaxed);
        rest = format!("{indent}{}", tail.trim_start());
    }
    println!("{rest}");
    LINES.fetch_add(1, Ordering::Relaxed);
}

fn say(text: &str) {
    show("");
    show(&format!("\u{2501}\u{2501} {text}"));
}

/// How much of a command's output is printed.
#[derive(Clone, Copy)]
enum Shown {
    All,
    /// This many of the first and of the last lines.
    Ends(usize, usize),
}

/// Prints and runs commands, with kubectl and the plugin on `PATH`.
struct Shell {
    kubeconfig: PathBuf,
    path: String,
    /// A checkout of the repository, and the working directory.
    checkout: PathBuf,
}

impl Shell {
    fn new(playground: &Playground) -> Self {
        let old = std::env::var("PATH").unwrap_or_default();
        Self {
            kubeconfig: playground.bed().kubeconfig().to_owned(),
            path: format!("{}:{old}", playground.ready().path.display()),
            checkout: playground.bed().state().to_owned(),
        }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new("timeout");
        // One stream keeps results and notices in their order.
        command
            .args([
                "--foreground",
                "600",
                "sh",
                "-c",
                &format!("exec 2>&1; {line}"),
            ])
            .env("KUBECONFIG", &self.kubeconfig)
            .env("PATH", &self.path)
            .env("COLUMNS", COLUMNS.to_string())
            .current_dir(&self.checkout)
            .stdin(Stdio::null());
        command
    }

    /// Prints a command and its output, which it returns. The command must exit with `code`.
    fn exits(&self, code: i32, line: &str, shown: Shown) -> Result<String, Error> {
        show(&format!("$ {line}"));
        let (mut child, mut text) = (
            self.command(line).stdout(Stdio::piped()).spawn()?,
            String::new(),
        );
        let stdout = BufReader::new(child.stdout.take().ok_or("no output")?);
        let mut omitted = Vec::new();
        for output in stdout.lines() {
            let output = output?;
            match shown {
                _ if output.is_empty() => continue,
                Shown::Ends(first, _) if text.lines().count() >= first => {
                    omitted.push(output.clone());
                }
                _ => show(&output),
            }
            text += &(output + "\n");
        }
        if let Shown::Ends(_, last) = shown {
            let end = omitted.split_off(omitted.len().saturating_sub(last));
            if !omitted.is_empty() {
                show("...");
            }
            for line in end {
                show(&line);
            }
        }
        let status = child.wait()?;
        if status.code() != Some(code) {
            return Err(format!("`{line}` ended with {status}").into());
        }
        Ok(text)
    }

    fn succeeds(&self, line: &str) -> Result<String, Error> {
        self.exits(0, line, Shown::All)
    }

    /// Runs a command that only prepares the next step.
    fn prepares(&self, line: &str) -> Result<(), Error> {
        self.reads(line).map(drop)
    }

    /// Returns the output of a command, and prints neither.
    fn reads(&self, line: &str) -> Result<String, Error> {
        let output = self.command(line).output()?;
        if !output.status.success() {
            return Err(format!(
                "`{line}` failed: {}",
                String::from_utf8_lossy(&output.stdout)
            )
            .into());
        }
        Ok(String::from_utf8(output.stdout)?)
    }
}

async fn until_gone(bed: &Bed, name: &str) -> Result<(), Error> {
    let api: Api<TalosMachine> = Api::namespaced(bed.client("admin").await?, "default");
    wait::until(LIMIT, &format!("the removal of {name}"), || async {
        match api.get_opt(name).await {
            Ok(None) => Ok(()),
            Ok(Some(m)) => Err(format!("{:?}", m.condition(REMOVAL).map(|c| &c.message))),
            Err(error) => Err(error.to_string()),
        }
    })
    .await?;
    Ok(())
}

async fn voters(bed: &Bed) -> Result<Vec<String>, Error> {
    let members = bed.etcd_members().await?.into_iter();
    let mut names: Vec<_> = members
        .filter(|m| m.started && !m.learner)
        .map(|m| m.name)
        .collect();
    names.sort();
    Ok(names)
}

const NETWORK: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: { name: network }
spec:
  selector: { matchLabels: { app: network } }
  template:
    metadata: { labels: { app: network }, annotations: { ichor-bed/broken-on: v1.14.2 } }
    spec:
      tolerations: [{ operator: Exists }]
      containers: [{ name: network, image: network }]
";

/// Merges the newest pull request.
async fn merge(bed: &Bed) -> Result<(), Error> {
    let pull = bed
        .gitops()?
        .pulls()
        .pop()
        .ok_or("no pull request was opened")?;
    show(&format!(
        "Merging pull request {}: {}",
        pull.number, pull.title
    ));
    bed.gitops()?.merge(pull.number).await?;
    Ok(())
}

/// Puts the running versions and machines into Git, from which `check` predicts a merge.
async fn commit_state(bed: &Bed, shell: &Shell) -> Result<(), Error> {
    let exported =
        shell.reads("kubectl ichor export --only machines --include-managed 2>/dev/null")?;
    let is_running = |text: &&str| {
        ["name: cp-1", "name: cp-2", "name: cp-3", "name: worker-1"]
            .iter()
            .any(|name| text.contains(name))
    };
    let machines: Vec<_> = exported.split("---\n").filter(is_running).collect();
    let (path, text) = (format!("{FOLDER}/rack-1.yaml"), machines.join("---\n"));
    let gitops = bed.gitops()?;
    gitops
        .host()
        .repository(|repository| repository.write(BRANCH, &path, Some(text.as_bytes())));
    let versions = |spec: &mut serde_json::Value| {
        spec["talos"]["version"] = "v1.13.9".into();
        spec["kubernetes"]["version"] = "v1.36.3".into();
    };
    Ok(gitops.edit_cluster(versions).await?)
}

/// Checks out the newest pull request, and shows its changes.
fn check_out(bed: &Bed, shell: &Shell) -> Result<(), Error> {
    let gitops = bed.gitops()?;
    let pull = gitops.pulls().pop().ok_or("no pull request was opened")?;
    let write = |branch: &str| {
        gitops.host().repository(|repository| {
            let mut files = repository.files(branch).into_iter();
            files.try_for_each(|file| {
                std::fs::write(shell.checkout.join(&file), repository.text(branch, &file))
            })
        })
    };
    std::fs::create_dir_all(shell.checkout.join(FOLDER))?;
    write(BRANCH)?;
    shell.prepares(&format!(
        "git init -qb {BRANCH} && git add {FOLDER} && git -c user.name=demo -c user.email=demo@example.com commit -qm Start"
    ))?;
    write(&pull.branch)?;
    let changed = pull.diff.lines();
    changed
        .filter(|line| line.starts_with("- ") || line.starts_with("+ "))
        .for_each(show);
    Ok(())
}

async fn emergency(bed: &Bed, shell: &Shell) -> Result<(), Error> {
    const APPLIED: &str = "kubectl wait tcp/inotify --for=condition=Ready --timeout=90s";
    let update = |watches: u32| {
        format!(
            r#"echo 'machine: {{sysctls: {{fs.inotify.max_user_watches: "{watches}"}}}}' | kubectl ichor config update-patch inotify -f -"#
        )
    };
    let run_printed = |output: &str| -> Result<(), Error> {
        let lines = output
            .lines()
            .skip_while(|line| !line.starts_with("  kubectl"));
        let mut commands = lines.map_while(|line| line.strip_prefix("  ")).peekable();
        commands.peek().ok_or("no command was printed")?;
        commands.try_for_each(|command| shell.prepares(command))
    };
    say("3. A typo in a patch passes the review.");
    shell.prepares(&update(20))?;
    merge(bed).await?;
    shell.prepares(APPLIED)?;
    say("The fix cannot wait. An administrator pauses Flux and overrides the patch. Git follows.");
    run_printed(&shell.reads("kubectl ichor override check tcp/inotify")?)?;
    shell.succeeds(&format!("{} --override --start", update(2_000_000)))?;
    shell.prepares(APPLIED)?;
    merge(bed).await?;
    let listed = shell.reads("kubectl ichor override list")?;
    if !listed.contains("merged") || !listed.contains("paused") {
        return Err("the list shows no merged override with a paused sync".into());
    }
    show("The administrator resumes Flux with the commands that override list prints.");
    run_printed(&listed)
}

async fn upgrade(bed: &Bed, shell: &Shell) -> Result<(), Error> {
    say(
        "1. A pull request upgrades Talos and Kubernetes. Before the merge, check says what it will do.",
    );
    shell.prepares("kubectl ichor upgrade --talos v1.14.1 --kubernetes v1.37.0 --yes")?;
    check_out(bed, shell)?;
    shell.succeeds(&format!("kubectl ichor check {FOLDER} --from {BRANCH}"))?;
    merge(bed).await?;
    shell
        .exits(0, "kubectl ichor upgrade -w", Shown::Ends(7, 1))
        .map(drop)
}

async fn bad_release(bed: &Bed, shell: &Shell) -> Result<(), Error> {
    say("2. The next release breaks the pod network. The upgrade stops at the first machine.");
    shell.prepares(&format!(
        "echo '{NETWORK}' | kubectl apply -f - && kubectl rollout status daemonset/network"
    ))?;
    shell.prepares("kubectl ichor upgrade --talos v1.14.2 --yes")?;
    merge(bed).await?;
    let stopped = shell.exits(4, "kubectl ichor upgrade -w", Shown::Ends(6, 0))?;
    shell.prepares(
        "test $(kubectl get tm -o custom-columns=:status.talosVersion | grep -c v1.14.2) = 1",
    )?;
    say("One command takes it back, and opens the pull request that restores the version in Git.");
    let undo = ichor_bed::advice::first_command(&stopped).ok_or("the watch printed no command")?;
    shell.exits(0, &format!("{undo} --yes -w"), Shown::Ends(1, 8))?;
    merge(bed).await?;
    shell.prepares("kubectl wait tcl/demo --for=condition=UpToDate --timeout=90s")
}

async fn replacement(bed: &Bed, shell: &Shell) -> Result<(), Error> {
    say("4. cp-4 replaces the control plane cp-1, and the agent crashes while cp-1 leaves etcd.");
    let agents = bed.agents()?;
    agents.failpoint("leave-after-call", None).await?;
    shell.exits(0, "kubectl ichor approve cp-4 --yes", Shown::Ends(0, 1))?;
    shell.prepares("kubectl wait tm/cp-4 --for=condition=Ready --timeout=90s")?;
    let remove = "kubectl ichor remove cp-1 --yes --queue";
    shell.exits(0, remove, Shown::Ends(1, 0))?;
    merge(bed).await?;
    shell.prepares(remove)?;
    merge(bed).await?;
    wait::until(LIMIT, "the agent to crash", || async {
        let is_stopped = agents.status().await.iter().all(|a| a.state == "Stopped");
        is_stopped
            .then_some(())
            .ok_or_else(|| "the agent is still running".to_owned())
    })
    .await?;
    say(
        "The agent has crashed before recording the result. It restarts, reads etcd's members, and continues.",
    );
    agents.start_again(None).await?;
    until_gone(bed, "cp-1").await?;
    let (voters, calls) = (voters(bed).await?, bed.calls(Some("cp-1"))?);
    let resets = calls.iter().filter(|call| call.method == "Reset").count();
    if voters != ["cp-2", "cp-3", "cp-4"] || resets != 1 {
        return Err(format!(
            "expected three voters and one reset, but saw {voters:?} and {resets}"
        )
        .into());
    }
    show(&format!(
        "cp-1 was wiped once, and etcd's voters are {}.",
        voters.join(", ")
    ));
    Ok(())
}

async fn tour() -> Result<(), Error> {
    let began = Instant::now();
    say(
        "Starting three control planes, two workers and the agent. The API server uses the control planes' etcd, so a loss of quorum would end this demo.",
    );
    let options = BedOptions {
        etcd: EtcdMode::Shared,
        workers: 1,
        gitops: Manager::Flux,
        talos: "1.13".to_owned(),
        // On a busy host, an election Lease of half a second is lost faster than work gets done.
        agent_args: [
            "--divide-durations=30",
            "--return-wait=3m",
            "--daemon-set-wait=20s",
            "--election-duration=6s",
            "--election-renew=2s",
        ]
        .map(str::to_owned)
        .into(),
        progress: Arc::new(|_| {}),
        ..BedOptions::default()
    };
    let mut playground = Playground::up(options).await?;
    playground.enable_backups().await?;
    let bed = playground.bed();
    let shell = Shell::new(&playground);
    let writes = Writes::start(bed.client("admin").await?, Duration::from_millis(50));
    commit_state(bed, &shell).await?;
    shell.prepares("kubectl wait tcp/inotify --for=condition=Ready --timeout=90s")?;
    upgrade(bed, &shell).await?;
    bad_release(bed, &shell).await?;
    emergency(bed, &shell).await?;
    replacement(bed, &shell).await?;
    say("5. Ichor upgrades cp-4, which had the old Talos. The history then has the whole story.");
    shell.prepares("kubectl ichor upgrade -w && while kubectl ichor history | grep -qE 'Running|Waiting'; do sleep 1; done")?;
    let history = shell.reads("kubectl ichor history")?;
    // Without a terminal, the plugin prints every column.
    let start = history.find("CHANGE").ok_or("the history has no header")?;
    let end = history.find("DETAILS").ok_or("the history has no header")?;
    show("$ kubectl ichor history");
    for row in history.lines() {
        show(row.get(start..end).unwrap_or(row).trim_end());
    }
    let story = [
        "to v1.37.0",
        "to v1.14.2",
        "rollback",
        "override of inotify",
        "join of cp-4",
        "removal of cp-1",
    ];
    if let Some(missing) = story.iter().find(|change| !history.contains(*change)) {
        return Err(format!("the history lacks {missing:?}").into());
    }
    if history.contains("override of demo") {
        return Err("the history lists the demo's set-up as an override".into());
    }
    let tally = writes.finish().await?;
    let failed = tally.failed.len();
    show(&format!(
        "{} API writes during the demo: {} needed one retry, {failed} failed.",
        tally.total,
        tally.retried.len()
    ));
    if failed > 0 {
        return Err(format!(
            "{failed} writes failed because etcd was unavailable: {:?}",
            tally.failed
        )
        .into());
    }
    playground.down().await?;
    show(&format!("The demo took {} s.", began.elapsed().as_secs()));
    let lines = LINES.load(Ordering::Relaxed);
    if lines > MAX_LINES {
        return Err(format!("its output has {lines} lines, but the limit is {MAX_LINES}").into());
    }
    Ok(())
}
