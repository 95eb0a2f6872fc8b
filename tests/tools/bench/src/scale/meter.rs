//! Measures what the agent uses during one phase of a benchmark.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Instant;

use ichor_bed::error::Result;

use super::cluster::Cluster;
use crate::process::Process;
use crate::table::Row;

/// How many kinds of requests and calls are logged.
const MOST_FREQUENT: usize = 10;

/// A measurement in progress.
pub struct Meter<'a> {
    cluster: &'a Cluster,
    phase: &'a str,
    started: Instant,
    cpu_seconds: f64,
    simulator_cpu_seconds: f64,
    requests: u64,
}

/// What the agent used during a phase.
pub struct Usage {
    /// The cluster's size and the phase.
    pub what: String,
    pub cpu_seconds: f64,
    pub cores: f64,
    pub resident_mib: f64,
    pub peak_mib: f64,
    pub requests: f64,
    calls: f64,
}

impl<'a> Meter<'a> {
    pub fn start(cluster: &'a Cluster, phase: &'a str) -> Result<Self> {
        cluster.log(format_args!(
            "{phase}: started, agent PID {}",
            cluster.agent.pid
        ));
        cluster.agent.reset_peak()?;
        cluster.take_calls();
        // Only the agent uses the proxy.
        let log = cluster.bed.proxy().log();
        log.clear();
        Ok(Self {
            cluster,
            phase,
            started: Instant::now(),
            cpu_seconds: cluster.agent.cpu_seconds()?,
            simulator_cpu_seconds: Process::current().cpu_seconds()?,
            requests: log.total(),
        })
    }

    /// Ends the measurement and logs its results.
    pub fn finish(self) -> Result<Usage> {
        let Self { cluster, phase, .. } = self;
        let seconds = self.started.elapsed().as_secs_f64();
        let cpu_seconds = cluster.agent.cpu_seconds()? - self.cpu_seconds;
        let simulator = Process::current().cpu_seconds()? - self.simulator_cpu_seconds;
        let (log, calls) = (cluster.bed.proxy().log(), cluster.take_calls());
        let usage = Usage {
            what: format!("{}, {phase}", cluster.name),
            cpu_seconds,
            cores: cpu_seconds / seconds,
            resident_mib: cluster.agent.resident_mib()?,
            peak_mib: cluster.agent.peak_mib()?,
            requests: figure(log.total() - self.requests),
            calls: figure(calls.values().sum()),
        };
        let mut requests = BTreeMap::new();
        for kind in log.counts() {
            let name = format!("{} {}", kind.verb, kind.resource);
            *requests.entry(name).or_default() += kind.count;
        }
        cluster.log(format_args!(
            "{phase}: ended after {seconds:.1} s: {cpu_seconds:.2} CPU seconds, {:.4} cores \
             (simulators {:.2}), {:.1} MiB resident, {:.1} MiB at the peak",
            usage.cores,
            simulator / seconds,
            usage.resident_mib,
            usage.peak_mib,
        ));
        for (what, total, counts) in [
            ("API requests", usage.requests, requests),
            ("Talos calls", usage.calls, calls),
        ] {
            cluster.log(format_args!(
                "{phase}: {total} {what}: {}",
                most_frequent(counts)
            ));
        }
        Ok(usage)
    }
}

impl Usage {
    /// The results, without goals.
    pub fn rows(&self) -> [Row; 5] {
        [
            ("CPU", "cores", self.cores),
            ("resident memory", "MiB", self.resident_mib),
            ("peak memory", "MiB", self.peak_mib),
            ("API requests", "calls", self.requests),
            ("Talos calls", "calls", self.calls),
        ]
        .map(|(name, unit, value)| Row::new(format!("{}: {name}", self.what), unit, value))
    }
}

/// Converts a count for a row.
pub fn figure(count: u64) -> f64 {
    f64::from(u32::try_from(count).unwrap_or(u32::MAX))
}

fn most_frequent(counts: BTreeMap<String, u64>) -> String {
    let mut counts = Vec::from_iter(counts);
    counts.sort_by_key(|(_, count)| Reverse(*count));
    let counts = counts.iter().take(MOST_FREQUENT);
    let counts: Vec<_> = counts
        .map(|(name, count)| format!("{count} {name}"))
        .collect();
    counts.join(", ")
}
