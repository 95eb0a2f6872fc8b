//! The steps that lock, block, wait and settle. The procedure supplies the status write as `report`.

use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::machine::TalosMachineStatus;
use ichor_lock::{AcquireError, DisruptiveLock, Operation};
use ichor_talos::TalosClient;
use tokio::sync::OwnedMutexGuard;

use super::Outcome;
use super::backoff::Backoff;
use super::drain::DrainState;
use super::intent::IntentLog;
use super::lock::{self, LockState, Refused};
use super::share::{Pool, Share};
use super::state::{EngineState, MachineStates, Slot};
use crate::error::PassError;
use crate::probe::facts::{DrainFact, IntentFacts};
use crate::runtime::context::Context;
use crate::runtime::key::Key;
use crate::runtime::waiters::{Priority, Ticket};
use crate::safeguards::mode::Work;
use crate::status::write;
use ichor_api::conditions::BlockedReason;
use ichor_api::reason::Reason;
use ichor_rules::{Check, Rule};

/// Exclusive access to an operation's in-memory state, for one reconcile.
pub struct Run<S> {
    pub operation: Operation,
    pub cluster: String,
    pub lock: OwnedMutexGuard<LockState>,
    pub intents: OwnedMutexGuard<IntentLog>,
    pub state: OwnedMutexGuard<S>,
    backoff: OwnedMutexGuard<Backoff>,
    /// Set if several machines share the lock.
    pool: Option<Slot<Pool>>,
    /// Tells the machines of one operation apart in the queue for the lock.
    part: String,
    /// Whether the current pass has asked for the lock, and has to wait for it.
    pub(super) is_waiting: bool,
    /// Whether the current observation is the final check before a call.
    pub(super) is_final: bool,
}

/// What a waiting procedure does with the lock.
#[derive(Clone, Copy)]
pub enum WhileWaiting {
    Release,
    /// Keeps the lock, and tries to get it back after a restart. See [`Run::acquire`].
    Keep {
        completes: bool,
    },
}

impl<S: Send + Sync> Run<S> {
    /// Opens one procedure of a TalosMachine.
    pub async fn of_machine(states: &MachineStates<S>, key: &Key, purpose: &str) -> Self {
        let (engine, state) = (states.engine.get(&key.uid), states.procedure.get(&key.uid));
        Self::open(&engine, &state, key.operation(purpose), &key.cluster).await
    }

    /// Marks the run as that of one machine of a TalosOperation.
    pub fn for_target(mut self, machine: &str) -> Self {
        machine.clone_into(&mut self.part);
        self
    }

    /// Shares the lock with all other runs that use `pool`.
    pub fn sharing(mut self, pool: &Slot<Pool>) -> Self {
        self.pool = Some(pool.clone());
        self
    }

    /// Makes the machine share the lock of its rollout.
    pub fn in_rollout(mut self, pool: &Slot<Pool>) -> Self {
        // Only the rollout knows whether another machine needs a Lease that was left behind.
        self.lock.may_be_named = false;
        self.sharing(pool)
    }

    /// Waits until no other reconcile uses the state.
    pub async fn open(
        engine: &EngineState,
        state: &Slot<S>,
        operation: Operation,
        cluster: &str,
    ) -> Self {
        Self {
            lock: engine.lock.clone().lock_owned().await,
            intents: engine.intents.clone().lock_owned().await,
            state: state.clone().lock_owned().await,
            backoff: engine.backoff.clone().lock_owned().await,
            cluster: cluster.to_owned(),
            operation,
            pool: None,
            part: String::new(),
            is_waiting: false,
            is_final: false,
        }
    }

    /// Whether the safety checks must not use the cache.
    pub fn reads_directly(&self) -> bool {
        self.is_final || self.intents.cache_lags
    }

    /// The machine's unsettled intent, and whether it belongs to this operation.
    pub async fn observe_intent(
        &mut self,
        ctx: &Context,
        machine: &TalosMachine,
        now: Duration,
    ) -> Result<Option<(IntentFacts, bool)>, PassError> {
        let operation = self.operation.to_string();
        let is_ours = machine.intent().is_some_and(|i| i.operation == operation);
        let facts = self.intents.observe(ctx, machine, now).await?;
        Ok(facts.map(|facts| (facts, is_ours)))
    }

