//! Removes a machine: drains its Node, removes its etcd member, wipes it and deletes the Node.
//!
//! The decision is public for the model checker.
//!
//! A removal can be canceled before its first irreversible call, and again if that call had no effect. The
//! TalosMachine is then recreated without owner references, unless its machine was never identified, or it has the
//! wrong role or no TalosCluster. A machine that is orphaned during its removal gets the Event `NotWiped`.

mod assess;
mod cancel;
mod data;
pub mod decide;
mod drain;
mod execute;
pub mod facts;
mod former_nodes;
mod identity;
mod lie;
mod members;
mod observe;
mod report;
mod send;
mod settle;
mod state;
pub mod step;
#[cfg(test)]
mod tests;
mod waiting;

pub(crate) use self::cancel::cancel;
use self::execute::Removal;
pub(crate) use self::state::State;
use crate::engine::Outcome;
use crate::engine::procedure::drive;
use crate::engine::state::MachineStates;
use crate::engine::steps::Run;
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::key::Key;

/// Runs the removal until it ends or has to wait.
pub(crate) async fn run(
    ctx: &Context,
    states: &MachineStates<State>,
    key: &Key,
) -> Result<Outcome, PassError> {
    let mut run = Run::of_machine(states, key, Key::REMOVAL).await;
    let outcome = drive(ctx, &Removal(key), &mut run).await?;
    if outcome != Outcome::Gone {
        return Ok(outcome);
    }
    // After a forced deletion, the cluster controller records the Lease's notes and releases the lock.
    ctx.wake_cluster(&key.namespace, &key.cluster);
    Ok(Outcome::After(ctx.settings.retry))
}
