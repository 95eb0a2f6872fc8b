//! Applies TalosConfigPatches to a machine, verifies its health, and reverts changes that break it.
//!
//! Immediate changes, trials and staged changes are sent separately, in that order. Both parts of a move between two
//! forms of a setting are sent in one request. At most five machines receive a change at a time.

mod admit;
mod assess;
mod contract;
mod decide;
mod execute;
mod health;
mod new_pods;
mod node;
mod observe;
mod planning;
mod record;
mod repair;
mod report;
mod send;
mod state;
mod trial;

use std::time::Duration;

use ichor_api::TalosMachine;
use tokio::sync::Semaphore;

pub use self::contract::Order;
use self::execute::{Configure, keeps_lock};
pub use self::record::{is_in_progress, is_resumed, is_trial_resumed, lacks};
pub use self::repair::Lender;
pub use self::report::{awaiting_boot, held_reason, refusal, report, reverted, titles};
pub use self::state::State;
use crate::engine::Outcome;
use crate::engine::procedure::drive;
use crate::engine::state::MachineStates;
use crate::engine::steps::Run;
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::key::Key;

/// Runs the procedure until it ends or has to wait. Returns when to continue, if at all.
pub async fn run(
    ctx: &Context,
    states: &MachineStates<State>,
    key: &Key,
    machine: &TalosMachine,
    order: &'static dyn Order,
    readers: &Semaphore,
    lender: Option<&Lender>,
) -> Result<Option<Duration>, PassError> {
    let outcome = drive(
        ctx,
        &Configure(key, order, readers, lender),
        &mut open(states, key).await,
    )
    .await;
    let ended = match outcome {
        Ok(Outcome::Done | Outcome::Gone) => Ok(None),
        Ok(unfinished) => return Ok(unfinished.requeue()),
        // The TalosConfigPatch CRD was deleted. Machines keep their configuration.
        Err(PassError::Read(error)) if error.is_undefined() => Ok(Some(ctx.settings.return_wait)),
        Err(error) if keeps_lock(ctx, key, machine).await => return Err(error),
        Err(error) => Err(error),
    };
    release_if_held(ctx, states, key).await;
    ended
}

/// Releases the lock if this process holds it to configure the machine.
pub async fn release_if_held(ctx: &Context, states: &MachineStates<State>, key: &Key) {
    if states.engine.contains(&key.uid) {
        let mut run = open(states, key).await;
        if run.lock.holder().is_some_and(|o| o.same(&run.operation)) {
            run.release(ctx).await;
        }
    }
}

async fn open(states: &MachineStates<State>, key: &Key) -> Run<State> {
    Run::of_machine(states, key, Key::CONFIGURE).await
}
