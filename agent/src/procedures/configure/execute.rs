//! Executes one configuration step.

use ichor_api::TalosMachine;
use ichor_api::conditions::{BlockedReason, ConfigurationReason as Reason, IntentStep, READY};
use ichor_api::machine::{ConfigurationEntry, EntryState, Intent};
use ichor_fleet::queue::reported_reason;
use ichor_machine_config::disruption::is_restarting;
use ichor_machine_config::{Effect, Entry, forms, on_record};
use ichor_rules::deletion::list;
use itertools::Itertools as _;
use tokio::sync::Semaphore;

use super::assess::Observed;
use super::contract::Order;
use super::decide::{Step, next};
use super::new_pods::expect_registries;
use super::node;
use super::observe::observe;
use super::record::is_in_progress;
use super::repair::Lender;
use super::report::{Scope, report, set_applied, set_trial_health, verdict};
use super::send::Reconfigure;
use super::state::{State, Timer};
use crate::engine::Outcome;
use crate::engine::procedure::{Pass, Procedure};
use crate::engine::send::{TALOS_REFUSED, Unsent, send};
use crate::engine::steps::{Run, WhileWaiting};
use crate::engine::virtual_ip::{self, Next};
use crate::error::PassError;
use crate::probe::volumes;
use crate::runtime::context::Context;
use crate::runtime::errors::{chain, is_conflict};
use crate::runtime::failpoint;
use crate::runtime::key::Key;
use crate::runtime::waiters::Priority;
use crate::status::overwrite::{self, Overwritten};
use crate::status::{events, write};

/// The last field is the lock of an operation that waits for the machine to boot.
pub(super) struct Configure<'a>(
    pub &'a Key,
    pub &'static dyn Order,
    pub &'a Semaphore,
    pub Option<&'a Lender>,
);

/// Postpones the end of a restart by one reconcile if the status still reports that restart. The
/// open change explains such a report, which would look like a failure afterwards.
fn await_status(state: &mut State, observed: &Observed, step: Step) -> Step {
    let (machine, snapshot) = (&observed.machine, &observed.snapshot);
    let stages = matches!(&snapshot.plan, Ok(plan) if plan.effect == Effect::AtBoot);
    let ends = matches!(step, Step::Record(_)) || (step == Step::Send && stages);
    if !ends || observed.is_in_trial() || snapshot.health.is_err() || !is_restarting(machine) {
        return step;
    }
    let is_stale = !machine.is(READY) || machine.unready_control_plane().is_some();
    state.has_awaited_status = is_stale && !state.has_awaited_status;
    if state.has_awaited_status {
        return Step::Wait("the machine is healthy again; updating its status".to_owned());
    }
    step
}

