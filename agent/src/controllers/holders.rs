//! The state of the objects that can hold a cluster lock. It outlives the controllers, so that a
//! leader can hand its locks over after they have stopped.

use ichor_api::TalosMachine;

use crate::engine::Pool;
use crate::engine::lock::LockState;
use crate::engine::orphans::ended_sender;
use crate::engine::state::{EngineState, Slot};
use crate::error::PassError;
use crate::rollout::state::OperationState;
use crate::rollout::works_on;
use crate::runtime::context::Context;
use crate::runtime::key::{Key, lock_of};
use crate::runtime::table::Table;
use crate::upgrade::UpgradeStages;

#[derive(Clone)]
pub struct Holders {
    pub machines: Table<EngineState>,
    pub(super) operations: Table<OperationState>,
}

impl Holders {
    pub fn new(ctx: &Context) -> Self {
        Self {
            machines: ctx.table(EngineState::new),
            operations: ctx
                .table(|settings| OperationState::new(settings, UpgradeStages::default())),
        }
    }

    /// Every claim on a cluster lock.
    pub fn locks(&self) -> Vec<Slot<LockState>> {
        let (machines, operations) = (self.machines.values(), self.operations.values());
        let locks = machines.iter().map(|machine| machine.lock.clone());
        locks
            .chain(operations.iter().flat_map(|operation| operation.locks()))
            .collect()
    }

    /// The lock of the rollout that waits for the extension services of `machine`.
    pub(super) fn lender(
        &self,
        ctx: &Context,
        key: &Key,
        machine: &TalosMachine,
    ) -> Option<Slot<Pool>> {
        machine.status.as_ref()?.boot_wait.as_ref()?;
        let holder = ctx.locks.live(&lock_of(machine))?;
        let operations = ctx.watched_operations(&key.namespace, &key.cluster);
        let waits = operations
            .iter()
            .any(|o| o.metadata.uid.as_ref() == Some(&holder.uid) && works_on(o, &key.name));
        waits.then(|| self.operations.get(&holder.uid).pool.clone())
    }

    /// Whether the machine's intent has expired and its operation is over. Nothing else would clear it.
    pub(super) async fn forgotten_intent(
        &self,
        ctx: &Context,
        key: &Key,
        machine: &TalosMachine,
    ) -> Result<bool, PassError> {
        let Some(operation) = ended_sender(ctx, key, machine).await else {
            return Ok(false);
        };
        let target = self.operations.get(&operation.uid).targets.get(&key.name);
        let mut intents = target.engine.intents.lock().await;
        let facts = intents.observe(ctx, machine, ctx.clock.now()).await?;
        let is_over = facts.is_some_and(|intent| intent.settle_due && !intent.sender_may_live);
        if is_over {
            // The operation is forgotten with its last machine.
            self.operations.remove_if(&operation.uid, |state| {
                state.targets.remove_if(&key.name, |_| true);
                state.targets.values().is_empty()
            });
        }
        Ok(is_over)
    }
}
