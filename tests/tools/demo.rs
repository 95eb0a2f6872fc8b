//! `make demo`: upgrades a local test cluster from Git, undoes a bad release, overrides a patch and
//! replaces a control plane.
//!
//! The API server uses the etcd of the simulated control planes. If a removal broke quorum, the API
//! would become unavailable and the demo would fail.

use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::{Command, ExitCode, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ichor_api::TalosMachine;
use ichor_api::conditions::REMOVAL;
use ichor_bed::backups::Backups;
use ichor_bed::bed::{Bed, BedOptions, EtcdMode};
use ichor_bed::gitops::Manager;
use ichor_bed::playground::Playground;
use ichor_bed::wait;
use ichor_bed::writes::Writes;
use kube::Api;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The timeout for each wait in the demo.
const LIMIT: Duration = Duration::from_secs(90);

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

fn say(text: &str) {
    println!("\n\u{2501}\u{2501} {text}");
}

/// Prints and runs commands, with kubectl and the plugin on `PATH`.
struct Shell {
    kubeconfig: PathBuf,
    path: String,
}

impl Shell {
    fn new(playground: &Playground) -> Self {
        let old = std::env::var("PATH").unwrap_or_default();
        Self {
            kubeconfig: playground.bed().kubeconfig().to_owned(),
            path: format!("{}:{old}", playground.ready().path.display()),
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
            .stdin(Stdio::null());
        command
    }

    /// Prints a command and its output, which it returns. The command must exit with `code`.
    fn exits(&self, code: i32, line: &str) -> Result<String, Error> {
        println!("$ {line}");
        let (mut child, mut text) = (
            self.command(line).stdout(Stdio::piped()).spawn()?,
            String::new(),
        );
        for output in BufReader::new(child.stdout.take().ok_or("no output")?).lines() {
            let output = output? + "\n";
            print!("{}", output.trim_start_matches('\n'));
            text += &output;
        }
        let status = child.wait()?;
        if status.code() != Some(code) {
            return Err(format!("`{line}` ended with {status}").into());
        }
        Ok(text)
    }

    fn succeeds(&self, line: &str) -> Result<String, Error> {
        self.exits(0, line)
    }

    /// Runs a command that only prepares the next step.
    fn prepares(&self, line: &str) -> Result<(), Error> {
        let output = self.command(line).output()?;
        if !output.status.success() {
            return Err(format!(
                "`{line}` failed: {}",
                String::from_utf8_lossy(&output.stdout)
            )
            .into());
        }
        Ok(())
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
    println!("Merging pull request {}: {}", pull.number, pull.title);
    for line in pull
        .diff
        .lines()
        .filter(|line| line.starts_with("- ") || line.starts_with("+ "))
    {
        println!("  {line}");
    }
    bed.gitops()?.merge(pull.number).await?;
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
        commands.try_for_each(|command| shell.succeeds(command).map(drop))
    };
    say("3. A typo in a patch passes the review.");
    shell.prepares(&update(20))?;
    merge(bed).await?;
    shell.prepares(APPLIED)?;
    say("The fix cannot wait. An administrator pauses Flux and overrides the patch. Git follows.");
    run_printed(&shell.succeeds("kubectl ichor override check tcp/inotify")?)?;
    shell.succeeds(&format!("{} --override --start", update(2_000_000)))?;
    shell.prepares(APPLIED)?;
    merge(bed).await?;
    let listed = shell.succeeds("kubectl ichor override list")?;
    if !listed.contains("merged") || !listed.contains("paused") {
        return Err("the list shows no merged override with a paused sync".into());
    }
    run_printed(&listed)
}

async fn upgrade(bed: &Bed, shell: &Shell) -> Result<(), Error> {
    say(
        "1. One commit upgrades Talos and Kubernetes. Ichor backs up etcd, and changes one machine at a time.",
    );
    shell.prepares("kubectl ichor upgrade --talos v1.14.1 --kubernetes v1.37.0 --yes")?;
    merge(bed).await?;
    shell.succeeds("kubectl ichor upgrade -w").map(drop)
}

async fn bad_release(bed: &Bed, shell: &Shell) -> Result<(), Error> {
    say("2. The next release breaks the pod network. The upgrade stops at the first machine.");
    shell.prepares(&format!(
        "echo '{NETWORK}' | kubectl apply -f - && kubectl rollout status daemonset/network"
    ))?;
    shell.prepares("kubectl ichor upgrade --talos v1.14.2 --yes")?;
    merge(bed).await?;
    let stopped = shell.exits(4, "kubectl ichor upgrade -w")?;
    shell.prepares(
        "test $(kubectl get tm -o custom-columns=:status.talosVersion | grep -c v1.14.2) = 1",
    )?;
    say("One command takes it back, and opens the pull request that restores the version in Git.");
    let undo = ichor_bed::advice::first_command(&stopped).ok_or("the watch printed no command")?;
    shell.succeeds(&format!("{undo} --yes -w"))?;
    merge(bed).await?;
    shell.prepares("kubectl wait tcl/demo --for=condition=UpToDate --timeout=90s")
}

async fn replacement(bed: &Bed, shell: &Shell) -> Result<(), Error> {
    say("4. cp-4 replaces the control plane cp-1, and the agent crashes while cp-1 leaves etcd.");
    let agents = bed.agents()?;
    agents.failpoint("leave-after-call", None).await?;
    shell.succeeds("kubectl ichor approve cp-4 --yes")?;
    shell.prepares("kubectl wait tm/cp-4 --for=condition=Ready --timeout=90s")?;
    shell.succeeds("kubectl ichor remove cp-1 --yes --queue")?;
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
    println!(
        "cp-1 was wiped once, and etcd's voters are {}.",
        voters.join(", ")
    );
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
        progress: Arc::new(|line| println!("   {line}")),
        ..BedOptions::default()
    };
    let playground = Playground::up(options).await?;
    let bed = playground.bed();
    let shell = Shell::new(&playground);
    let writes = Writes::start(bed.client("admin").await?, Duration::from_millis(50));
    let _backups = Backups::enable(bed).await?;
    shell.prepares("kubectl wait tcp/inotify --for=condition=Ready --timeout=90s")?;
    upgrade(bed, &shell).await?;
    bad_release(bed, &shell).await?;
    emergency(bed, &shell).await?;
    replacement(bed, &shell).await?;
    say("5. Ichor upgrades cp-4, which had the old Talos. The history then has the whole story.");
    shell.prepares("kubectl ichor upgrade -w && while kubectl ichor history | grep -qE 'Running|Waiting'; do sleep 1; done")?;
    let history = shell.succeeds("kubectl ichor history")?;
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
    let tally = writes.finish().await?;
    let failed = tally.failed.len();
    println!(
        "\n{} API writes during the demo: {} needed one retry, {failed} failed.",
        tally.total,
        tally.retried.len()
    );
    if failed > 0 {
        return Err(format!(
            "{failed} writes failed because etcd was unavailable: {:?}",
            tally.failed
        )
        .into());
    }
    playground.down().await?;
    println!("\nThe demo took {} s.", began.elapsed().as_secs());
    Ok(())
}
