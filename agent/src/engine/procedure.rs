//! The loop that runs every procedure: observe, decide, and execute one step.

use std::time::Duration;

use super::Outcome;
use super::steps::Run;
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::errors::is_conflict;

/// After this many passes, a procedure returns to its controller.
const PASS_LIMIT: usize = 64;

/// Disruptive work on one machine.
pub trait Procedure: Sync {
    type State: Send + Sync;
    /// The facts for one decision, and the objects and connections to act on.
    type Observed: Send + Sync;
    type Step: std::fmt::Debug + Send;

    /// Reads the current state. Writes nothing to the machine or its objects.
    fn observe(
        &self,
        ctx: &Context,
        run: &mut Run<Self::State>,
    ) -> impl Future<Output = Result<Self::Observed, PassError>> + Send;

    /// Chooses one step, without I/O.
    fn decide(observed: &Self::Observed) -> Self::Step;

    fn execute(
        &self,
        ctx: &Context,
        run: &mut Run<Self::State>,
        observed: Self::Observed,
        step: Self::Step,
    ) -> impl Future<Output = Result<Pass<Self::Observed>, PassError>> + Send;

    /// Whether `step` may use the previous pass's observation. Sending always observes again.
    fn can_reuse(_step: &Self::Step) -> bool {
        false
    }

    /// Discards the progress that is valid only while the lock is held.
    fn on_unlocked(_state: &mut Self::State) {}
}

/// How a pass ends.
pub enum Pass<O> {
    Over(Outcome),
    /// The next pass may reuse this observation.
    Continue(Box<O>),
}

impl<O> From<Outcome> for Pass<O> {
    fn from(outcome: Outcome) -> Self {
        Self::Over(outcome)
    }
}

/// Runs passes until the procedure ends or has to wait.
pub async fn drive<P: Procedure>(
    ctx: &Context,
    procedure: &P,
    run: &mut Run<P::State>,
) -> Result<Outcome, PassError> {
    let mut previous: Option<Box<P::Observed>> = None;
    let began = ctx.clock.now();
    for _ in 0..PASS_LIMIT {
        if ctx.stopping.is_cancelled() {
            return Ok(Outcome::After(ctx.settings.retry));
        }
        if !run.lock.is_held() {
            if run.lock.held.take().is_some() {
                tracing::warn!(operation = %run.operation, "lost the cluster lock; restarting the operation from its first step");
                ctx.metrics.locks_lost.inc();
            }
            P::on_unlocked(&mut run.state);
        }
        run.is_waiting = false;
        let observed = match previous.take() {
            Some(known) if run.lock.is_held() && P::can_reuse(&P::decide(&known)) => *known,
            _ => match Box::pin(procedure.observe(ctx, run)).await {
                Err(PassError::Gone) => return Ok(Outcome::Gone),
                observed => observed?,
            },
        };
        let step = P::decide(&observed);
        tracing::debug!(operation = %run.operation, ?step, "pass");
        let executed = Box::pin(procedure.execute(ctx, run, observed, step)).await;
        run.leave_queue(ctx);
        match executed {
            Ok(Pass::Over(Outcome::Again)) => {}
            Ok(Pass::Over(outcome)) => return Ok(outcome),
            Ok(Pass::Continue(observed)) => previous = Some(observed),
            // The object has changed, so decide again.
            Err(PassError::Write(error)) if is_conflict(&error) => {}
            Err(error) => return Err(error),
        }
    }
    // Only a busy loop needs a delay. Passes that have taken this long were polling.
    let has_waited = ctx.clock.now().saturating_sub(began) >= ctx.settings.retry;
    Ok(Outcome::After(if has_waited {
        Duration::ZERO
    } else {
        ctx.settings.retry
    }))
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::engine::state::{EngineState, Slot};
    use crate::runtime::testing::{offline, operation};

    type Executed = Result<Pass<usize>, PassError>;

    /// Numbers its observations, and lets a function of that number end each pass.
    struct Script(AtomicUsize, fn(&Context, usize) -> Executed);

    impl Procedure for Script {
        type State = ();
        type Observed = usize;
        type Step = ();

        async fn observe(&self, _: &Context, _: &mut Run<()>) -> Result<usize, PassError> {
            Ok(self.0.fetch_add(1, Ordering::Relaxed) + 1)
        }

        fn decide(_: &usize) {}

        fn can_reuse((): &()) -> bool {
            true
        }

        async fn execute(&self, ctx: &Context, _: &mut Run<()>, pass: usize, (): ()) -> Executed {
            self.1(ctx, pass)
        }
    }

    /// The outcome, unless it is an error, and the number of observations.
    async fn run(execute: fn(&Context, usize) -> Executed) -> (Option<Outcome>, usize) {
        let (ctx, script) = (offline(), Script(AtomicUsize::new(0), execute));
        let engine = EngineState::new(&ctx.settings);
        let mut run = Run::open(&engine, &Slot::default(), operation("a"), "demo").await;
        let outcome = drive(&ctx, &script, &mut run).await;
        (outcome.ok(), script.0.into_inner())
    }

    fn rejected(code: u16, reason: &str) -> Executed {
        let status = kube::core::Status::failure("rejected", reason).with_code(code);
        Err(kube::Error::Api(Box::new(status)).into())
    }

    const LATER: Option<Outcome> = Some(Outcome::After(Duration::from_secs(30)));

    #[tokio::test]
    async fn a_conflict_is_decided_again_and_any_other_error_is_returned() {
        let ended = run(|_, pass| match pass {
            1 => rejected(409, "Conflict"),
            _ => Ok(Outcome::Done.into()),
        });
        assert_eq!(ended.await, (Some(Outcome::Done), 2));
        assert_eq!(run(|_, _| rejected(403, "Forbidden")).await, (None, 1));
    }

    #[tokio::test]
    async fn an_observation_is_not_reused_without_the_lock_and_passes_are_limited() {
        let ended = run(|_, pass| Ok(Pass::Continue(Box::new(pass))));
        assert_eq!(ended.await, (LATER, PASS_LIMIT));
    }

    #[tokio::test]
    async fn no_pass_starts_after_leadership_has_ended() {
        let ended = run(|ctx, _| {
            ctx.stopping.cancel();
            Ok(Outcome::Again.into())
        });
        assert_eq!(ended.await, (LATER, 1));
    }
}
