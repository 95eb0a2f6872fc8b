//! The clients, caches and in-memory state that all controllers share.

use std::collections::{HashMap, HashSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason, READY};
use ichor_api::machine::ConfigurationEntry;
use ichor_api::{ConditionStatus, TalosCluster, TalosConfigPatch, TalosMachine, names};
use ichor_lock::LockManager;
use ichor_lock::clock::Clock;
use ichor_machine_config::patch_text::PatchError;
use ichor_machine_config::{Said, secrets};
use ichor_rules::{DirectReader, unique};
use kube::Client;
use kube::runtime::reflector::{ObjectRef, Store};
use tokio::sync::{Mutex, mpsc};
use tokio_util::task::TaskTracker;

use crate::cluster::etcd::EtcdWatches;
use crate::engine::memory::Memory;
use crate::procedures::remove;
use crate::runtime::credentials::Credentials;
use crate::runtime::instance::Instance;
use crate::runtime::metrics::Metrics;
use crate::runtime::seal::{self, Key};
use crate::runtime::settings::Settings;
use crate::runtime::timers::Deaths;

/// Shared by the controllers; cheap to clone.
#[derive(Clone)]
pub struct Context(Arc<Inner>);

/// What [`Context`] derefs to.
pub struct Inner {
    /// The cluster that the agent runs in. Writes are never retried: see `ichor_rules::connect`.
    pub client: Client,
    /// Direct reads of the same.
    pub reader: DirectReader,
    /// Which agent this is.
    pub instance: Instance,
    /// How long it waits for what.
    pub settings: Settings,
    /// Monotonic, counts suspended time.
    pub clock: Arc<dyn Clock>,
    /// Lock observations of this process.
    pub locks: LockManager,
    /// Talos and Kubernetes credentials.
    pub credentials: Credentials,
    /// How long voters have been unhealthy.
    pub etcd: EtcdWatches,
    /// Counters and gauges.
    pub metrics: Arc<Metrics>,
    /// Set when no new work may begin: this term of leadership ends.
    pub stopping: tokio_util::sync::CancellationToken,
    /// Calls to Talos that cannot be taken back and whose outcome is not written yet.
    pub calls: TaskTracker,
    /// Asks the agent to let another replica lead.
    pub step_down: Arc<tokio::sync::Notify>,
    /// The machines as last watched: for waking and for hints, never for a decision.
    pub machines: std::sync::OnceLock<Store<TalosMachine>>,
    /// So many at once read all machines of a cluster before one is given a configuration.
    pub room: tokio::sync::Semaphore,
    /// Seals what patches set that stand in Secrets.
    pub key: tokio::sync::OnceCell<Key>,
    /// The same of TalosConfigPatches; none before they were listed.
    pub patches: std::sync::RwLock<Option<Arc<Vec<Said>>>>,
    /// Whether the API server dropped the last restore record, because its CRD lacks the field.
    pub outdated_crds: AtomicBool,
    wake: mpsc::UnboundedSender<ObjectRef<TalosMachine>>,
    wake_cluster: mpsc::UnboundedSender<ObjectRef<TalosCluster>>,
    memories: Mutex<HashMap<String, Arc<Mutex<Memory>>>>,
    ended: std::sync::Mutex<HashMap<(String, String), String>>,
    teardowns: Mutex<HashMap<String, Duration>>,
    deaths: std::sync::Mutex<Deaths>,
    looks: std::sync::Mutex<HashMap<String, Look>>,
    woken: std::sync::Mutex<HashSet<(String, String)>>,
}

/// When a cluster was last looked at, and as what.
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

