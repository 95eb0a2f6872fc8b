//! Drives the machines of a rolling reboot or upgrade, each in its own task, under one cluster lock.
//!
//! A round only proposes machines. Each takes its slot itself, under the lock and on new reads.
//!
//! With the default durations, a rollout notices most changes within five seconds. It checks only every 30 seconds on a
//! control plane that has not been ready for two minutes, and on unavailable workers beyond the first eight.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase::{Pending, Running};
use ichor_api::operation::{OperationMachine, TalosOperationStatus};
use ichor_api::{TalosCluster, TalosOperation};
use ichor_fleet::{Request, requests};
use ichor_lock::Operation;
use ichor_rollout::{Fleet, Gate, Hold, State, gates::Rule};
use kube::ResourceExt as _;
use tokio::task::{Id, JoinError, JoinSet};

use super::admission::{Admission, check_time, next_to_boot};
use super::gates::await_workloads;
use super::progress::{self, is_active};
use super::state::OperationState;
use super::survey::{Reads, Survey};
use super::{cancel, ledger, obstacle, paused_drain, skips};
use crate::engine::Outcome;
use crate::engine::procedure::drive;
use crate::engine::rollout::Subject;
use crate::engine::steps::Run;
use crate::error::PassError;
use crate::procedures::kubernetes::UpgradeComponents;
use crate::procedures::reboot::Reboot;
use crate::runtime::context::Context;
use crate::runtime::errors::{chain, is_conflict};
use crate::runtime::time;
use crate::runtime::waiters::Priority;
use crate::status::{events, write};
use ichor_api::reason::Reason;

/// The most machines that are skipped or failed in one round.
const BATCH: usize = 8;

type Ended = Result<Outcome, PassError>;

struct Runner<'c> {
    ctx: &'c Context,
    state: Arc<OperationState>,
    /// Its state is the machines that may hold a share of the lock.
    run: Run<BTreeSet<String>>,
    tasks: JoinSet<Ended>,
    running: HashMap<Id, String>,
    /// When each waiting machine continues.
    due: HashMap<String, Duration>,
    /// The user's requests and the hold at the last round.
    requests: (BTreeMap<String, String>, Option<Hold>),
}

/// What one round proposes.
#[derive(Default)]
struct Proposal {
    machines: Vec<String>,
    /// Why the next machine cannot start.
    refusal: Option<Obstacle>,
    obstacle: Option<Box<Obstacle>>,
    /// The machines whose evicted workloads are no longer awaited.
    recovered: Vec<String>,
}

/// Runs the rollout until no machine has anything to do.
pub async fn run(
    ctx: &Context,
    state: &Arc<OperationState>,
    operation: Operation,
    cluster: &str,
) -> Ended {
    // With an empty cache, no worker would count as unavailable.
    if let Some(cache) = ctx.cache.machines.get()
        && !matches!(
            ctx.stopping
                .run_until_cancelled(cache.wait_until_ready())
                .await,
            Some(Ok(()))
        )
    {
        return Ok(Outcome::After(ctx.settings.retry));
    }
    let unlocked = ctx.wakers.unlocked.get(&operation.uid);
    let mut runner = Runner::new(ctx, Arc::clone(state), operation, cluster).await;
    loop {
        let outcome = match Box::pin(runner.round()).await {
            Err(PassError::Write(error)) if is_conflict(&error) => Ok(Outcome::Again),
            outcome => outcome,
        };
        // Returning earlier would abort tasks, possibly in the middle of a call.
        if runner.tasks.is_empty() {
            return outcome;
        }
        let pause = match outcome {
            Ok(outcome) => outcome.requeue(),
            Err(error) => Some(runner.note_error(&error)),
        };
        let pause = pause.unwrap_or(Duration::MAX).min(runner.poll());
        tokio::select! {
            Some(ended) = runner.tasks.join_next_with_id() => runner.note_end(ended),
            () = state.started.notified() => {}
            () = unlocked.notified() => runner.due.clear(),
            () = tokio::time::sleep(pause) => {}
        }
        while let Some(ended) = runner.tasks.try_join_next_with_id() {
            runner.note_end(ended);
        }
    }
}

impl<'c> Runner<'c> {
    async fn new(
        ctx: &'c Context,
        state: Arc<OperationState>,
        operation: Operation,
        cluster: &str,
    ) -> Self {
        Self {
            ctx,
            run: state.open(operation, cluster).await,
            state,
            tasks: JoinSet::new(),
            running: HashMap::new(),
            due: HashMap::new(),
            requests: (BTreeMap::new(), None),
        }
    }

    /// The interval between checks for a change that is expected soon.
    fn poll(&self) -> Duration {
        self.ctx.settings.retry / 6
    }

