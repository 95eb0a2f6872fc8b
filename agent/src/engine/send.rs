//! The loop that runs every disruptive procedure: read the state, decide, and perform one step.
//!
//! Talos calls cannot be undone. Before each one, the engine records an intent on the machine,
//! renews the lock and reads the state again. It then sends the call once and never retries it.

use std::collections::BTreeMap;
use std::fmt::Debug;

use ichor_api::TalosMachine;
use ichor_api::conditions::BlockedReason;
use ichor_api::machine::{Intent, TalosMachineStatus};
use ichor_lock::{DisruptiveLock, Operation, Permit, PermitError};
use ichor_talos::CallError;

use super::intent::intent_key;
use super::memory::Memory;
use super::{GatherError, Outcome, PassError};
use crate::cluster::restore;
use crate::cluster::status::write;
use crate::runtime::context::Context;
use crate::runtime::failpoint;

/// What differs between operations.
pub trait Procedure: Sized + Sync {
    /// What a pass has read: what it decides by, and what it acts with.
    type Gathered: Send + Sync;
    /// The one thing that a pass does.
    type Step: Debug + Send;
    /// A call that cannot be taken back.
    type Call: Sync;
    /// What the call is made with: the connection, and what goes over it.
    type Ready: Send;
    /// What a node answers to it.
    type Answer: Send;

    /// The operation, in the lock's words.
    fn operation(&self) -> Operation;

    /// Reads everything for one pass.
    fn gather(
        &self,
        ctx: &Context,
        memory: &mut Memory,
    ) -> impl Future<Output = Result<Self::Gathered, GatherError>> + Send;

    /// Decides what the pass does. Pure.
    fn next(gathered: &Self::Gathered) -> Self::Step;

    /// Whether `step` may be done on what the pass before it has read.
    fn can_reuse(_step: &Self::Step) -> bool {
        false
    }

    /// Does it.
    fn perform(
        &self,
        ctx: &Context,
        memory: &mut Memory,
        gathered: Self::Gathered,
        step: Self::Step,
    ) -> impl Future<Output = Result<Pass<Self::Gathered>, PassError>> + Send;

    /// The object that asked for it is gone.
    fn gone(&self, ctx: &Context, memory: &mut Memory) -> impl Future<Output = Outcome> + Send;

    /// The machine that carries the call's intent.
    fn machine(gathered: &Self::Gathered) -> Option<&TalosMachine>;

    /// What tells of a call whose answer is lost.
    fn intent(
        &self,
        ctx: &Context,
        lock: &DisruptiveLock,
        gathered: &Self::Gathered,
        call: &Self::Call,
    ) -> Intent;

    /// What else the machine's status says from then on.
    fn begin(_before: &Self::Gathered, _call: &Self::Call, _status: &mut TalosMachineStatus) {}

    /// Takes that back: nothing was sent, or nothing came of it.
    fn withdraw(_before: &Self::Gathered, _why: &Unsent, _status: &mut TalosMachineStatus) {}

    /// Reads everything once more, and answers what the call is made with if the same decision comes of it.
    fn look_again(
        &self,
        ctx: &Context,
        memory: &mut Memory,
        before: &Self::Gathered,
        call: &Self::Call,
    ) -> impl Future<Output = Looked<Self>> + Send;

    /// Makes the call.
    fn call(
        &self,
        ctx: &Context,
        ready: Self::Ready,
        permit: Permit<'_>,
        call: &Self::Call,
    ) -> impl Future<Output = Result<Self::Answer, CallError>> + Send;

    /// Why it stands still after a call that came to nothing; `None` where another look tells.
    fn refused(call: &Self::Call, error: &CallError) -> Option<BlockedReason>;

    /// What the names of the call's fail points begin with.
    fn point(call: &Self::Call) -> &'static str;
}

/// What was read once more, and what the call is made with or why it is not made.
pub type Looked<P> = Result<
    (
        <P as Procedure>::Gathered,
        Result<<P as Procedure>::Ready, Unsent>,
    ),
    GatherError,
>;

/// What was read last, and what the node said: nothing where that is not known.
pub type Sent<P> = Result<
    Result<(<P as Procedure>::Gathered, Option<<P as Procedure>::Answer>), Unsent>,
    PassError,
