//! `make demo`: replaces a control plane in a local test cluster, overrides Git, and upgrades the
//! cluster.
//!
//! The API server uses the etcd of the simulated control planes. If a removal broke quorum, the API
//! would become unavailable and the demo would fail.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::{Command, ExitCode, Output};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ichor_api::TalosMachine;
use ichor_api::conditions::REMOVAL;
use ichor_bed::backups::Backups;
use ichor_bed::bed::{Bed, BedOptions, EtcdMode};
use ichor_bed::gitops::Manager;
use ichor_bed::playground::Playground;
use ichor_bed::playground::command::NodeAction;
use ichor_bed::wait;
use ichor_bed::writes::Writes;
use kube::Api;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// The timeout for each wait in the demo.
const LIMIT: Duration = Duration::from_secs(90);

fn main() -> ExitCode {
    if std::env::args().len() > 1 {
        println!(
            "demo takes no arguments. It replaces a control plane in a local test cluster, overrides Git and upgrades the cluster, in about four minutes"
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
        println!("\n$ {line}");
        let mut command = Command::new("sh");
        // One stream keeps results and notices in their order.
        command
            .args(["-c", &format!("exec 2>&1; {line}")])
            .env("KUBECONFIG", &self.kubeconfig)
            .env("PATH", &self.path);
        command
    }

    fn run(&self, line: &str) -> Result<Output, Error> {
        let output = self.command(line).output()?;
        let mut out = std::io::stdout();
        out.write_all(&output.stdout)?;
        out.flush()?;
        Ok(output)
    }

    fn succeeds(&self, line: &str) -> Result<String, Error> {
        let output = self.run(line)?;
        if !output.status.success() {
            return Err(format!("`{line}` failed: {}", output.status).into());
        }
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn is_refused(&self, line: &str, why: &str) -> Result<(), Error> {
        let output = self.run(line)?;
        let said = String::from_utf8_lossy(&output.stdout);
        if output.status.success() || !said.contains(why) {
            return Err(format!("`{line}` was not refused for {why}").into());
        }
        Ok(())
    }
}

async fn until_removal(bed: &Bed, name: &str, reason: &str) -> Result<(), Error> {
    let api: Api<TalosMachine> = Api::namespaced(bed.client("admin").await?, "default");
    wait::until(LIMIT, &format!("{name} at {reason}"), || async {
        let machine = api.get_opt(name).await.map_err(|e| e.to_string())?;
        let found = machine.and_then(|m| m.condition(REMOVAL).map(|c| c.reason.clone()));
        if found.as_deref() == Some(reason) {
            Ok(())
        } else {
            Err(format!("the current reason is {found:?}"))
        }
    })
    .await?;
    Ok(())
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

async fn members(bed: &Bed) -> Result<usize, Error> {
    let members = bed.etcd_members().await?;
    println!("\netcd members:");
    for member in &members {
        println!(
            "  {}  {:<6} {}{}",
            member.id,
            member.name,
            member.peer_urls.join(" "),
            if member.learner { "  learner" } else { "" }
        );
    }
    Ok(members.iter().filter(|m| m.started && !m.learner).count())
}

const WORKLOAD: &str = r"
apiVersion: apps/v1
kind: Deployment
metadata: { name: shop }
spec:
  replicas: 1
  selector: { matchLabels: { app: shop } }
  template:
    metadata: { labels: { app: shop } }
    spec:
      nodeSelector: { kubernetes.io/hostname: cp-1 }
      tolerations: [{ operator: Exists }]
      terminationGracePeriodSeconds: 0
      containers: [{ name: shop, image: shop }]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: { name: shop }
spec:
  minAvailable: 1
  selector: { matchLabels: { app: shop } }
";

/// Merges the newest pull request.
async fn merge(bed: &Bed) -> Result<(), Error> {
    let pull = bed
        .gitops()?
        .pulls()
        .pop()
        .ok_or("no pull request was opened")?;
    println!(
        "\nMerging pull request {}: {}\n{}",
        pull.number, pull.title, pull.diff
    );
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
        lines
            .map_while(|line| line.strip_prefix("  "))
            .try_for_each(|command| shell.succeeds(command).map(drop))
    };
    say(
        "Flux manages the patch inotify. A typo passes the review, and leaves the workers with too few file watches.",
    );
    shell.succeeds(&update(20))?;
    merge(bed).await?;
    shell.succeeds(APPLIED)?;

    say("The fix cannot wait for another review. First we pause Flux, which would revert it.");
    run_printed(&shell.succeeds("kubectl ichor override check tcp/inotify")?)?;
    say(
        "An administrator overrides the patch. The machines change now, and Ichor opens the pull request.",
    );
    shell.succeeds(&format!("{} --override --now", update(2_000_000)))?;
    shell.succeeds(APPLIED)?;
    merge(bed).await?;

    say("The machines and Git have the fix, so we resume Flux.");
    let listed = shell.succeeds("kubectl ichor override list")?;
    if !listed.contains("merged") || !listed.contains("paused") {
        return Err("the list shows no merged override with a paused sync".into());
    }
    run_printed(&listed)
}

async fn upgrade(bed: &Bed, shell: &Shell) -> Result<(), Error> {
    say("Finally, we upgrade Talos and Kubernetes. The plugin opens a pull request.");
    shell.succeeds("kubectl ichor upgrade --talos v1.14.1 --kubernetes v1.37.0 --yes")?;
    say("We merge it. Ichor backs up etcd to a local bucket, and upgrades one machine at a time.");
    merge(bed).await?;
    let line = "timeout --foreground 600 kubectl ichor upgrade -w";
    if !shell.command(line).status()?.success() {
        return Err("the upgrade did not finish".into());
    }
    shell.succeeds("kubectl get tcl")?;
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
    shell.succeeds("kubectl get tm,tcl")?;
    let before = members(bed).await?;

    say(
        "We want to remove cp-1. Without the allow-delete annotation, neither a user nor a GitOps prune can delete it.",
    );
    shell.is_refused("kubectl delete tm cp-1", "allow-delete")?;

    say(
        "With the annotation, the deletion is accepted. The removal waits, because the cluster must keep three control planes.",
    );
    shell.succeeds("kubectl ichor plan remove cp-1; test $? -eq 4")?;
    shell.succeeds("kubectl annotate tm cp-1 cp-2 ichor.maesh.dev/allow-delete=true")?;
    shell.succeeds("kubectl delete tm cp-1 --wait=false")?;
    until_removal(bed, "cp-1", "BelowDeclaredCount").await?;

    say(
        "Another administrator tries to remove cp-2 as well. That would leave one of three control planes, so it is refused.",
    );
    shell.is_refused("kubectl delete tm cp-2 --wait=false", "quorum")?;

    say("We deploy an application on cp-1, with a PodDisruptionBudget that allows no eviction.");
    let file = bed.state().join("shop.yaml");
    std::fs::write(&file, WORKLOAD)?;
    shell.succeeds(&format!("kubectl apply -f {}", file.display()))?;
    shell.succeeds("kubectl wait --for=condition=Ready pod -l app=shop --timeout=60s")?;

    say(
        "A fourth control plane joins and is approved, so the removal of cp-1 starts. The PodDisruptionBudget blocks the drain.",
    );
    bed.node_action("cp-4", NodeAction::Join).await?;
    println!("\n(cp-4 was configured, joined etcd as a learner, and was promoted)");
    shell.succeeds("kubectl patch tm cp-4 --type merge -p '{\"spec\":{\"approved\":true}}'")?;
    until_removal(bed, "cp-1", "DrainFailed").await?;
    shell.succeeds("kubectl ichor drain status cp-1")?;

    say("We also remove worker-1. That removal waits until the control plane change has finished.");
    shell.succeeds("kubectl annotate tm worker-1 ichor.maesh.dev/allow-delete=true")?;
    shell.succeeds("kubectl delete tm worker-1 --wait=false")?;
    until_removal(bed, "worker-1", "ClusterTransitioning").await?;
    shell.succeeds("kubectl ichor status")?;

    say(
        "We delete the PodDisruptionBudget, and kill the agent after it asks cp-1 to leave etcd but before it records the result.",
    );
    bed.agents()?.failpoint("leave-after-call", None).await?;
    shell.succeeds("kubectl delete pdb shop")?;
    let agents = bed.agents()?;
    wait::until(LIMIT, "the agent to crash", || async {
        if agents.status().await.iter().all(|a| a.state == "Stopped") {
            Ok(())
        } else {
            Err("the agent is still running".to_owned())
        }
    })
    .await?;
    println!("\nThe agent has crashed. It recorded this intent before sending the request:");
    shell.succeeds("kubectl get tm cp-1 -o jsonpath='{.status.intent}{\"\\n\"}'")?;
    members(bed).await?;
    println!("\nThe agent restarts, reads etcd's member list, and continues the removal.");
    bed.agents()?.start_again(None).await?;
    until_gone(bed, "cp-1").await?;
    until_gone(bed, "worker-1").await?;

    say("Both machines are drained, wiped and removed, and etcd has three voting members.");
    shell.succeeds("kubectl ichor status")?;
    let after = members(bed).await?;
    println!("\nTalos requests that changed cp-1, in order:");
    let mut resets = 0;
    for call in bed.calls(Some("cp-1"))? {
        let irreversible = [
            "EtcdForfeitLeadership",
            "EtcdLeaveCluster",
            "EtcdRemoveMemberByID",
            "Reset",
        ];
        if irreversible.contains(&call.method.as_str()) {
            println!("  {} {} {}", call.method, call.code, call.request);
            resets += usize::from(call.method == "Reset");
        }
    }
    emergency(bed, &shell).await?;
    say(
        "The upgrade needs a second worker for the pods that it evicts. The approval of m2 goes through Git.",
    );
    shell.succeeds("kubectl ichor approve m2 --yes")?;
    merge(bed).await?;
    shell.succeeds("kubectl wait tm/m2 --for=condition=Ready --timeout=90s")?;
    let _backups = Backups::enable(bed).await?;
    upgrade(bed, &shell).await?;
    let tally = writes.finish().await?;
    let failed = tally.failed.len();
    println!(
        "\n{} API writes during the demo: {} needed one retry, {failed} failed.",
        tally.total,
        tally.retried.len()
    );
    if before != 3 || after != 3 || resets != 1 {
        return Err(format!(
            "expected 3 voters before and after and one reset, saw {before}, {after} and {resets}"
        )
        .into());
    }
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