impl Procedure for Configure<'_> {
    type State = State;
    type Observed = Observed;
    type Step = Step;

    async fn observe(&self, ctx: &Context, run: &mut Run<State>) -> Result<Observed, PassError> {
        // A thousand machines may need the same change, and each pass holds its configuration.
        let _permit = if run.lock.is_held() {
            None
        } else {
            self.2.acquire().await.ok()
        };
        observe(ctx, self.0, self.1, run, None).await
    }

    fn decide(observed: &Observed) -> Step {
        let snapshot = &observed.snapshot;
        match (next(snapshot), &observed.halt) {
            (Step::Blocked(Reason::Waiting, _), Some(cause))
                if snapshot.plan.is_ok() && snapshot.intent.is_none() =>
            {
                match (&snapshot.health, reported_reason(&observed.machine)) {
                    (Err(why), Some(Reason::NotWell)) => Step::Blocked(
                        Reason::NotWell,
                        format!("the machine is unhealthy ({why}), and its repair waits: {cause}"),
                    ),
                    _ => Step::Blocked(
                        waiting(cause.reason()),
                        format!("changes are pending: {cause}"),
                    ),
                }
            }
            (step, _) => step,
        }
    }

    fn can_reuse(step: &Step) -> bool {
        *step == Step::Send
    }

    async fn execute(
        &self,
        ctx: &Context,
        run: &mut Run<State>,
        mut observed: Observed,
        step: Step,
    ) -> Result<Pass<Observed>, PassError> {
        let (key, machine) = (self.0, &observed.machine);
        let generation = machine.metadata.generation;
        let restarts =
            step == Step::Send && !run.state.has_limited_lock && observed.restarts_api_server();
        let step = match Box::pin(virtual_ip::advance(ctx, run, machine, restarts)).await? {
            Some(Next::Return(outcome)) => return Ok(outcome.into()),
            Some(Next::Wait(cause)) => Step::Wait(cause),
            None => await_status(&mut run.state, &observed, step),
        };
        if step == Step::AcquireLock
            && let Some(lender) = self.3
            && observed.may_borrow(lender)
            && run.borrow(&lender.pool).await
        {
            let outcome = match Box::pin(expect_registries(ctx, &mut observed)).await {
                Ok(()) => Box::pin(apply(ctx, key, run, &observed)).await,
                Err(error) => Err(error),
            };
            run.release(ctx).await;
            return outcome.map(Pass::Over);
        }
        // Before the step, because it may record the change as applied.
        if let (Ok(plan), Some((client, name))) = (&observed.snapshot.plan, &observed.node)
            && !plan.node.is_empty()
            && observed.snapshot.health.is_ok()
            && let Err(error) =
                Box::pin(node::update(ctx, machine, client.clone(), name, &plan.node)).await
        {
            let reason = match &error {
                node::Error::Api(error) if is_conflict(error) => return Ok(Outcome::Again.into()),
                node::Error::Held(hold) => waiting(hold.reason()),
                node::Error::Api(_) => Reason::Waiting,
            };
            let cause = chain(&error);
            let message = format!("failed to set the labels and taints of Node {name}: {cause}");
            let status = report(ctx, machine, reason, &message);
            return Ok(run.block(ctx, status).await?.into());
        }
        let outcome = match step {
            Step::Done => {
                run.release(ctx).await;
                run.state.was_late = false;
                if let Some(failure) = machine.boot_failure()
                    && !failure.reverted
                    && failure.operation.is_none()
                    && !observed.is_restored
                {
                    self.1
                        .request_revert(ctx, machine, &failure.boot_id)
                        .await?;
                    return Ok(Outcome::Again.into());
                }
                let (reason, message) =
                    verdict(&observed.snapshot.recorded, machine, &observed.withheld);
                write(&ctx.client, machine, |status| {
                    set_applied(status, generation, Scope::Setting, reason, &message);
                })
                .await?;
                ctx.wake_queue(&key.namespace, &key.cluster);
                let waits = reason != Reason::Applied;
                Ok(if waits {
                    Outcome::After(ctx.settings.observe)
                } else {
                    Outcome::Done
                })
            }
            Step::Record(entries) => {
                run.state.was_late |= observed.is_in_trial();
                let (reason, message) = verdict(&entries, machine, &observed.withheld);
                let written = write(&ctx.client, machine, |status| {
                    let is_open = entries.iter().any(ConfigurationEntry::is_open);
                    status.trial.take_if(|_| !is_open);
                    status.configuration = entries;
                    volumes::invalidate(machine, status);
                    set_applied(status, generation, Scope::Setting, reason, &message);
                })
                .await?;
                if written.wiped_volumes().is_none() {
                    ctx.wake(&written);
                }
                announce_released(ctx, &observed, &written).await;
                failpoint::hit("configure-after-record");
                Ok(Outcome::Again)
            }
            Step::Retry(entries) => {
                write(&ctx.client, machine, |status| {
                    status.configuration = entries;
                    let trial = status.trial.get_or_insert_default();
                    trial.retries += 1;
                    trial.waiting = true;
                })
                .await?;
                Ok(Outcome::Again)
            }
            Step::UpdateRecord => {
                write(&ctx.client, machine, |status| observed.record.store(status)).await?;
                if let Some(warning) = &observed.warning {
                    events::configuration_warning(ctx, machine, warning.reason, &warning.note)
                        .await;
                }
                Ok(Outcome::Again)
            }
            Step::AcquireLock => match run
                .acquire(ctx, priority(machine), observed.is_harmless())
                .await
            {
                Ok(()) => {
                    run.state.has_limited_lock = observed.is_harmless();
                    // Confirming a trial is urgent. A new change checks its turn again under the lock.
                    if observed.is_in_trial() {
                        observed.snapshot.lock_held = true;
                        return Ok(Pass::Continue(Box::new(observed)));
                    }
                    Ok(Outcome::Again)
                }
                Err(refused) => {
                    report(ctx, machine, waiting(refused.reason), &refused.message).await?;
                    Ok(Outcome::After(if observed.is_in_trial() {
                        ctx.settings.wipe_poll
                    } else {
                        refused.again
                    }))
                }
            },
            Step::Send if run.state.has_limited_lock && !observed.is_harmless() => {
                run.release(ctx).await;
                run.state.has_limited_lock = false;
                Ok(Outcome::Again)
            }
            Step::Send => apply(ctx, key, run, &observed).await,
            Step::Settle => {
                let accepted = observed.snapshot.intent.as_ref();
                let accepted = accepted.is_some_and(|(intent, _)| intent.accepted);
                let plan = observed.snapshot.plan.as_ref();
                // Otherwise, the trial may have run and been reverted.
                let untried =
                    std::mem::take(&mut run.state.untried) || run.intents.never_sent.is_some();
                let is_lost = !accepted
                    && untried
                    && !plan.is_ok_and(|plan| plan.arrived)
                    && machine.intent().map(Intent::call) == Some(IntentStep::Configure);
                run.settle(ctx, machine, |status| {
                    if let Some(trial) = &mut status.trial {
                        trial.disturbed |= is_lost;
                    }
                    for own in &mut status.configuration {
                        // The request never arrived, so the trial is repeated.
                        if is_lost && own.state == EntryState::Tried {
                            own.state = EntryState::Sending;
                        }
                    }
                })
                .await
            }
            Step::Wait(message) => {
                let is_urgent = run.state.was_late && observed.is_in_trial();
                // Workers need no lock here, because the rollout order holds the others back.
                let lock = if (machine.is_control_plane() && !observed.yields_lock) || is_urgent {
                    WhileWaiting::Keep { completes: false }
                } else {
                    WhileWaiting::Release
                };
                let status = write(&ctx.client, machine, |status| {
                    set_trial_health(status, generation, &observed.snapshot);
                    set_applied(
                        status,
                        generation,
                        Scope::Machine,
                        Reason::Sending,
                        &message,
                    );
                });
                run.wait(ctx, status, lock).await?;
                // Return to the controller, which keeps the machine's `Ready` condition current.
                Ok(Outcome::After(ctx.settings.wipe_poll))
            }
            Step::Blocked(reason, message) => {
                let obstacle = observed
                    .obstacle
                    .take()
                    .filter(|_| reason == Reason::Waiting);
                let status = write(&ctx.client, machine, |status| {
                    set_applied(status, generation, Scope::Machine, reason, &message);
                    status.configuration_obstacle = obstacle;
                });
                let retry = run.block(ctx, status).await?;
                Ok(observed.settles_in.map_or(retry, Outcome::After))
            }
        };
        outcome.map(Pass::Over)
    }
}

