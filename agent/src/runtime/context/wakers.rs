//! Requeues objects when something that they wait for has changed.

use std::collections::{HashMap, HashSet};
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_k8s::Object;
use kube::ResourceExt as _;
use kube::runtime::reflector::ObjectRef;
use tokio::sync::Notify;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::Context;
use crate::runtime::settings::Settings;
use crate::runtime::table::{Table, Tables, locked};
use crate::runtime::waiters::Waiters;

/// Reconcile triggers other than the controllers' watches.
pub struct Wakes {
    pub machines: UnboundedReceiver<ObjectRef<TalosMachine>>,
    pub clusters: UnboundedReceiver<ObjectRef<TalosCluster>>,
    pub operations: UnboundedReceiver<ObjectRef<TalosOperation>>,
}

/// Takes the namespace and the name of a TalosCluster.
type QueueWaker = Box<dyn Fn(&Context, &str, &str) + Send + Sync>;

/// The senders of [`Wakes`].
pub struct Wakers {
    machines: UnboundedSender<ObjectRef<TalosMachine>>,
    clusters: UnboundedSender<ObjectRef<TalosCluster>>,
    operations: UnboundedSender<ObjectRef<TalosOperation>>,
    /// Called when a cluster lock is released. The machine controller sets it.
    pub queue: OnceLock<QueueWaker>,
    /// Tells an operation whose reconcile is busy with other machines that the lock may be free.
    pub unlocked: Table<Notify>,
    waiters: Mutex<Waiters>,
    looks: Mutex<HashMap<String, Look>>,
    woken: Mutex<HashSet<(String, String)>>,
}

/// The time of a cluster's last reconcile, and the metadata that it saw.
struct Look {
    at: Duration,
    as_what: String,
}

impl Wakers {
    pub(super) fn new(settings: &Settings, tables: &Tables) -> (Self, Wakes) {
        let machines = unbounded_channel();
        let clusters = unbounded_channel();
        let operations = unbounded_channel();
        let waiters = Waiters::new(
            settings.retry.max(settings.observe_worker / 2) * 2 + settings.etcd_deadline * 2,
        );

        let wakers = Self {
            machines: machines.0,
            clusters: clusters.0,
            operations: operations.0,
            queue: OnceLock::new(),
            unlocked: tables.add(settings, |_| Notify::new()),
            waiters: Mutex::new(waiters),
            looks: Mutex::default(),
            woken: Mutex::default(),
        };
        let receivers = Wakes {
            machines: machines.1,
            clusters: clusters.1,
            operations: operations.1,
        };
        (wakers, receivers)
    }

    pub(super) fn forget(&self, uid: &str) {
        locked(&self.waiters).forget(uid);
        locked(&self.looks).remove(uid);
    }
}

impl Context {
    /// Requeues the machines of `cluster` immediately.
    pub fn wake_machines(&self, namespace: &str, cluster: &str) {
        self.wake_all(namespace, cluster, |_| true);
    }

    /// Lets the next queued machines of `cluster` start.
    pub fn wake_queue(&self, namespace: &str, cluster: &str) {
        if let Some(wake) = self.wakers.queue.get() {
            wake(self, namespace, cluster);
        }
    }

    pub fn waiters(&self) -> std::sync::MutexGuard<'_, Waiters> {
        locked(&self.wakers.waiters)
    }

    /// Wakes the work that waits for the lock of `cluster`.
    pub fn wake_waiters(&self, namespace: &str, cluster: &str) {
        for waiter in self.waiters().to_wake(namespace, cluster) {
            if waiter.kind == "TalosOperation" {
                self.wakers.unlocked.get(&waiter.uid).notify_one();
                requeue(&self.wakers.operations, namespace, &waiter.name);
            } else {
                requeue(&self.wakers.machines, namespace, &waiter.name);
            }
        }
    }

    /// Requeues the unfinished operations of `cluster`, except backups.
    pub fn wake_operations(&self, namespace: &str, cluster: &str) {
        for operation in self.watched_operations(namespace, cluster) {
            if !operation.phase().is_over() && operation.spec.etcd_snapshot.is_none() {
                let _ = self
                    .wakers
                    .operations
                    .send(ObjectRef::from_obj(operation.as_ref()));
            }
        }
    }

    pub fn wake_all(&self, namespace: &str, cluster: &str, which: impl Fn(&TalosMachine) -> bool) {
        for machine in self.watched_of(namespace, cluster) {
            if which(&machine) {
                self.wake(&machine);
            }
        }
    }

    /// Requeues `machine` immediately.
    pub fn wake(&self, machine: &TalosMachine) {
        // The receiver is gone after the term ends.
        let _ = self.wakers.machines.send(ObjectRef::from_obj(machine));
    }

    /// How long to defer reconciling `cluster`, because its own status writes also trigger the
    /// controller. `None` means reconcile now, and records the time.
    pub fn look_may_wait(&self, cluster: &TalosCluster) -> Option<Duration> {
        let meta = &cluster.metadata;
        let key = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let as_what = format!(
            "{:?} {:?} {:?} {:?}",
            meta.generation, meta.annotations, meta.finalizers, meta.deletion_timestamp
        );
        let woken = locked(&self.wakers.woken).remove(&key);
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
        let mut looks = locked(&self.wakers.looks);
        let uid = meta.uid.clone().unwrap_or_default();
        let wait = looks
            .get(&uid)
            .filter(|look| look.as_what == as_what)
            .and_then(|look| may_wait(look.at, now, self.settings.observe, spacing));
        if wait.is_some() {
            if woken {
                // Keep the wake-up pending.
                locked(&self.wakers.woken).insert(key);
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
            locked(&self.wakers.looks).remove(uid);
        }
        self.wake_cluster(namespace, cluster);
    }

    /// Requeues `cluster`. Requests that follow each other closely share one reconcile.
    pub fn wake_cluster(&self, namespace: &str, cluster: &str) {
        locked(&self.wakers.woken).insert((namespace.to_owned(), cluster.to_owned()));
        requeue(&self.wakers.clusters, namespace, cluster);
    }
}

fn requeue<K: Object>(controller: &UnboundedSender<ObjectRef<K>>, namespace: &str, name: &str) {
    let _ = controller.send(ObjectRef::new(name).within(namespace));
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
