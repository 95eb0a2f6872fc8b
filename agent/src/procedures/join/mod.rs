//! Joins a machine in maintenance mode to the cluster by applying its configuration once. A control
//! plane holds the cluster lock until it is an etcd voter and its API server is ready.
//!
//! The configuration contains the cluster's keys, so an address alone is not trusted. It is sent
//! over the same connection on which the machine presented the fingerprint in `spec.join`.

mod decide;
mod observe;
mod send;
#[cfg(test)]
mod tests;

use std::time::Duration;

use ichor_api::common::set_condition;
use ichor_api::conditions::{BlockedReason, JOINING, JoiningReason, MachineReadyReason, READY};
use ichor_api::{ConditionStatus, TalosMachine};
use ichor_lock::{DisruptiveLock, Operation};
use jiff::Timestamp;

use self::decide::{Found, Step};
use self::observe::Gathered;
use self::send::Join;
pub(crate) use self::send::without_configuration;
use crate::cluster::status::write;
use crate::cluster::{abandoned, events};
use crate::engine::memory::{Lasting, Memory};
use crate::engine::send::{self, Unsent};
use crate::engine::{GatherError, Outcome, PassError, lock};
use crate::procedures::remove::Key;
use crate::runtime::context::Context;
use crate::runtime::failpoint;

const STEP: &str = "Join";
/// In the lock's words.
pub const PURPOSE: &str = "join";

fn operation(key: &Key) -> Operation {
    Operation {
        purpose: PURPOSE.into(),
        ..key.operation()
    }
}

/// Whether there is anything to do, or to go on with.
pub fn is_due(machine: &TalosMachine) -> bool {
    let waits = machine
        .condition(READY)
        .is_some_and(|ready| ready.reason == MachineReadyReason::Maintenance.as_str());
    let intent = machine.status.as_ref().and_then(|s| s.intent.as_ref());
    (waits && machine.spec.join.is_some())
        || machine.condition(JOINING).is_some()
        || intent.is_some_and(|intent| intent.step == STEP)
}

/// Whether the machine joins, or would if the cluster lock were free.
pub fn is_under_way(machine: &TalosMachine) -> bool {
    let held = JoiningReason::ClusterLockHeld.as_str();
    let joining = machine.condition(JOINING);
    joining.is_some_and(|c| c.status == ConditionStatus::True || c.reason == held)
}

/// Runs passes until it has to wait; answers for how long, if there is anything to come.
pub async fn run(
    ctx: &Context,
    key: &Key,
    machine: &TalosMachine,
) -> Result<Option<Duration>, PassError> {
    if !is_due(machine) {
        return Ok(None);
    }
    Ok(match send::run(ctx, &Join(key)).await? {
        Outcome::Again => Some(Duration::ZERO),
        Outcome::After(wait) => Some(wait),
        Outcome::Gone => {
            ctx.forget(&key.uid).await;
            None
        }
    })
}

