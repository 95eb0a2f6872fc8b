//! The drain step: evicts a Node's pods, moves the agent's own pods last, and waits for volumes to detach.
//!
//! On a Node that is not Ready, the drain does not wait for terminating pods, because the kubelet cannot delete them.
//! The removal of a dead machine also leaves a pod that is not Ready, if a PodDisruptionBudget prevents its eviction.
//! An agent replica that takes over starts `spec.drain.timeout` again. An agent with a single replica is not moved:
//! Kubernetes replaces it when the Node goes down.

use std::time::Duration;

use futures::FutureExt as _;
use ichor_api::common::DrainOptions;
use ichor_api::machine::DrainStatus;
use kube::Client;

use super::Outcome;
use super::lock::LockState;
use super::own_pods::{OwnPods, own_pods};
use crate::drain::{self, DrainLimits, DrainOutcome, DrainPass, DrainRequest};
use crate::error::PassError;
use crate::probe::facts::DrainFact;
use crate::runtime::context::Context;
use crate::runtime::failpoint;
use crate::runtime::time;

/// The in-memory state of one machine's drain.
#[derive(Default)]
pub struct DrainState {
    pub fact: DrainFact,
    /// The start of `spec.drain.timeout`.
    pub started: Option<Duration>,
    /// How long the drain has kept the last Ready pod of a ReplicaSet.
    kept_for: Duration,
    /// The result of the last pass, for a procedure that does not store it.
    pub progress: Option<DrainStatus>,
    /// The start of the wait for volumes to detach.
    pub volumes_since: Option<Duration>,
    /// The start of the wait for a standby replica on another Node.
    pub standby_awaited: Option<Duration>,
}

impl DrainState {
    /// Forgets a blocked or timed-out drain, and restarts its timeout.
    pub fn restart(&mut self) {
        self.fact = DrainFact::Open;
        self.started = None;
        self.kept_for = Duration::ZERO;
        self.progress = None;
    }
}

/// Records a drain's progress in the procedure's status.
pub trait DrainReport: Send {
    /// The fail point after each pass.
    const FAIL_POINT: &str;

    /// `detaching` describes the wait for volumes, and is `None` while pods are evicted.
    fn report_drain(
        &mut self,
        ctx: &Context,
        pass: &DrainPass,
        detaching: Option<String>,
    ) -> impl Future<Output = kube::Result<()>> + Send;
}

/// How a drain step ended. The lock is kept in every case.
pub enum Drained {
    Done(DrainPass),
    Unfinished(Outcome),
    /// Pods cannot be evicted, or the drain has timed out. [`DrainState::fact`] tells which.
    Blocked(DrainPass, String),
    /// Only the agent is left, and no other replica can take over.
    AgentAlone(DrainPass, String),
}

/// The drain of one Node. See [`DrainRequest`] for the fields.
pub struct Drain<'a> {
    pub client: Client,
    pub node: String,
    pub operation_uid: &'a str,
    pub options: DrainOptions,
    pub dead: bool,
    pub leaves_unready: bool,
    pub agent_namespace: &'a str,
    pub previous: Option<DrainStatus>,
    pub state: &'a mut DrainState,
}

