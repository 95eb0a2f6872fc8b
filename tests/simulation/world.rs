//! One simulated cluster: Talos machines, Kubernetes, the agent's pods, and a record of events.

mod agents;
mod alert;
mod api_servers;
mod applications;
mod bucket;
mod commands;
mod goal;
mod install;
mod invariants;
mod kubernetes;
mod network;
mod partial;
mod person;
mod predictions;
mod safety;
mod saved;
mod spread;
mod states;
mod untidy;
mod virtual_ip;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;

use ichor_agent::Settings;
use ichor_fake_talos::{Call, Node, NodeState, SimCluster, SimOptions};
use serde_json::{Value, json};
use tokio::sync::{broadcast, watch};

pub use self::agents::Resumed;
pub use self::bucket::BucketFault;
pub use self::install::SNAPSHOT;
pub use self::invariants::{Invariant, Violation};
pub use self::kubernetes::workload;
pub use self::partial::Partial;
pub use self::person::{Intervention, choices};
pub use self::safety::component_version;
pub use self::saved::SavedWorld;
pub use self::virtual_ip::VIRTUAL_IP;
use crate::api::resources::{CLUSTER, LEASE, MACHINE, OPERATION, PATCH, Resource};
use crate::api::{Api, Change, Stored, User, merge};
use crate::{clock, journal, seed};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Topology {
    /// One machine.
    Single,
    /// Three control planes that also run the workloads.
    AllPurpose,
    /// Three control planes and three workers.
    Dedicated,
}

impl Topology {
    pub const ALL: [Self; 3] = [Self::Single, Self::AllPurpose, Self::Dedicated];

    pub fn name(self) -> &'static str {
        match self {
            Self::Single => "single",
            Self::AllPurpose => "all-purpose",
            Self::Dedicated => "dedicated",
        }
    }

    /// The machine on which a request or a fault acts, unless it names another.
    pub fn first_target(self) -> &'static str {
        if self.has_workers() {
            "worker-1"
        } else {
            "cp-1"
        }
    }

    pub fn has_workers(self) -> bool {
        self == Self::Dedicated
    }
}

/// The faults that belong to Kubernetes rather than to a Talos machine.
#[derive(Default)]
pub struct Faults {
    /// The boots in which the kubelet has stopped reporting.
    pub hung_boots: BTreeSet<String>,
    pub is_api_down: bool,
    /// The API does not depend on the machines, as in a management cluster.
    pub is_api_elsewhere: bool,
    /// The Talos version on which the pods of DaemonSets are not Ready.
    pub network_fails_on: Option<String>,
    /// A part of the active configuration with which the pods of DaemonSets are not Ready.
    pub network_fails_with: Option<&'static str>,
    /// The Talos version on which Nodes report `DiskPressure`.
    pub pressure_on: Option<&'static str>,
    /// The three faults above affect only workers.
    pub spares_control_planes: bool,
    /// The kubelet rejects the broken pods of DaemonSets, and their controller delays the replacement.
    pub rejects_pods: bool,
    /// Admission refuses the new pods of the Deployment with this name.
    pub refuses_pods_of: Option<&'static str>,
    /// The kubelets create no mirror pods, so only Talos reports on the static pods.
    pub lacks_mirror_pods: bool,
    /// The API servers whose image has this tag respond with an error, although their pods are Ready.
    pub readyz_fails_on: Option<&'static str>,
    /// A firewall keeps the agents from reaching the API servers at the machines' addresses.
    pub blocks_readyz: bool,
    /// The API servers reject the agents' credentials for `/readyz`.
    pub rejects_readyz: bool,
    /// A part of the active configuration with which no pod traffic enters or leaves the machine.
    pub tunnel_fails_with: Option<&'static str>,
    partial: Option<partial::Active>,
    /// Every agent that starts acts as the leader.
    pub skips_election: bool,
    are_agents_stopped: bool,
    is_untidy: bool,
}

