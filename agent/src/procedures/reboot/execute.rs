//! Executes one step of a reboot or shutdown.

use std::sync::Arc;
use std::time::Duration;

use ichor_api::conditions::BlockedReason;
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase::{self, Complete, Paused, Pending, Running};

use super::assess::node_ready;
use super::decide::{DaemonSetFact, Seen, Step, next};
use super::drain::{drain, forecast, undo_cordon};
use super::install::decide::InstallStep;
use super::observe::{Observed, observe};
use super::report::{record, report, warn};
use super::send::EndBoot;
use super::state::State;
use super::{baseline, daemon_sets, downtime, install};
use crate::engine::Outcome;
use crate::engine::procedure::{Pass, Procedure};
use crate::engine::refresh;
use crate::engine::rollout::{BootOutcome, Progress, Rollout};
use crate::engine::send::{Unsent, send};
use crate::engine::steps::{Run, WhileWaiting, forfeit, next_probe};
use crate::error::PassError;
use crate::probe::facts::{Answer, TargetFact};
use crate::probe::{look, node_fact};
use crate::runtime::context::Context;
use crate::runtime::failpoint;
use crate::safeguards::mode;
use crate::safeguards::restore::Hold;
use crate::status::events;
use ichor_api::reason::Reason;
use ichor_api::restore::HeldWorkKind;
use ichor_machine_config::boot::is_reverting;
use kube::ResourceExt as _;

/// Reboots or shuts down the named machine.
pub struct Reboot<'a>(pub Arc<dyn Rollout>, pub &'a str);

impl Procedure for Reboot<'_> {
    type State = State;
    type Observed = Observed;
    type Step = Step;

    async fn observe(&self, ctx: &Context, run: &mut Run<State>) -> Result<Observed, PassError> {
        Box::pin(observe(ctx, &self.0, self.1, run)).await
    }

    fn decide(observed: &Observed) -> Step {
        let step = next(&observed.snapshot);
        halt(observed, &step).unwrap_or(step)
    }

    fn can_reuse(step: &Step) -> bool {
        matches!(step, Step::Forfeit | Step::Send)
    }

    fn on_unlocked(state: &mut State) {
        state.drained = false;
        state.drain.standby_awaited = None;
        state.drain.volumes_since = None;
        state.forfeit_tried = false;
    }

    async fn execute(
        &self,
        ctx: &Context,
        run: &mut Run<State>,
        mut observed: Observed,
        step: Step,
    ) -> Result<Pass<Observed>, PassError> {
        Box::pin(install::store_boot(ctx, &mut observed)).await?;
        let prepares = matches!(step, Step::Drain | Step::Forfeit);
        let outcome = Box::pin(execute(ctx, run, &mut observed, step)).await?;
        if prepares && outcome == Outcome::Again {
            observed.snapshot.drained = run.state.drained;
            observed.snapshot.drain = run.state.drain.fact.clone();
            observed.snapshot.forfeit_tried = run.state.forfeit_tried;
            return Ok(Pass::Continue(Box::new(observed)));
        }
        Ok(outcome.into())
    }
}

/// The step that replaces `step` on a machine that can still be left unchanged, in `Observe` mode or
/// while the reboot of a single machine is held after a migration.
fn halt(observed: &Observed, step: &Step) -> Option<Step> {
    let (cluster, operation) = (observed.cluster.as_ref()?, &observed.operation);
    let hold = if cluster.is_observed() {
        Hold::Observed(ichor_rules::mode::cause(cluster))
    } else {
        let hold = mode::check_migration(cluster, HeldWorkKind::Operation, &operation.name_any());
        hold.err().filter(|_| !operation.is_rollout())?
    };
    let (machine, snapshot) = (observed.machine.as_ref()?, &observed.snapshot);
    let has_begun = snapshot.left_boot.is_some()
        || matches!(snapshot.intent, Some((_, true)))
        || is_reverting(machine)
        || (observed.orders.in_flight.is_some()
            && machine.pending_installation().is_some()
            && !cluster.is_at_rest());
    let only_records = matches!(
        step,
        Step::End { .. }
            | Step::Skip(..)
            | Step::Left { .. }
            | Step::Paused
            | Step::Install(InstallStep::Pause(_))
    );
    (!has_begun && !only_records).then(|| Step::Blocked(hold.reason(), hold.to_string()))
}

