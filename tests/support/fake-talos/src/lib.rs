//! Simulated Talos machines over a real etcd.
//!
//! Each machine has its own address in 127.0.0.0/8 and serves the Talos API on port 50000 over mTLS.
//! Each control plane runs a real etcd on ports 2379 and 2380. Leaving etcd, resets, reboots and power
//! failures behave as in Talos, including its pitfalls, but take less time ([`Timings`]).
//!
//! ```no_run
//! # use std::{path::Path, sync::Arc};
//! # use ichor_test_host::process::Supervisor;
//! # async fn example(
//! #     dir: &Path, supervisor: Arc<Supervisor>, etcd: &Path,
//! # ) -> ichor_test_host::Result<()> {
//! use ichor_fake_talos::{SimCluster, SimOptions};
//! let cluster = SimCluster::start(SimOptions::new(dir, supervisor, etcd)).await?;
//! let target = cluster.node("cp-2")?;
//! target.power_off().await;
//! println!("{}", cluster.talosconfig()?);
//! # Ok(()) }
//! ```

mod apid;
mod calls;
mod certs;
mod config;
mod defects;
mod direct;
mod encryption;
mod etcd;
mod etcd_daemon;
mod etcd_model;
mod etcd_service;
mod events;
mod extension_services;
mod files;
pub mod installer;
mod kubelet;
mod kubernetes;
mod network;
mod node;
mod options;
mod parsed;
mod pings;
mod restore;
mod saved;
mod sequence;
mod snapshot;
mod static_pods;
mod trust;
mod virtual_ip;
mod wire;

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use ichor_test_host::error::{BedError, Result};
use ichor_test_host::wait;
use jiff::{SignedDuration, Timestamp};

pub use calls::{Call, Observer};
pub use config::{configuration, configuration_for};
pub use etcd::{EtcdClient, EtcdError, Member, MemberStatus};
pub use etcd_model::EtcdView;
pub use node::{AfterWipe, Fault, Node, NodeState, Role};
pub use options::{Backend, NamedWorker, SimOptions, TalosVersion, Timings};
pub use parsed::documents;
pub use saved::Saved;

use self::calls::CallLog;
use self::certs::TalosCa;
use self::etcd_service::Start;
use self::node::Plan;

/// The port of Talos' API.
pub const TALOS_PORT: u16 = 50000;

/// etcd's error for a request that needs a leader when there is none.
const NO_LEADER: &str = "etcdserver: no leader";

/// The maximum number of machines in a cluster's address range.
const MOST: usize = 240;

/// The state shared by all machines of a cluster.
struct Shared {
    options: SimOptions,
    ca: TalosCa,
    calls: CallLog,
    registry: installer::Registry,
    etcd_upgraded: std::sync::atomic::AtomicBool,
    etcd_downgrading: std::sync::atomic::AtomicBool,
    etcd: EtcdClient,
    /// Replaces TCP in an in-memory cluster.
    switch: Option<wire::Switch>,
    /// The latest API server at each address of an in-memory cluster.
    servers: Mutex<BTreeMap<String, Arc<direct::Server>>>,
    /// The etcd cluster token, which separates the members of different simulated clusters.
    token: String,
    nodes: Vec<Arc<Node>>,
    /// The candidates for the virtual IP, in the order in which they joined its election.
    election: Mutex<Vec<String>>,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

/// A simulated cluster. Dropping it stops all its machines.
#[derive(Debug)]
pub struct SimCluster {
    shared: Arc<Shared>,
    subnet: [u8; 2],
}

impl SimCluster {
    /// Starts all machines concurrently, and waits until they are running and etcd has a leader.
    /// Fails if no addresses are free or etcd does not start.
    pub async fn start(options: SimOptions) -> Result<Self> {
        let control_planes = options.control_planes + usize::from(options.spare);
        let count = control_planes + options.workers + options.named.len();
        if count > MOST {
            return Err(BedError::Refused(format!(
                "cannot simulate {count} machines; the limit is {MOST}"
            )));
        }
        let is_in_memory = matches!(options.backend, Backend::Memory);
        let model = is_in_memory.then(Arc::<etcd_model::Model>::default);
        let subnet = if is_in_memory {
            [0, 1]
        } else {
            free_subnet(count)?
        };
        let address = |index: usize| {
            let last = u8::try_from(index + 1).unwrap_or(u8::MAX);
            Ipv4Addr::new(127, subnet[0], subnet[1], last)
        };
        let initial: Vec<(String, String)> = (0..options.control_planes)
            .map(|index| {
                (
                    format!("cp-{}", index + 1),
                    format!("http://{}:2380", address(index)),
                )
            })
            .collect();
        let plan = |index: usize| {
            let named = index
                .checked_sub(control_planes + options.workers)
                .and_then(|index| options.named.get(index));
            let (name, role) = if let Some(worker) = named {
                (worker.name.clone(), Role::Worker)
            } else if index < control_planes {
                (format!("cp-{}", index + 1), Role::ControlPlane)
            } else {
                (
                    format!("worker-{}", index - control_planes + 1),
                    Role::Worker,
                )
            };
            let configured = match named {
                Some(worker) => worker.configured,
                None => index < options.control_planes || role == Role::Worker,
            };
            Plan {
                dir: options.dir.join(&name),
                name,
                role,
                address: address(index),
                configured,
                start: match (configured, options.bootstrapped) {
                    (true, true) => Start::New(initial.clone()),
                    (true, false) => Start::Await,
                    (false, _) => Start::Join,
                },
                timings: options.timings,
                version: options.version,
                etcd_partition: options.etcd_partition,
                etcd_model: model.clone(),
            }
        };
        let plans: Vec<Plan> = (0..count).map(plan).collect();
        let ca = TalosCa::new()?;
        let shared = Arc::new_cyclic(|shared| Shared {
            ca,
            calls: CallLog::default(),
            registry: installer::Registry::default(),
            etcd_upgraded: false.into(),
            etcd_downgrading: false.into(),
            etcd: model.map_or_else(EtcdClient::new, EtcdClient::of_model),
            switch: is_in_memory.then(wire::Switch::default),
            servers: Mutex::default(),
            election: Mutex::default(),
            token: node::uuid(),
            nodes: plans
                .into_iter()
                .map(|plan| Node::new(shared, plan))
                .collect(),
            options,
        });
        let cluster = Self { shared, subnet };
        for node in cluster.nodes() {
            // Discard any data from an earlier simulation.
            node.etcd.wipe();
            node.power_on().await;
        }
        if cluster.shared.options.bootstrapped {
            cluster
                .until_settled(Duration::from_mins(1) + cluster.shared.options.timings.boot)
                .await?;
        }
        Ok(cluster)
    }