/// The Talos methods that change a machine or its etcd.
const CHANGING: [&str; 8] = [
    "EtcdForfeitLeadership",
    "EtcdLeaveCluster",
    "EtcdRemoveMemberByID",
    "Bootstrap",
    "Reset",
    "Reboot",
    "Shutdown",
    "ApplyConfiguration",
];

/// A step of a procedure on one machine, such as `intent-Reboot`.
#[derive(Clone, Debug)]
pub struct Phase {
    pub name: String,
    pub machine: String,
}

pub struct World {
    pub topology: Topology,
    pub api: Api,
    pub sim: SimCluster,
    pub agents: agents::Agents,
    pub bucket: bucket::Bucket,
    pub phases: broadcast::Sender<Phase>,
    this: Weak<Self>,
    settings: Settings,
    faults: Mutex<Faults>,
    has_api: Arc<AtomicBool>,
    safety: Mutex<safety::Monitor>,
    router: Mutex<Option<network::Router>>,
    changing: Mutex<Vec<Call>>,
    /// The number of Talos calls, by machine.
    calls: Mutex<std::collections::HashMap<String, usize>>,
    snapshots: AtomicUsize,
    pulls: AtomicUsize,
    violations: Mutex<Vec<Violation>>,
    writes: Mutex<Vec<Change>>,
}

impl World {
    /// A healthy cluster with the agent's default timeouts.
    pub async fn start(topology: Topology) -> Arc<Self> {
        Self::with(topology, |_, _| {}).await
    }

    /// A healthy cluster. `cp-4` and `worker-4` wait in maintenance mode, without a TalosMachine.
    pub async fn with(
        topology: Topology,
        change: impl FnOnce(&mut SimOptions, &mut Settings),
    ) -> Arc<Self> {
        let world = Self::without_objects(topology, change).await;
        world.install();
        tokio::task::spawn_local(Arc::clone(&world).run());
        let is_healthy = || {
            let machines = world.api.list(MACHINE);
            world.cluster().reason("Healthy") == "AllHealthy"
                && machines
                    .iter()
                    .all(|m| m.is_ready() && !m["status"]["installer"].is_null())
        };
        world.until(5, "the cluster is adopted", is_healthy).await;
        // Work then begins at any point between two of the agent's regular checks.
        tokio::time::sleep(seed::milliseconds(0..=30_000)).await;
        world
    }

    /// The machines and their credentials. Neither Kubernetes nor an agent runs yet.
    pub async fn without_objects(
        topology: Topology,
        change: impl FnOnce(&mut SimOptions, &mut Settings),
    ) -> Arc<Self> {
        let (mut options, mut settings) = (SimOptions::in_memory(), Settings::default());
        options.control_planes = if topology == Topology::Single { 1 } else { 3 };
        options.workers = if topology.has_workers() { 3 } else { 0 };
        options.named = vec![ichor_fake_talos::NamedWorker::new("worker-4", false)];
        // Probing a machine every second would take most of the simulation's time.
        settings.wipe_poll = Duration::from_secs(4);
        change(&mut options, &mut settings);
        let sim = SimCluster::start(options).await.unwrap();
        let world = Arc::new_cyclic(|this| Self {
            this: this.clone(),
            topology,
            api: Api::default(),
            sim,
            agents: agents::Agents::default(),
            bucket: bucket::Bucket::default(),
            writes: Mutex::default(),
            phases: broadcast::Sender::new(256),
            settings,
            faults: Mutex::default(),
            has_api: Arc::default(),
            safety: Mutex::default(),
            router: Mutex::default(),
            changing: Mutex::default(),
            calls: Mutex::default(),
            snapshots: AtomicUsize::default(),
            pulls: AtomicUsize::default(),
            violations: Mutex::default(),
        });
        world.api.settings().latency = Some(|| seed::milliseconds(1..=3));
        world.api.settings().records_requests = false;
        let (writes, calls) = (Arc::downgrade(&world), Arc::downgrade(&world));
        world.api.observe(move |change| {
            let world = writes.upgrade().unwrap();
            let object = change.new.as_ref().or(change.old.as_ref()).unwrap();
            journal::count((change.resource.kind, object.name()));
            if change.resource != LEASE {
                world.writes.lock().unwrap().push(change.clone());
            }
            world.on_write(change);
        });
        let reviews = Arc::downgrade(&world);
        world.api.serve_webhook(move || {
            let world = reviews.upgrade()?;
            world
                .agents
                .webhook(|node| !world.machine(node).now().cut && world.has_tunnel(node))
        });
        world.sim.observe_calls(Box::new(move |call| {
            if let Some(world) = calls.upgrade() {
                journal::count((&call.method, &call.node));
                if CHANGING.contains(&call.method.as_str()) {
                    world.changing.lock().unwrap().push(call.clone());
                }
                *world
                    .calls
                    .lock()
                    .unwrap()
                    .entry(call.node.clone())
                    .or_default() += 1;
                world
                    .snapshots
                    .fetch_add((call.method == "EtcdSnapshot").into(), Ordering::Relaxed);
                world
                    .pulls
                    .fetch_add((call.method == "Pull").into(), Ordering::Relaxed);
                world.on_call(call);
            }
        }));
        world.prepare();
        world
    }

