//! Executes one step of a join, and records it in the `Joining` condition.

use std::time::Duration;

use ichor_api::common::find_condition;
use ichor_api::conditions::{BlockedReason, IntentStep, JOINING, JoiningReason};
use ichor_api::history::JoinRecord;
use ichor_api::{TalosMachine, TalosMachineStatus};

use super::decide::{Found, REMOVING, Step, next};
use super::member::RemoveMember;
use super::observe::{Observed, observe};
use super::send::FirstConfiguration;
use super::state::State;
use crate::engine::Outcome;
use crate::engine::procedure::{Pass, Procedure};
use crate::engine::send::{Unsent, send};
use crate::engine::steps::{Run, WhileWaiting};
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::failpoint;
use crate::runtime::key::Key;
use crate::runtime::time::stamp;
use crate::runtime::waiters::Priority;
use crate::status::{Conditions, activity, events, write};

pub(super) struct Join<'a>(pub &'a Key);

impl Procedure for Join<'_> {
    type State = State;
    type Observed = Observed;
    type Step = Step;

    async fn observe(&self, ctx: &Context, run: &mut Run<State>) -> Result<Observed, PassError> {
        observe(ctx, self.0, run, None).await
    }

    fn decide(observed: &Observed) -> Step {
        next(&observed.snapshot)
    }

    async fn execute(
        &self,
        ctx: &Context,
        run: &mut Run<State>,
        observed: Observed,
        step: Step,
    ) -> Result<Pass<Observed>, PassError> {
        let (key, machine) = (self.0, &observed.machine);
        let outcome = match step {
            Step::Done => {
                run.release(ctx).await;
                let joined = machine.condition(JOINING).is_some()
                    && matches!(observed.snapshot.found, Found::Joined { .. });
                write(&ctx.client, machine, |status| {
                    if joined {
                        note_start(status).finished_at = Some(stamp());
                    }
                    status.last_join.take_if(|join| join.finished_at.is_none());
                    status.conditions.retain(|c| c.type_ != JOINING);
                })
                .await?;
                if joined {
                    tracing::info!(machine = key.name, "machine joined the cluster");
                    events::joined(ctx, machine).await;
                    activity::wake_siblings(ctx, machine);
                }
                Outcome::Done
            }
            Step::AcquireLock => match run.acquire(ctx, Priority::Join, true).await {
                Ok(()) => {
                    failpoint::hit("join-after-acquire");
                    let what = if observed.removal.is_some() {
                        REMOVING
                    } else {
                        "applying the machine configuration"
                    };
                    report(ctx, machine, JoiningReason::Sending, true, what).await?;
                    Outcome::Again
                }
                Err(refused) => {
                    let reason = match refused.reason {
                        BlockedReason::Restored => JoiningReason::Restored,
                        BlockedReason::ObserveMode => JoiningReason::ObserveMode,
                        BlockedReason::IchorUpgraded => JoiningReason::IchorUpgraded,
                        BlockedReason::MultipleEtcdClusters => JoiningReason::EtcdUnhealthy,
                        _ => JoiningReason::ClusterLockHeld,
                    };
                    report(ctx, machine, reason, false, &refused.message).await?;
                    Outcome::After(refused.again)
                }
            },
            Step::RemoveMember(id) => {
                let sent = Box::pin(send(ctx, run, &RemoveMember(id), &observed)).await?;
                after_call(ctx, key, run, sent.err()).await?
            }
            Step::Send => {
                let sent = Box::pin(send(ctx, run, &FirstConfiguration, &observed)).await?;
                after_call(ctx, key, run, sent.err()).await?
            }
            Step::Settle(why) => {
                tracing::info!(
                    machine = key.name,
                    why,
                    "finished waiting for the result of the request that joins the machine"
                );
                let is_unconfigured = run.intents.never_sent.is_some()
                    || matches!(observed.snapshot.found, Found::Waits { .. });
                let is_join = machine
                    .intent()
                    .is_some_and(|intent| intent.call() == IntentStep::Join);
                run.settle(ctx, machine, |status| {
                    if is_join && is_unconfigured {
                        super::clear_record(status);
                    }
                })
                .await?;
                failpoint::hit("join-after-settled");
                Outcome::Again
            }
            Step::Wait(reason, message) => {
                let lock = if machine.is_control_plane() {
                    WhileWaiting::Keep { completes: true }
                } else {
                    WhileWaiting::Release
                };
                run.wait(ctx, report(ctx, machine, reason, true, &message), lock)
                    .await?;
                Outcome::After(ctx.settings.retry.min(Duration::from_secs(5)))
            }
            Step::Blocked(reason, message) => {
                run.block(ctx, report(ctx, machine, reason, false, &message))
                    .await?
            }
        };
        Ok(outcome.into())
    }
}

async fn after_call(
    ctx: &Context,
    key: &Key,
    run: &mut Run<State>,
    unsent: Option<Unsent>,
) -> Result<Outcome, PassError> {
    let Some(Unsent::Refused(reason, why)) = unsent else {
        return Ok(Outcome::Again);
    };
    run.release(ctx).await;
    let machine = ctx.reader.get(&key.namespace, &key.name).await;
    if let Some(machine) = machine? {
        let (reason, why) = match reason {
            BlockedReason::Restored => (JoiningReason::Restored, why),
            BlockedReason::ObserveMode => (JoiningReason::ObserveMode, why),
            _ => (
                JoiningReason::Refused,
                format!("{why}. The agent will retry"),
            ),
        };
        report(ctx, &machine, reason, false, &why).await?;
    }
    Ok(Outcome::After(ctx.settings.retry))
}

/// The record of the current join. A machine without the condition `Joining` begins a new one.
fn note_start(status: &mut TalosMachineStatus) -> &mut JoinRecord {
    let joining = find_condition(&status.conditions, JOINING);
    let new = JoinRecord {
        started_at: joining.map_or_else(stamp, |c| c.last_transition_time.clone()),
        finished_at: None,
    };
    status.last_join.take_if(|_| joining.is_none());
    status.last_join.get_or_insert(Box::new(new))
}

async fn report(
    ctx: &Context,
    machine: &TalosMachine,
    reason: JoiningReason,
    is_progressing: bool,
    message: &str,
) -> kube::Result<TalosMachine> {
    let (generation, value) = (machine.metadata.generation, is_progressing.into());
    write(&ctx.client, machine, |status| {
        note_start(status);
        Conditions(&mut status.conditions, generation).set(JOINING, value, reason, message);
    })
    .await
}
