//! The state that the engine needs between reconciles. The controllers own it.

use std::sync::Arc;

use tokio::sync::Mutex;

use super::backoff::Backoff;
use super::intent::IntentLog;
use super::lock::LockState;
use crate::runtime::settings::Settings;
use crate::runtime::table::Table;

/// State that a reconcile locks for as long as it runs.
pub type Slot<T> = Arc<Mutex<T>>;

/// The state of anything that can hold the cluster lock.
pub struct EngineState {
    pub lock: Slot<LockState>,
    pub intents: Slot<IntentLog>,
    pub(super) backoff: Slot<Backoff>,
}

impl EngineState {
    pub fn new(settings: &Settings) -> Self {
        Self {
            lock: Slot::default(),
            intents: Slot::default(),
            backoff: Arc::new(Backoff::new(settings).into()),
        }
    }
}

/// The state of one procedure, for each TalosMachine.
pub struct MachineStates<S> {
    /// Shared with the machine's other procedures, so that they run one at a time.
    pub engine: Table<EngineState>,
    pub procedure: Table<Mutex<S>>,
}
