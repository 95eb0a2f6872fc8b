//! The Talos call that sets the images.
//!
//! It is never a trial: a newer API server may write data that the previous one cannot read.

use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::conditions::{BlockedReason, IntentStep};
use ichor_api::machine::{Intent, TalosMachineStatus};
use ichor_lock::Permit;
use ichor_talos::{ApplyMode, CallError};

use super::decide::{Step, next};
use super::execute::UpgradeComponents;
use super::inspect::Inspection;
use super::observe::{Observed, observe};
use super::state::State;
use crate::engine::clearance::Clearance;
use crate::engine::rollout::Checkpoint;
use crate::engine::send::{Rechecked, Request, Unsent};
use crate::engine::steps::Run;
use crate::runtime::context::Context;
use crate::runtime::errors::without_configuration;

impl Request for UpgradeComponents<'_> {
    type State = State;
    type Observed = Observed;
    /// The machine, and its new configuration.
    type Ready = (Inspection, String);
    /// The configuration that was sent and a concurrent one that it overwrote, if any.
    type Response = Option<(String, String)>;

    fn step(&self, _: &Observed) -> IntentStep {
        IntentStep::UpgradeKubernetes
    }

    fn machine(observed: &Observed) -> Option<&TalosMachine> {
        observed.subject.machine.as_ref()
    }

    fn begin(&self, before: &Observed, intent: &mut Intent, status: &mut TalosMachineStatus) {
        intent.boot_id = before.boot_id();
        if before.baseline.is_some() {
            status.recovery.clone_from(&before.baseline);
        }
    }

    fn withdraw(before: &Observed, _: &Unsent, status: &mut TalosMachineStatus) {
        status.recovery = Self::machine(before).and_then(|m| m.status.as_ref()?.recovery.clone());
    }

    async fn recheck(
        &self,
        ctx: &Context,
        run: &mut Run<State>,
        before: &Observed,
    ) -> Rechecked<Observed, Self::Ready> {
        let mut now = Box::pin(observe(ctx, self.rollout, self.machine, run)).await?;
        let subject = now.subject.subject();
        if let Some(why) = self.rollout.gives_way(ctx, subject, Checkpoint::Call).await {
            return Ok((now, Err(Unsent::Refused(BlockedReason::Yielded, why))));
        }
        if now.boot_id() != before.boot_id() {
            let why = "the machine has rebooted or is unreachable".to_owned();
            return Ok((now, Err(Unsent::Changed(why))));
        }
        now.facts.intent = None;
        now.facts.lock_held = true;
        let ready = match (
            next(&now.facts),
            now.inspection.take().zip(now.edited.take()),
        ) {
            (Step::Send, Some(ready)) => Ok(ready),
            (step, _) => Err(Unsent::Changed(format!("the next step is now {step:?}"))),
        };
        Ok((now, ready))
    }

    fn clearance<'o>(_: &Observed, now: &'o Observed) -> Clearance<'o> {
        if now.restores_edit {
            Clearance::NoNewRestart
        } else {
            now.checked.as_ref().into()
        }
    }

    async fn call(
        (machine, new): Self::Ready,
        permit: Permit<'_>,
        timeout: Duration,
    ) -> Result<Self::Response, CallError> {
        let result = machine
            .talos
            .reconfigure(
                permit,
                &machine.configuration,
                &new,
                ApplyMode::Now,
                timeout,
            )
            .await;
        Ok(result
            .map_err(without_configuration)?
            .map(|theirs| (new, theirs)))
    }
}
