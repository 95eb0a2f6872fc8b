//! The step that sends an irreversible Talos call.
//!
//! Talos calls cannot be undone. Before each one, the engine records an intent on the machine,
//! renews the lock and reads the state again. It then sends the call once and never retries it.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::conditions::{BlockedReason, IntentStep};
use ichor_api::machine::{Intent, TalosMachineStatus};
use ichor_lock::{DisruptiveLock, Permit, PermitError};
use ichor_talos::CallError;

use super::clearance::{Clearance, admit, is_alone};
use super::intent::{IntentLog, intent_key, new_intent};
use super::steps::Run;
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::failpoint;
use crate::runtime::key::Key;
use crate::runtime::settings::Settings;
use crate::safeguards::mode::{self, Work};
use crate::status::write;

/// An irreversible call. `before` is the observation on which it was decided.
pub(crate) trait Request: Sync {
    type State: Send + Sync;
    type Observed: Send + Sync;
    /// The connection and the payload.
    type Ready: Send;
    type Response: Send;

    fn step(&self, before: &Self::Observed) -> IntentStep;

    /// The machine whose status carries the intent.
    fn machine(observed: &Self::Observed) -> Option<&TalosMachine>;

    /// Adds what a restarted agent needs to determine the call's outcome.
    fn begin(&self, before: &Self::Observed, intent: &mut Intent, status: &mut TalosMachineStatus);

    /// Undoes the status changes of [`Self::begin`].
    fn withdraw(_before: &Self::Observed, _why: &Unsent, _status: &mut TalosMachineStatus) {}

    /// Observes again, and prepares the call only if the decision is unchanged. The lock appears
    /// not to be held meanwhile, so checks that are skipped under the lock run too.
    fn recheck(
        &self,
        ctx: &Context,
        run: &mut Run<Self::State>,
        before: &Self::Observed,
    ) -> impl Future<Output = Rechecked<Self::Observed, Self::Ready>> + Send;

    /// The safety checks that [`Self::recheck`] has run, or why the call needs none.
    fn clearance<'o>(before: &Self::Observed, now: &'o Self::Observed) -> Clearance<'o>;

    fn call(
        ready: Self::Ready,
        permit: Permit<'_>,
        timeout: Duration,
    ) -> impl Future<Output = Result<Self::Response, CallError>> + Send;

    /// The reason to report after a call that changed nothing; `None` leaves that to the next pass.
    fn refused(&self, error: &CallError) -> Option<BlockedReason> {
        (!matches!(error, CallError::Unreachable(_))).then_some(TALOS_REFUSED)
    }
}

/// The default reason for a call that Talos rejected.
pub const TALOS_REFUSED: BlockedReason = BlockedReason::NodeUnreachable;

pub type Rechecked<Observed, Ready> = Result<(Observed, Result<Ready, Unsent>), PassError>;

/// The last observation and the response, which is `None` if it was lost.
type Sent<Observed, Response> = Result<Result<(Observed, Option<Response>), Unsent>, PassError>;

/// Why a call was not sent, or had no effect.
#[derive(Debug)]
pub enum Unsent {
    /// The next pass may decide differently.
    Changed(String),
    /// The next pass would fail in the same way.
    Refused(BlockedReason, String),
}

/// Sends `request` at most once.
pub async fn send<R: Request>(
    ctx: &Context,
    run: &mut Run<R::State>,
    request: &R,
    before: &R::Observed,
) -> Sent<R::Observed, R::Response> {
    // Taken before `stopping` is read, so that a shutdown either prevents the call or waits for it.
    let _in_flight = ctx.calls.token();
    let Some(share) = run.lock.held.take() else {
        return Ok(Err(Unsent::Changed("the cluster lock was lost".to_owned())));
    };
    let mut lock = share.exclusive().await;
    let sent = if ctx.stopping.is_cancelled() {
        Ok(Err(Unsent::Changed("the agent is stopping".to_owned())))
    } else {
        Box::pin(fenced(ctx, run, request, before, &mut lock)).await
    };
    drop(lock);
    run.lock.held = Some(share);
    if let Ok(Err(why)) = &sent {
        tracing::info!(operation = %run.operation, ?why, "the Talos request was not sent");
    }
    sent
}

/// The call's timeout, and the prefix of its fail points.
fn profile(settings: &Settings, step: IntentStep) -> (Duration, &'static str) {
    match step {
        IntentStep::LeaveEtcd | IntentStep::RemoveMember => (settings.leave_deadline, "leave"),
        IntentStep::ReplaceMember => (settings.leave_deadline, "member"),
        IntentStep::Reset => (settings.reset_deadline, "reset"),
        IntentStep::Join => (settings.reset_deadline, "join"),
        IntentStep::Configure | IntentStep::RevertTrial => (settings.reset_deadline, "configure"),
        IntentStep::Reboot | IntentStep::Shutdown => (settings.reset_deadline, "reboot"),
        IntentStep::PinImages => (settings.reset_deadline, "install-pin"),
        IntentStep::Install => (settings.install_deadline, "install"),
        IntentStep::UpgradeKubernetes => (settings.reset_deadline, "kubernetes"),
        IntentStep::MoveVirtualIP => (settings.reset_deadline, "handover"),
        IntentStep::RestoreVirtualIP => (settings.reset_deadline, "handover-restore"),
        IntentStep::Unknown => (settings.reset_deadline, "unknown"),
    }
}