    /// Waits until every powered machine is in maintenance mode or running, and every running
    /// control plane is an etcd voter.
    pub async fn until_settled(&self, limit: Duration) -> Result<()> {
        for node in self.nodes() {
            wait::until(limit, &format!("{} to be up", node.name), async || {
                let state = node.now();
                if !state.powered || state.stage == ichor_talos::Stage::Maintenance {
                    return Ok(());
                }
                node.joined().await
            })
            .await?;
        }
        Ok(())
    }

    /// All machines: control planes, the spare, workers.
    pub fn nodes(&self) -> &[Arc<Node>] {
        &self.shared.nodes
    }

    /// The machine of this name (`cp-1`, `worker-1`, …).
    pub fn node(&self, name: &str) -> Result<&Arc<Node>> {
        self.nodes()
            .iter()
            .find(|node| node.name == name)
            .or_else(|| {
                self.nodes().iter().find(|node| {
                    node.host_name() == name || node.renames().iter().any(|old| old == name)
                })
            })
            .ok_or_else(|| {
                let known: Vec<&str> = self.nodes().iter().map(|node| node.name.as_str()).collect();
                BedError::Unknown {
                    kind: "node",
                    name: name.to_owned(),
                    known: known.join(", "),
                }
            })
    }

    /// The configuration with which the cluster's machines of `role` started.
    pub fn configuration(&self, role: Role) -> String {
        configuration_for(role, self.shared.options.version)
    }

    /// An unused address in this cluster's range.
    pub fn spare_address(&self) -> Ipv4Addr {
        Ipv4Addr::new(127, self.subnet[0], self.subnet[1], 250)
    }

    /// A talosconfig for administrators (`os:admin`), valid for a year.
    pub fn talosconfig(&self) -> Result<String> {
        self.talosconfig_for(
            "os:admin",
            ichor_clock::now() + SignedDuration::from_hours(24 * 365),
        )
    }

    /// A talosconfig with the given role and certificate expiry.
    pub fn talosconfig_for(&self, role: &str, until: Timestamp) -> Result<String> {
        let endpoints: Vec<String> = self
            .nodes()
            .iter()
            .filter(|node| node.is_control_plane())
            .map(|node| node.address().to_string())
            .collect();
        self.shared
            .ca
            .talosconfig(ichor_test_host::secrets::MARK, role, &endpoints, until)
    }

    /// A valid talosconfig for a different cluster with the same addresses.
    pub fn foreign_talosconfig(&self) -> Result<String> {
        let endpoints: Vec<String> = self
            .nodes()
            .iter()
            .map(|node| node.address().to_string())
            .collect();
        TalosCa::new()?.talosconfig(
            "foreign",
            "os:admin",
            &endpoints,
            ichor_clock::now() + SignedDuration::from_hours(24),
        )
    }

    /// Passes each later call to `observer` instead of logging it.
    pub fn observe_calls(&self, observer: Observer) {
        let _ = self.shared.calls.observer.set(observer);
    }

    /// Connects to the Talos API at `host` in an in-memory cluster.
    pub fn dial(&self, host: &str) -> std::io::Result<tokio::io::DuplexStream> {
        let switch = self.shared.switch.as_ref();
        switch.ok_or(std::io::ErrorKind::Unsupported)?.dial(host)
    }

