//! The clients, caches and in-memory state that all controllers share.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_k8s::DirectReader;
use ichor_lock::LockManager;
use ichor_machine_config::Said;
use ichor_rules::unique;
use ichor_talos::client::ClientOptions;
use ichor_talos::config::TalosConfig;
use ichor_talos::{CallError, TalosClient};
use kube::runtime::reflector::{ObjectRef, Store};
use tokio::sync::{Mutex, mpsc};
use tokio_util::task::TaskTracker;

use super::lease::KubeLease;
use super::seal::KeyError;
use crate::runtime::credentials::Credentials;
use crate::runtime::replica::Replica;
use crate::runtime::seal::{self, Key};
use crate::runtime::timers::Deaths;
use crate::runtime::waiters::Waiters;
use crate::state::States;
use ichor_api::TalosOperation;

/// Shared by the controllers; cheap to clone.
#[derive(Clone)]
pub struct Context(Arc<Inner>);

pub struct Inner {
    replica: Replica,
    /// Uncached reads of that cluster.
    pub reader: DirectReader,
    /// Lock observations of this process.
    pub locks: LockManager,
    pub credentials: Credentials,
    /// Canceled when the leadership term ends. No new work may start after that.
    pub stopping: tokio_util::sync::CancellationToken,
    /// Irreversible Talos calls whose outcome is not recorded yet.
    pub calls: TaskTracker,
    /// Asks the agent to let another replica lead.
    pub step_down: Arc<tokio::sync::Notify>,
    /// The cached machines. Use them for requeues and hints, never for decisions.
    pub machines: std::sync::OnceLock<Store<TalosMachine>>,
    /// The cached TalosClusters, with the same restriction.
    pub clusters: std::sync::OnceLock<Store<TalosCluster>>,
    /// Limits how many configuration passes read their inputs at the same time.
    pub room: tokio::sync::Semaphore,
    /// Encrypts the secret values that are recorded in status.
    pub key: tokio::sync::OnceCell<Key>,
    /// The cached TalosConfigPatches; `None` until they have been listed.
    pub patches: std::sync::RwLock<Option<Arc<Vec<Said>>>>,
    /// Whether the API server dropped the last restore record, because its CRD lacks the field.
    pub outdated_crds: AtomicBool,
    /// Called when a cluster lock is released. The controllers connect it to the rollout.
    pub queue_waker: std::sync::OnceLock<fn(&Context, &str, &str)>,
    wake: mpsc::UnboundedSender<ObjectRef<TalosMachine>>,
    wake_cluster: mpsc::UnboundedSender<ObjectRef<TalosCluster>>,
    wake_operation: mpsc::UnboundedSender<ObjectRef<TalosOperation>>,
    waiters: std::sync::Mutex<Waiters>,
    /// The cached TalosOperations.
    pub operations: std::sync::OnceLock<Store<TalosOperation>>,
    /// This process's container, once its pod has reported it.
    pub container_id: std::sync::OnceLock<String>,
    pub states: States,
    ended: std::sync::Mutex<HashMap<(String, String), String>>,
    teardowns: Mutex<HashMap<String, Duration>>,
    deaths: std::sync::Mutex<Deaths>,
    looks: std::sync::Mutex<HashMap<String, Look>>,
    woken: std::sync::Mutex<HashSet<(String, String)>>,
}

/// The time of a cluster's last reconcile, and the metadata that it saw.
struct Look {
    at: Duration,
    as_what: String,
}

impl std::ops::Deref for Context {
    type Target = Inner;

    fn deref(&self) -> &Inner {
        &self.0
    }
}

impl std::ops::Deref for Inner {
    type Target = Replica;

    fn deref(&self) -> &Replica {
        &self.replica
    }
}