/// The reason to report while `cause` keeps a change from starting.
fn waiting(cause: BlockedReason) -> Reason {
    match cause {
        BlockedReason::ObserveMode => Reason::ObserveMode,
        BlockedReason::IchorUpgraded => Reason::IchorUpgraded,
        _ => Reason::Waiting,
    }
}

/// The place of the machine's next change in the queue for the cluster lock.
fn priority(machine: &TalosMachine) -> Priority {
    if (is_in_progress(machine) && !machine.awaits_trial())
        || ichor_machine_config::boot::is_reverting(machine)
    {
        Priority::InFlight
    } else {
        Priority::Configuration
    }
}

async fn apply(
    ctx: &Context,
    key: &Key,
    run: &mut Run<State>,
    observed: &Observed,
) -> Result<Outcome, PassError> {
    let machine = &observed.machine;
    let sent = send(ctx, run, &Reconfigure, observed).await?;
    if sent.is_ok() {
        announce_unchecked(ctx, observed);
    }
    let is_withdrawn = matches!(sent, Err(Unsent::Changed(_)));
    let was_withdrawn = std::mem::replace(&mut run.state.was_withdrawn, is_withdrawn);
    match sent {
        Ok((now, Some(overwritten))) => {
            let overwritten =
                overwritten.map(|(ours, theirs)| Overwritten::new(machine, &ours, theirs));
            run.state.overwritten = overwritten;
            run.state
                .timers
                .note(&Timer::Monitored, false, ctx.clock.now());
            let stored = overwrite::to_store(ctx, run.state.overwritten.as_ref()).await?;
            // Immediately, because the change may stop the API server.
            run.settle(ctx, &now.machine, |status| {
                status.overwritten_configuration = stored;
            })
            .await?;
            if run.state.overwritten.is_some() {
                tracing::warn!(
                    machine = key.name,
                    "Ichor overwrote another client's simultaneous change to the machine configuration, and is restoring that change"
                );
                failpoint::hit("configure-after-record");
            }
            announce_released(ctx, observed, &now.machine).await;
            let plan = observed.snapshot.plan.as_ref();
            let is_trial = plan.is_ok_and(|plan| plan.effect == Effect::Tried);
            if let (true, Err(cause)) = (observed.reverts, &observed.snapshot.health) {
                let note =
                    format!("configuration reverted because the machine stayed unhealthy: {cause}");
                events::configuration_warning(ctx, &now.machine, "TrialReverted", &note).await;
            }
            // A healthy trial that was confirmed too late keeps the lock when it is repeated.
            run.state.was_late &= is_trial;
            let is_done = run.state.overwritten.is_none() && !run.state.was_late;
            if !machine.is_control_plane() && is_done {
                run.release(ctx).await;
            }
            Ok(Outcome::Again)
        }
        Ok((now, None)) => {
            announce_released(ctx, observed, &now.machine).await;
            Ok(Outcome::Again)
        }
        // The checks can disagree for a while, and each attempt writes the status twice.
        Err(Unsent::Changed(_)) if was_withdrawn => Ok(Outcome::After(ctx.settings.wipe_poll)),
        Err(Unsent::Changed(_)) => Ok(Outcome::Again),
        Err(Unsent::Refused(reason, why)) => {
            let plan = observed.snapshot.plan.as_ref().ok();
            if let Some(text) = plan.and_then(|plan| plan.text.clone())
                && matches!(reason, TALOS_REFUSED | BlockedReason::OutcomeUnknown)
            {
                let why = forms::conflicts(&text)
                    .first()
                    .map_or(why, ToString::to_string);
                run.state.refused = Some((text, ctx.clock.now(), why));
                return Ok(Outcome::Again);
            }
            if !keeps_lock(ctx, key, machine).await {
                run.release(ctx).await;
            }
            tracing::warn!(
                machine = key.name,
                why,
                "failed to send the configuration; retrying"
            );
            Ok(Outcome::After(ctx.settings.retry))
        }
    }
}

