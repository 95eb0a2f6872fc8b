//! The Talos call of a join.

use std::time::Duration;

use ichor_api::conditions::{CONFIG_APPLIED, ConfigurationReason, IntentStep};
use ichor_api::machine::{Intent, TalosMachineStatus};
use ichor_api::{ConditionStatus, TalosMachine};
use ichor_lock::Permit;
use ichor_talos::{CallError, TalosClient};

use super::clear_record;
use super::decide::{Step, next};
use super::observe::{Observed, observe};
use super::state::State;
use crate::engine::clearance::Clearance;
use crate::engine::send::{Rechecked, Request, Unsent};
use crate::engine::steps::Run;
use crate::error::PassError;
use crate::join_config::prepare::Prepared;
use crate::runtime::context::Context;
use crate::runtime::key::Key;
use crate::runtime::seal::redact_all;
use crate::status::Conditions;

pub(super) struct FirstConfiguration;

impl Request for FirstConfiguration {
    type State = State;
    type Observed = Observed;
    type Ready = (TalosClient, Prepared);
    type Response = ();

    fn step(&self, _: &Observed) -> IntentStep {
        IntentStep::Join
    }

    fn machine(observed: &Observed) -> Option<&TalosMachine> {
        Some(&observed.machine)
    }

    /// Records the values that patches replace before they are sent.
    fn begin(&self, before: &Observed, intent: &mut Intent, status: &mut TalosMachineStatus) {
        intent.hardware_uuid.clone_from(&before.hardware_uuid);
        clear_record(status);
        if let Some((_, prepared)) = &before.ready
            && prepared.has_patches
        {
            status.configuration.clone_from(&prepared.entries);
            Conditions(&mut status.conditions, before.machine.metadata.generation).set(
                CONFIG_APPLIED,
                ConditionStatus::False,
                ConfigurationReason::Waiting,
                "the patches are verified when the machine has joined",
            );
        }
    }

    fn withdraw(_: &Observed, _: &Unsent, status: &mut TalosMachineStatus) {
        clear_record(status);
    }

    async fn recheck(
        &self,
        ctx: &Context,
        run: &mut Run<State>,
        before: &Observed,
    ) -> Rechecked<Observed, Self::Ready> {
        let (mut now, same) = confirm(ctx, run, before, Step::Send).await?;
        let ready = now.ready.take().filter(|_| same);
        let why = "the machine or cluster changed before the configuration was sent";
        Ok((now, ready.ok_or_else(|| Unsent::Changed(why.to_owned()))))
    }

    fn clearance<'o>(_: &Observed, _: &'o Observed) -> Clearance<'o> {
        Clearance::Unchecked
    }

    async fn call(
        (client, prepared): Self::Ready,
        permit: Permit<'_>,
        timeout: Duration,
    ) -> Result<(), CallError> {
        let result = client.configure(permit, prepared.text, timeout).await;
        result
            .map(drop)
            .map_err(|error| redact_all(error, prepared.entries))
    }
}

/// Observes again. Also returns whether the same machine responds, and `step` is still the next one.
pub(super) async fn confirm(
    ctx: &Context,
    run: &mut Run<State>,
    before: &Observed,
    step: Step,
) -> Result<(Observed, bool), PassError> {
    let known = before.ready.as_ref().map(|(_, prepared)| prepared);
    let mut now = Box::pin(observe(ctx, &Key::of(&before.machine), run, known)).await?;
    now.snapshot.intent = None;
    now.snapshot.lock_held = true;
    let is_same = now.snapshot.found == before.snapshot.found && next(&now.snapshot) == step;
    Ok((now, is_same))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rejected_first_configuration_quotes_no_secret() {
        let entry = serde_json::json!({"map": "machine.env", "key": "", "value": r#"{"sealed":"AAAA"}"#, "patch": "p", "state": "Applied"});
        let error = CallError::Refused {
            code: 3.into(),
            message: "invalid value hunter2".to_owned(),
        };
        let error = redact_all(error, vec![serde_json::from_value(entry).unwrap()]);
        assert!(!error.to_string().contains("hunter2"), "{error}");
    }
}
