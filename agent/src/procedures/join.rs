//! Joins a machine in maintenance mode to the cluster by applying its configuration once. A control
//! plane holds the cluster lock until it is an etcd voter and its API server is ready.
//!
//! The configuration contains the cluster's keys, so an address alone is not trusted. It is sent
//! over the same connection on which the machine presented the fingerprint in `spec.join`.
//!
//! A control plane that is not ready after 15 minutes releases the lock.

mod assess;
pub mod decide;
mod execute;
mod member;
mod observe;
mod send;
mod state;
#[cfg(test)]
mod tests;

use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::common::find_condition;
use ichor_api::conditions::{
    CONFIG_APPLIED, CONFIG_BLOCKED, IntentStep, JOINING, JoiningReason, TRIAL_UNHEALTHY,
};
use ichor_api::machine::TalosMachineStatus;

use self::assess::was_configured;
use self::execute::Join;
pub use self::state::State;
use crate::cleanup::abandoned;
use crate::engine::Outcome;
use crate::engine::procedure::drive;
use crate::engine::state::MachineStates;
use crate::engine::steps::Run;
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::key::Key;
use crate::status::activity::needs_join;
use crate::status::write;

/// Runs the join until it ends or has to wait. Returns when to continue, if at all.
pub async fn run(
    ctx: &Context,
    states: &MachineStates<State>,
    key: &Key,
    machine: &TalosMachine,
) -> Result<Option<Duration>, PassError> {
    if !needs_join(machine) {
        return Ok(None);
    }
    let mut run = Run::of_machine(states, key, Key::JOIN).await;
    Ok(match drive(ctx, &Join(key), &mut run).await? {
        Outcome::Done => {
            ctx.forget(&key.uid);
            None
        }
        // The machine's removal takes over.
        Outcome::Gone => Some(ctx.settings.retry),
        outcome => outcome.requeue(),
    })
}

/// Ends the join of a deleted machine, and returns how long its removal has to wait. A configured
/// machine must be identified first, or it would be released with the cluster's keys.
pub async fn abort(
    ctx: &Context,
    states: &MachineStates<State>,
    key: &Key,
    machine: &TalosMachine,
) -> Result<Option<Duration>, PassError> {
    let mut run = Run::of_machine(states, key, Key::JOIN).await;
    // A configuration change may hold the lock too.
    let removal = key.operation(Key::REMOVAL);
    if run.lock.holder().is_some_and(|o| !o.same(&removal)) {
        run.release(ctx).await;
    }
    let Some(joining) = machine.condition(JOINING) else {
        return Ok(None);
    };
    let sending = joining.reason == JoiningReason::Sending;
    if (sending || was_configured(machine)) && machine.identity().node_id.is_none() {
        let now = ctx.clock.now();
        let waited = run.state.starting.note(&(), true, now);
        if waited.unwrap_or_default() < ctx.settings.return_wait {
            return Ok(Some(Duration::from_secs(5).min(ctx.settings.retry)));
        }
        abandoned::record_unseen(ctx, key, machine).await?;
    }
    write(&ctx.client, machine, |status| {
        status.conditions.retain(|c| c.type_ != JOINING);
    })
    .await?;
    Ok(None)
}

/// Whether the record in `status` describes the configuration of a join in progress.
pub fn has_sent_configuration(status: &TalosMachineStatus) -> bool {
    use JoiningReason::{CatchingUp, Sending, Starting, TakesLong};
    let reason =
        find_condition(&status.conditions, JOINING).and_then(|c| JoiningReason::of(c.reason));
    status
        .intent
        .as_ref()
        .is_some_and(|intent| intent.call() == IntentStep::Join)
        || matches!(reason, Some(Sending | Starting | CatchingUp | TakesLong))
}

/// Forgets the patched values of a machine that has lost, or never received, its configuration.
pub fn clear_record(status: &mut TalosMachineStatus) {
    status.configuration.clear();
    status.pending_boot_changes.clear();
    status.held_changes.clear();
    status.left_behind.clear();
    status.boot_failure = None;
    status.recovery = None;
    status.configuration_obstacle = None;
    status.overwritten_configuration = None;
    status
        .conditions
        .retain(|c| ![CONFIG_APPLIED, CONFIG_BLOCKED, TRIAL_UNHEALTHY].contains(&c.type_.as_str()));
}