impl Context {
    pub fn new(
        replica: Replica,
        wake: mpsc::UnboundedSender<ObjectRef<TalosMachine>>,
        wake_cluster: mpsc::UnboundedSender<ObjectRef<TalosCluster>>,
        wake_operation: mpsc::UnboundedSender<ObjectRef<TalosOperation>>,
    ) -> Self {
        let Replica {
            client,
            instance,
            settings,
            clock,
            ..
        } = &replica;
        let reader = DirectReader::new(client.clone());
        let locks = LockManager::new(instance.pod_uid.clone(), clock.clone(), settings.lock());
        let deaths = Deaths::new(settings.timer_gap(), settings.dead_after);
        let waiters = Waiters::new(
            settings.retry.max(settings.observe_worker / 2) * 2 + settings.etcd_deadline * 2,
        );
        Self(Arc::new(Inner {
            credentials: Credentials::new(reader.clone(), client.clone(), clock.clone()),

            replica,
            reader,
            locks,
            stopping: tokio_util::sync::CancellationToken::new(),
            calls: TaskTracker::new(),
            step_down: Arc::default(),
            machines: std::sync::OnceLock::new(),
            clusters: std::sync::OnceLock::new(),
            room: tokio::sync::Semaphore::new(16),
            key: tokio::sync::OnceCell::new(),
            patches: std::sync::RwLock::default(),
            outdated_crds: AtomicBool::default(),
            wake,
            wake_cluster,
            wake_operation,
            waiters: std::sync::Mutex::new(waiters),
            operations: std::sync::OnceLock::new(),
            container_id: std::sync::OnceLock::new(),
            queue_waker: std::sync::OnceLock::new(),
            states: States::default(),
            ended: std::sync::Mutex::default(),
            teardowns: Mutex::default(),
            deaths: std::sync::Mutex::new(deaths),
            looks: std::sync::Mutex::default(),
            woken: std::sync::Mutex::default(),
        }))
    }

    pub fn connect(&self, config: &TalosConfig, address: &str) -> Result<TalosClient, CallError> {
        TalosClient::connect_via(
            &self.network,
            config,
            address,
            talos_options(self.settings.etcd_deadline),
        )
    }

    /// Loads the key on first use.
    pub async fn encryption_key(&self) -> Result<&Key, KeyError> {
        let load = || seal::load(&self.client, &self.instance.pod_namespace);
        self.key.get_or_try_init(load).await
    }

    /// Remembers the cluster's last finished removal, whose name on the Lease is then no sign of a forced deletion.
    pub fn note_end(&self, namespace: &str, cluster: &str, uid: &str) {
        locked(&self.ended).insert((namespace.to_owned(), cluster.to_owned()), uid.to_owned());
    }

    /// Whether the last removal that this process finished in `cluster` was of the machine with
    /// `uid`.
    pub fn has_ended(&self, namespace: &str, cluster: &str, uid: &str) -> bool {
        let cluster = (namespace.to_owned(), cluster.to_owned());
        let ended = locked(&self.ended);
        ended.get(&cluster).is_some_and(|last| last == uid)
    }

    /// Records a probe result and returns the time until the machine is dead. See [`Deaths::note`].
    pub fn note_down(
        &self,
        uid: &str,
        node_down: Option<bool>,
        silent: Option<bool>,
    ) -> Option<Duration> {
        let mut deaths = locked(&self.deaths);
        deaths.note(uid, node_down, silent, self.clock.now())
    }

    /// Drops all state of the object with `uid`.
    pub fn forget(&self, uid: &str) {
        locked(&self.deaths).forget(uid);
        self.waiters().forget(uid);
        locked(&self.looks).remove(uid);
        self.states.forget(uid);
    }

    /// How long this process has watched the teardown of the cluster with `uid`.
    pub async fn teardown_lasted(&self, uid: &str) -> Duration {
        let now = self.clock.now();
        let mut teardowns = self.teardowns.lock().await;
        let since = teardowns.entry(uid.to_owned()).or_insert(now);
        now.saturating_sub(*since)
    }

    /// The cached machines of every cluster.
    pub fn watched(&self) -> Vec<Arc<TalosMachine>> {
        self.machines.get().map(Store::state).unwrap_or_default()
    }

    /// The machines of one cluster as last watched.
    pub fn watched_of(&self, namespace: &str, cluster: &str) -> Vec<Arc<TalosMachine>> {
        let mut machines = self.watched();
        machines.retain(|m| {
            m.metadata.namespace.as_deref() == Some(namespace) && m.spec.cluster_ref.name == cluster
        });
        machines
    }

    /// One machine as last watched.
    pub fn watched_machine(&self, namespace: &str, name: &str) -> Option<Arc<TalosMachine>> {
        self.machines
            .get()?
            .get(&ObjectRef::new(name).within(namespace))
    }

    /// One cluster as last watched.
    pub fn watched_cluster(&self, namespace: &str, name: &str) -> Option<Arc<TalosCluster>> {
        self.clusters
            .get()?
            .get(&ObjectRef::new(name).within(namespace))
    }

    /// The cluster as last watched, if it was in `Observe` mode.
    pub fn observed_cluster(&self, namespace: &str, name: &str) -> Option<Arc<TalosCluster>> {
        self.watched_cluster(namespace, name)
            .filter(|cluster| cluster.is_observed())
    }

