//! The in-memory state of a TalosOperation that changes machines.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use ichor_lock::Operation;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use tokio::sync::{Mutex, Notify};

use super::stages::Stages;
use crate::engine::Pool;
use crate::engine::lock::LockState;
use crate::engine::pull::Pull;
use crate::engine::state::{EngineState, Slot};
use crate::engine::steps::Run;
use crate::procedures::{kubernetes, reboot};
use crate::runtime::settings::Settings;
use crate::runtime::table::Table;

pub struct OperationState {
    engine: EngineState,
    /// The lock that the machines of a rollout share.
    pub pool: Slot<Pool>,
    /// The machines that may hold a share of the lock.
    sharers: Slot<BTreeSet<String>>,
    /// Held during a status write, so that the machines do not conflict with each other.
    pub(super) writing: Mutex<()>,
    /// Tells the runner that a machine has taken its slot, so that the next one can be considered.
    pub(super) started: Notify,
    pub(super) stages: Box<dyn Stages>,
    /// By the name of the machine.
    pub targets: Table<TargetState>,
}

/// The state of one machine within the operation.
pub struct TargetState {
    pub engine: EngineState,
    pub(super) reboot: Slot<reboot::State>,
    pub(super) kubernetes: Slot<kubernetes::State>,
    pub(super) pull: Slot<Pull>,
    /// Whether the machine started as a repair, and so has passed no gate.
    pub(super) is_ungated: AtomicBool,
    /// When the machine last passed the gates.
    pub(super) gated_at: Mutex<Option<Time>>,
    /// Whether a health check has failed at the end of a long drain.
    pub(super) has_given_up_drain: AtomicBool,
}

impl OperationState {
    pub fn new(settings: &Settings, stages: impl Stages + 'static) -> Self {
        Self {
            engine: EngineState::new(settings),
            pool: Slot::default(),
            sharers: Slot::default(),
            writing: Mutex::default(),
            started: Notify::new(),
            stages: Box::new(stages),
            targets: Table::new(settings, |settings| TargetState {
                engine: EngineState::new(settings),
                reboot: Arc::new(reboot::State::new(settings).into()),
                kubernetes: Arc::new(kubernetes::State::new(settings).into()),
                pull: Slot::default(),
                is_ungated: AtomicBool::default(),
                gated_at: Mutex::default(),
                has_given_up_drain: AtomicBool::default(),
            }),
        }
    }

    /// The claims of the operation and of its machines on the cluster lock.
    pub fn locks(&self) -> Vec<Slot<LockState>> {
        let targets = self.targets.values();
        let engines = std::iter::once(&self.engine).chain(targets.iter().map(|t| &t.engine));
        engines.map(|engine| engine.lock.clone()).collect()
    }

    /// Opens a rollout, whose machines share its lock.
    pub(super) async fn open(&self, operation: Operation, cluster: &str) -> Run<BTreeSet<String>> {
        let run = Run::open(&self.engine, &self.sharers, operation, cluster).await;
        run.sharing(&self.pool)
    }

    /// Opens one procedure of one machine.
    pub(super) async fn open_target<S: Send + Sync>(
        &self,
        operation: Operation,
        cluster: &str,
        machine: &str,
        procedure: fn(&TargetState) -> &Slot<S>,
    ) -> Run<S> {
        let target = self.targets.get(machine);
        let run = Run::open(&target.engine, procedure(&target), operation, cluster).await;
        run.for_target(machine)
    }
}