impl Context {
    /// Everything for `instance`, over `client`.
    pub fn new(
        client: Client,
        instance: Instance,
        settings: Settings,
        clock: Arc<dyn Clock>,
        metrics: Arc<Metrics>,
        wake: mpsc::UnboundedSender<ObjectRef<TalosMachine>>,
        wake_cluster: mpsc::UnboundedSender<ObjectRef<TalosCluster>>,
    ) -> Self {
        let reader = DirectReader::new(client.clone());
        let locks = LockManager::new(instance.pod_uid.clone(), clock.clone(), settings.lock());
        let gap = watch_gap(&settings);
        let deaths = Deaths::new(gap, settings.dead_after);
        Self(Arc::new(Inner {
            credentials: Credentials::new(reader.clone(), client.clone(), clock.clone()),
            etcd: EtcdWatches::new(gap, settings.quorum_lost_after),
            client,
            reader,
            instance,
            settings,
            clock,
            locks,
            metrics,
            stopping: tokio_util::sync::CancellationToken::new(),
            calls: TaskTracker::new(),
            step_down: Arc::default(),
            machines: std::sync::OnceLock::new(),
            room: tokio::sync::Semaphore::new(16),
            key: tokio::sync::OnceCell::new(),
            patches: std::sync::RwLock::default(),
            outdated_crds: AtomicBool::default(),
            wake,
            wake_cluster,
            memories: Mutex::default(),
            ended: std::sync::Mutex::default(),
            teardowns: Mutex::default(),
            deaths: std::sync::Mutex::new(deaths),
            looks: std::sync::Mutex::default(),
            woken: std::sync::Mutex::default(),
        }))
    }

    /// What this process remembers of the operation that the object with `uid` asks for.
    pub async fn memory(&self, uid: &str) -> Arc<Mutex<Memory>> {
        self.memories
            .lock()
            .await
            .entry(uid.to_owned())
            .or_insert_with(|| Arc::new(Mutex::new(Memory::new(watch_gap(&self.settings)))))
            .clone()
    }

    /// Notes that the removal `key` has come to its end: a Lease that names it still tells of
    /// nothing that was left behind. The last of each cluster is enough; its Lease names one.
    pub fn note_end(&self, key: &remove::Key) {
        let cluster = (key.namespace.clone(), key.cluster.clone());
        let mut ended = self.ended.lock().unwrap_or_else(PoisonError::into_inner);
        ended.insert(cluster, key.uid.clone());
    }

    /// Whether this process brought the removal of the machine with `uid` to its end, as the
    /// last one of `cluster`.
    pub fn has_ended(&self, namespace: &str, cluster: &str, uid: &str) -> bool {
        let cluster = (namespace.to_owned(), cluster.to_owned());
        let ended = self.ended.lock().unwrap_or_else(PoisonError::into_inner);
        ended.get(&cluster).is_some_and(|last| last == uid)
    }

    /// Notes what a look told of a machine, and answers when it counts as dead: see [`Deaths::note`].
    pub fn note_down(
        &self,
        uid: &str,
        node_down: Option<bool>,
        silent: Option<bool>,
    ) -> Option<Duration> {
        let mut deaths = self.deaths.lock().unwrap_or_else(PoisonError::into_inner);
        deaths.note(uid, node_down, silent, self.clock.now())
    }

    /// Forgets it.
    pub async fn forget(&self, uid: &str) {
        if let Ok(mut deaths) = self.deaths.lock() {
            deaths.forget(uid);
        }
        self.memories.lock().await.remove(uid);
    }

    /// Every operation that this process remembers.
    pub async fn memories(&self) -> Vec<Arc<Mutex<Memory>>> {
        self.memories.lock().await.values().cloned().collect()
    }

    /// What this process remembers, if it does, of the operation that the object with `uid` asks for.
    pub async fn remembered(&self, uid: &str) -> Option<Arc<Mutex<Memory>>> {
        self.memories.lock().await.get(uid).cloned()
    }

    /// How long this process has watched the teardown of the cluster with `uid`.
    pub async fn teardown_lasted(&self, uid: &str) -> Duration {
        let now = self.clock.now();
        let mut teardowns = self.teardowns.lock().await;
        let since = teardowns.entry(uid.to_owned()).or_insert(now);
        now.saturating_sub(*since)
    }