    async fn run(self: Arc<Self>) {
        for machine in self.sim.nodes() {
            tokio::task::spawn_local(Arc::clone(&self).stop_api_with(machine.state()));
        }
        let mut kubelets = kubernetes::Kubelets::default();
        loop {
            let had_api = self.serves_api();
            self.refresh_api();
            if self.serves_api() {
                if !had_api {
                    Self::restart_grace(&mut kubelets);
                }
                self.run_tenants();
                self.run_kubernetes(&mut kubelets);
            }
            self.run_agents();
            self.follow_restarts();
            self.check_state();
            self.check_spread();
            self.evaluate_alert();
            clock::seconds(2).await;
        }
    }

    /// Ends the API as soon as its last server stops. On real machines, that precedes the end of
    /// the Talos API.
    async fn stop_api_with(self: Arc<Self>, mut machine: watch::Receiver<NodeState>) {
        while machine.changed().await.is_ok() {
            if self.serves_api() {
                self.refresh_api();
            }
        }
    }

    /// Creates the TalosMachine of a simulated machine.
    pub fn declare(&self, name: &str, approved: bool) {
        let machine = self.machine(name);
        let spec =
            json!({"role": machine.role, "address": machine.address(), "approved": approved});
        self.create(MACHINE, name, spec);
    }

    /// Creates one of Ichor's objects for the cluster.
    pub fn create(&self, resource: Resource, name: &str, mut spec: Value) -> Stored {
        self.note(format_args!("user creates {} {name} {spec}", resource.kind));
        merge(&mut spec, &json!({"clusterRef": {"name": "demo"}}));
        self.api.create(
            resource,
            "default",
            json!({"metadata": {"name": name}, "spec": spec}),
        )
    }

    /// Creates a TalosConfigPatch. `target` is a role or a machine.
    pub fn create_patch(&self, name: &str, target: &str, patch: &Value) {
        let mut spec = json!({"patch": patch.to_string(), "target": {}});
        match target {
            "worker" | "controlplane" => spec["target"]["role"] = target.into(),
            machine => spec["target"]["machines"] = json!([machine]),
        }
        self.create(PATCH, name, spec);
    }

    /// Merges `spec` into the TalosCluster.
    pub fn edit_cluster(&self, spec: Value) {
        self.note(format_args!("user edits the TalosCluster: {spec}"));
        self.api
            .patch(CLUSTER, &self.cluster(), &json!({"spec": spec}));
    }

    pub fn cluster(&self) -> Stored {
        self.object(CLUSTER, "demo").unwrap()
    }

    pub fn object(&self, resource: Resource, name: &str) -> Option<Stored> {
        self.api.get(
            resource,
            if resource.is_namespaced {
                "default"
            } else {
                ""
            },
            name,
        )
    }

