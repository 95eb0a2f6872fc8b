//! Implements the engine's `Procedure` for configuration: the final check and the Talos request.

use ichor_api::TalosMachine;
use ichor_api::conditions::BlockedReason;
use ichor_api::machine::{Intent, TalosMachineStatus};
use ichor_lock::{DisruptiveLock, Operation, Permit};
use ichor_machine_config::{Effect, revealed};
use ichor_talos::{ApplyMode, CallError, TalosClient};

use super::decide::{Step, next};
use super::observe::{Gathered, gather};
use super::{OUTDATED_CRD, REVERT_STEP, STEP, TALOS_REFUSED, operation, perform, tries};
use crate::engine::intent::new_intent;
use crate::engine::memory::Memory;
use crate::engine::send::{Looked, Pass, Procedure, Unsent};
use crate::engine::{GatherError, Outcome, PassError};
use crate::procedures::remove::Key;
use crate::runtime::context::Context;

/// Of one machine.
pub(super) struct Configure<'a>(pub &'a Key);

impl Procedure for Configure<'_> {
    type Gathered = Gathered;
    type Step = Step;
    type Call = ();
    /// The machine, its configuration, the new one, and when it runs with that.
    type Ready = (TalosClient, String, String, Effect);
    /// What it was given, and what somebody else wrote in the moment before.
    type Answer = Option<(String, String)>;

    fn operation(&self) -> Operation {
        operation(self.0)
    }

    async fn gather(&self, ctx: &Context, memory: &mut Memory) -> Result<Gathered, GatherError> {
        // A thousand may lack the same, and each reads all machines.
        let _room = if memory.holds_lock() {
            None
        } else {
            ctx.room.acquire().await.ok()
        };
        gather(ctx, self.0, memory).await
    }

    fn next(gathered: &Gathered) -> Step {
        next(&gathered.snapshot)
    }

    /// Everything is read once more before it is sent.
    fn can_reuse(step: &Step) -> bool {
        *step == Step::Send
    }

    async fn perform(
        &self,
        ctx: &Context,
        memory: &mut Memory,
        mut gathered: Gathered,
        step: Step,
    ) -> Result<Pass<Gathered>, PassError> {
        let acquires = step == Step::AcquireLock;
        let done = perform(ctx, self.0, memory, &gathered, step).await?;
        // Whose turn it is to begin is asked again under the lock; what a machine tries is only kept.
        if acquires && memory.holds_lock() && tries(&gathered) {
            gathered.snapshot.lock_held = true;
            return Ok(Pass::Continue(Box::new(gathered)));
        }
        Ok(done.into())
    }

    async fn gone(&self, _: &Context, _: &mut Memory) -> Outcome {
        Outcome::Gone
    }

    fn machine(gathered: &Gathered) -> Option<&TalosMachine> {
        Some(&gathered.machine)
    }

    fn intent(&self, ctx: &Context, lock: &DisruptiveLock, gathered: &Gathered, (): &()) -> Intent {
        let within = ctx.settings.reset_deadline;
        let step = if gathered.reverts { REVERT_STEP } else { STEP };
        new_intent(ctx, lock, &self.operation(), step, within, None)
    }

    /// What stood there before is on record before it changes.
    fn begin(gathered: &Gathered, (): &(), status: &mut TalosMachineStatus) {
        if let Ok(plan) = &gathered.snapshot.plan {
            status.configuration.clone_from(&plan.entries);
        }
    }

    fn withdraw(before: &Gathered, _: &Unsent, status: &mut TalosMachineStatus) {
        let recorded = before.machine.status.as_ref();
        status.configuration = recorded.map_or_else(Vec::new, |s| s.configuration.clone());
    }

    async fn look_again(
        &self,
        ctx: &Context,
        memory: &mut Memory,
        before: &Gathered,
        (): &(),
    ) -> Looked<Self> {
        let mut now = Box::pin(gather(ctx, self.0, memory)).await?;
        // It is not sent yet.
        memory.configure.untried = false;
        let plan = before.snapshot.plan.as_ref();
        let records = plan.is_ok_and(|plan| !plan.entries.is_empty());
        let has_record = !(records && now.snapshot.recorded.is_empty());
        now.snapshot.intent = None;
        now.snapshot.is_outdated = false;
        now.snapshot.lock_held = true;
        // What is on record by now is only about to be sent.
        now.snapshot.recorded.clone_from(&before.snapshot.recorded);
        let decision = next(&now.snapshot);
        let text = |gathered: &Gathered| {
            let plan = gathered.snapshot.plan.as_ref().ok();
            plan.and_then(|plan| Some((plan.text.clone()?, plan.effect)))
        };
        let talos = now.talos.take();
        // What is sealed for everybody else is open for the machine.
        let open = |(new, effect): (String, Effect)| {
            let (_, base) = talos.as_ref()?;
            // What was not sealed here is not opened: a machine may say what it likes.
            let text = match ctx.key.get().filter(|_| now.is_sealed) {
                Some(key) => revealed(&new, base, key)?,
                None => new,
            };
            Some((text, effect))
        };
        let is_same = text(before).is_some() && text(before) == text(&now);
        let new = text(&now).and_then(open);
        let ready = match (talos, new, decision) {
            _ if !has_record => Err(Unsent::Refused(
                BlockedReason::OutcomeUnknown,
                OUTDATED_CRD.to_owned(),
            )),
            (Some((client, base)), Some((new, effect)), Step::Send) if is_same => {
                Ok((client, base, new, effect))
            }
            (Some(_), None, Step::Send) if is_same => {
                let why =
                    "a recorded document cannot be decrypted with the key in Secret ichor-records";
                Err(Unsent::Refused(
                    BlockedReason::OutcomeUnknown,
                    why.to_owned(),
                ))
            }
            (.., decision) => {
                let why = format!(
                    "the configuration or the next step ({decision:?}) changed during the final check"
                );
                Err(Unsent::Changed(why))
            }
        };
        Ok((now, ready))
    }

    async fn call(
        &self,
        ctx: &Context,
        (client, base, configuration, effect): Self::Ready,
        permit: Permit<'_>,
        (): &(),
    ) -> Result<Self::Answer, CallError> {
        let within = ctx.settings.reset_deadline;
        let mode = match effect {
            Effect::Live => ApplyMode::Now,
            Effect::Tried => ApplyMode::Try(ctx.settings.configuration_trial),
            Effect::AtBoot => ApplyMode::Staged,
        };
        let taken = client
            .reconfigure(permit, &base, &configuration, mode, within)
            .await;
        let theirs = taken.map_err(crate::procedures::join::without_configuration)?;
        Ok(theirs.map(|theirs| (configuration, theirs)))
    }

    fn refused((): &(), error: &CallError) -> Option<BlockedReason> {
        let silent = matches!(error, CallError::Unreachable(_));
        (!silent).then_some(TALOS_REFUSED)
    }

    fn point((): &()) -> &'static str {
        "configure"
    }
}