    /// Takes the cluster lock. `completes`: the operation may run while the cluster is transitioning.
    pub async fn acquire(
        &mut self,
        ctx: &Context,
        priority: Priority,
        completes: bool,
    ) -> Result<(), Refused> {
        let mut pool = lock_pool(self.pool.clone()).await;
        if let Some(share) = pool.as_deref().and_then(Pool::join) {
            self.lock.held = Some(share);
            self.lock.may_be_named = false;
            return Ok(());
        }
        let lock = self.request_lock(ctx, priority, completes).await?;
        self.hold(ctx, lock);
        if let (Some(pool), Some(share)) = (&mut pool, &self.lock.held) {
            pool.offer(share);
        }
        Ok(())
    }

    /// Shares the lock of another operation, if `lender` holds it. Returns whether it does.
    pub async fn borrow(&mut self, lender: &Slot<Pool>) -> bool {
        self.lock.held = lender.lock().await.join();
        self.lock.is_held()
    }

    /// Takes the lock, but no step can use it before [`Self::hold`].
    pub async fn request_lock(
        &mut self,
        ctx: &Context,
        priority: Priority,
        completes: bool,
    ) -> Result<DisruptiveLock, Refused> {
        // A lost lock would block its own replacement.
        self.lock.held = None;
        let ahead = ctx.waiters().ahead(self.ticket(ctx, priority));
        let result = match ahead {
            Some(waiter) => Err(Refused {
                reason: BlockedReason::ClusterLockHeld,
                message: format!("waiting for the cluster lock, because {waiter} has priority"),
                again: ctx.settings.retry / 6,
                is_busy: true,
            }),
            None => {
                Box::pin(lock::acquire(
                    ctx,
                    &self.cluster,
                    &self.operation,
                    completes,
                    self.work(ctx, priority),
                ))
                .await
            }
        };
        self.is_waiting = result.as_ref().is_err_and(|refused| refused.is_busy);
        if self.is_waiting {
            ctx.waiters().join(self.ticket(ctx, priority), &self.part);
        }
        self.leave_queue(ctx);
        result
    }

    /// Whether the lock is needed to finish work. Each call is admitted again, on a direct read.
    fn work(&self, ctx: &Context, priority: Priority) -> Work {
        if priority == Priority::InFlight {
            return Work::Begun;
        }
        let name = if self.operation.kind == "TalosMachine" {
            &self.operation.name
        } else {
            &self.part
        };
        let machine = ctx.watched_machine(&self.operation.namespace, name);
        machine.map_or(Work::New, |machine| Work::on(&machine))
    }

    /// Keeps a place in the queue if only another machine's recovery blocks the work. Otherwise a
    /// rollout would always start its next machine first.
    pub fn queue_behind_recovery(&mut self, ctx: &Context, priority: Priority, checks: &[Check]) {
        let failed = checks.iter().find(|check| !check.passes());
        if failed.is_some_and(|check| check.rule == Rule::Alone) {
            self.is_waiting = true;
            ctx.waiters().join(self.ticket(ctx, priority), &self.part);
        }
    }

