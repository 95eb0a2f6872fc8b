//! Options and timings of a simulated cluster.

use ichor_test_host::process::Supervisor;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The Talos releases that the simulator distinguishes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TalosVersion {
    /// v1.13: has no boot ID resource.
    V1_13,
    /// v1.14: has a boot ID resource, and exposes service directories as volumes.
    V1_14,
}

impl TalosVersion {
    /// Parses `1.13` or `1.14`.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "1.13" => Some(Self::V1_13),
            "1.14" => Some(Self::V1_14),
            _ => None,
        }
    }

    /// The full tag.
    pub fn tag(self) -> &'static str {
        match self {
            Self::V1_13 => "v1.13.9",
            Self::V1_14 => "v1.14.1",
        }
    }
}

/// Simulated durations. The values on real Talos are in parentheses.
#[derive(Clone, Copy, Debug)]
pub struct Timings {
    /// Each phase of a sequence (seconds).
    pub phase: Duration,
    /// From power-on until the API is available (a minute).
    pub boot: Duration,
    /// From a failed sequence to the reboot that follows it (10 s).
    pub fatal_reboot: Duration,
    /// How long leaving etcd waits for the local member ID (3 min).
    pub member_id_wait: Duration,
    /// The retry interval and total timeout for leaving etcd (10 s, 5 min).
    pub leave_retry: Duration,
    /// See `leave_retry`.
    pub leave_retry_for: Duration,
    /// The interval between etcd health checks, join attempts and promotion attempts (seconds).
    pub etcd_check: Duration,
    /// Replaces `etcd_check` after a check has found a healthy voter (20 s).
    pub etcd_recheck: Duration,
    /// Between a crash of etcd and its next start (5 s).
    pub etcd_restart: Duration,
    /// How long a preempting sequence waits for the previous one to stop (1 min).
    pub takeover: Duration,
    /// From a change of a static pod's arguments until the pod is ready again (90 s).
    pub static_pod_restart: Duration,
}

impl Default for Timings {
    fn default() -> Self {
        Self {
            phase: Duration::from_millis(100),
            boot: Duration::from_millis(300),
            fatal_reboot: Duration::from_millis(500),
            member_id_wait: Duration::from_secs(3),
            leave_retry: Duration::from_millis(500),
            leave_retry_for: Duration::from_mins(1),
            etcd_check: Duration::from_millis(250),
            etcd_recheck: Duration::from_secs(1),
            etcd_restart: Duration::from_secs(1),
            takeover: Duration::from_secs(10),
            static_pod_restart: Duration::from_millis(1500),
        }
    }
}

/// A worker with a custom name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedWorker {
    /// Its host name.
    pub name: String,
    /// Whether it is configured. Otherwise it starts in maintenance mode.
    pub configured: bool,
}

impl NamedWorker {
    /// Creates a worker with this name.
    pub fn new(name: &str, configured: bool) -> Self {
        Self {
            name: name.to_owned(),
            configured,
        }
    }
}

/// How a simulated cluster provides etcd and the network.
#[derive(Clone, Debug)]
pub enum Backend {
    /// Real etcd processes, and TCP on the loopback interface.
    Processes {
        /// Starts and stops the processes.
        supervisor: Arc<Supervisor>,
        /// The etcd program. The Kubernetes programs are in the same directory.
        etcd: PathBuf,
    },
    /// A model of etcd, and in-memory streams. The cluster can run on a paused clock.
    Memory,
}

/// What to simulate.
#[derive(Clone, Debug)]
pub struct SimOptions {
    /// The directory for the machines' disks.
    pub dir: PathBuf,
    /// How etcd and the network are provided.
    pub backend: Backend,
    /// The number of configured control planes, named `cp-1` and up.
    pub control_planes: usize,
    /// How many configured workers, `worker-1` and up.
    pub workers: usize,
    /// Additional workers, which come last in the list of machines.
    pub named: Vec<NamedWorker>,
    /// Adds one control plane in maintenance mode, with the next number.
    pub spare: bool,
    /// Whether etcd is already bootstrapped. Otherwise the control planes wait for a bootstrap.
    pub bootstrapped: bool,
    /// The Talos release of all machines.
    pub version: TalosVersion,
    /// Puts etcd's data on a dedicated partition, which 1.14 supports.
    pub etcd_partition: bool,
    /// The simulated durations.
    pub timings: Timings,
}

impl SimOptions {
    /// Three control planes, one worker, a spare, Talos 1.14.
    pub fn new(
        dir: impl Into<PathBuf>,
        supervisor: Arc<Supervisor>,
        etcd: impl Into<PathBuf>,
    ) -> Self {
        let etcd = etcd.into();
        Self {
            dir: dir.into(),
            backend: Backend::Processes { supervisor, etcd },
            timings: Timings::default(),
            ..Self::in_memory()
        }
    }

    /// The same machines without processes or sockets, and about as slow as real ones.
    pub fn in_memory() -> Self {
        Self {
            dir: PathBuf::from("/nonexistent"),
            backend: Backend::Memory,
            control_planes: 3,
            workers: 1,
            named: Vec::new(),
            spare: true,
            bootstrapped: true,
            version: TalosVersion::V1_14,
            etcd_partition: false,
            timings: Timings {
                phase: Duration::from_secs(2),
                boot: Duration::from_secs(20),
                fatal_reboot: Duration::from_secs(10),
                member_id_wait: Duration::from_mins(3),
                leave_retry: Duration::from_secs(10),
                leave_retry_for: Duration::from_mins(5),
                etcd_check: Duration::from_secs(5),
                etcd_recheck: Duration::from_secs(5),
                etcd_restart: Duration::from_secs(5),
                takeover: Duration::from_mins(1),
                static_pod_restart: Duration::from_secs(24),
            },
        }
    }
}