impl Drain<'_> {
    /// Runs passes for as long as pods are leaving.
    pub async fn run<R: DrainReport>(
        &mut self,
        ctx: &Context,
        lock: &LockState,
        report: &mut R,
    ) -> Result<Drained, PassError> {
        let observed_at = ctx.clock.now();
        let started = *self.state.started.get_or_insert(observed_at);
        let is_interrupted = || ctx.stopping.is_cancelled() || !lock.is_held();
        while let Some(share) = &lock.held {
            let held = &share.watch;
            let (client, node) = (&self.client, &self.node);
            let request = DrainRequest {
                node,
                operation_uid: self.operation_uid,
                options: &self.options,
                dead: self.dead,
                leaves_unready: self.leaves_unready,
                agent_namespace: self.agent_namespace,
                previous: self.previous.as_ref(),
                elapsed: ctx.clock.now().saturating_sub(started),
                now: time::now(),
                limits: DrainLimits {
                    timeout_extension: self.state.kept_for,
                    ..limits(ctx)
                },
            };
            let pass = drain::pass(held, client, request).boxed().await?;
            failpoint::hit(R::FAIL_POINT);
            self.state.fact = DrainFact::Open;
            if pass.keeps_replica {
                self.state.kept_for = ctx.clock.now().saturating_sub(started) + pass.again;
            }
            self.state.progress = Some(pass.status.clone());
            match pass.outcome.clone() {
                DrainOutcome::Progressing => {
                    report.report_drain(ctx, &pass, None).await?;
                    let (awaited, pods) = (&mut self.state.standby_awaited, &pass.movable_agents);
                    if !pods.is_empty()
                        && let OwnPods::HandingOver =
                            own_pods(ctx, client, held, awaited, node, pods).await?
                    {
                        return Ok(Drained::Unfinished(Outcome::After(ctx.settings.retry)));
                    }
                }
                DrainOutcome::Drained | DrainOutcome::NodeMissing => {
                    if self.await_volumes(ctx, &pass, report).await? {
                        return Ok(Drained::Done(pass));
                    }
                    break;
                }
                DrainOutcome::Blocked { message } | DrainOutcome::Refused { message } => {
                    let end = Drained::Blocked(pass, message.clone());
                    self.state.fact = DrainFact::Blocked { message };
                    return Ok(end);
                }
                DrainOutcome::TimedOut { message } => {
                    let end = Drained::Blocked(pass, message.clone());
                    self.state.fact = DrainFact::TimedOut { message };
                    return Ok(end);
                }
                DrainOutcome::OnlyAgentPods { pods } => {
                    let awaited = &mut self.state.standby_awaited;
                    let message = match own_pods(ctx, client, held, awaited, node, &pods).await? {
                        OwnPods::Leaving => break,
                        OwnPods::HandingOver => {
                            return Ok(Drained::Unfinished(Outcome::After(ctx.settings.retry)));
                        }
                        OwnPods::Alone(message) => message,
                    };
                    let end = Drained::AgentAlone(pass, message.clone());
                    self.state.fact = DrainFact::Blocked { message };
                    return Ok(end);
                }
            }
            if !is_interrupted() {
                drain::settle(client, node, &pass, &limits(ctx))
                    .boxed()
                    .await;
            }
            // A long drain observes again, because the request may be canceled or the machine may die.
            let is_stale = ctx.clock.now().saturating_sub(observed_at) > ctx.settings.retry;
            if is_stale || is_interrupted() {
                break;
            }
            self.previous = Some(pass.status);
        }
        Ok(Drained::Unfinished(Outcome::Again))
    }

    /// Returns true once the volumes have detached or the wait has timed out. Otherwise, pauses briefly.
    pub async fn await_volumes(
        &mut self,
        ctx: &Context,
        pass: &DrainPass,
        report: &mut impl DrainReport,
    ) -> Result<bool, PassError> {
        self.state.fact = DrainFact::Open;
        let since = *self.state.volumes_since.get_or_insert(ctx.clock.now());
        if self.dead {
            return Ok(true);
        }
        let (client, node) = (&self.client, &self.node);
        let attached = drain::volume_attachments(client, node, &self.options, &limits(ctx)).await?;
        if attached.is_empty() {
            return Ok(true);
        }
        let (volumes, waited) = (attached.join(", "), ctx.clock.now().saturating_sub(since));
        if waited >= ctx.settings.volume_wait {
            tracing::warn!(
                node,
                volumes,
                "timed out waiting for volumes to detach; continuing"
            );
            return Ok(true);
        }
        let message =
            format!("all pods are evicted; waiting for these volumes to detach: {volumes}");
        report.report_drain(ctx, pass, Some(message)).await?;
        let pause = (waited / 2).clamp(Duration::from_secs(1), Duration::from_secs(10));
        tokio::time::sleep(pause.min(ctx.settings.volume_wait)).await;
        Ok(false)
    }
}

pub(crate) fn limits(ctx: &Context) -> DrainLimits {
    DrainLimits {
        retry: ctx.settings.drain_retry,
        operator_wait: ctx.settings.drain_retry * 8,
        replacement_wait: ctx.settings.drain_retry * 4,
        ..DrainLimits::default()
    }
}