    fn ticket(&self, ctx: &Context, priority: Priority) -> Ticket<'_> {
        Ticket {
            operation: &self.operation,
            cluster: &self.cluster,
            priority,
            now: ctx.clock.now(),
        }
    }

    /// Gives up the place in the queue for the lock, unless the current pass waits for the lock.
    pub(super) fn leave_queue(&self, ctx: &Context) {
        if !self.is_waiting
            && ctx.waiters().leave(&self.operation, &self.part)
            && !self.lock.is_held()
        {
            ctx.wake_waiters(&self.operation.namespace, &self.cluster);
        }
    }

    /// The work that a blocked drain yields the lock to: more urgent work at once, and any other
    /// work once the drain has stayed blocked.
    pub fn drain_rival(
        &self,
        ctx: &Context,
        priority: Priority,
        drain: &DrainState,
    ) -> Option<String> {
        if !matches!(drain.fact, DrainFact::Blocked { .. }) {
            return None;
        }
        let (ticket, mut waiters) = (self.ticket(ctx, priority), ctx.waiters());
        let lasted = drain
            .started
            .map(|started| ticket.now.saturating_sub(started));
        let stays_blocked = self.lock.is_held() && lasted >= Some(ctx.settings.drain_retry * 4);
        waiters
            .ahead(ticket)
            .or_else(|| stays_blocked.then(|| waiters.pass(ticket))?)
    }

    pub fn hold(&mut self, ctx: &Context, lock: DisruptiveLock) {
        self.lock.held = Some(Share::new(lock));
        self.lock.may_be_named = false;
        ctx.metrics.locks_taken.inc();
    }

    pub async fn try_release(&mut self, ctx: &Context) -> Result<(), AcquireError> {
        let pool = lock_pool(self.pool.clone()).await;
        if self.lock.held.is_none() && pool.as_deref().is_some_and(Pool::is_held) {
            return Ok(());
        }
        Box::pin(lock::release(
            ctx,
            &self.cluster,
            &self.operation,
            &mut self.lock,
        ))
        .await
    }

    /// Releases the lock. After a failure, the next release tries again or the Lease expires.
    pub async fn release(&mut self, ctx: &Context) {
        let _ = self.try_release(ctx).await;
    }

    /// Reports why the work cannot continue, then releases the lock.
    pub async fn block<T>(
        &mut self,
        ctx: &Context,
        report: impl Future<Output = kube::Result<T>>,
    ) -> Result<Outcome, PassError> {
        self.wait(ctx, report, WhileWaiting::Release).await?;
        Ok(Outcome::After(
            self.backoff.next(&ctx.settings, ctx.clock.now()),
        ))
    }

    /// When to check again, if `reason` usually means that another machine is still recovering.
    pub fn await_recovery(&mut self, ctx: &Context, reason: Reason) -> Option<Outcome> {
        let is_recovery = matches!(
            reason,
            Reason::OtherMayLeave
                | Reason::EtcdUnhealthy
                | Reason::ComponentNotReady
                | Reason::OutcomeUnknown
        );
        let now = ctx.clock.now();
        is_recovery.then(|| Outcome::After(self.backoff.next_for_recovery(&ctx.settings, now)))
    }

    /// Reports what the work waits for, then keeps or releases the lock.
    pub async fn wait<T>(
        &mut self,
        ctx: &Context,
        report: impl Future<Output = kube::Result<T>>,
        lock: WhileWaiting,
    ) -> Result<(), PassError> {
        report.await?;
        match lock {
            WhileWaiting::Release => self.release(ctx).await,
            WhileWaiting::Keep { .. } if self.lock.is_held() => {}
            WhileWaiting::Keep { completes } => {
                drop(self.acquire(ctx, Priority::InFlight, completes).await);
            }
        }
        Ok(())
    }

    /// Clears the intent, and records the call's outcome with `change` in the same write.
    pub async fn settle(
        &mut self,
        ctx: &Context,
        machine: &TalosMachine,
        change: impl FnOnce(&mut TalosMachineStatus),
    ) -> Result<Outcome, PassError> {
        write(&ctx.client, machine, |status| {
            status.intent = None;
            change(status);
        })
        .await?;
        self.intents.never_sent = None;
        self.intents.accepted = None;
        Ok(Outcome::Again)
    }
}

async fn lock_pool(pool: Option<Slot<Pool>>) -> Option<OwnedMutexGuard<Pool>> {
    Some(pool?.lock_owned().await)
}

/// Asks a machine to transfer etcd leadership. A failure is harmless, because etcd then holds an election.
pub async fn forfeit(ctx: &Context, lock: &LockState, talos: Option<&TalosClient>) {
    let (Some(share), Some(talos)) = (&lock.held, talos) else {
        return;
    };
    let (address, timeout) = (talos.address(), ctx.settings.forfeit_deadline);
    let lock = share.exclusive().await;
    match talos.forfeit_leadership(&lock, timeout).await {
        Ok(leader) => tracing::info!(%address, ?leader, "transferred etcd leadership"),
        Err(error) => {
            tracing::warn!(%address, error = %error, "failed to transfer etcd leadership; etcd will elect a new leader");
        }
    }
}

/// Sleeps until the next probe of a wait. Returns false when a full pass is due or the agent stops.
pub async fn next_probe(ctx: &Context, started: Duration) -> bool {
    let pause = tokio::time::sleep(ctx.settings.wipe_poll);
    ctx.clock.now().saturating_sub(started) < ctx.settings.retry
        && ctx.stopping.run_until_cancelled(pause).await.is_some()
}