async fn execute(
    ctx: &Context,
    run: &mut Run<State>,
    observed: &mut Observed,
    step: Step,
) -> Result<Outcome, PassError> {
    let retry = ctx.settings.retry;
    let soon = Outcome::After(retry.min(Duration::from_secs(2)));
    let in_flight = observed.orders.in_flight == Some(true);
    match step {
        Step::Blocked(BlockedReason::EtcdUnhealthy, _)
            if observed.is_sole_voter && observed.operation.is_automatic() =>
        {
            let message = "this is the only control plane, so the Kubernetes API would be down too. To accept that, set spec.rollout.allowDowntime to true";
            let cause = Obstacle::new(Reason::DowntimeNotAllowed, message);
            block(ctx, run, observed, Pending, &cause).await
        }
        Step::Blocked(reason, message) => {
            let cause = Obstacle::new(reason, message);
            let outcome = block(ctx, run, observed, Pending, &cause).await?;
            Ok(run.await_recovery(ctx, cause.reason).unwrap_or(outcome))
        }
        Step::Pause(cause) => block(ctx, run, observed, Paused, &cause).await,
        Step::Paused if in_flight => {
            let (phase, message) = match observed.snapshot.left_boot {
                Some(_) => (Running, "request sent; waiting for the machine"),
                None => (
                    Pending,
                    "the rollout was paused before the request was sent",
                ),
            };
            let cause = Obstacle::new(Reason::RolloutPaused, message);
            block(ctx, run, observed, phase, &cause).await
        }
        Step::Paused => {
            run.release(ctx).await;
            Ok(Outcome::After(retry))
        }
        Step::Start => {
            let Err(refusal) = observed.rollout.start(ctx, observed.subject()).await? else {
                run.state.drained = false;
                run.state.drain.restart();
                return Ok(Outcome::Again);
            };
            block(ctx, run, observed, Pending, &refusal).await?;
            Ok(soon)
        }
        Step::Skip(message) => {
            let cause = Obstacle::new(Reason::Skipped, &message);
            block(ctx, run, observed, Complete, &cause).await?;
            warn(ctx, observed, Reason::Skipped, &message).await;
            Ok(Outcome::Done)
        }
        Step::AwaitStorage(wait) => {
            let obstacle =
                wait.record(observed.operation.obstacle(), crate::runtime::time::stamp());
            observed.operation = crate::status::write(&ctx.client, &observed.operation, |status| {
                status.obstacle = obstacle;
            })
            .await?;
            block(ctx, run, observed, Pending, &wait).await
        }
        Step::AwaitStaging(message) => {
            let cause = Obstacle::new(Reason::Staging, message);
            block(ctx, run, observed, Running, &cause).await?;
            Ok(soon)
        }
        Step::AcquireLock => {
            let Err(refused) = run.acquire(ctx, observed.priority(), false).await else {
                failpoint::hit("reboot-after-acquire");
                return Ok(Outcome::Again);
            };
            let cause = Obstacle::new(refused.reason, refused.message);
            if in_flight && refused.reason == BlockedReason::ClusterLockHeld {
                // The holder may be another agent that is about to reboot this machine, so it keeps its slot.
                report(ctx, observed, Running, cause.reason, &cause.message).await?;
            } else {
                block(ctx, run, observed, Pending, &cause).await?;
            }
            Ok(Outcome::After(refused.again))
        }
        Step::Drain => {
            if let Some(message) = Box::pin(forecast(ctx, run, observed)).await? {
                let cause = Obstacle::new(Reason::DrainFailed, message);
                return block(ctx, run, observed, Paused, &cause).await;
            }
            let outcome = Box::pin(drain(ctx, run, observed)).await?;
            if run.state.drained
                && let Err(gate) = observed.rollout.after_drain(ctx, observed.subject()).await
            {
                return block(ctx, run, observed, Pending, &gate).await;
            }
            Ok(outcome)
        }
        Step::Install(step) => Box::pin(install::execute(ctx, run, observed, step)).await,
        Step::Forfeit => {
            run.state.forfeit_tried = true;
            if !observed.is_sole_voter {
                forfeit(ctx, &run.lock, observed.talos.as_ref()).await;
            }
            Ok(Outcome::Again)
        }
        Step::Send => {
            if let Some(message) = &observed.orders.call_waits {
                // Pods that have returned are checked just before the call.
                run.state.drained = false;
                report(ctx, observed, Running, Reason::Drain, message).await?;
                return Ok(soon);
            }
            note_daemon_sets(ctx, observed).await?;
            downtime::announce(ctx, observed).await?;
            // Before the call, which may stop the API server.
            if observed.orders.request.is_override() && observed.operation.spec.node.is_some() {
                events::override_used(ctx, &observed.operation, &observed.snapshot.machine).await;
            }
            match send(ctx, run, &EndBoot, observed).await? {
                Ok((now, Some(()))) => match &now.snapshot.seen {
                    Seen::Machine(answer) => record_sent(ctx, run, &now, &answer.boot_id).await,
                    _ => Ok(Outcome::Again),
                },
                Ok((_, None)) => Ok(Outcome::Again),
                Err(unsent) => not_sent(ctx, run, observed, unsent).await,
            }
        }
        Step::Left { boot_id } => record_sent(ctx, run, observed, &boot_id).await,
        Step::WithdrawIntent(why) => {
            tracing::info!(
                operation = observed.operation.metadata.name,
                why,
                "an earlier Talos request had no effect; the agent will check again whether to send it"
            );
            let machine = observed.machine.as_ref().ok_or(PassError::Gone)?;
            run.settle(ctx, machine, |_| {}).await
        }
        Step::Wait(message) => {
            let status = report(ctx, observed, Running, Reason::ComingBack, &message);
            run.wait(ctx, status, WhileWaiting::Keep { completes: true })
                .await?;
            let intent = observed.snapshot.intent.as_ref();
            let sent_to = intent.and_then(|(intent, _)| intent.boot_id.as_deref());
            let left = observed.snapshot.left_boot.as_deref().or(sent_to);
            Ok(await_boot(ctx, observed, left.unwrap_or_default()).await)
        }
        Step::AwaitStaticPods(message) => {
            if let Err(error) = undo_cordon(observed).await {
                tracing::warn!(%error, "failed to uncordon the Node; the next pass tries again");
            }
            Box::pin(execute(ctx, run, observed, Step::Wait(message))).await
        }
        Step::AwaitDaemonSets(message) => {
            undo_cordon(observed).await?;
            let status = report(ctx, observed, Running, Reason::AwaitingDaemonSets, &message);
            run.wait(ctx, status, WhileWaiting::Release).await?;
            Ok(Box::pin(daemon_sets::poll(ctx, &mut run.state, observed)).await)
        }
        Step::UncordonWhilePaused => {
            undo_cordon(observed).await?;
            Box::pin(execute(ctx, run, observed, Step::Paused)).await
        }
        Step::End {
            phase,
            uncordon,
            message,
        } => {
            if uncordon && let Err(error) = undo_cordon(observed).await {
                // The machine controller uncordons the Node once the machine is healthy.
                tracing::warn!(error = %error, "failed to uncordon the Node");
            }
            failpoint::hit("reboot-after-uncordon");
            // A finished operation is not run again, so release first.
            run.release(ctx).await;
            if phase == Complete && uncordon {
                let (machine, cluster) = (observed.machine.as_ref(), observed.cluster.as_ref());
                Box::pin(refresh::statuses(ctx, machine, cluster)).await;
                if let DaemonSetFact::Excused(why) = &observed.snapshot.daemon_sets {
                    warn(ctx, observed, Reason::DaemonSetNotReady, why).await;
                }
            }
            report(ctx, observed, phase, phase.into(), &message).await?;
            if let Some(machine) = &observed.machine {
                events::operation_ended(ctx, machine, &observed.operation, phase, &message).await;
                ctx.wake(machine);
            }
            Ok(Outcome::Done)
        }
    }
}

