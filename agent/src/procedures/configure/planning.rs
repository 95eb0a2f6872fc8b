//! Reads a machine's configuration from Talos, and plans the change that it may receive now.

use ichor_api::conditions::READY;
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_api::{TalosMachine, names};
use ichor_k8s::DirectReader;
use ichor_machine_config::boot::{self, Hold, Reboots};
use ichor_machine_config::data::{self, Data};
use ichor_machine_config::network::{Surroundings, firewall, mtu};
use ichor_machine_config::virtual_ip::{StillWithdrawn, is_withdrawn};
use ichor_machine_config::{
    Context, Effect, Entry, Plan, Trial, Wanted, is_in_between, is_of, on_record, plan, title,
    undecryptable, without_staged,
};
use ichor_rules::deletion::list;
use ichor_talos::{CallError, TalosClient};

use super::record::{Record, Warning, confirmed};
use super::state::State;
use crate::probe::{surroundings, volumes};
use crate::runtime::seal::Key;
use crate::status::overwrite::Overwritten;

/// Why no plan could be made.
#[derive(Clone, Debug, thiserror::Error)]
pub(super) enum PlanError {
    #[error("failed to read the machine configuration: {0}")]
    Read(#[from] CallError),
    #[error(transparent)]
    Unsupported(#[from] ichor_machine_config::PlanError),
    #[error(transparent)]
    Handover(#[from] StillWithdrawn),
    #[error("{0}")]
    Unreachable(String),
    #[error("failed to read the links and addresses that a network change affects: {0}")]
    Surroundings(String),
}

/// The inputs of a plan.
pub(super) struct Planner<'a> {
    pub context: Context<'a>,
    pub all: &'a [&'a TalosMachine],
    pub recorded: &'a [ConfigurationEntry],
    pub wanted: &'a Wanted,
    pub reboots: &'a Reboots,
    /// Without the key, entries that contain secrets are left as they are.
    pub key: Option<&'a Key>,
    pub settled: bool,
    /// The client of the machine's cluster.
    pub kubernetes: Option<&'a kube::Client>,
}

/// A plan, with the facts that were found while making it.
pub(super) struct Planned {
    pub plan: Plan,
    /// The persistent configuration as Talos returned it.
    pub persistent: String,
    pub active: String,
    /// The configuration that ends the running trial.
    pub revert: Option<String>,
    /// Another client has staged a change or is running a trial.
    pub is_contended: bool,
    pub hold: Option<Hold>,
    pub warning: Option<Warning>,
}

impl Planner<'_> {
    /// Plans for the machine behind `talos`, and updates `record` with what it finds.
    pub async fn run(
        &self,
        talos: &TalosClient,
        boot_id: &str,
        state: &mut State,
        record: &mut Record,
    ) -> Result<Planned, PlanError> {
        let (active, persistent) = talos.configurations().await?;
        if is_withdrawn(&active) {
            return Err(StillWithdrawn.into());
        }
        // Talos reports a persistent configuration only after the first write since a boot.
        let is_written = persistent.is_some();
        let persistent = persistent.unwrap_or_else(|| active.clone());
        let theirs = self.overwritten(&persistent, state, record);
        let base = theirs.as_ref().unwrap_or(&persistent).clone();
        let active = if active == persistent {
            base.clone()
        } else {
            active
        };
        let is_contended = (!is_written && talos.has_changed().await.unwrap_or(true))
            || is_in_between(&active, &base, self.recorded);

        let surroundings = Box::pin(self.surroundings(talos)).await;
        let data = Box::pin(self.data(talos, &active)).await?;
        let context = &Context {
            data: data.as_ref(),
            others: self.all,
            surroundings: surroundings.as_ref().ok().and_then(Option::as_ref),
            ..self.context
        };
        let wanted = self.wanted;
        let (postponed, recorded) = self.without_postponed_trial();
        let plan_for = |wanted: &Wanted| {
            let mut wanted = std::borrow::Cow::Borrowed(wanted);
            for own in &postponed {
                wanted.to_mut().remove(&Entry::of(own));
            }
            let mut plan = plan(context, &recorded, &wanted, &active, &base, boot_id)?;
            plan.entries.extend_from_slice(&postponed);
            Ok::<_, PlanError>(plan)
        };
        let mut plan = plan_for(wanted)?;
        // A running trial needs no such facts to end.
        if let (Err(error), Trial::None) = (&surroundings, plan.trial) {
            return Err(error.clone());
        }
        let (mut hold, mut warning) = (None, None);
        if let Some(observed) = boot::observe(context, &record.entries, &base, boot_id) {
            record.entries = observed;
        } else if plan.trial == Trial::None {
            let mut gated = boot::gate(
                wanted,
                &plan.entries,
                self.context.machine,
                self.all,
                self.reboots,
            );
            if gated.hold.is_some() {
                plan = plan_for(&gated.wanted)?;
            }
            record.held.clone_from(&plan.held);
            record.left_behind.clone_from(&plan.left_behind);
            record.awaiting_boot.take_if(|applied| {
                applied.entries.clone_from(&plan.awaiting_boot);
                applied.entries.is_empty()
            });
            if self.settled {
                warning = self.forget_undecryptable(&gated.wanted, record);
            } else {
                gated
                    .pending
                    .retain(|change| record.pending.contains(change));
            }
            (record.pending, hold) = (gated.pending, gated.hold);
        }
        let revert = (plan.trial == Trial::Runs)
            .then(|| without_staged(context, self.recorded, &active, &base));

        let machine = context.machine;
        if machine.awaits_trial()
            && plan.trial == Trial::None
            && theirs.is_none()
            && self.recorded.iter().any(boot::is_verifying)
            && !boot::is_reverting(machine)
        {
            // The reboot waits for this boot to be verified, and the trial waits for the reboot.
            plan.entries = confirmed(self.recorded, &plan);
            plan.text = None;
        } else if plan.effect == Effect::Tried && (theirs.is_some() || !is_written) {
            // First write the configuration to which a failed trial returns.
            plan.effect = if theirs.is_some() {
                Effect::Live
            } else {
                Effect::AtBoot
            };
            (plan.text, plan.arrived) = (Some(base.clone()), false);
            plan.entries = self.recorded.to_vec();
            plan.released.clear();
            plan.closures.clear();
            plan.newly_awaiting_boot.clear();
        } else if theirs.is_some() {
            plan.text.get_or_insert_with(|| base.clone());
        }
        Ok(Planned {
            plan,
            persistent,
            revert: revert.transpose()?,
            active,
            is_contended,
            hold,
            warning,
        })
    }