    /// The state of etcd in an in-memory cluster.
    pub fn etcd_view(&self) -> Option<EtcdView> {
        self.shared.etcd.model().map(etcd_model::Model::view)
    }

    /// Every call that reached a machine, in the order of arrival.
    pub fn calls(&self) -> Vec<Call> {
        self.shared.calls.all()
    }

    /// Lists etcd's members directly, through any member that has a leader.
    pub async fn etcd_members(&self) -> Result<Vec<Member>> {
        let urls = self.shared.reachable_etcds(None);
        let asked = urls
            .iter()
            .map(|(_, url)| self.shared.etcd.members(url, true).boxed());
        first_ok(asked).await.map_err(|error| {
            BedError::Refused(format!("no reachable etcd member has a leader: {error}"))
        })
    }

    /// The status of each reachable etcd member, by node name.
    pub async fn etcd_statuses(&self) -> Vec<(String, MemberStatus)> {
        let asked = self
            .shared
            .reachable_etcds(None)
            .into_iter()
            .map(|(name, url)| async move {
                let status = self.shared.etcd.status(&url).await.ok()?;
                Some((name, status))
            });
        futures::future::join_all(asked)
            .await
            .into_iter()
            .flatten()
            .collect()
    }

    /// The client URLs of all etcd members, including the spare. The list never changes.
    pub fn etcd_client_urls(&self) -> Vec<String> {
        self.nodes()
            .iter()
            .filter(|node| node.role == Role::ControlPlane)
            .map(|node| node.client_url())
            .collect()
    }
}

impl Drop for SimCluster {
    fn drop(&mut self) {
        for node in &self.shared.nodes {
            lock(&node.inner).life.cancel();
            node.etcd.abandon();
        }
    }
}

impl Shared {
    /// The node names and URLs of the etcd members reachable from `from`, or from outside.
    fn reachable_etcds(&self, from: Option<&Node>) -> Vec<(String, String)> {
        let alone = from.is_some_and(Node::is_cut);
        self.nodes
            .iter()
            .filter(|node| node.role == Role::ControlPlane && node.etcd.is_reachable())
            .filter(|node| !alone || from.is_some_and(|from| from.name == node.name))
            .map(|node| (node.name.clone(), node.client_url()))
            .collect()
    }

    /// Finds a reachable voter that has a leader, preferably neither `from` nor the member `but`.
    async fn etcd_with_leader(&self, from: &Node, but: Option<u64>) -> Result<String, EtcdError> {
        let asked = self
            .reachable_etcds(Some(from))
            .into_iter()
            .map(|(name, url)| async move {
                let status = self.etcd.status(&url).await.ok()?;
                let good = !status.learner && status.leader != 0;
                good.then_some((name == from.name || Some(status.member_id) == but, url))
            });
        let mut pending: FuturesUnordered<_> = asked.collect();
        let mut found = Vec::new();
        while found.is_empty()
            && let Some(answer) = pending.next().await
        {
            found.extend(answer);
        }
        // Talos' client uses only connected endpoints, so a member that never responds delays nothing.
        let rest = pending.take_until(tokio::time::sleep(Duration::from_millis(300)));
        found.extend(rest.collect::<Vec<_>>().await.into_iter().flatten());
        found.sort();
        found
            .into_iter()
            .next()
            .map(|(_, url)| url)
            .ok_or_else(|| EtcdError::Refused(NO_LEADER.to_owned()))
    }
}

/// Runs the requests concurrently. Returns the first success, or else the last failure.
async fn first_ok<T, E: From<EtcdError>>(
    asked: impl IntoIterator<Item = futures::future::BoxFuture<'_, Result<T, E>>>,
) -> Result<T, E> {
    let asked: Vec<_> = asked.into_iter().collect();
    if asked.is_empty() {
        return Err(EtcdError::Silent("no etcd member is running".to_owned()).into());
    }
    futures::future::select_ok(asked)
        .await
        .map(|(value, _)| value)
}

/// The two middle bytes of a range in 127.0.0.0/8 whose first `count` addresses are free.
fn free_subnet(count: usize) -> Result<[u8; 2]> {
    for _ in 0..200 {
        let subnet = [fastrand::u8(1..=254), fastrand::u8(..)];
        let free = (0..count).all(|index| {
            let last = u8::try_from(index + 1).unwrap_or(u8::MAX);
            wire::free(
                Ipv4Addr::new(127, subnet[0], subnet[1], last),
                &[TALOS_PORT, 2379, 2380],
            )
        });
        if free {
            return Ok(subnet);
        }
    }
    Err(BedError::Refused(
        "no free address range in 127.0.0.0/8. Check that the loopback interface is up with a /8 prefix".to_owned(),
    ))
}

/// Locks a mutex and ignores poisoning, because the panic has already failed the test.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