    /// The machines of every cluster as last watched.
    pub fn watched(&self) -> Vec<Arc<TalosMachine>> {
        self.machines.get().map(Store::state).unwrap_or_default()
    }

    /// The patches of every cluster as last watched.
    pub fn patches(&self) -> Option<Arc<Vec<Said>>> {
        let patches = self.patches.read().unwrap_or_else(PoisonError::into_inner);
        patches.clone()
    }

    /// What `patches` set, read from their Secrets where they stand in some.
    pub async fn said(&self, patches: Vec<TalosConfigPatch>) -> Vec<Said> {
        let each = patches.into_iter().map(async |patch| {
            let Some(source) = &patch.spec.patch_from else {
                return Said::by(patch);
            };
            let namespace = patch.metadata.namespace.as_deref().unwrap_or_default();
            let from = &source.secret_key_ref;
            let text = self.credentials.patch(namespace, &from.name, &from.key);
            let entries = match (text.await, seal::key(self).await) {
                (Ok(text), Ok(key)) => secrets(&text, key),
                (Err(error), _) => Err(PatchError::Secret(error.to_string())),
                (_, Err(why)) => Err(PatchError::Secret(why)),
            };
            Said { patch, entries }
        });
        futures::future::join_all(each).await
    }

    /// Has the removals and joins of `cluster` looked at again now.
    pub fn wake_removals(&self, namespace: &str, cluster: &str) {
        self.wake_all(namespace, cluster, |machine| {
            machine.is_being_deleted() || crate::procedures::join::is_under_way(machine)
        });
    }

    /// Has the machines of `cluster` looked at again now.
    pub fn wake_machines(&self, namespace: &str, cluster: &str) {
        self.wake_all(namespace, cluster, |_| true);
    }

    /// Has those of `cluster` looked at that may be given a configuration next: who has waited longest.
    pub fn wake_waiting(&self, namespace: &str, cluster: &str) {
        let told = |machine: &TalosMachine, type_| machine.condition(type_).cloned();
        let mut waits = Vec::new();
        for machine in self.watched() {
            let is_of = machine.metadata.namespace.as_deref() == Some(namespace)
                && machine.spec.cluster_ref.name == cluster;
            let is_ready = told(&machine, READY).is_some_and(|c| c.status == ConditionStatus::True);
            let waiting = told(&machine, CONFIG_APPLIED)
                .filter(|c| c.reason == ConfigurationReason::Waiting.as_str());
            if let Some(told) = waiting.filter(|_| is_of && is_ready) {
                let status = machine.status.iter();
                let mut given = status.flat_map(|status| &status.configuration);
                let begins = !given.any(ConfigurationEntry::is_open);
                waits.push((begins, told.last_transition_time.0, machine));
            }
        }
        // What a machine tries is to be kept in time.
        waits.sort_by_key(|(begins, since, _)| (*begins, *since));
        // Most wait for the same. Whom this does not reach comes with its next look.
        let first = waits.iter().take(50);
        let first =
            first.filter(|(.., machine)| crate::procedures::configure::may_begin(self, machine));
        for (.., machine) in first.take(2) {
            self.wake(machine);
        }
    }

    fn wake_all(&self, namespace: &str, cluster: &str, which: impl Fn(&TalosMachine) -> bool) {
        for machine in self.watched() {
            if machine.metadata.namespace.as_deref() == Some(namespace)
                && machine.spec.cluster_ref.name == cluster
                && which(&machine)
            {
                self.wake(&machine);
            }
        }
    }

    /// Has `machine` looked at again now.
    pub fn wake(&self, machine: &TalosMachine) {
        // Nobody listens any more when the term has ended.
        let _ = self.wake.send(ObjectRef::from_obj(machine));
    }

