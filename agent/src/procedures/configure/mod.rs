//! Applies TalosConfigPatches to a machine, verifies its health, and reverts changes that break it.

pub(crate) mod decide;
pub(crate) mod health;
pub(crate) mod observe;
pub(crate) mod overwrite;
pub(crate) mod planning;
pub(crate) mod record;
pub(crate) mod report;
pub(crate) mod send;
pub(crate) mod state;
pub(crate) mod trial;

use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::conditions::{BlockedReason, ConfigurationReason as Reason};
use ichor_api::machine::EntryState;
use ichor_lock::{DisruptiveLock, Operation};
use ichor_machine_config::{Effect, Trial};

use self::decide::Step;
use self::observe::Gathered;
use self::overwrite::Overwritten;
use self::record::Record;
pub(crate) use self::report::{refusal, reverted};
use self::report::{say, set, verdict};
use self::send::Configure;
pub use self::state::State;
use self::state::Timer;
use crate::cluster::events;
use crate::cluster::status::write;
use crate::engine::memory::Memory;
use crate::engine::send::{self, Unsent};
use crate::engine::{GatherError, Outcome, PassError, lock};
use crate::procedures::remove::Key;
pub use crate::rollout::boot_changes::{BootOutcome, reboot_pending};
pub(crate) use crate::rollout::boot_changes::{after_reboot, before_reboot};
pub(crate) use crate::rollout::configuration::has_pending_work;
pub use crate::rollout::configuration::may_begin;
use crate::rollout::configuration::{Due, is_due, is_in_progress};
use crate::runtime::context::Context;
use crate::runtime::{failpoint, seal};

/// What the intent of a configuration is called.
const STEP: &str = "Configure";

/// The intent of a call that reverts a failing trial.
const REVERT_STEP: &str = "RevertTrial";

const OUTDATED_CRD: &str = "the installed TalosMachine CRD is older than the agent and cannot record this change. Update the CRDs; for the command, run: kubectl ichor doctor";

fn operation(key: &Key) -> Operation {
    Operation {
        purpose: "configure".into(),
        ..key.operation()
    }
}

/// Whether the lock must outlast a failed pass, because the control plane may be restarting.
async fn keeps_lock(ctx: &Context, key: &Key, machine: &TalosMachine) -> bool {
    if !machine.is_control_plane() {
        return false;
    }
    // The pass may have sent a change since `machine` was read.
    match ctx.reader.get(&key.namespace, &key.name).await {
        Ok(current) => current.as_ref().is_some_and(is_in_progress),
        Err(_) => true,
    }
}

/// Runs passes until it has to wait; answers for how long, if there is anything to come.
pub async fn run(
    ctx: &Context,
    key: &Key,
    machine: &TalosMachine,
) -> Result<Option<Duration>, PassError> {
    let ended = match is_due(ctx, machine) {
        Due::Now => send::run(ctx, &Configure(key)).await,
        Due::Later(why) => {
            say(ctx, machine, Reason::Waiting, &why).await?;
            Ok(Outcome::Gone)
        }
        Due::No => Ok(Outcome::Gone),
    };
    match ended {
        Ok(Outcome::Again) => Ok(Some(Duration::ZERO)),
        Ok(Outcome::After(wait)) => Ok(Some(wait)),
        Ok(Outcome::Gone) => {
            release_if_held(ctx, key).await;
            Ok(None)
        }
        // Their kind is gone, and the machines keep what they run.
        Err(PassError::Gather(GatherError::Read(error))) if error.is_undefined() => {
            release_if_held(ctx, key).await;
            Ok(Some(ctx.settings.return_wait))
        }
        Err(error) => {
            if !keeps_lock(ctx, key, machine).await {
                release_if_held(ctx, key).await;
            }
            Err(error)
        }
    }
}