    /// How long to wait before asking again whether the next machine may start.
    fn recheck_after(
        &self,
        reason: Reason,
        operation: &TalosOperation,
        cluster: Option<&TalosCluster>,
    ) -> Duration {
        let settings = &self.ctx.settings;
        let finished = operation
            .entries()
            .iter()
            .filter_map(|m| m.finished_at.as_ref());
        let mut ages = finished.map(time::elapsed);
        match reason {
            // An edit or an opening window wakes the operation earlier.
            Reason::WindowClosed
            | Reason::RolloutPaused
            | Reason::DrainFailed
            | Reason::ObserveMode
            | Reason::IchorUpgraded => settings.retry,
            // Another machine's drain can lower the number of Ready pods for a moment.
            Reason::WorkloadsNotReady if ages.any(|age| age < self.poll()) => {
                settings.wipe_poll / 4
            }
            Reason::WorkloadsNotReady => settings.wipe_poll,
            Reason::HealthCheckFailed | Reason::StorageRecovering | Reason::NotRecovered
                if self.is_early(operation) =>
            {
                self.poll().min(settings.wipe_poll * 2)
            }
            Reason::MaxUnavailable if self.running.is_empty() => {
                self.poll().min(settings.wipe_poll * 2)
            }
            Reason::Delay => {
                let delay = cluster.map(|c| c.rollout().delay()).unwrap_or_default();
                let left = ages.map(|age| requests::delay_left(age, delay));
                left.filter(|left| !left.is_zero())
                    .fold(self.poll(), Duration::min)
            }
            _ => self.poll(),
        }
    }

    /// Whether the operation was created, or a machine has finished, in the last few minutes.
    fn is_early(&self, operation: &TalosOperation) -> bool {
        let finished = operation.entries().iter().map(|m| &m.finished_at);
        finished
            .chain([&operation.metadata.creation_timestamp])
            .flatten()
            .any(|at| time::elapsed(at) < self.ctx.settings.retry * 10)
    }

    fn is_running(&self, machine: &str) -> bool {
        self.running.values().any(|name| name == machine)
    }

    async fn round(&mut self) -> Ended {
        let ctx = self.ctx;
        if ctx.stopping.is_cancelled() {
            return Ok(Outcome::After(ctx.settings.retry));
        }
        let holder = &self.run.operation;
        let (operation, cluster) = tokio::try_join!(
            ctx.reader
                .get::<TalosOperation>(&holder.namespace, &holder.name),
            ctx.reader
                .get::<TalosCluster>(&holder.namespace, &self.run.cluster),
        )?;
        let operation = operation
            .filter(|o| o.metadata.uid.as_ref() == Some(&holder.uid) && !o.phase().is_over());
        let Some(operation) = operation else {
            self.release_idle(|_| true).await;
            self.run.release(ctx).await;
            return Ok(Outcome::Gone);
        };
        if operation.is_being_deleted() {
            // The cancellation clears the operation's hold, which the record needs.
            self.state.stages.record(ctx, &operation).await?;
        }
        let operation = Box::pin(store_requests(ctx, &operation, cluster.as_ref())).await?;
        let survey = Survey::watched(ctx, &holder.namespace, &self.run.cluster);
        if let Some(cluster) = &cluster
            && Box::pin(paused_drain::review(ctx, &operation, cluster, &survey)).await?
        {
            return Ok(Outcome::Again);
        }
        let fleet = survey.fleet(Request::Stored(&operation), cluster.as_ref());
        self.update_lock(&operation, &fleet).await;

        let requests = (operation.annotations().clone(), fleet.hold);
        if self.requests != requests {
            self.requests = requests;
            self.due.clear();
        }
        let mut wanted = Vec::new();
        for (entry, machine) in operation.entries().iter().zip(&fleet.machines) {
            if is_active(entry)
                || machine.state.is_in_flight()
                || progress::awaits_recovery(&operation, entry)
            {
                self.spawn(&operation, &entry.name);
                wanted.push(entry.name.clone());
            }
        }
        let is_over =
            operation.is_being_deleted() || operation.entries().iter().all(|m| m.phase.is_over());
        if is_over && wanted.is_empty() && self.tasks.is_empty() {
            let next = self
                .state
                .stages
                .advance(ctx, &*self.state, &operation, cluster.as_ref());
            if let Some(outcome) = next.await? {
                return Ok(outcome);
            }
            let canceled = cancel::record(ctx, &operation, cluster.as_ref()).await?;
            let canceled =
                canceled.or_else(|| skips::early_end(ctx, &operation, cluster.as_ref()?));
            write(&ctx.client, &operation, |status| {
                progress::finish(status, &operation, canceled);
            })
            .await?;
            return Ok(Outcome::Done);
        }

        let mut pause = ctx.settings.retry;
        if !is_over {
            let mut proposal =
                propose(ctx, &self.state, &operation, cluster.as_ref(), &survey).await;
            if let Some(cluster) = &cluster {
                let refusal = proposal.refusal.as_ref();
                proposal.obstacle =
                    Box::pin(obstacle::find(ctx, &operation, cluster, refusal)).await;
            }
            wanted.extend_from_slice(&proposal.machines);
            self.report(&operation, &proposal, &wanted).await?;
            for machine in &proposal.machines {
                self.spawn(&operation, machine);
            }
            if let Some(refusal) = proposal.refusal {
                pause = self.recheck_after(refusal.reason, &operation, cluster.as_ref());
            }
        }
        let due = wanted.iter().filter_map(|machine| self.due.get(machine));
        let now = ctx.clock.now();
        Ok(Outcome::After(
            due.map(|at| at.saturating_sub(now))
                .fold(pause, Duration::min),
        ))
    }

