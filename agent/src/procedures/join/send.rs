//! Connects the join to the operation engine, which records and sends the configuration call.

use ichor_api::TalosMachine;
use ichor_api::conditions::BlockedReason;
use ichor_api::machine::Intent;
use ichor_lock::{DisruptiveLock, Operation, Permit};
use ichor_talos::{CallError, TalosClient};

use super::decide::{Step, next};
use super::observe::{Gathered, gather};
use super::{STEP, operation, perform};
use crate::engine::intent::new_intent;
use crate::engine::memory::Memory;
use crate::engine::send::{Looked, Pass, Procedure, Unsent};
use crate::engine::{GatherError, Outcome, PassError};
use crate::procedures::remove::Key;
use crate::runtime::context::Context;

/// Talos' reason without the parts of the configuration that it quotes: those that it does not know.
pub(crate) fn without_configuration(error: CallError) -> CallError {
    let cut = |why: String| {
        let quoted = [
            "found during decoding",
            "unmarshal errors",
            "construct errors",
            "cannot construct",
            "cannot unmarshal",
            "diff:",
        ];
        let at = quoted.iter().filter_map(|before| why.find(before)).min();
        why[..at.unwrap_or(why.len())].to_owned()
    };
    match error {
        CallError::Refused { code, message } => CallError::Refused {
            code,
            message: cut(message),
        },
        CallError::UnknownOutcome(why) => CallError::UnknownOutcome(cut(why)),
        other => other,
    }
}

/// Of one machine.
pub(super) struct Join<'a>(pub &'a Key);

impl Procedure for Join<'_> {
    type Gathered = Gathered;
    type Step = Step;
    type Call = ();
    /// The machine that waits, and its configuration.
    type Ready = (TalosClient, String);
    type Answer = ();

    fn operation(&self) -> Operation {
        operation(self.0)
    }

    async fn gather(&self, ctx: &Context, memory: &mut Memory) -> Result<Gathered, GatherError> {
        gather(ctx, self.0, memory, None).await
    }

    fn next(gathered: &Gathered) -> Step {
        next(&gathered.snapshot)
    }

    async fn perform(
        &self,
        ctx: &Context,
        memory: &mut Memory,
        gathered: Gathered,
        step: Step,
    ) -> Result<Pass<Gathered>, PassError> {
        let done = perform(ctx, self.0, memory, &gathered, step).await;
        Ok(done?.into())
    }

    async fn gone(&self, ctx: &Context, _: &mut Memory) -> Outcome {
        // Its removal goes on from here.
        Outcome::After(ctx.settings.retry)
    }

    fn machine(gathered: &Gathered) -> Option<&TalosMachine> {
        Some(&gathered.machine)
    }

    fn intent(&self, ctx: &Context, lock: &DisruptiveLock, gathered: &Gathered, (): &()) -> Intent {
        let within = ctx.settings.reset_deadline;
        Intent {
            hardware_uuid: gathered.hardware_uuid.clone(),
            ..new_intent(ctx, lock, &self.operation(), STEP, within, None)
        }
    }

    async fn look_again(
        &self,
        ctx: &Context,
        memory: &mut Memory,
        before: &Gathered,
        (): &(),
    ) -> Looked<Self> {
        let text = before.ready.as_ref().map(|(_, text)| text.as_str());
        let mut now = Box::pin(gather(ctx, self.0, memory, text)).await?;
        now.snapshot.intent = None;
        now.snapshot.lock_held = true;
        let decision = next(&now.snapshot);
        let same = now.snapshot.found == before.snapshot.found && decision == Step::Send;
        let ready = now.ready.take().filter(|_| same);
        let ready = ready.ok_or_else(|| {
            Unsent::Changed(
                "the machine or cluster changed before the configuration was sent".to_owned(),
            )
        });
        Ok((now, ready))
    }

    async fn call(
        &self,
        ctx: &Context,
        (client, configuration): Self::Ready,
        permit: Permit<'_>,
        (): &(),
    ) -> Result<(), CallError> {
        let within = ctx.settings.reset_deadline;
        let taken = client.configure(permit, configuration, within).await;
        taken.map(drop).map_err(without_configuration)
    }

    fn refused((): &(), error: &CallError) -> Option<BlockedReason> {
        let silent = matches!(error, CallError::Unreachable(_));
        (!silent).then_some(BlockedReason::NodeUnreachable)
    }

    fn point((): &()) -> &'static str {
        "join"
    }
}