/// Records the DaemonSets to wait for after the reboot. Only a working Node has any.
async fn note_daemon_sets(ctx: &Context, observed: &mut Observed) -> Result<(), PassError> {
    if observed.snapshot.shutdown {
        return Ok(());
    }
    observed.baseline = Box::pin(baseline::read(ctx, observed)).await?;
    if observed.snapshot.node_ready != Some(true) {
        return Ok(());
    }
    let recorded = observed.baseline.as_ref();
    let running = recorded.map_or_else(Vec::new, |record| record.daemon_sets.clone());
    if observed.entry().map_or(&[][..], |entry| &entry.daemon_sets) != running {
        let name = &observed.snapshot.machine;
        let mut progress = Progress::new(name, Running, Reason::Drain, "requesting the reboot");
        progress.daemon_sets = Some(&running);
        observed.operation = record(ctx, observed, progress).await?;
    }
    Ok(())
}

pub(super) async fn not_sent(
    ctx: &Context,
    run: &mut Run<State>,
    observed: &Observed,
    unsent: Unsent,
) -> Result<Outcome, PassError> {
    let Unsent::Refused(reason, why) = unsent else {
        return Ok(Outcome::Again);
    };
    let phase = match reason {
        // The lock could not be renewed.
        BlockedReason::ClusterLockHeld => return Ok(Outcome::After(ctx.settings.retry)),
        BlockedReason::Restored | BlockedReason::Yielded | BlockedReason::ObserveMode => Pending,
        BlockedReason::ReadsTooSlow if observed.operation.is_automatic() => Pending,
        _ => Paused,
    };
    block(ctx, run, observed, phase, &Obstacle::new(reason, why)).await
}