    /// The cached patches of every cluster.
    pub fn patches(&self) -> Option<Arc<Vec<Said>>> {
        let patches = self.patches.read().unwrap_or_else(PoisonError::into_inner);
        patches.clone()
    }

    /// Requeues the machines of `cluster` immediately.
    pub fn wake_machines(&self, namespace: &str, cluster: &str) {
        self.wake_all(namespace, cluster, |_| true);
    }

    /// Lets the next queued machines of `cluster` start.
    pub fn wake_queue(&self, namespace: &str, cluster: &str) {
        if let Some(wake) = self.queue_waker.get() {
            wake(self, namespace, cluster);
        }
    }

    /// The cached operations of one cluster.
    pub fn watched_operations(&self, namespace: &str, cluster: &str) -> Vec<Arc<TalosOperation>> {
        let mut operations = self.operations.get().map(Store::state).unwrap_or_default();
        operations.retain(|o| {
            o.metadata.namespace.as_deref() == Some(namespace) && o.spec.cluster_ref.name == cluster
        });
        operations
    }

    /// Whether the watches show other user input than `operation` and `cluster` have, such as a
    /// pause, a skip or a cancellation. A poll then ends, and the next pass reads both again.
    pub fn has_new_input(
        &self,
        operation: &TalosOperation,
        cluster: Option<&TalosCluster>,
    ) -> bool {
        let read = &operation.metadata;
        let store = self.operations.get();
        let watched = store.and_then(|store| store.get(&ObjectRef::from_obj(operation)));
        let is_requested = watched.is_some_and(|watched| {
            watched.metadata.annotations != read.annotations
                || watched.metadata.generation > read.generation
                || (watched.is_being_deleted() && !operation.is_being_deleted())
        });
        let namespace = read.namespace.as_deref().unwrap_or_default();
        let watched = self.watched_cluster(namespace, &operation.spec.cluster_ref.name);
        is_requested
            || watched
                .zip(cluster)
                .is_some_and(|(new, old)| new.metadata.generation > old.metadata.generation)
    }

    pub fn waiters(&self) -> std::sync::MutexGuard<'_, Waiters> {
        locked(&self.waiters)
    }

    /// Wakes the work that waits for the lock of `cluster`.
    pub fn wake_waiters(&self, namespace: &str, cluster: &str) {
        for waiter in self.waiters().to_wake(namespace, cluster) {
            if waiter.kind == "TalosOperation" {
                self.operation_state(&waiter.uid).unlocked.notify_one();
                let _ = self
                    .wake_operation
                    .send(ObjectRef::new(&waiter.name).within(namespace));
            } else {
                let _ = self
                    .wake
                    .send(ObjectRef::new(&waiter.name).within(namespace));
            }
        }
    }

    /// Requeues the unfinished operations of `cluster`, except backups.
    pub fn wake_operations(&self, namespace: &str, cluster: &str) {
        for operation in self.watched_operations(namespace, cluster) {
            if !operation.phase().is_over() && operation.spec.etcd_snapshot.is_none() {
                let _ = self
                    .wake_operation
                    .send(ObjectRef::from_obj(operation.as_ref()));
            }
        }
    }

    pub fn wake_all(&self, namespace: &str, cluster: &str, which: impl Fn(&TalosMachine) -> bool) {
        for machine in self.watched() {
            if machine.metadata.namespace.as_deref() == Some(namespace)
                && machine.spec.cluster_ref.name == cluster
                && which(&machine)
            {
                self.wake(&machine);
            }
        }
    }

    /// Requeues `machine` immediately.
    pub fn wake(&self, machine: &TalosMachine) {
        // The receiver is gone after the term ends.
        let _ = self.wake.send(ObjectRef::from_obj(machine));
    }

    /// How long to defer reconciling `cluster`, because its own status writes also trigger the
    /// controller. `None` means reconcile now, and records the time.
    pub fn look_may_wait(&self, cluster: &TalosCluster) -> Option<Duration> {
        let meta = &cluster.metadata;
        let key = (
            meta.namespace.clone().unwrap_or_default(),
            meta.name.clone().unwrap_or_default(),
        );
        let as_what = format!(
            "{:?} {:?} {:?} {:?}",
            meta.generation, meta.annotations, meta.finalizers, meta.deletion_timestamp
        );
        let woken = locked(&self.woken).remove(&key);
        let spacing = woken.then(|| {
            let machines = self.watched_of(&key.0, &key.1);
            // A removal is rare, and some of its steps wait for the cluster controller.
            let size = if machines.iter().any(|m| m.is_being_deleted()) {
                0
            } else {
                machines.iter().filter(|m| m.spec.approved).count()
            };
            wake_spacing(self.settings.observe, size)
        });
        let now = self.clock.now();
        let mut looks = locked(&self.looks);
        let uid = meta.uid.clone().unwrap_or_default();
        let wait = looks
            .get(&uid)
            .filter(|look| look.as_what == as_what)
            .and_then(|look| may_wait(look.at, now, self.settings.observe, spacing));
        if wait.is_some() {
            if woken {
                // Keep the wake-up pending.
                locked(&self.woken).insert(key);
            }
            return wait;
        }
        looks.insert(uid, Look { at: now, as_what });
        None
    }

    /// Like [`Self::wake_cluster`], but without the minimum interval. Use it only if work is waiting.
    pub fn wake_cluster_now(&self, namespace: &str, cluster: &str) {
        let watched = self.watched_cluster(namespace, cluster);
        if let Some(uid) = watched.as_ref().and_then(|c| c.metadata.uid.as_ref()) {
            locked(&self.looks).remove(uid);
        }
        self.wake_cluster(namespace, cluster);
    }

    /// Requeues `cluster`. Requests that follow each other closely share one reconcile.
    pub fn wake_cluster(&self, namespace: &str, cluster: &str) {
        locked(&self.woken).insert((namespace.to_owned(), cluster.to_owned()));
        let _ = self
            .wake_cluster
            .send(ObjectRef::new(cluster).within(namespace));
    }

    /// An older machine of the same cluster with `machine`'s address or node name.
    pub fn older_claimant(&self, machine: &TalosMachine) -> Option<String> {
        let mut others = self.watched();
        others.retain(|other| {
            unique::is_of_one_cluster(other, machine) && unique::older(other, machine)
        });
        unique::clash(others.iter().map(AsRef::as_ref), machine).map(|clash| clash.with)
    }

    /// The Lease that is the lock of `cluster`.
    pub fn lease(&self, namespace: &str, cluster: &str) -> KubeLease {
        KubeLease::new(
            self.client.clone(),
            namespace,
            &names::lease_name(cluster),
            cluster,
        )
    }
}