    /// Holds the lock exactly while the schedule needs it, whatever a single machine does with its share.
    async fn update_lock(&mut self, operation: &TalosOperation, fleet: &Fleet) {
        if !fleet.keeps_lock() {
            self.run.release(self.ctx).await;
        } else if !self.run.lock.is_held() {
            let is_sent = fleet
                .machines
                .iter()
                .any(|m| matches!(m.state, State::Sending | State::Leaving | State::Booting));
            // The machines report a refusal themselves.
            let _ = self
                .run
                .acquire(self.ctx, Priority::InFlight, is_sent)
                .await;
        }
        self.release_idle(|name| operation.entry(name).is_none_or(|m| m.phase != Running))
            .await;
    }

    /// Releases the shares that failed passes have left behind.
    async fn release_idle(&mut self, which: impl Fn(&str) -> bool) {
        for name in self.run.state.clone() {
            if which(&name) && !self.is_running(&name) {
                let (operation, cluster) = (self.run.operation.clone(), &self.run.cluster);
                let run = self
                    .state
                    .open_target(operation, cluster, &name, |s| &s.reboot)
                    .await;
                run.in_rollout(&self.state.pool).release(self.ctx).await;
                self.run.state.remove(&name);
            }
        }
    }

    async fn report(
        &self,
        operation: &TalosOperation,
        proposal: &Proposal,
        wanted: &[String],
    ) -> kube::Result<TalosOperation> {
        let change = |status: &mut TalosOperationStatus| {
            // A machine that has finished since the proposal is no longer in the way.
            let phases = |machines: &[OperationMachine]| {
                machines.iter().map(|m| m.phase).collect::<Vec<_>>()
            };
            let is_current = phases(&status.machines) == phases(operation.entries());
            let refusal = proposal.refusal.as_ref().filter(|_| is_current);
            for machine in &mut status.machines {
                if proposal.recovered.contains(&machine.name) {
                    machine.workloads.clear();
                }
                // A sole control plane may stage only while it has a reason, so that survives a yield to its own staging.
                let reason = proposal.refusal.as_ref().map(|refusal| refusal.reason);
                let is_staging =
                    machine.reason == Reason::Staging && reason == Some(Reason::Yielded);
                if machine.phase == Pending
                    && !is_staging
                    && !wanted.contains(&machine.name)
                    && !self.is_running(&machine.name)
                {
                    machine.reason = Reason::Unset;
                    machine.message.clear();
                }
            }
            let is_idle = status.machines.iter().all(|m| m.phase != Running);
            status.obstacle = proposal.obstacle.clone().filter(|_| is_idle && is_current);
            if let Some(refusal) = refusal.filter(|_| is_idle) {
                progress::note_refusal(status, operation, refusal, self.ctx.settings.hold_after);
            }
            progress::summarize(status, operation, refusal);
        };
        ledger::update(self.ctx, &self.state, operation, |_| true, change).await
    }

    /// Runs the machine's procedure, unless it is running or has asked to wait.
    fn spawn(&mut self, operation: &TalosOperation, machine: &str) {
        let due = self.due.get(machine);
        if self.is_running(machine) || due.is_some_and(|at| *at > self.ctx.clock.now()) {
            return;
        }
        let is_kubernetes = operation.kubernetes_target().is_some();
        let (ctx, name) = (self.ctx.clone(), machine.to_owned());
        let (operation, cluster) = (self.run.operation.clone(), self.run.cluster.clone());
        let state = Arc::clone(&self.state);
        let task = self.tasks.spawn(async move {
            if is_kubernetes {
                let run = state
                    .open_target(operation, &cluster, &name, |s| &s.kubernetes)
                    .await;
                let procedure = UpgradeComponents {
                    rollout: &*state,
                    machine: &name,
                };
                return Box::pin(drive(&ctx, &procedure, &mut run.in_rollout(&state.pool))).await;
            }
            let run = state
                .open_target(operation, &cluster, &name, |s| &s.reboot)
                .await;
            let procedure = Reboot(state.clone(), &name);
            drive(&ctx, &procedure, &mut run.in_rollout(&state.pool)).await
        });
        self.due.remove(machine);
        self.running.insert(task.id(), machine.to_owned());
        self.run.state.insert(machine.to_owned());
    }

