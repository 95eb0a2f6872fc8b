//! Executes one step of a machine's Kubernetes upgrade.

use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::conditions::BlockedReason;
use ichor_api::obstacle::Obstacle;
use ichor_text::shell::Command;
use ichor_upgrade::kubernetes::Component;

use super::decide::{Step, next};
use super::health::not_ready;
use super::inspect::pull;
use super::observe::{Observed, observe};
use super::orders::Report;
use super::state::State;
use crate::engine::Outcome;
use crate::engine::procedure::{Pass, Procedure};
use crate::engine::refresh;
use crate::engine::rollout::Rollout;
use crate::engine::send::{TALOS_REFUSED, Unsent, send};
use crate::engine::steps::{Run, WhileWaiting};
use crate::engine::virtual_ip::{self, Next};
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::failpoint;
use crate::runtime::time::minutes;
use crate::runtime::waiters::Priority;
use crate::status::events;
use crate::status::overwrite::{self, Overwritten};
use crate::status::write;

/// A wait returns to the runner after this many polls, before the engine would delay it.
const POLLS: usize = 30;

/// Upgrades the components that the rollout orders for one machine.
pub struct UpgradeComponents<'a> {
    pub rollout: &'a dyn Rollout,
    pub machine: &'a str,
}

impl Procedure for UpgradeComponents<'_> {
    type State = State;
    type Observed = Observed;
    type Step = Step;

    async fn observe(&self, ctx: &Context, run: &mut Run<State>) -> Result<Observed, PassError> {
        Box::pin(observe(ctx, self.rollout, self.machine, run)).await
    }

    fn decide(observed: &Observed) -> Step {
        let cluster = observed.subject.cluster.as_ref();
        match (next(&observed.facts), cluster) {
            (
                Step::Block(_)
                | Step::Pause(_)
                | Step::Pull
                | Step::AcquireLock
                | Step::Start
                | Step::Send,
                Some(cluster),
            ) if cluster.is_observed() && !observed.restores_edit => Step::Block(Obstacle::new(
                BlockedReason::ObserveMode,
                ichor_rules::mode::cause(cluster),
            )),
            (step, _) => step,
        }
    }

    async fn execute(
        &self,
        ctx: &Context,
        run: &mut Run<State>,
        observed: Observed,
        mut step: Step,
    ) -> Result<Pass<Observed>, PassError> {
        if let Some(machine) = &observed.subject.machine {
            let restarts = step == Step::Send && observed.restarts_api_server();
            match Box::pin(virtual_ip::advance(ctx, run, machine, restarts)).await? {
                Some(Next::Return(outcome)) => return Ok(outcome.into()),
                Some(Next::Wait(cause)) if observed.facts.in_flight => step = Step::Wait(cause),
                Some(Next::Wait(cause)) => {
                    step = Step::Block(Obstacle::new(BlockedReason::OutcomeUnknown, cause));
                }
                None => {}
            }
        }
        Ok(Box::pin(self.run_step(ctx, run, &observed, step))
            .await?
            .into())
    }
}