    /// The facts for a change of the firewall or the links, if there is one.
    async fn surroundings(&self, talos: &TalosClient) -> Result<Option<Surroundings>, PlanError> {
        let changes = ichor_machine_config::changes(self.wanted, self.recorded);
        let has = |is_part: fn(&str) -> bool| changes.iter().any(|(entry, _)| is_part(&entry.map));
        if !has(firewall::is_part) && !has(mtu::is_part) {
            return Ok(None);
        }
        let peers = if has(firewall::is_part) {
            self.all
        } else {
            &[]
        };
        let mut around = Surroundings::of(self.context.machine, peers.iter().copied());
        if has(mtu::is_part) {
            let links = surroundings::links(talos).await;
            around.links = links.map_err(|error| PlanError::Surroundings(error.to_string()))?;
        }
        if let Some(client) = self.kubernetes {
            let read =
                surroundings::add_addresses(&DirectReader::new(client.clone()), &mut around).await;
            // The change may be the repair of that cluster's API.
            if self.context.machine.is(READY) {
                read.map_err(|error| PlanError::Surroundings(error.to_string()))?;
            }
        }
        Ok(Some(around))
    }

    /// The facts for a change of volumes or mounts, if there is one.
    async fn data(&self, talos: &TalosClient, active: &str) -> Result<Option<Data>, CallError> {
        let changes = ichor_machine_config::changes(self.wanted, self.recorded);
        let open = self.recorded.iter().filter(|entry| entry.is_on_its_way());
        let open = open.map(Entry::of);
        let mut entries = changes.into_iter().map(|(entry, _)| entry).chain(open);
        if !entries.any(|entry| data::is_part(&entry)) {
            return Ok(None);
        }
        let read = volumes::data(talos, self.kubernetes, self.context.machine, active);
        read.await.map(Some)
    }

    /// Splits off the entries of a trial that waits to be repeated. The revert of a failed boot passes
    /// every gate, so it must not take that trial along.
    fn without_postponed_trial(&self) -> (Vec<ConfigurationEntry>, Vec<ConfigurationEntry>) {
        let machine = self.context.machine;
        let postpones = machine.awaits_trial() && boot::is_reverting(machine);
        self.recorded.iter().cloned().partition(|own| {
            postpones && own.is_open() && own.boot_id.is_none() && !boot::is_verifying(own)
        })
    }

    /// Another client's configuration that still has to be restored.
    fn overwritten(
        &self,
        persistent: &str,
        state: &mut State,
        record: &mut Record,
    ) -> Option<String> {
        let stored = || Overwritten::decrypt(record.overwritten.as_ref()?, self.key?);
        let known = state.overwritten.take().or_else(stored);
        state.overwritten =
            known.filter(|known| known.text(self.context.machine, persistent).is_some());
        let known = state.overwritten.as_ref();
        if let Some(key) = self.key {
            record.overwritten = known.and_then(|known| known.encrypt(key));
        }
        let text = known?.text(self.context.machine, persistent)?;
        Some(text.to_owned())
    }

    /// Stops managing documents that would otherwise block every later change.
    fn forget_undecryptable(&self, wanted: &Wanted, record: &mut Record) -> Option<Warning> {
        let lost = undecryptable(self.recorded, wanted, self.key?);
        record
            .entries
            .retain(|own| !lost.iter().any(|lost| lost.is_of(own)));
        let titles: Vec<_> = lost.iter().map(|own| title(&own.map, &own.key)).collect();
        (!lost.is_empty()).then(|| Warning {
            reason: "PreviousValueLost",
            note: format!(
                "cannot restore {}: the recorded value was encrypted with a key that Secret ichor-records no longer contains. The machine keeps its current value. To change it: talosctl edit machineconfig",
                list(&titles)
            ),
        })
    }
}

/// The record of `machine`, without the conflicts that an administrator has agreed to overwrite.
pub(super) fn without_waived_conflicts(
    machine: &TalosMachine,
    wanted: &Wanted,
) -> Vec<ConfigurationEntry> {
    let mut entries = on_record(machine).to_vec();
    let conflict = machine.conflict();
    if conflict.is_none()
        || conflict.as_deref() != machine.annotation(names::OVERWRITE_CONFIGURATION)
    {
        return entries;
    }
    for own in &mut entries {
        let is_wanted = wanted.keys().any(|entry| is_of(own, entry));
        // The edited document contains our values, so it must not become the original value.
        if is_wanted
            && own.state == EntryState::Conflict
            && Entry::of(own).is_merged()
            && own.found.is_some()
        {
            own.state = EntryState::Sending;
            own.replaces.extend(own.found.take());
        }
    }
    entries.retain(|own| own.state != EntryState::Conflict);
    entries
}