/// Divides the normal interval to give the minimum time between reconciles of a cluster (5 s of 30
/// s). User changes are not delayed.
const LOOKS_APART: u32 = 6;

/// How many machines add one step to the minimum time between reconciles of their cluster.
const MACHINES_PER_STEP: usize = 32;

/// The minimum time between reconciles of a woken cluster. Each reconcile lists all machines, and a
/// rollout wakes the cluster for each machine, so a constant interval would make the cost quadratic.
fn wake_spacing(observe: Duration, machines: usize) -> Duration {
    let steps = u32::try_from(machines.div_ceil(MACHINES_PER_STEP)).unwrap_or(u32::MAX);
    observe / LOOKS_APART * steps.clamp(1, LOOKS_APART)
}

/// How long to defer reconciling an unchanged cluster; `None` means reconcile now. `spacing` is set
/// if the cluster was woken. A removal takes the lock, changes etcd and releases the lock within
/// seconds, and one reconcile covers all three.
fn may_wait(
    last: Duration,
    now: Duration,
    observe: Duration,
    spacing: Option<Duration>,
) -> Option<Duration> {
    let (due, early) = if let Some(spacing) = spacing {
        (last + spacing, Duration::ZERO)
    } else {
        // A requeue can fire slightly early or late.
        (last + observe, observe / 20)
    };
    (due > now + early).then(|| due.saturating_sub(now))
}

fn locked<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Options for Talos reads that time out after `deadline`.
pub fn talos_options(deadline: Duration) -> ClientOptions {
    ClientOptions {
        connect_timeout: deadline.mul_f64(0.8),
        read_deadline: deadline,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn woken_cluster_is_reconciled_after_a_sixth_of_the_interval() {
        let s = Duration::from_secs;
        let spacing = wake_spacing(s(30), 6);
        let at = |now, woken: bool| may_wait(s(100), s(now), s(30), woken.then_some(spacing));
        assert_eq!(at(101, true), Some(s(4)));
        assert_eq!(at(105, true), None);
        assert_eq!(at(101, false), Some(s(29)));
        // The periodic requeue fires a second early.
        assert_eq!(at(129, false), None);
        assert_eq!(at(130, false), None);
    }

    #[test]
    fn larger_cluster_is_woken_less_often() {
        let spacing = |machines| wake_spacing(Duration::from_secs(30), machines).as_secs();
        assert_eq!([0, 32, 33, 100, 1000].map(spacing), [5, 5, 10, 20, 30]);
    }
}