impl UpgradeComponents<'_> {
    async fn run_step(
        &self,
        ctx: &Context,
        run: &mut Run<State>,
        observed: &Observed,
        step: Step,
    ) -> Result<Outcome, PassError> {
        let subject = &observed.subject;
        let machine = subject.machine.as_ref().ok_or(PassError::Gone);
        let mut outcome = Outcome::After(ctx.settings.retry);
        // A step that yields a report gives up the machine's slot and the lock.
        let report = match step {
            Step::Paused => {
                run.release(ctx).await;
                return Ok(Outcome::After(ctx.settings.retry / 3));
            }
            Step::Block(why) => {
                outcome = run.await_recovery(ctx, why.reason).unwrap_or(outcome);
                Report::Blocked(why)
            }
            Step::Pause(why) => Report::Paused(why),
            Step::GiveUp(why) => {
                let limit = minutes(ctx.settings.configuration_boot);
                Report::Paused(not_ready(&format!(
                    "paused after waiting for {limit}: {why}. Nothing was reverted"
                )))
            }
            Step::Skip(why) => {
                outcome = Outcome::Done;
                Report::Skipped(why)
            }
            Step::Pull => {
                let inspection = observed.inspection.as_ref().ok_or(PassError::Gone)?;
                let pulled = pull(
                    ctx,
                    &subject.operation,
                    self.rollout.pull(self.machine),
                    &inspection.talos,
                    &inspection.images,
                    &observed.version,
                );
                let Err(why) = pulled.await else {
                    run.state.pulled = true;
                    if run.lock.is_held() {
                        return Ok(Outcome::Again);
                    }
                    // Only the checks under the lock count, so they are not repeated before.
                    return Box::pin(self.run_step(ctx, run, observed, Step::AcquireLock)).await;
                };
                outcome = Outcome::After(ctx.settings.retry / 6);
                Report::Blocked(why)
            }
            Step::AcquireLock => {
                let Err(refused) = run.acquire(ctx, Priority::Upgrade, false).await else {
                    return Ok(Outcome::Again);
                };
                outcome = Outcome::After(refused.again);
                if observed.facts.in_flight && refused.reason == BlockedReason::ClusterLockHeld {
                    // The holder may be another agent that is about to send the call, so the slot stays taken.
                    Report::Running(refused.message)
                } else {
                    Report::Blocked(Obstacle::new(refused.reason, refused.message))
                }
            }
            Step::Start => {
                let Err(why) = self.rollout.start(ctx, subject.subject()).await? else {
                    failpoint::hit("kubernetes-after-start");
                    return Ok(Outcome::Again);
                };
                outcome = Outcome::After(ctx.settings.wipe_poll * 2);
                Report::Blocked(why)
            }
            Step::Send => {
                let machine = machine?;
                if machine.is_control_plane() && observed.peers.is_empty() {
                    self.announce_downtime(ctx, observed, machine).await;
                }
                match Box::pin(send(ctx, run, self, observed)).await? {
                    Ok((now, Some(overwritten))) => {
                        run.state.overwritten = overwritten
                            .map(|(ours, theirs)| Overwritten::new(machine, &ours, theirs));
                        return settle(ctx, run, now.subject.machine.as_ref().unwrap_or(machine))
                            .await;
                    }
                    Ok((_, None)) | Err(Unsent::Changed(_)) => return Ok(Outcome::Again),
                    Err(Unsent::Refused(TALOS_REFUSED, why)) => {
                        Report::Paused(Obstacle::preflight(why))
                    }
                    Err(Unsent::Refused(reason, why)) => {
                        Report::Blocked(Obstacle::new(reason, why))
                    }
                }
            }
            Step::Settle => return settle(ctx, run, machine?).await,
            Step::Wait(message) => {
                let report = subject.record(ctx, self.rollout, Report::Running(message));
                run.wait(ctx, report, WhileWaiting::Keep { completes: true })
                    .await?;
                // Polling here spares the runner from checking the whole cluster every second.
                tokio::time::sleep(ctx.settings.wipe_poll).await;
                run.state.polls += 1;
                return Ok(if run.state.polls.is_multiple_of(POLLS) {
                    Outcome::After(Duration::ZERO)
                } else {
                    Outcome::Again
                });
            }
            Step::Complete => {
                let (machine, version) = (machine?, observed.version.to_string());
                // The planner must not see a finished upgrade together with the old versions.
                let stored = write(&ctx.client, machine, |status| {
                    if machine.is_control_plane() {
                        status.api_server_version = Some(version.clone());
                    }
                    if observed.components.contains(&Component::Kubelet) {
                        status.kubernetes_version = Some(version.clone());
                    }
                })
                .await?;
                ctx.wake(machine);
                let cluster = subject.cluster.as_ref();
                Box::pin(refresh::statuses(ctx, Some(&stored), cluster)).await;
                outcome = Outcome::Done;
                Report::Complete(format!("the components are ready with {version}"))
            }
        };
        run.block(ctx, subject.record(ctx, self.rollout, report))
            .await?;
        run.state.pulled = false;
        run.state.timers.retain(|_| false);
        Ok(outcome)
    }

    /// Without an API server, the agent can neither report nor repair a failure.
    async fn announce_downtime(&self, ctx: &Context, observed: &Observed, machine: &TalosMachine) {
        let talosctl = talosctl(machine);
        let note = format!(
            "the Kubernetes API is unavailable while {}, the only control plane, restarts it. \
             If it does not return, run \"{talosctl} logs kubelet\" to find the cause and \"{talosctl} edit machineconfig\" to fix the configuration",
            self.machine
        );
        events::api_downtime(ctx, machine, &observed.subject.operation, &note).await;
    }
}

/// Clears the intent, and stores an overwritten edit so that a restarted agent can restore it.
async fn settle(
    ctx: &Context,
    run: &mut Run<State>,
    machine: &TalosMachine,
) -> Result<Outcome, PassError> {
    let stored = overwrite::to_store(ctx, run.state.overwritten.as_ref()).await?;
    let outcome = run
        .settle(ctx, machine, |status| {
            status.overwritten_configuration = stored;
        })
        .await?;
    failpoint::hit("kubernetes-after-settled");
    Ok(outcome)
}

fn talosctl(machine: &TalosMachine) -> Command {
    let endpoint = &machine.spec.address;
    Command::new("talosctl")
        .flag("-e", endpoint)
        .flag("-n", ichor_rules::owners::host(endpoint))
}