/// Reports what the agent cannot tell about the change that it has sent. In the background, because
/// the call has to be settled first.
fn announce_unchecked(ctx: &Context, observed: &Observed) {
    if observed.reachable_pods.is_empty() {
        for patch in observed.network_patches() {
            let (ctx, machine, patch) = (ctx.clone(), observed.machine.clone(), patch.to_owned());
            tokio::spawn(
                async move { events::pod_network_not_checked(&ctx, &machine, &patch).await },
            );
        }
    }
    let plan = observed.snapshot.plan.as_ref().ok();
    let closing = plan.filter(|plan| plan.effect == Effect::Tried && !plan.closures.is_empty());
    let firewall = closing.map(|plan| ("FirewallNotChecked", plan.closures.iter().join("; ")));
    let others = observed
        .unchecked
        .iter()
        .map(|w| (w.reason, w.note.clone()));
    for (reason, note) in others.chain(firewall) {
        let (ctx, machine) = (ctx.clone(), observed.machine.clone());
        tokio::spawn(
            async move { events::configuration_warning(&ctx, &machine, reason, &note).await },
        );
    }
}

/// Reports the adopted values that the plan leaves in place, once its record has been `written`.
async fn announce_released(ctx: &Context, observed: &Observed, written: &TalosMachine) {
    if let Ok(plan) = &observed.snapshot.plan
        && !plan.released.is_empty()
        && plan.entries == on_record(written)
    {
        let titles: Vec<_> = plan.released.iter().map(Entry::title).collect();
        let note = format!(
            "the machine keeps these adopted values, which Ichor no longer manages: {}",
            list(&titles)
        );
        events::configuration_warning(ctx, written, "AdoptedValuesKept", &note).await;
    }
}

/// Whether the lock must outlast a failed pass, because the control plane may be restarting.
pub async fn keeps_lock(ctx: &Context, key: &Key, machine: &TalosMachine) -> bool {
    if !machine.is_control_plane() {
        return false;
    }
    // The pass may have sent a change since `machine` was read.
    match ctx.reader.get(&key.namespace, &key.name).await {
        Ok(current) => current.as_ref().is_some_and(is_in_progress),
        Err(_) => true,
    }
}