/// Releases the lock if this process holds it to configure the machine.
async fn release_if_held(ctx: &Context, key: &Key) {
    if let Some(memory) = ctx.remembered(&key.uid).await {
        let mut memory = memory.lock().await;
        let is_ours = |lock: &DisruptiveLock| lock.operation().same(&operation(key));
        if memory.lock.as_ref().is_some_and(is_ours) {
            release(ctx, key, &mut memory).await;
        }
    }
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
            memory.configure.was_late = false;
            if let Some(failure) = machine.boot_failure()
                && !failure.reverted
                && failure.operation.is_none()
                && !gathered.is_restored
            {
                reboots::request_revert(ctx, machine, &failure.boot_id).await?;
                return Ok(Outcome::Again);
            }
            let (reason, message) =
                verdict(&gathered.snapshot.recorded, machine, &gathered.withheld);
            say(ctx, machine, reason, &message).await?;
            ctx.wake_waiting(&key.namespace, &key.cluster);
            let waits = reason != Reason::Applied;
            Ok(if waits {
                Outcome::After(ctx.settings.observe)
            } else {
                Outcome::Gone
            })
        }
        Step::Record(entries) => {
            memory.configure.was_late |= tries(gathered);
            let (reason, message) = verdict(&entries, machine, &gathered.withheld);
            write(&ctx.client, machine, |status| {
                status.configuration = entries;
                set(status, machine.metadata.generation, reason, &message);
            })
            .await?;
            failpoint::hit("configure-after-record");
            Ok(Outcome::Again)
        }
        Step::UpdateRecord => {
            let written =
                write(&ctx.client, machine, |status| gathered.record.store(status)).await?;
            // The API server silently drops the fields that a CRD does not define.
            if Record::of(&written) != gathered.record {
                say(ctx, &written, Reason::Refused, OUTDATED_CRD).await?;
                release(ctx, key, memory).await;
                return Ok(Outcome::After(ctx.settings.retry));
            }
            if let Some(warning) = &gathered.warning {
                events::configuration_warning(ctx, machine, warning.reason, &warning.note).await;
            }
            Ok(Outcome::Again)
        }
        Step::AcquireLock => {
            memory.lock = None;
            match lock::acquire(ctx, &key.cluster, &operation(key), false).await {
                Ok(lock) => {
                    memory.lock = Some(lock);
                    memory.lease_is_ours = false;
                    ctx.metrics.locks_taken.inc();
                    Ok(Outcome::Again)
                }
                Err(refused) => {
                    say(ctx, machine, Reason::Waiting, &refused.message).await?;
                    // What it tries goes back unless it is kept in time.
                    Ok(Outcome::After(if tries(gathered) {
                        ctx.settings.wipe_poll
                    } else {
                        refused.again
                    }))
                }
            }
        }
        Step::Send => match send::send(ctx, &Configure(key), memory, gathered, &()).await? {
            Ok((now, Some(overwritten))) => {
                let overwritten =
                    overwritten.map(|(ours, theirs)| Overwritten::new(machine, &ours, theirs));
                let stored = match &overwritten {
                    Some(overwritten) => seal::key(ctx)
                        .await
                        .ok()
                        .and_then(|key| overwritten.encrypt(key)),
                    None => None,
                };
                memory.configure.overwritten = overwritten;
                memory
                    .configure
                    .timers
                    .note(&Timer::Monitored, false, ctx.clock.now());
                // At once: with what it tries the API server may be gone in a moment.
                write(&ctx.client, &now.machine, |status| {
                    status.intent = None;
                    status.overwritten_configuration = stored;
                })
                .await?;
                if memory.configure.overwritten.is_some() {
                    tracing::warn!(
                        machine = key.name,
                        "overwrote a concurrent configuration change; restoring it"
                    );
                    failpoint::hit("configure-after-record");
                }
                memory.accepted = None;
                let plan = gathered.snapshot.plan.as_ref();
                let is_trial = plan.is_ok_and(|plan| plan.effect == Effect::Tried);
                if let (true, Err(cause)) = (gathered.reverts, &gathered.snapshot.well) {
                    let note = format!(
                        "configuration reverted because the machine stayed unhealthy: {cause}"
                    );
                    events::configuration_warning(ctx, &now.machine, "TrialReverted", &note).await;
                }
                // It was well with it before, and could not keep it in time.
                memory.configure.was_late &= is_trial;
                let is_done = memory.configure.overwritten.is_none() && !memory.configure.was_late;
                if !machine.is_control_plane() && is_done {
                    release(ctx, key, memory).await;
                }
                Ok(Outcome::Again)
            }
            Ok(_) | Err(Unsent::Changed(_)) => Ok(Outcome::Again),
            Err(Unsent::Refused(reason, why)) => {
                let plan = gathered.snapshot.plan.as_ref().ok();
                if let Some(text) = plan.and_then(|plan| plan.text.clone())
                    && matches!(reason, TALOS_REFUSED | BlockedReason::OutcomeUnknown)
                {
                    memory.configure.refused = Some((text, ctx.clock.now(), why));
                    return Ok(Outcome::Again);
                }
                if !keeps_lock(ctx, key, machine).await {
                    release(ctx, key, memory).await;
                }
                tracing::warn!(
                    machine = key.name,
                    why,
                    "failed to send the configuration; retrying"
                );
                Ok(Outcome::After(ctx.settings.retry))
            }
        },
        Step::Settle => {
            let accepted = gathered.snapshot.intent.as_ref();
            let accepted = accepted.is_some_and(|(intent, _)| intent.accepted);
            let plan = gathered.snapshot.plan.as_ref();
            // Any other may have tried it and gone back.
            let untried =
                std::mem::take(&mut memory.configure.untried) || memory.never_sent.is_some();
            let is_lost = !accepted && untried && !plan.is_ok_and(|plan| plan.arrived);
            write(&ctx.client, machine, |status| {
                let intent = status.intent.take();
                let is_lost = is_lost && intent.is_some_and(|intent| intent.step == STEP);
                for own in &mut status.configuration {
                    // It never got there, and is tried once more.
                    if is_lost && own.state == EntryState::Tried {
                        own.state = EntryState::Sending;
                    }
                }
            })
            .await?;
            memory.never_sent = None;
            memory.accepted = None;
            Ok(Outcome::Again)
        }
        Step::Wait(message) => {
            say(ctx, machine, Reason::Sending, &message).await?;
            if !(machine.is_control_plane() || (memory.configure.was_late && tries(gathered))) {
                // Those that are to have the same wait for it in any case.
                release(ctx, key, memory).await;
            } else if !memory.holds_lock() {
                // Of the process before, which had it until the machine was well.
                let lock = lock::acquire(ctx, &key.cluster, &operation(key), false).await;
                memory.lock = lock.ok();
            }
            // Return to the controller, which keeps the machine's `Ready` condition current.
            Ok(Outcome::After(ctx.settings.wipe_poll))
        }
        Step::Stand(reason, message) => {
            say(ctx, machine, reason, &message).await?;
            release(ctx, key, memory).await;
            Ok(Outcome::After(
                gathered.settles_in.unwrap_or(ctx.settings.retry),
            ))
        }
    }
}

/// Whether the machine tries something at this moment.
fn tries(gathered: &Gathered) -> bool {
    let plan = gathered.snapshot.plan.as_ref();
    plan.is_ok_and(|plan| plan.trial == Trial::Runs)
}

/// How the engine names what Talos answered.
const TALOS_REFUSED: BlockedReason = BlockedReason::NodeUnreachable;