/// Records that the call took effect and ends the boot `boot_id`.
async fn record_sent(
    ctx: &Context,
    run: &mut Run<State>,
    observed: &Observed,
    boot_id: &str,
) -> Result<Outcome, PassError> {
    let message = downtime::notice(ctx, observed)
        .unwrap_or_else(|| "request sent; waiting for the machine".to_owned());
    let mut progress = Progress::new(&observed.snapshot.machine, Running, Reason::Sent, &message);
    progress.ended_boot = Some(boot_id);
    progress.drain = observed.drain.as_ref();
    // Before the intent is cleared, because it is the only other record of the call.
    record(ctx, observed, progress).await?;
    failpoint::hit("reboot-after-left");
    if let Some(machine) = &observed.machine {
        run.settle(ctx, machine, |_| {}).await?;
    }
    Ok(await_boot(ctx, observed, boot_id).await)
}

/// Blocks, and uncordons the Node unless the call may have been sent.
pub(super) async fn block(
    ctx: &Context,
    run: &mut Run<State>,
    observed: &Observed,
    phase: OperationPhase,
    cause: &Obstacle,
) -> Result<Outcome, PassError> {
    let is_unsent = observed.snapshot.left_boot.is_none() && observed.snapshot.intent.is_none();
    if is_unsent && observed.orders.in_flight == Some(true) {
        // The report frees the machine's slot. A failure here must not keep the lock, and is retried below.
        run.state.drained = false;
        let _ = undo_cordon(observed).await;
    }
    let status = report(ctx, observed, phase, cause.reason, &cause.message);
    let outcome = run.block(ctx, status).await?;
    run.state.was_paused |= phase == Paused;
    if is_unsent {
        (run.state.drain.started, run.state.drain.progress) = (None, None);
        undo_cordon(observed).await?;
    }
    Ok(outcome)
}

/// Polls until the machine and its Node are ready in a boot other than `left`, or a full pass is due.
async fn await_boot(ctx: &Context, observed: &Observed, left: &str) -> Outcome {
    let (Some(machine), Some(config), Some(client)) =
        (&observed.machine, &observed.config, &observed.kubernetes)
    else {
        return Outcome::After(ctx.settings.retry);
    };
    let snapshot = &observed.snapshot;
    let runs = |answer: &Answer| answer.running && answer.boot_id != left;
    if matches!(&snapshot.seen, Seen::Machine(answer) if runs(answer))
        && snapshot.node_ready == Some(true)
    {
        // Only a full pass checks the etcd member and the static pods.
        let pause = match snapshot.boot {
            // Each pass also reconciles the machine.
            BootOutcome::Verifying(_) => ctx.settings.wipe_poll * 2,
            _ => ctx.settings.wipe_poll,
        };
        tokio::time::sleep(pause).await;
        return Outcome::Again;
    }
    let began = ctx.clock.now();
    while next_probe(ctx, began).await
        && !ctx.has_new_input(&observed.operation, observed.cluster.as_ref())
    {
        let target = look(ctx, machine, Ok(config), false).await.0;
        if matches!(&target, TargetFact::Answers(answer) if runs(answer)) {
            let node = node_fact(client, machine, &target).await;
            if node_ready(&node, &target) == Some(true) {
                break;
            }
        }
    }
    Outcome::Again
}
