//! Decodes Ichor's objects into facts, for the agent and the plugin alike.

use ichor_api::common::one_line;
use ichor_api::conditions::NODE_READY;
use ichor_api::installation::InstallReason::FallbackBoot;
use ichor_api::machine::ConfigurationEntry;
use ichor_api::operation::OperationPhase::{Paused, Running};
use ichor_api::reason::Reason;
use ichor_api::recovery::{Recovery, WorkloadRecord};
use ichor_api::start::Start;
use ichor_api::{TalosMachine, TalosOperation};
use ichor_rules::availability::{is_off, reported_node_ready};
use ichor_text::printable;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::standing::is_undone_by;
use crate::{Change, Health, Kind, Machine, Started, Work};

impl Change {
    /// A new change whose machines Ichor orders.
    pub fn new(kind: Kind, automatic: bool) -> Self {
        Self {
            kind,
            automatic,
            ..Self::default()
        }
    }
}

impl From<Start> for Started {
    fn from(marker: Start) -> Self {
        Self {
            ignored_checks: marker.ignored_checks,
        }
    }
}

impl Machine {
    /// The facts in the machine's own status.
    pub fn reported(machine: &TalosMachine) -> Self {
        Self::of(machine, reported_node_ready(machine), [])
    }

    /// `operations` are those of the machine's cluster. The entries are those of its next boot.
    pub fn of<'o>(
        machine: &TalosMachine,
        node_ready: Option<bool>,
        operations: impl IntoIterator<Item = &'o TalosOperation>,
    ) -> Self {
        // A removal ends the machine's damage. Withdrawing its approval does not.
        let (name, stays) = (name_of(machine), !machine.is_being_deleted());
        let mut record = machine.recovery().filter(|_| stays).cloned().map(Box::new);
        let mut work = Work::Idle;
        let has_record = record.is_some();
        let operations = operations.into_iter();
        for operation in operations.filter(|o| has_record || !o.phase().is_over()) {
            let is_open = stays && !operation.phase().is_over();
            let Some(entry) = operation.entry(name) else {
                continue;
            };
            // Such a skip requires the verb `override`.
            if let Some(record) = record.as_mut().filter(|_| entry.skipped_unrecovered) {
                record.skipped |= entry.finished_at.as_ref() >= Some(&record.changed_at);
            }
            work = work.max(match (is_open, entry.phase, &entry.recovered_at) {
                (true, Running, None) => Work::InFlight,
                (true, Running, _) => Work::AwaitsPods,
                (true, Paused, Some(_)) if entry.reason != FallbackBoot => Work::PodsOverdue,
                _ => Work::Idle,
            });
        }
        let is_followed = stays && !record.as_ref().is_some_and(|record| record.skipped);
        let ready = machine
            .condition(NODE_READY)
            .filter(|_| machine.is(NODE_READY));
        Self {
            name: name.to_owned(),
            node: machine
                .status
                .as_ref()
                .and_then(|s| s.identity.as_ref()?.node_name.clone()),
            ready_since: ready.map(|condition| condition.last_transition_time.clone()),
            is_off: is_off(machine),
            workloads: machine
                .workload_record()
                .filter(|_| is_followed)
                .cloned()
                .map(Box::new),
            control_plane: machine.is_control_plane(),
            work,
            health: Health::of(machine, node_ready),
            node_ready,
            record,
            entries: boot_entries(machine).collect(),
            talos_version: machine.talos_version().map(str::to_owned),
            is_rolled_back: machine.installation().is_some_and(|last| last.rollback),
            ..Self::default()
        }
    }
}

/// The `status.recovery` of `machine`. `unproven` is the record of its standing.
pub fn recovery(
    machine: &TalosMachine,
    unproven: Option<Box<Recovery>>,
    workloads: Option<Box<WorkloadRecord>>,
    now: &Time,
) -> Option<Box<Recovery>> {
    let settings = machine.since_healthy_boot();
    let is_needed = workloads.is_some() || !settings.is_empty();
    let mut record = unproven.or_else(|| is_needed.then(|| proven(machine, now)))?;
    (record.workloads, record.since_healthy_boot) = (workloads, settings.to_vec());
    Some(record)
}

