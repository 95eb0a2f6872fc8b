//! The `playground` command, which runs a local test cluster and injects faults into it.

use std::io::{IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use clap::{Parser, Subcommand};
use ichor_bed::bed::{AgentPlacement, BedOptions, EtcdMode};
use ichor_bed::gitops::Manager;
use ichor_bed::kubelet::KubeletOptions;
use ichor_bed::playground::{Playground, command, send};
use tokio::signal::unix::{SignalKind, signal};

/// Run a local test cluster: a real Kubernetes control plane and etcd, simulated Talos
/// machines, and the Ichor agent.
#[derive(Debug, Parser)]
#[command(name = "playground", version)]
struct Cli {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Start a playground and run it until Ctrl-C or SIGTERM.
    ///
    /// Prints one line of JSON on standard output when it is ready; everything else goes
    /// to standard error.
    Up(Up),
    /// Inspect a running playground, or inject faults.
    ///
    /// Pods are scheduled and evicted, but run no containers. Simulated machines accept some values
    /// that Talos rejects. Each has one link, eth0, and no virtual IP. They run no API server of
    /// their own, so plans do not offer the patch api-server-shutdown. The plugin uses a mock Image
    /// Factory with a few extensions.
    ///
    /// To try a failing gateway, name server or mirror, use an address in 203.0.113.0/24. The trial
    /// of a new `clusterDNS` sends real DNS queries from your computer.
    ///
    /// Exits with 0 on success, 1 on failure, and 2 for an unknown name.
    Ctl {
        /// The directory that was passed to `up --state`.
        #[arg(long)]
        state: PathBuf,
        #[command(subcommand)]
        command: command::Command,
    },
}

#[derive(Debug, clap::Args)]
struct Up {
    /// The directory for the kubeconfig, programs, logs and disks.
    #[arg(long)]
    state: PathBuf,
    /// The number of control planes. One spare machine is always added.
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=9))]
    control_planes: u8,
    /// The number of workers.
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u8).range(0..=50))]
    workers: u8,
    /// The Talos version to simulate.
    #[arg(long, default_value = "1.14", value_parser = ["1.13", "1.14"])]
    talos: String,
    /// Where the API server stores its objects.
    #[arg(long, value_enum, default_value_t)]
    etcd: EtcdMode,
    /// The GitOps controller to simulate. Adds a Git host and two workers that Git manages: m1
    /// (approved) and m2 (pending), and the patch inotify. Sync with `ctl git sync`.
    #[arg(long, value_enum, default_value_t)]
    gitops: Manager,
    /// Start an S3 server, create an age key, and back up etcd now and every six hours.
    #[arg(long)]
    backups: bool,
    /// The number of agent replicas, 0 to 2.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(0..=2))]
    agents: u8,
    /// Where the agent's pods run.
    #[arg(long, value_enum, default_value_t)]
    agent_placement: AgentPlacement,
    /// Divide the agent's timeouts and intervals by this factor.
    #[arg(long)]
    divide_durations: Option<u32>,
    /// An extra agent argument, such as --agent-arg=--retry=2s. Can be repeated.
    #[arg(long = "agent-arg", value_name = "ARG", allow_hyphen_values = true)]
    agent_args: Vec<String>,
    /// Seconds without a heartbeat before a Node's status is Unknown.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(2..))]
    node_grace: u64,
    /// The maximum time, in seconds, that a pod takes to terminate.
    #[arg(long, default_value_t = 1)]
    stop_time: u64,
}