/// Ends it for a machine that is removed instead. Answers how long to wait with that: one that was
/// given its configuration is seen first, or it would be let go with the cluster's keys.
pub async fn break_off(
    ctx: &Context,
    key: &Key,
    machine: &TalosMachine,
) -> Result<Option<Duration>, PassError> {
    let memory = ctx.memory(&key.uid).await;
    let mut memory = memory.lock().await;
    // Of a join, or of a configuration.
    let is_other = |lock: &DisruptiveLock| !lock.operation().same(&key.operation());
    if memory.lock.as_ref().is_some_and(is_other) {
        release(ctx, key, &mut memory).await;
    }
    let Some(joining) = machine.condition(JOINING) else {
        return Ok(None);
    };
    let sending = joining.reason == JoiningReason::Sending.as_str();
    if (sending || was_given(machine)) && machine.identity().node_id.is_none() {
        let now = ctx.clock.now();
        let waited = memory.lasting.note(&Lasting::Away, true, now);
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

/// Whether the machine was given its configuration.
fn was_given(machine: &TalosMachine) -> bool {
    use JoiningReason::{CatchingUp, Starting, TakesLong};
    machine.condition(JOINING).is_some_and(|joining| {
        let reason = JoiningReason::parse(&joining.reason);
        matches!(reason, Some(Starting | CatchingUp | TakesLong))
    })
}

async fn release(ctx: &Context, key: &Key, memory: &mut Memory) {
    // Where it fails the Lease expires.
    let _ = lock::release(ctx, &key.cluster, &operation(key), memory).await;
}

async fn perform(
    ctx: &Context,
    key: &Key,
    memory: &mut Memory,
    gathered: &Gathered,
    step: Step,
) -> Result<Outcome, PassError> {
    let machine = &gathered.machine;
    match step {
        Step::Done => {
            release(ctx, key, memory).await;
            let joined = machine.condition(JOINING).is_some()
                && matches!(gathered.snapshot.found, Found::Joined { .. });
            write(&ctx.client, machine, |status| {
                status.conditions.retain(|c| c.type_ != JOINING);
            })
            .await?;
            if joined {
                tracing::info!(machine = key.name, "machine joined the cluster");
                events::joined(ctx, machine).await;
                ctx.wake_siblings(machine);
            }
            Ok(Outcome::Gone)
        }
        Step::AcquireLock => {
            memory.lock = None;
            match lock::acquire(ctx, &key.cluster, &operation(key), true).await {
                Ok(lock) => {
                    memory.lock = Some(lock);
                    memory.lease_is_ours = false;
                    ctx.metrics.locks_taken.inc();
                    failpoint::hit("join-after-acquire");
                    let (reason, what) =
                        (JoiningReason::Sending, "applying the machine configuration");
                    say(ctx, machine, reason, true, what).await?;
                    Ok(Outcome::Again)
                }
                Err(refused) => {
                    let reason = match refused.reason {
                        BlockedReason::Restored => JoiningReason::Restored,
                        _ => JoiningReason::ClusterLockHeld,
                    };
                    say(ctx, machine, reason, false, &refused.message).await?;
                    Ok(Outcome::After(refused.again))
                }
            }
        }
        Step::Send => match send::send(ctx, &Join(key), memory, gathered, &()).await? {
            Ok(_) | Err(Unsent::Changed(_)) => Ok(Outcome::Again),
            Err(Unsent::Refused(reason, why)) => {
                release(ctx, key, memory).await;
                let machine = ctx.reader.get(&key.namespace, &key.name).await;
                if let Some(machine) = machine.map_err(GatherError::from)? {
                    let (reason, why) = match reason {
                        BlockedReason::Restored => (JoiningReason::Restored, why),
                        _ => (
                            JoiningReason::Refused,
                            format!("{why}. The agent will retry"),
                        ),
                    };
                    say(ctx, &machine, reason, false, &why).await?;
                }
                Ok(Outcome::After(ctx.settings.retry))
            }
        },
        Step::Settle { why } => {
            tracing::info!(
                machine = key.name,
                why,
                "determined the result of the join request"
            );
            write(&ctx.client, machine, |status| status.intent = None).await?;
            memory.never_sent = None;
            memory.accepted = None;
            failpoint::hit("join-after-settled");
            Ok(Outcome::Again)
        }
        Step::Wait { reason, message } => {
            say(ctx, machine, reason, true, &message).await?;
            if !machine.is_control_plane() {
                release(ctx, key, memory).await;
            } else if !memory.holds_lock() {
                // Of the process before, which had it until it votes.
                let lock = lock::acquire(ctx, &key.cluster, &operation(key), true).await;
                memory.lock = lock.ok();
            }
            Ok(Outcome::After(
                ctx.settings.retry.min(Duration::from_secs(5)),
            ))
        }
        Step::Stand { reason, message } => {
            say(ctx, machine, reason, false, &message).await?;
            release(ctx, key, memory).await;
            Ok(Outcome::After(ctx.settings.retry))
        }
    }
}

async fn say(
    ctx: &Context,
    machine: &TalosMachine,
    reason: JoiningReason,
    moves: bool,
    message: &str,
) -> Result<(), PassError> {
    let generation = machine.metadata.generation;
    write(&ctx.client, machine, |status| {
        let (all, now) = (&mut status.conditions, Timestamp::now());
        set_condition(
            all,
            JOINING,
            moves.into(),
            reason.as_str(),
            message,
            generation,
            now,
        );
    })
    .await?;
    Ok(())
}
