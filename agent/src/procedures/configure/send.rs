//! The Talos call of a configuration change.

use std::time::Duration;

use ichor_api::TalosMachine;
use ichor_api::conditions::{IntentStep, TRIAL_UNHEALTHY};
use ichor_api::machine::{ConfigurationEntry, Intent, TalosMachineStatus};
use ichor_lock::Permit;
use ichor_machine_config::disruption::is_disruptive;
use ichor_machine_config::{Effect, Trial, on_record};
use ichor_talos::{ApplyMode, CallError, TalosClient};

use super::assess::Observed;
use super::decide::{Step, next};
use super::observe::observe;
use super::repair;
use super::state::State;
use crate::engine::clearance::Clearance;
use crate::engine::send::{Rechecked, Request, Unsent};
use crate::engine::steps::Run;
use crate::probe::{recovery, volumes};
use crate::runtime::context::Context;
use crate::runtime::key::Key;
use crate::runtime::seal::redact;
use crate::runtime::time::stamp;

pub(super) struct Reconfigure;

impl Request for Reconfigure {
    type State = State;
    type Observed = Observed;
    /// The connection, the current and the new configuration, the mode and the record.
    type Ready = (
        TalosClient,
        String,
        String,
        ApplyMode,
        Vec<ConfigurationEntry>,
    );
    /// The configuration that was sent and a concurrent one that it overwrote, if any.
    type Response = Option<(String, String)>;

    fn step(&self, before: &Observed) -> IntentStep {
        if before.reverts {
            IntentStep::RevertTrial
        } else {
            IntentStep::Configure
        }
    }

    fn machine(observed: &Observed) -> Option<&TalosMachine> {
        Some(&observed.machine)
    }

    /// Records the previous values before they change.
    fn begin(&self, observed: &Observed, intent: &mut Intent, status: &mut TalosMachineStatus) {
        intent.boot_id.clone_from(&observed.boot_id);
        if observed.baseline.is_some() {
            status.recovery.clone_from(&observed.baseline);
        }
        if let Ok(plan) = &observed.snapshot.plan {
            if observed.baseline.is_none() {
                recovery::continue_change(&observed.machine, &plan.entries, status);
            }
            status.configuration.clone_from(&plan.entries);
            volumes::invalidate(&observed.machine, status);
            if let Some(boot_id) = &observed.boot_id {
                repair::remember(&observed.machine, plan, boot_id, status);
                for loaded in &plan.newly_awaiting_boot {
                    let applied = status.awaiting_boot.get_or_insert_default();
                    applied.boot_id.clone_from(boot_id);
                    applied.entries.push(loaded.clone());
                }
            }
            if let Some(trial) = &mut status.trial {
                // Saving the boot configuration passes no gate, so the trial after it must still do so.
                trial.waiting &=
                    plan.effect == Effect::AtBoot && plan.entries.iter().any(is_disruptive);
            }
            if let (Effect::Tried, Some(boot_id)) = (plan.effect, &observed.boot_id) {
                let trial = status.trial.get_or_insert_default();
                trial.boot_id.clone_from(boot_id);
                if plan.trial == Trial::None {
                    trial.started_at = Some(stamp());
                    trial.disturbed = false;
                    trial.name_servers_silent = observed.name_servers_silent;
                    status.conditions.retain(|c| c.type_ != TRIAL_UNHEALTHY);
                    if let Some(record) = &mut status.recovery {
                        record.reachable_pods.clone_from(&observed.reachable_pods);
                    }
                }
            }
        }
    }

    fn withdraw(before: &Observed, _: &Unsent, status: &mut TalosMachineStatus) {
        let recorded = before.machine.status.as_ref();
        status.configuration = recorded.map_or_else(Vec::new, |s| s.configuration.clone());
        status.recovery = recorded.and_then(|s| s.recovery.clone());
        status.trial = recorded.and_then(|s| s.trial.clone());
        status.awaiting_boot = recorded.and_then(|s| s.awaiting_boot.clone());
    }

    async fn recheck(
        &self,
        ctx: &Context,
        run: &mut Run<State>,
        before: &Observed,
    ) -> Rechecked<Observed, Self::Ready> {
        let key = Key::of(&before.machine);
        let mut now = Box::pin(observe(ctx, &key, before.order, run, Some(before))).await?;
        // The intent that was just observed has not been sent yet.
        run.state.untried = false;
        now.snapshot.intent = None;
        now.snapshot.is_outdated = false;
        now.snapshot.lock_held = true;
        // The new entries were recorded with the intent, but have not been sent.
        now.snapshot.recorded.clone_from(&before.snapshot.recorded);
        now.snapshot.watched = before.snapshot.watched;
        let decision = next(&now.snapshot);
        let text = |observed: &Observed| {
            let plan = observed.snapshot.plan.as_ref().ok();
            plan.and_then(|plan| Some((plan.text.clone()?, plan.effect)))
        };
        let talos = now.talos.take();
        let is_same =
            text(before).is_some() && text(before) == text(&now) && before.boot_id == now.boot_id;
        let new = text(&now);
        let ready = match (talos, new, decision) {
            (Some((client, base)), Some((new, effect)), Step::Send) if is_same => {
                let mode = match effect {
                    Effect::Live => ApplyMode::Now,
                    Effect::Tried => ApplyMode::Try(ctx.settings.configuration_trial),
                    Effect::AtBoot => ApplyMode::Staged,
                };
                Ok((client, base, new, mode, on_record(&now.machine).to_vec()))
            }
            (.., decision) => {
                let why = format!(
                    "the configuration or the next step ({decision:?}) changed just before the request was to be sent"
                );
                Err(Unsent::Changed(why))
            }
        };
        Ok((now, ready))
    }

    fn clearance<'o>(before: &Observed, now: &'o Observed) -> Clearance<'o> {
        if before.begins_disruption() {
            now.checked.as_ref().into()
        } else {
            Clearance::NoNewRestart
        }
    }

    async fn call(
        (client, base, new, mode, entries): Self::Ready,
        permit: Permit<'_>,
        timeout: Duration,
    ) -> Result<Self::Response, CallError> {
        let result = client.reconfigure(permit, &base, &new, mode, timeout).await;
        let overwritten = result.map_err(|error| redact(error, &entries))?;
        Ok(overwritten.map(|theirs| (new, theirs)))
    }
}