>;

/// How a pass ends.
pub enum Pass<G> {
    /// The next one, if any, begins with another look.
    Over(Outcome),
    /// The next one may go on from what this one knows.
    Continue(Box<G>),
}

impl<G> From<Outcome> for Pass<G> {
    fn from(outcome: Outcome) -> Self {
        Self::Over(outcome)
    }
}

/// Why a call was not sent, or came to nothing.
#[derive(Debug)]
pub enum Unsent {
    /// The next look decides anew.
    Changed(String),
    /// The next look would decide the same.
    Refused(BlockedReason, String),
}

/// Runs passes until it has to wait for something.
pub async fn run<P: Procedure>(ctx: &Context, procedure: &P) -> Result<Outcome, PassError> {
    let operation = procedure.operation();
    let memory = ctx.memory(&operation.uid).await;
    let mut memory = memory.lock().await;
    let mut known: Option<Box<P::Gathered>> = None;
    // One that finds no end within this many steps waits like any other.
    for _ in 0..64 {
        if ctx.stopping.is_cancelled() {
            break;
        }
        if !memory.holds_lock() {
            if memory.lock.take().is_some() {
                tracing::warn!(%operation, "lost the cluster lock; restarting the operation from its first step");
                ctx.metrics.locks_lost.inc();
            }
            memory.drained = false;
            memory.standby_awaited = None;
            memory.forfeit_tried = false;
        }
        let gathered = match known.take() {
            Some(known) if memory.holds_lock() && P::can_reuse(&P::next(&known)) => *known,
            _ => match Box::pin(procedure.gather(ctx, &mut memory)).await {
                Err(GatherError::Gone) => return Ok(procedure.gone(ctx, &mut memory).await),
                gathered => gathered?,
            },
        };
        let step = P::next(&gathered);
        tracing::debug!(%operation, ?step, "pass");
        match Box::pin(procedure.perform(ctx, &mut memory, gathered, step)).await {
            Ok(Pass::Over(Outcome::Again)) => {}
            Ok(Pass::Over(outcome)) => return Ok(outcome),
            Ok(Pass::Continue(gathered)) => known = Some(gathered),
            // Somebody wrote in between: decide again by what stands there now.
            Err(PassError::Write(error)) if crate::runtime::errors::is_conflict(&error) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(Outcome::After(ctx.settings.retry))
}

/// Sends `call`.
pub async fn send<P: Procedure>(
    ctx: &Context,
    procedure: &P,
    memory: &mut Memory,
    gathered: &P::Gathered,
    call: &P::Call,
) -> Sent<P> {
    // Before the look at `stopping`: whoever ends the term sees the one or waits for the other.
    let _in_flight = ctx.calls.token();
    let lock = memory.lock.take_if(|_| !ctx.stopping.is_cancelled());
    let Some(mut lock) = lock else {
        return Ok(Err(Unsent::Changed("the cluster lock was lost".to_owned())));
    };
    let sent = fenced(ctx, procedure, memory, gathered, call, &mut lock).await;
    memory.lock = Some(lock);
    if let Ok(Err(why)) = &sent {
        tracing::info!(operation = %procedure.operation(), ?why, "the Talos request was not sent");
    }
    sent
}

async fn fenced<P: Procedure>(
    ctx: &Context,
    procedure: &P,
    memory: &mut Memory,
    gathered: &P::Gathered,
    call: &P::Call,
    lock: &mut DisruptiveLock,
) -> Sent<P> {
    let Some(machine) = P::machine(gathered) else {
        return Ok(Err(Unsent::Changed(
            "the TalosMachine was deleted".to_owned(),
        )));
    };
    let point = |after| failpoint::hit(&format!("{}-after-{after}", P::point(call)));
    let intent = procedure.intent(ctx, lock, gathered, call);
    let (word, this) = (intent.step.clone(), intent_key(&intent));
    let withdraw = async |memory: &mut Memory, machine: &TalosMachine, why: Unsent| {
        memory.never_sent = Some(this.clone());
        write(&ctx.client, machine, |status| {
            status.intent = None;
            P::withdraw(gathered, &why, status);
        })
        .await?;
        memory.never_sent = None;
        Ok::<_, PassError>(Err(why))
    };

    memory.never_sent = Some(this.clone());
    let mark = lock.mark_intent();
    let written = write(&ctx.client, machine, |status| {
        status.intent = Some(intent);
        P::begin(gathered, call, status);
    })
    .await?;
    if written.status.as_ref().is_none_or(|s| s.intent.is_none()) {
        // The API server drops what a definition does not have, and says that all is well.
        let why = "the request was not sent because the installed TalosMachine CRD is older than the agent and cannot record it. \
         Update the CRDs; for the command, run: kubectl ichor doctor";
        let why = Unsent::Refused(BlockedReason::OutcomeUnknown, why.to_owned());
        return withdraw(memory, &written, why).await;
    }
    point("intent");

    let permit = match lock.permit(&word, &notes(machine), mark).await {
        Ok(permit) => permit,
        Err(error) => {
            let why = format!("{error} (Lease {})", lock.key());
            let why = match error {
                PermitError::Store { .. } => Unsent::Refused(BlockedReason::ClusterLockHeld, why),
                _ => Unsent::Changed(why),
            };
            return withdraw(memory, &written, why).await;
        }
    };
    point("permit");
    let renewed = ctx.clock.now();

    let namespace = machine.metadata.namespace.as_deref().unwrap_or_default();
    let (looked, restored) = tokio::join!(
        Box::pin(procedure.look_again(ctx, memory, gathered, call)),
        Box::pin(restore::check(
            ctx,
            namespace,
            &machine.spec.cluster_ref.name
        ))
    );
    let (now, ready) = match looked {
        Ok(looked) => looked,
        Err(error) => {
            let _ = withdraw(memory, &written, Unsent::Changed(error.to_string())).await?;
            return Err(error.into());
        }
    };
    let written = P::machine(&now).unwrap_or(&written);
    let restored = restored.map_err(|hold| Unsent::Refused(hold.reason(), hold.to_string()));
    let ready = match restored.and(ready) {
        Ok(ready) => ready,
        Err(why) => return withdraw(memory, written, why).await,
    };
    tracing::info!(operation = %procedure.operation(), call = word, "sending the Talos request");
    memory.never_sent = None;
    let outcome = procedure.call(ctx, ready, permit, call).await;
    point("call");
    if !matches!(outcome, Err(CallError::PermitStale(_))) {
        ctx.metrics.calls_sent.inc();
        memory.stale_permits = 0;
    }
    let why = match outcome {
        Ok(answer) => {
            memory.accepted = Some(this);
            return Ok(Ok((now, Some(answer))));
        }
        Err(CallError::PermitStale(_)) => {
            memory.stale_permits += 1;
            let why = format!(
                "{word} was not sent: the final safety check must finish within {} s, but took {:.1} s (attempt {}). \
                 The Kubernetes API or a control plane's Talos API is too slow",
                ctx.settings.send_within.as_secs(),
                ctx.clock.now().saturating_sub(renewed).as_secs_f64(),
                memory.stale_permits
            );
            if memory.stale_permits > 1 {
                Unsent::Refused(BlockedReason::ReadsTooSlow, why)
            } else {
                Unsent::Changed(why)
            }
        }
        Err(error) if error.nothing_done() => {
            let why = format!("the {word} request failed without changing the machine: {error}");
            match P::refused(call, &error) {
                Some(reason) => Unsent::Refused(reason, why),
                None => Unsent::Changed(why),
            }
        }
        Err(error) => {
            tracing::warn!(call = word, error = %error, "the Talos request got no response, so its outcome is unknown");
            ctx.metrics.outcomes_unknown.inc();
            return Ok(Ok((now, None)));
        }
    };
    withdraw(memory, written, why).await
}

/// What the Lease keeps of a call, should the machine's object vanish.
fn notes(machine: &TalosMachine) -> BTreeMap<String, String> {
    let (meta, hardware) = (&machine.metadata, machine.identity().hardware_uuid);
    [
        ("machine", meta.name.clone()),
        ("uid", meta.uid.clone()),
        ("address", Some(machine.spec.address.clone())),
        ("hardware", hardware),
        ("node", crate::cluster::probe::node_name(machine, None)),
    ]
    .into_iter()
    .filter_map(|(key, value)| Some((key.to_owned(), value?)))
    .collect()
}