    /// How long a look at `cluster` may still wait: its own status write wakes the
    /// controller too, and is no reason to look again. `None`: look now, which this notes.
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
        let woken = self.woken.lock().is_ok_and(|mut woken| woken.remove(&key));
        let now = self.clock.now();
        let Ok(mut looks) = self.looks.lock() else {
            return None;
        };
        let uid = meta.uid.clone().unwrap_or_default();
        let wait = looks
            .get(&uid)
            .filter(|look| look.as_what == as_what)
            .and_then(|look| may_wait(look.at, now, self.settings.observe, woken));
        if wait.is_some() {
            if woken && let Ok(mut woken) = self.woken.lock() {
                // What woke it is still to be looked at.
                woken.insert(key);
            }
            return wait;
        }
        looks.insert(uid, Look { at: now, as_what });
        None
    }

    /// Has `cluster` looked at now.
    pub fn wake_cluster(&self, namespace: &str, cluster: &str) {
        if let Ok(mut woken) = self.woken.lock() {
            woken.insert((namespace.to_owned(), cluster.to_owned()));
        }
        let _ = self
            .wake_cluster
            .send(ObjectRef::new(cluster).within(namespace));
    }

    /// Has the removals beside `machine` looked at again now.
    pub fn wake_siblings(&self, machine: &TalosMachine) {
        let namespace = machine.metadata.namespace.as_deref().unwrap_or_default();
        self.wake_removals(namespace, &machine.spec.cluster_ref.name);
        self.wake_cluster(namespace, &machine.spec.cluster_ref.name);
    }

    /// An older machine of the same cluster with `machine`'s address or node name.
    pub fn older_claimant(&self, machine: &TalosMachine) -> Option<String> {
        let mut others = self.watched();
        others.retain(|other| {
            unique::is_of_one_cluster(other, machine) && unique::older(other, machine)
        });
        others
            .iter()
            .find_map(|other| unique::clash(std::slice::from_ref(other.as_ref()), machine))
            .map(|clash| clash.with)
    }

    /// The Lease that is the lock of `cluster`.
    pub fn lease(&self, namespace: &str, cluster: &str) -> crate::runtime::lease::KubeLease {
        crate::runtime::lease::KubeLease::new(
            self.client.clone(),
            namespace,
            &names::lease_name(cluster),
            cluster,
        )
    }
}

/// Two looks at one cluster are at least this part of the ordinary interval apart (5 s of
/// 30 s), unless a person changed the object.
const LOOKS_APART: u32 = 6;

/// How long, at `now`, a look at a cluster may wait that was last looked at as the same
/// object; `None`: look now. A removal takes the lock, changes etcd and gives the lock
/// back within seconds: one look tells of all that.
fn may_wait(last: Duration, now: Duration, observe: Duration, woken: bool) -> Option<Duration> {
    let (due, early) = if woken {
        (last + observe / LOOKS_APART, Duration::ZERO)
    } else {
        // A requeue comes a little early or late.
        (last + observe, observe / 20)
    };
    (due > now + early).then(|| due.saturating_sub(now))
}

/// Looks at one thing that are further apart than this do not make one wait: something
/// stood in the way of looking.
fn watch_gap(settings: &Settings) -> Duration {
    // A look at a silent machine takes as long as several answers are waited for.
    let looks = settings.observe.max(settings.retry);
    (looks + settings.etcd_deadline) * 4
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_that_was_woken_is_looked_at_again_after_a_sixth_of_the_interval() {
        let s = Duration::from_secs;
        let at = |now, woken| may_wait(s(100), s(now), s(30), woken);
        assert_eq!(at(101, true), Some(s(4)));
        assert_eq!(at(105, true), None);
        assert_eq!(at(101, false), Some(s(29)));
        // The requeue of the ordinary look, a second early.
        assert_eq!(at(129, false), None);
        assert_eq!(at(130, false), None);
    }
}