    fn note_end(&mut self, ended: Result<(Id, Ended), JoinError>) {
        let (id, ended) = ended.unwrap_or_else(|error| (error.id(), Err(PassError::Panicked)));
        if matches!(ended, Ok(Outcome::Done)) {
            // Others may have been waiting for this machine.
            self.due.clear();
        }
        let pause = match ended {
            Ok(outcome) => outcome.requeue().unwrap_or(self.poll()),
            Err(error) => self.note_error(&error),
        };
        if let Some(machine) = self.running.remove(&id) {
            self.due.insert(machine, self.ctx.clock.now() + pause);
        }
    }

    /// Logs a failed pass, and returns when to retry it.
    fn note_error(&self, error: &PassError) -> Duration {
        self.ctx.metrics.reconcile_errors.inc();
        tracing::warn!(operation = %self.run.operation, error = chain(error), "reconcile failed; retrying");
        self.poll()
    }
}

async fn store_requests(
    ctx: &Context,
    operation: &TalosOperation,
    cluster: Option<&TalosCluster>,
) -> Result<TalosOperation, PassError> {
    let mut skipped = Vec::new();
    let stored = write(&ctx.client, operation, |status| {
        skipped = skips::apply(status, operation);
    })
    .await?;
    for machine in skipped {
        let note = skips::skipped_by_user(&machine);
        events::rollout_warning(ctx, operation, &machine, Reason::Skipped, &note).await;
    }
    let Some(cluster) = cluster else {
        return Ok(stored);
    };
    let is_paused = requests::pause(&stored, None, time::now()).is_some();
    Ok(super::start::refresh(ctx, &stored, cluster, is_paused)
        .await?
        .unwrap_or(stored))
}

/// Selects the machines to skip or, if there are none, to start.
async fn propose(
    ctx: &Context,
    state: &OperationState,
    operation: &TalosOperation,
    cluster: Option<&TalosCluster>,
    survey: &Survey,
) -> Proposal {
    let all = operation.entries();
    let waiting = progress::names(all, |m| !m.phase.is_over() && !is_active(m));
    let mut proposal = Proposal::default();
    for name in &waiting {
        let subject = Subject {
            operation,
            name,
            machine: survey.machine(name),
            cluster,
        };
        // Without a cluster, each machine's procedure fails with the cause.
        if proposal.machines.len() < BATCH && (cluster.is_none() || skips::skip(subject).is_some())
        {
            proposal.machines.push(name.clone());
        }
    }
    let may_start =
        proposal.machines.is_empty() && !waiting.is_empty() && requests::hold(operation).is_none();
    let Some(cluster) = cluster.filter(|_| may_start) else {
        return proposal;
    };
    let to_boot = next_to_boot(operation, cluster, |name| survey.machine(name));
    let observed = cluster
        .is_observed()
        .then(|| Obstacle::new(Reason::ObserveMode, ichor_rules::mode::cause(cluster)));
    let halt = observed.or_else(|| crate::safeguards::mode::after_migration(cluster, operation));
    let admission = async {
        if let Some(halt) = halt.clone().filter(|_| to_boot.is_none()) {
            return Err(halt);
        }
        state
            .stages
            .preflight(ctx, state, operation, cluster, survey)
            .await?;
        check_time(ctx, operation, cluster, survey)?;
        Admission::read(ctx, cluster, Request::Stored(operation), Reads::Cached).await
    };
    let mut admission = match Box::pin(admission).await {
        Ok(admission) => admission,
        Err(refusal) => {
            proposal.refusal = Some(refusal);
            return proposal;
        }
    };
    let mut candidates = admission.fleet().candidates();
    candidates.retain(|&at| halt.is_none() || to_boot == Some(all[at].name.as_str()));
    for at in candidates {
        let verdict = match admission.check(&*state.stages, operation, at).await {
            Ok(purpose) if Gate::Workloads.rule(purpose) == Rule::Waits => {
                await_workloads(ctx, &admission.managed, operation, &mut proposal.recovered).await
            }
            verdict => verdict.map(drop),
        };
        match verdict {
            Ok(()) => proposal.machines.push(all[at].name.clone()),
            Err(refusal) => proposal.refusal = Some(refusal),
        }
    }
    proposal
}

#[cfg(test)]
mod tests;