impl Up {
    fn options(self) -> BedOptions {
        let mut agent_args = self.agent_args;
        if let Some(by) = self.divide_durations {
            agent_args.push(format!("--divide-durations={by}"));
            // Set the election timings explicitly: the host is no faster, and each new leader
            // restarts its timers.
            agent_args.extend(["--election-duration=4s", "--election-renew=1s"].map(str::to_owned));
        }
        let grace = Duration::from_secs(self.node_grace);
        BedOptions {
            control_planes: self.control_planes.into(),
            workers: self.workers.into(),
            talos: self.talos,
            etcd: self.etcd,
            gitops: self.gitops,
            agents: self.agents.into(),
            agent_args,
            agent_placement: self.agent_placement,
            node_monitor_grace: grace,
            kubelet: KubeletOptions {
                heartbeat: (grace / 4).min(Duration::from_secs(5)),
                stop_time: Duration::from_secs(self.stop_time),
            },
            state: Some(self.state),
            progress: Arc::new(|line| eprintln!("playground: {line}")),
            ..BedOptions::default()
        }
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let cli = Cli::parse();
    let filter = tracing_subscriber::EnvFilter::try_from_default_env().unwrap_or_else(|_| {
        tracing_subscriber::EnvFilter::new("warn,kube_client=off,kube_runtime=off")
    });
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_ansi(std::io::stderr().is_terminal())
        .with_writer(std::io::stderr)
        .init();
    match cli.what {
        What::Up(up) => hold(up).await,
        What::Ctl { state, command } => match send(&state, &command).await {
            Ok(reply) => {
                // Ignore a closed pipe.
                let _ = std::io::stdout().write_all(reply.out.as_bytes());
                if !reply.err.is_empty() {
                    eprintln!("error: {}", reply.err);
                }
                ExitCode::from(reply.code)
            }
            Err(error) => fail(&error),
        },
    }
}

/// Starts a playground and runs it until SIGINT or SIGTERM.
async fn hold(up: Up) -> ExitCode {
    let (Ok(mut term), Ok(mut int)) = (
        signal(SignalKind::terminate()),
        signal(SignalKind::interrupt()),
    ) else {
        eprintln!("error: failed to listen for signals");
        return ExitCode::FAILURE;
    };
    let mut told = async || {
        tokio::select! {
            _ = term.recv() => {}
            _ = int.recv() => {}
        }
    };
    let start = async {
        let backups = up.backups;
        let mut playground = Playground::up(up.options()).await?;
        if backups {
            playground.enable_backups().await?;
        }
        Ok(playground)
    };
    let playground = tokio::select! {
        up = Box::pin(start) => match up {
            Ok(playground) => playground,
            Err(error) => return fail(&error),
        },
        () = told() => {
            eprintln!("playground: interrupted during startup");
            return ExitCode::FAILURE;
        }
    };
    match serde_json::to_string(playground.ready()) {
        Ok(line) => {
            let mut out = std::io::stdout().lock();
            // Keep running even if the parent has stopped reading.
            let _ = writeln!(out, "{line}");
            let _ = out.flush();
        }
        Err(error) => {
            eprintln!("error: {error}");
            return ExitCode::FAILURE;
        }
    }
    eprintln!(
        "playground: ready. Press Ctrl-C to stop. In another terminal, run:\n\n  export KUBECONFIG={} PATH={}:$PATH\n  kubectl ichor status\n",
        playground.bed().kubeconfig().display(),
        playground.ready().path.display()
    );
    if let Some(backups) = &playground.ready().backups {
        eprintln!(
            "playground: for the bucket's credentials, the age key and a talosconfig, run:\n\n  . {}\n",
            backups.env_file.display()
        );
    }
    let watch = async {
        loop {
            tokio::time::sleep(Duration::from_secs(2)).await;
            if let Err(error) = playground.bed().control_plane().check() {
                return error;
            }
        }
    };
    tokio::select! {
        () = told() => {}
        error = watch => {
            eprintln!("error: {error}");
            eprintln!("playground: the remaining processes keep running for inspection. Press Ctrl-C to stop");
            told().await;
        }
    }
    eprintln!("playground: stopping");
    match playground.down().await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error),
    }
}

fn fail(error: &ichor_bed::BedError) -> ExitCode {
    eprintln!("error: {error}");
    ExitCode::FAILURE
}
