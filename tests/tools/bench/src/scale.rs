//! Benchmarks how the agent's cost grows with the number of approved machines and patches.
//!
//! Each size has its own test cluster. The clusters start together and their steady states are
//! measured together. Measured rollouts run one at a time, because they compete for the CPU.
//!
//! `machines` and `patches` run one agent for each cluster, with the Deployment's environment, the webhook, leader election
//! and default durations. `spec.configuration.settle` is 2 seconds in `machines`, and 10 seconds in `patches`.
//!
//! - Each patch sets two sysctls. One targets all machines, every fifth the control planes, and the rest the workers.
//! - A rollout lasts from the first write until every machine runs with the values and every patch is `Ready`. After four
//!   minutes, it is reported as `unfinished`.
//! - A steady state is measured for 60 seconds, the interval between health checks of a worker, after a pause of 15 seconds.
//! - API requests include watches and Lease renewals. Peak memory is that of the phase.
//! - Standard error shows each phase with the agent's process ID, and its most frequent API requests and Talos calls.
//!
//! For a shorter run, pass options such as `--machines 10,50` and `--seconds 10`.

mod admission;
mod cluster;
pub mod latency;
pub mod machines;
mod meter;
pub mod patches;

use std::time::Duration;

use futures::future::try_join_all;
use ichor_bed::error::{BedError, Result};
use rustix::process::{Resource, getrlimit, setrlimit};

use self::cluster::Cluster;
use self::meter::{Meter, Usage};
use crate::Size;
use crate::table::Row;

/// Options of the benchmarks `machines`, `patches` and `latency`.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct Options {
    /// Numbers of approved machines, comma-separated. Three of the machines are control planes.
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u16).range(5..=200))]
    machines: Vec<u16>,
    /// Numbers of patches, comma-separated.
    #[arg(long, value_delimiter = ',', value_parser = clap::value_parser!(u16).range(1..))]
    patches: Vec<u16>,
    /// Seconds for which a steady state is measured. Defaults to the interval between health checks of a worker.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=3600))]
    seconds: Option<u64>,
    /// Seconds after which a rollout is reported as unfinished. Defaults to 240.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=3600))]
    deadline: Option<u64>,
    /// An additional argument for the agent, such as `--agent-arg=--observe=3s`. Can be repeated.
    #[arg(
        long = "agent-arg",
        value_name = "ARGUMENT",
        allow_hyphen_values = true
    )]
    agent_args: Vec<String>,
}

impl Options {
    /// How long a steady state is measured. The default is a multiple of the other periodic intervals.
    fn period(&self, size: Size) -> Duration {
        let full = ichor_agent::Settings::default().observe_worker;
        let default = size.choose(full, Duration::from_secs(1));
        self.seconds.map_or(default, Duration::from_secs)
    }

    fn deadline(&self) -> Duration {
        Duration::from_secs(self.deadline.unwrap_or(240))
    }

    /// Starts one cluster for each combination of sizes. The arguments are the default sizes.
    async fn start(&self, machines: &[u16], patches: &[u16]) -> Result<Vec<Cluster>> {
        // Each machine needs a listener and several connections.
        let mut files = getrlimit(Resource::Nofile);
        files.current = files.maximum;
        setrlimit(Resource::Nofile, files)
            .map_err(|e| BedError::io("failed to raise the limit of open files", e.into()))?;

        let or_default = |given: &[u16], default: &[u16]| {
            if given.is_empty() { default } else { given }.to_vec()
        };
        let mut starts = Vec::new();
        for machines in or_default(&self.machines, machines) {
            for patches in or_default(&self.patches, patches) {
                starts.push(Box::pin(Cluster::start(
                    machines,
                    patches,
                    &self.agent_args,
                )));
            }
        }
        try_join_all(starts).await
    }
}

/// Waits for the reconciles that the last change triggered, and then measures all clusters.
async fn steady_state(clusters: &[Cluster], phase: &str, period: Duration) -> Result<Vec<Usage>> {
    tokio::time::sleep(period / 4).await;
    let meters = clusters.iter().map(|cluster| Meter::start(cluster, phase));
    let meters = meters.collect::<Result<Vec<_>>>()?;
    tokio::time::sleep(period).await;
    meters.into_iter().map(Meter::finish).collect()
}

async fn stop(clusters: Vec<Cluster>) -> Result<()> {
    let stops = clusters.into_iter().map(|c| Box::pin(c.bed.stop()));
    try_join_all(stops).await.map(drop)
}

/// Whether a rollout reached every machine, as a row that misses its goal if it did not.
fn rollout_time(cluster: &Cluster, phase: &str, time: Option<Duration>) -> Row {
    let what = format!("{}, {phase}: time until applied", cluster.name);
    Row::new(what, "s", time.unwrap_or_default().as_secs_f64()).finished(time.is_some())
}