    /// Every stored version of the objects of one kind, oldest first. Leases are not recorded.
    pub fn versions(&self, resource: Resource) -> Vec<Stored> {
        let writes = self.writes.lock().unwrap();
        let selected = writes.iter().filter(|change| change.resource == resource);
        selected.filter_map(|change| change.new.clone()).collect()
    }

    pub fn unfinished_operations(&self) -> Vec<Stored> {
        let mut operations = self.api.list(OPERATION);
        operations.retain(|o| {
            !["Complete", "Failed", "Canceled"]
                .contains(&o["status"]["phase"].as_str().unwrap_or_default())
        });
        operations
    }

    pub fn machine(&self, name: &str) -> &Arc<Node> {
        self.sim.node(name).unwrap()
    }

    /// Every call of a method that changes a machine or its etcd, including dry runs.
    pub fn changing_requests(&self) -> Vec<Call> {
        self.changing.lock().unwrap().clone()
    }

    /// How many Talos calls the machine `name` has received.
    pub fn calls_to(&self, name: &str) -> usize {
        self.calls.lock().unwrap().get(name).copied().unwrap_or(0)
    }

    /// How many images the machines were asked to pull.
    pub fn pulls(&self) -> usize {
        self.pulls.load(Ordering::Relaxed)
    }

    /// How many etcd snapshots the machines were asked for.
    pub fn snapshots(&self) -> usize {
        self.snapshots.load(Ordering::Relaxed)
    }

    pub fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().unwrap()
    }

    pub async fn cut_power(&self, name: &str) {
        self.note(format_args!("{name} loses power"));
        self.agents.crash_on(name);
        self.machine(name).power_off().await;
        self.on_fault(name);
        self.refresh_api();
    }

    pub async fn restore_power(&self, name: &str) {
        self.note(format_args!("{name} has power again"));
        self.machine(name).power_on().await;
    }

    pub fn serves_api(&self) -> bool {
        self.has_api.load(Ordering::Relaxed)
    }

    /// The API needs etcd's quorum and one API server.
    pub fn refresh_api(&self) {
        let is_served = self.sim.etcd_view().unwrap().has_quorum
            && self.sim.nodes().iter().any(|machine| machine.serves_api());
        let is_elsewhere = self.faults().is_api_elsewhere;
        let has_api = !self.faults().is_api_down && (is_served || is_elsewhere);
        if self.has_api.swap(has_api, Ordering::Relaxed) && !has_api {
            self.note("the API is down");
            self.api.close_watches();
        }
    }

    fn client_while(
        &self,
        user: User,
        is_online: impl Fn() -> bool + Send + Sync + 'static,
    ) -> kube::Client {
        let has_api = self.has_api.clone();
        self.api
            .client_of(user, move || has_api.load(Ordering::Relaxed) && is_online())
    }

    /// Adds a line to the record that a failure prints.
    #[allow(clippy::unused_self, reason = "a thread has one world")]
    pub fn note(&self, line: impl std::fmt::Display) {
        journal::note(line);
    }

    #[allow(clippy::unused_self, reason = "a thread has one world")]
    pub fn journal(&self) -> String {
        journal::text()
    }

    pub fn violate(&self, invariant: Invariant, detail: impl Into<String>) {
        let violation = Violation {
            invariant,
            detail: detail.into(),
        };
        let mut violations = self.violations.lock().unwrap();
        if !violations.contains(&violation) {
            self.note(format_args!("VIOLATION: {violation:?}"));
            violations.push(violation);
        }
    }

    pub fn violations(&self) -> Vec<Violation> {
        self.violations.lock().unwrap().clone()
    }

    /// Whether `holds` becomes true within some minutes.
    pub async fn within(&self, minutes: u64, holds: impl Fn() -> bool) -> bool {
        for _ in 0..minutes * 60 {
            if holds() {
                return true;
            }
            clock::seconds(1).await;
        }
        false
    }

    /// Fails unless `holds` becomes true within some minutes.
    pub async fn until(&self, minutes: u64, what: &str, holds: impl Fn() -> bool) {
        let has_held = self.within(minutes, holds).await;
        assert!(has_held, "{}timed out waiting until {what}", self.journal());
    }
}