async fn fenced<R: Request>(
    ctx: &Context,
    run: &mut Run<R::State>,
    request: &R,
    before: &R::Observed,
    lock: &mut DisruptiveLock,
) -> Sent<R::Observed, R::Response> {
    let Some(machine) = R::machine(before) else {
        return Ok(Err(Unsent::Changed("the TalosMachine was deleted".into())));
    };
    let step = request.step(before);
    let (timeout, prefix) = profile(&ctx.settings, step);
    let point = |after| failpoint::hit(&format!("{prefix}-after-{after}"));
    let mut intent = new_intent(ctx, lock, &run.operation, step, timeout).await;
    let key = intent_key(&intent);
    let withdraw = async |intents: &mut IntentLog, machine: &TalosMachine, why: Unsent| {
        intents.never_sent = Some(key.clone());
        write(&ctx.client, machine, |status| {
            status.intent = None;
            R::withdraw(before, &why, status);
        })
        .await?;
        intents.never_sent = None;
        Ok::<_, PassError>(Err(why))
    };

    run.intents.never_sent = Some(key.clone());
    if intent.sender.is_some() {
        ctx.own_intents.record(Key::of(machine), key.clone());
    }
    let mark = lock.mark_intent();
    let written = write(&ctx.client, machine, |status| {
        request.begin(before, &mut intent, status);
        status.intent = Some(intent);
    })
    .await?;
    point("intent");

    let permit = match lock.permit(step.as_str(), &notes(machine), mark).await {
        Ok(permit) => permit,
        Err(error) => {
            let why = format!("{error} (Lease {})", lock.key());
            let why = match error {
                PermitError::Store { .. } => Unsent::Refused(BlockedReason::ClusterLockHeld, why),
                _ => Unsent::Changed(why),
            };
            return withdraw(&mut run.intents, &written, why).await;
        }
    };
    point("permit");

    let namespace = machine.metadata.namespace.as_deref().unwrap_or_default();
    let cluster = &machine.spec.cluster_ref.name;
    run.is_final = true;
    let (rechecked, restored) = tokio::join!(
        Box::pin(request.recheck(ctx, run, before)),
        Box::pin(mode::admit_disruption(
            ctx,
            namespace,
            cluster,
            Work::on(machine)
        ))
    );
    run.is_final = false;
    let (now, ready) = match rechecked {
        Ok(rechecked) => rechecked,
        Err(error) => {
            let why = Unsent::Changed(error.to_string());
            let _ = withdraw(&mut run.intents, &written, why).await?;
            return Err(error);
        }
    };
    let written = R::machine(&now).unwrap_or(&written);
    let restored = restored
        .map(drop)
        .map_err(|hold| Unsent::Refused(hold.reason(), hold.to_string()));
    let clearance = R::clearance(before, &now);
    run.intents.cache_lags = is_alone(clearance).is_err();
    let admitted = |ready| admit(step, written, clearance).map(|()| ready);
    let ready = match restored
        .and(is_alone(clearance))
        .and(ready)
        .and_then(admitted)
    {
        Ok(ready) => ready,
        Err(why) => return withdraw(&mut run.intents, written, why).await,
    };
    tracing::info!(operation = %run.operation, call = step.as_str(), "sending the Talos request");
    run.intents.never_sent = None;
    let outcome = R::call(ready, permit, timeout).await;
    point("call");
    if !matches!(outcome, Err(CallError::PermitStale(_))) {
        ctx.metrics.calls_sent.inc();
        run.intents.stale_permits = 0;
    }
    let why = match outcome {
        Ok(response) => {
            run.intents.accepted = Some(key);
            return Ok(Ok((now, Some(response))));
        }
        Err(CallError::PermitStale(_)) => {
            run.intents.stale_permits += 1;
            let why = format!(
                "{step} was not sent, because the safety check timed out after {} s. \
                 The Kubernetes API or a Talos API responded slowly",
                ctx.settings.send_within.as_secs(),
            );
            if run.intents.stale_permits > 1 {
                Unsent::Refused(BlockedReason::ReadsTooSlow, why)
            } else {
                Unsent::Changed(why)
            }
        }
        Err(error) if error.nothing_done() => {
            let why = format!("the {step} request failed without changing the machine: {error}");
            match request.refused(&error) {
                Some(reason) => Unsent::Refused(reason, why),
                None => Unsent::Changed(why),
            }
        }
        Err(error) => {
            tracing::warn!(call = step.as_str(), error = %error, "the Talos request got no response, so its outcome is unknown");
            ctx.metrics.outcomes_unknown.inc();
            return Ok(Ok((now, None)));
        }
    };
    withdraw(&mut run.intents, written, why).await
}

/// Identifies the machine on the Lease, in case its TalosMachine is force-deleted.
fn notes(machine: &TalosMachine) -> BTreeMap<String, String> {
    let (meta, hardware) = (&machine.metadata, machine.identity().hardware_uuid);
    [
        ("machine", meta.name.clone()),
        ("uid", meta.uid.clone()),
        ("address", Some(machine.spec.address.clone())),
        ("hardware", hardware),
        ("node", crate::probe::node_name(machine, None)),
    ]
    .into_iter()
    .filter_map(|(key, value)| Some((key.to_owned(), value?)))
    .collect()
}
