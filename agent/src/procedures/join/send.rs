//! The Talos call of a join.

use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::conditions::IntentStep;
use ichor_api::machine::{Intent, TalosMachineStatus};
use ichor_lock::Permit;
use ichor_talos::{CallError, TalosClient};

use super::decide::{Step, next};
use super::observe::{Observed, observe};
use super::state::State;
use crate::cluster::key::Key;
use crate::engine::send::{Rechecked, Request, Unsent};
use crate::engine::steps::Run;
use crate::runtime::context::Context;
use crate::runtime::errors::without_configuration;

pub(super) struct FirstConfiguration;

impl Request for FirstConfiguration {
    type State = State;
    type Observed = Observed;
    type Ready = (TalosClient, String);
    type Response = ();

    fn step(&self, _: &Observed) -> IntentStep {
        IntentStep::Join
    }

    fn machine(observed: &Observed) -> Option<&TalosMachine> {
        Some(&observed.machine)
    }

    fn begin(&self, before: &Observed, intent: &mut Intent, _: &mut TalosMachineStatus) {
        intent.hardware_uuid.clone_from(&before.hardware_uuid);
    }

    async fn recheck(
        &self,
        ctx: &Context,
        run: &mut Run<State>,
        before: &Observed,
    ) -> Rechecked<Observed, Self::Ready> {
        let text = before.ready.as_ref().map(|(_, text)| text.as_str());
        let mut now = Box::pin(observe(ctx, &Key::of(&before.machine), run, text)).await?;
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
        (client, configuration): Self::Ready,
        permit: Permit<'_>,
        timeout: Duration,
    ) -> Result<(), CallError> {
        let result = client.configure(permit, configuration, timeout).await;
        result.map(drop).map_err(without_configuration)
    }
}
