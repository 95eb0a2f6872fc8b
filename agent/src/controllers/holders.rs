//! The state of the objects that can hold a cluster lock. It outlives the controllers, so that a
//! leader can hand its locks over after they have stopped.

use ichor_api::TalosMachine;
use ichor_machine_config::{boot, repair};

use crate::engine::lock::LockState;
use crate::engine::orphans::ended_sender;
use crate::engine::state::{EngineState, Slot};
use crate::error::PassError;
use crate::procedures::configure::{Lender, is_in_progress};
use crate::rollout::state::OperationState;
use crate::rollout::works_on;
use crate::runtime::context::Context;
use crate::runtime::key::{Key, lock_of};
use crate::runtime::table::Table;
use crate::runtime::time::stamp;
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

    /// The operation that holds the lock, if `machine` may need a patch to recover from its reboot,
    /// or has staged the value from which another machine does not recover.
    pub(super) fn lender(
        &self,
        ctx: &Context,
        key: &Key,
        machine: &TalosMachine,
    ) -> Option<Lender> {
        let awaits_services = machine.status.as_ref()?.boot_wait.is_some();
        let holder = ctx.locks.live(&lock_of(machine))?;
        let unstages = machine.waits_for_boot() && {
            let all = ctx.watched_of(&key.namespace, &key.cluster);
            boot::must_unstage(
                machine,
                &all.iter().map(AsRef::as_ref).collect::<Vec<_>>(),
                &stamp(),
            )
        };
        let needs_repair = awaits_services || repair::fault(machine).is_some();
        if !(unstages || needs_repair || is_in_progress(machine)) {
            return None;
        }
        let operations = ctx.watched_operations(&key.namespace, &key.cluster);
        let operation = operations
            .iter()
            .find(|o| o.metadata.uid.as_ref() == Some(&holder.uid))?;
        let left_boot = operation
            .entry(&key.name)
            .and_then(|entry| entry.boot_id.clone());
        let awaits_machine = works_on(operation, &key.name);
        (unstages || left_boot.is_some() || (awaits_services && awaits_machine)).then(|| Lender {
            pool: self.operations.get(&holder.uid).pool.clone(),
            left_boot,
            awaits_machine,
        })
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
