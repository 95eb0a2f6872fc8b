//! Runs the benchmarks and prints each result, with its ratio to the equivalent kubectl command.

mod backup;
mod check;
mod command;
mod configuration;
mod drain;
mod import;
mod padding;
mod pods;
mod process;
mod propose;
mod removal;
mod rollout;
mod scale;
mod status;
mod table;
mod webhook;

use std::process::ExitCode;
use std::time::Duration;

use clap::{Parser, Subcommand};
use ichor_bed::bed::BedOptions;
use ichor_bed::error::BedError;
use kube::api::{Api, PostParams};

/// Benchmark Ichor and print its ratios to kubectl.
#[derive(Debug, Parser)]
#[command(name = "bench", version)]
struct Cli {
    #[command(subcommand)]
    what: What,
    /// How much to measure.
    #[arg(long, global = true, value_enum, default_value_t = Size::Full)]
    size: Size,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Size {
    /// The sizes that the goals refer to.
    Full,
    /// Only checks that the benchmark works. The results are not meaningful.
    Tiny,
}

impl Size {
    fn choose<T>(self, full: T, tiny: T) -> T {
        match self {
            Self::Full => full,
            Self::Tiny => tiny,
        }
    }
}

#[derive(Debug, Subcommand)]
enum What {
    /// Run all benchmarks with their defaults.
    All,
    #[command(flatten)]
    One(Part),
}

#[derive(Debug, Subcommand)]
enum Part {
    /// Drain a Node with many pods, compared with `kubectl drain`.
    Drain(drain::Options),
    /// Run `status`, compared with `kubectl get` of the same objects.
    Status,
    /// Prepare a pull request in a large repository.
    Propose,
    /// Check a pull request with 200 machines and 50 patches, and with ten times as many.
    Check,
    /// Plan the configuration of many machines.
    Configuration,
    /// Compare the imports of 200 and 600 complete configurations.
    Import,
    /// Measure the time and API calls of a removal and a reboot.
    Removal,
    /// Reboot 50 workers, compared with the ideal schedule and a serial kubectl loop.
    Rollout,
    /// Measure the memory of a rolling reboot and of `plan upgrade` beside 1,000 and 10,000 pods.
    Pods,
    /// Measure the idle agent's memory with 500 machines and 50 patches.
    Idle,
    /// Compare the agent's cost with 20 and 200 approved machines, and 50 patches.
    Machines(scale::Options),
    /// Compare the rollouts of 50 and 500 patches to 30 approved machines.
    Patches(scale::Options),
    /// Count the round trips of each command, with 100 ms of latency and 5 and 200 machines.
    Latency(scale::Options),
    /// Back up 100 MB and 1 GB, compared with a pipe through `zstd` and `age`.
    Backup,
    /// Admission reviews, and `override check` against `kubectl auth can-i`.
    Webhook,
}

impl Part {
    fn all() -> Vec<Self> {
        vec![
            Self::Drain(drain::Options::default()),
            Self::Status,
            Self::Propose,
            Self::Check,
            Self::Configuration,
            Self::Import,
            Self::Removal,
            Self::Rollout,
            Self::Pods,
            Self::Idle,
            Self::Machines(scale::Options::default()),
            Self::Patches(scale::Options::default()),
            Self::Latency(scale::Options::default()),
            Self::Backup,
            Self::Webhook,
        ]
    }

    async fn run(&self, size: Size) -> ichor_bed::Result<Vec<table::Row>> {
        match self {
            Self::Drain(options) => drain::run(&size.choose(options.clone(), options.tiny())).await,
            Self::Status => status::run(size).await,
            Self::Propose => propose::run(size).await,
            Self::Configuration => configuration::run(size),
            Self::Check => check::run(size).await,
            Self::Import => import::run(size),
            Self::Removal => removal::run(size).await,
            Self::Rollout => rollout::run(size).await,
            Self::Pods => Box::pin(pods::run(size)).await,
            Self::Idle => removal::idle(size).await,
            Self::Machines(options) => Box::pin(scale::machines::run(options, size)).await,
            Self::Patches(options) => Box::pin(scale::patches::run(options, size)).await,
            Self::Latency(options) => Box::pin(scale::latency::run(options, size)).await,
            Self::Backup => backup::run(size).await,
            Self::Webhook => webhook::run(size).await,
        }
    }
}

/// Uses the Node heartbeats of Kubernetes. Those of the tests would overload a large cluster.
fn use_default_heartbeats(options: &mut BedOptions) {
    options.kubelet.heartbeat = Duration::from_secs(10);
    options.node_monitor_grace = Duration::from_secs(50);
}

async fn create<K>(api: &Api<K>, object: serde_json::Value) -> ichor_bed::Result<()>
where
    K: Clone + std::fmt::Debug + serde::Serialize + serde::de::DeserializeOwned,
{
    let what = format!("failed to create {}", object["metadata"]["name"]);
    let object = serde_json::from_value(object);
    let object = object.map_err(|e| BedError::Refused(format!("{what}: {e}")))?;
    let created = api.create(&PostParams::default(), &object).await;
    created.map(drop).map_err(|e| BedError::api(what, e))
}

#[tokio::main]
async fn main() -> ExitCode {
    tracing_subscriber::fmt()
        .with_env_filter(tracing_subscriber::EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .init();
    let cli = Cli::parse();
    let parts = match cli.what {
        What::All => Part::all(),
        What::One(part) => vec![part],
    };
    let mut code = ExitCode::SUCCESS;
    for part in parts {
        match part.run(cli.size).await {
            Ok(rows) => println!("{}", table::render(&rows)),
            Err(error) => {
                eprintln!("error: benchmark {part:?} failed: {error}");
                code = ExitCode::FAILURE;
            }
        }
    }
    code
}
