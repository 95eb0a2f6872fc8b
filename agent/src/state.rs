//! What the leader remembers about each object between reconciles. It is lost when leadership ends.
//!
//! Every layer may use this module, and each uses only the fields whose types it owns.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, MutexGuard, PoisonError};

use tokio::sync::{Mutex, Notify, RwLock};

use crate::controllers::Retries;
use crate::engine::intent::IntentLog;
use crate::engine::lock::LockState;
use crate::engine::pull::Pull;
use crate::engine::{Backoff, Pool};
use crate::probe::etcd::EtcdTimers;
use crate::procedures::{configure, join, kubernetes, reboot, remove};
use crate::rollout::configuration::LastMatch;
use crate::rollout::{AppliedManifests, LastNodes};
use crate::runtime::context::Context;
use crate::runtime::settings::Settings;

/// State that a reconcile locks for as long as it runs.
pub type Slot<T> = Arc<Mutex<T>>;

fn slot<T>(value: T) -> Slot<T> {
    Arc::new(Mutex::new(value))
}

/// What the engine remembers about anything that can hold the cluster lock.
pub struct EngineState {
    pub lock: Slot<LockState>,
    pub intents: Slot<IntentLog>,
    pub backoff: Slot<Backoff>,
}

impl EngineState {
    fn new(settings: &Settings) -> Self {
        Self {
            lock: Slot::default(),
            intents: Slot::default(),
            backoff: slot(Backoff::new(settings)),
        }
    }
}

/// The state of a TalosCluster.
pub struct ClusterState {
    pub etcd: Mutex<EtcdTimers>,
    pub nodes: Mutex<LastNodes>,
    /// The machines that this process may have sent a restart, which the cache may not show yet.
    pub restarted: Mutex<HashSet<String>>,
    /// The backup schedule's failures. Whoever uses the cluster's bucket locks this.
    pub backups: Mutex<Retries>,
}

/// The state of a TalosMachine. Its procedures run one at a time, and share the engine's state.
pub struct MachineState {
    pub engine: EngineState,
    pub join: Slot<join::State>,
    pub configuration: Slot<configure::State>,
    pub last_match: LastMatch,
    pub removal: Slot<remove::State>,
}

/// The state of a TalosOperation.
pub struct OperationState {
    pub engine: EngineState,
    /// The lock that the machines of a rollout share.
    pub pool: Slot<Pool>,
    /// The machines that may hold a share of the lock.
    pub sharers: Slot<BTreeSet<String>>,
    /// Held during a status write, so that the machines do not conflict with each other.
    pub writing: Mutex<()>,
    /// Tells the runner that a machine has taken its slot, so that the next one can be considered.
    pub started: Notify,
    /// Tells a runner that is busy with other machines that the cluster lock may be free.
    pub unlocked: Notify,
    /// The machines that have passed a Talos upgrade's preflight. Each is checked again at its turn.
    pub preflighted: Mutex<HashSet<String>>,
    pub manifests: Mutex<Option<AppliedManifests>>,
    pub backup: Mutex<Retries>,
    targets: ByKey<TargetState>,
}

/// The state of one machine within a TalosOperation.
pub struct TargetState {
    pub engine: EngineState,
    pub reboot: Slot<reboot::State>,
    pub kubernetes: Slot<kubernetes::State>,
    pub pull: Slot<Pull>,
    /// Whether the machine started as a repair, and so has passed no gate.
    pub is_ungated: AtomicBool,
}

struct ByKey<T>(std::sync::Mutex<HashMap<String, Arc<T>>>);

impl<T> Default for ByKey<T> {
    fn default() -> Self {
        Self(std::sync::Mutex::default())
    }
}

impl<T> ByKey<T> {
    fn entries(&self) -> MutexGuard<'_, HashMap<String, Arc<T>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn get(&self, key: &str, new: impl FnOnce() -> T) -> Arc<T> {
        let mut entries = self.entries();
        let entry = entries.entry(key.to_owned());
        entry.or_insert_with(|| Arc::new(new())).clone()
    }
}

/// The state of all objects, by UID. An object's state is created on first use.
#[derive(Default)]
pub struct States {
    clusters: ByKey<ClusterState>,
    machines: ByKey<MachineState>,
    operations: ByKey<OperationState>,
    /// By namespace and name, because a change is admitted before its TalosCluster is read.
    barriers: ByKey<RwLock<()>>,
}

impl States {
    pub fn has_machine(&self, uid: &str) -> bool {
        self.machines.entries().contains_key(uid)
    }

    pub fn forget(&self, uid: &str) {
        self.clusters.entries().remove(uid);
        self.machines.entries().remove(uid);
        self.operations.entries().remove(uid);
    }

    /// Forgets one machine of an operation that has ended, and the operation with its last machine.
    pub fn forget_target(&self, operation_uid: &str, machine: &str) {
        self.operations.entries().retain(|uid, operation| {
            uid != operation_uid || {
                let mut targets = operation.targets.entries();
                targets.remove(machine);
                !targets.is_empty()
            }
        });
    }

    /// Every claim on a cluster lock.
    pub fn locks(&self) -> Vec<Slot<LockState>> {
        let mut locks = Vec::new();
        for machine in self.machines.entries().values() {
            locks.push(machine.engine.lock.clone());
        }
        for operation in self.operations.entries().values() {
            locks.push(operation.engine.lock.clone());
            let targets = operation.targets.entries();
            locks.extend(targets.values().map(|target| target.engine.lock.clone()));
        }
        locks
    }
}

impl Context {
    pub fn cluster_state(&self, uid: &str) -> Arc<ClusterState> {
        self.states.clusters.get(uid, || ClusterState {
            etcd: Mutex::new(EtcdTimers::new(&self.settings)),
            nodes: Mutex::default(),
            restarted: Mutex::default(),
            backups: Mutex::default(),
        })
    }

    /// Shared by each admitted change to the cluster's machines. See [`crate::safeguards::mode`].
    pub fn barrier(&self, namespace: &str, cluster: &str) -> Arc<RwLock<()>> {
        let key = format!("{namespace}/{cluster}");
        self.states.barriers.get(&key, RwLock::default)
    }

    pub fn machine_state(&self, uid: &str) -> Arc<MachineState> {
        self.states.machines.get(uid, || MachineState {
            engine: EngineState::new(&self.settings),
            join: slot(join::State::new(&self.settings)),
            configuration: slot(configure::State::new(&self.settings)),
            last_match: LastMatch::default(),
            removal: slot(remove::State::new(&self.settings)),
        })
    }

    pub fn operation_state(&self, uid: &str) -> Arc<OperationState> {
        self.states.operations.get(uid, || OperationState {
            engine: EngineState::new(&self.settings),
            pool: Slot::default(),
            sharers: Slot::default(),
            writing: Mutex::default(),
            started: Notify::new(),
            unlocked: Notify::new(),
            preflighted: Mutex::default(),
            manifests: Mutex::default(),
            backup: Mutex::default(),
            targets: ByKey::default(),
        })
    }

    pub fn target_state(&self, operation_uid: &str, machine: &str) -> Arc<TargetState> {
        let operation = self.operation_state(operation_uid);
        operation.targets.get(machine, || TargetState {
            engine: EngineState::new(&self.settings),
            reboot: slot(reboot::State::new(&self.settings)),
            kubernetes: slot(kubernetes::State::new(&self.settings)),
            pull: Slot::default(),
            is_ungated: AtomicBool::default(),
        })
    }
}