/// The record of a machine without an unproven change.
pub fn proven(machine: &TalosMachine, now: &Time) -> Box<Recovery> {
    // The token of `accept-loss` stays the same.
    let changed_at = machine
        .unaccepted_recovery()
        .map_or(now, |stored| &stored.changed_at);
    let mut record = Recovery::new(
        machine.identity().node_name.unwrap_or_default(),
        changed_at.clone(),
    );
    record.proven = true;
    Box::new(record)
}

pub fn name_of(machine: &TalosMachine) -> &str {
    machine.metadata.name.as_deref().unwrap_or_default()
}

/// The name of an entry in messages: `machine.sysctls[vm.swappiness]`, `LinkConfig eth0`.
pub fn title(map: &str, key: &str) -> String {
    let (map, key) = (printable(map), one_line(&printable(key), 200));
    if key.is_empty() {
        one_line(&map, 200)
    } else if map.contains('.') {
        format!("{map}[{key}]")
    } else {
        format!("{map} {key}")
    }
}

/// The field path or document kind in a [`title`].
pub fn map_of(title: &str) -> &str {
    title.split([' ', '[']).next().unwrap_or_default()
}

/// Whether a change of the entries with these `titles` only undoes the damage of `machine`.
pub fn undoes(machine: &TalosMachine, titles: impl IntoIterator<Item = String>) -> bool {
    let damage = machine.damage();
    damage.is_some_and(|record| is_undone_by(record, &Vec::from_iter(titles)))
}

/// Whether the changes that wait for the machine's next boot are such an undo.
pub fn undoes_at_boot(machine: &TalosMachine) -> bool {
    undoes(machine, boot_entries(machine))
}

/// Whether the machine's next boot replaces a value that may have caused its lost workloads.
pub fn restores_workloads_at_boot(machine: &TalosMachine) -> bool {
    machine.workload_record().is_some_and(|record| {
        boot_entries(machine).any(|entry| record.suspected_entries.contains_key(&entry))
    })
}

fn boot_entries(machine: &TalosMachine) -> impl Iterator<Item = String> {
    let staged = staged(machine).map(|own| title(&own.map, &own.key));
    let pending = machine.pending_boot_changes().iter();
    let pending = pending.map(|entry| title(&entry.map, &entry.key));
    // Unless the loss began with a reboot, the applied value is the cause and not its correction.
    let has_rebooted = machine
        .recovery()
        .is_none_or(|record| record.boot_id.is_some());
    let applied = awaiting_boot(machine).filter(move |_| has_rebooted);
    staged.chain(pending).chain(applied)
}

/// The titles of the applied entries that pods get only after the machine's next boot.
pub fn awaiting_boot(machine: &TalosMachine) -> impl Iterator<Item = String> {
    let all = machine
        .awaiting_boot()
        .into_iter()
        .flat_map(|all| &all.entries);
    all.map(|loaded| title(&loaded.map, &loaded.key))
}

/// The entries that are staged for the machine's next boot.
pub fn staged(machine: &TalosMachine) -> impl Iterator<Item = &ConfigurationEntry> {
    // Just after a reboot, the record still shows the changes of that reboot as staged.
    let ended = machine.recovery().and_then(|r| r.boot_id.as_ref());
    let all = machine.status.iter().flat_map(|s| &s.configuration);
    all.filter(move |own| own.boot_id.is_some() && own.boot_id.as_ref() != ended)
}

/// Whether `reason` is a wait for pods that may only be slow to start, and so needs no action yet.
pub fn is_slow_start<'m>(
    reason: Reason,
    machines: impl Iterator<Item = &'m TalosMachine> + Clone,
    age: impl Fn(&Time) -> std::time::Duration,
) -> bool {
    let mut losses = machines
        .clone()
        .flat_map(TalosMachine::workload_losses)
        .peekable();
    reason == Reason::NotRecovered
        && losses.peek().is_some()
        && !losses.any(|loss| crate::workloads::needs_action(loss, age(&loss.since)))
        && machines.into_iter().all(|m| m.blocking_loss().is_none())
}
