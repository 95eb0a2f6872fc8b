//! Decides which machines may stage a boot-time change.
//!
//! At most one machine per role, the canary, holds changes that no machine has booted with. A power
//! failure then cannot break the others.
//!
//! A reboot first waits for the machine's changes to be staged (`--configuration-boot`). A rolling reboot that
//! includes the canary moves the change to its own first machine, and rebooting any other machine alone applies no
//! untested change. `--pending` and automatic reboots skip a machine whose changes cannot be staged. A machine with
//! an installed but unbooted image stages nothing. Removing a value follows the same steps as setting one.
//!
//! Only the canary's TalosMachine records a failed boot. If that machine is removed or replaced, or its removal is
//! canceled, before the patch is fixed, the value is staged on a new canary.

use std::collections::BTreeMap;

use ichor_api::conditions::READY;
use ichor_api::machine::{BootChange, ConfigurationEntry, EntryState};
use ichor_api::operation::{NodeAction, OperationPhase};
use ichor_api::{TalosMachine, TalosOperation};
use ichor_rollout::Machine;
use ichor_rollout::stored::undoes;
use ichor_rules::availability::is_off;
use ichor_rules::count::{counts_as_approved, recorded_as_no_voter};
use ichor_rules::unique::is_of_one_cluster;
use ichor_text::shell::Command;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt as _;

use super::damage::damage_of;
use super::{in_flight, is_reverting, is_superseded, last_working};
use crate::record::read_record;
use crate::wanted::withhold;
use crate::{Entry, Wanted, on_record, title};

/// The reboots that have been requested and not sent yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reboots {
    /// The remaining machines of the oldest rolling reboot, in order.
    pub queue: Vec<String>,
    /// The machines whose reboot was requested with `override`, or is due under `allowDowntime`.
    pub overridden: Vec<String>,
    /// Whether an upgrade is due, so that nothing new is staged.
    pub upgrade_due: bool,
    /// The current time, which tells a lasting loss from the recovery after a reboot.
    pub now: Option<Time>,
}

impl Reboots {
    /// Collects the reboots from the operations of one cluster, with its `spec.rollout.allowDowntime`.
    pub fn of<'o>(
        operations: impl IntoIterator<Item = &'o TalosOperation>,
        allow_downtime: bool,
    ) -> Self {
        let mut active: Vec<_> = operations.into_iter().collect();
        active.retain(|o| {
            !o.phase().is_over() && o.phase() != OperationPhase::Paused && !o.is_being_deleted()
        });
        // An automatic reboot may wait days for its window.
        active.sort_by_key(|o| (o.is_automatic(), o.creation_timestamp(), o.name_any()));
        let mut reboots = Self::default();
        for operation in active {
            let mut machines = operation.entries().iter();
            if allow_downtime && operation.is_automatic() && operation.upgrade_request().is_none() {
                // A machine has a reason only once its turn has come.
                let due = machines
                    .clone()
                    .filter(|m| !m.reason.is_unset() && !m.phase.is_over() && m.boot_id.is_none());
                reboots.overridden.extend(due.map(|m| m.name.clone()));
            }
            if let Some(node) = &operation.spec.node {
                let is_sent = machines.any(|m| m.boot_id.is_some());
                if node.action == NodeAction::Reboot && node.is_override() && !is_sent {
                    reboots.overridden.push(node.machine_ref.name.clone());
                } else if is_only_pending(operation) && !is_sent && reboots.queue.is_empty() {
                    reboots.queue.push(node.machine_ref.name.clone());
                }
            } else if operation.spec.reboot.is_some() && reboots.queue.is_empty() {
                let remaining = machines.filter(|m| !m.phase.is_over() && m.boot_id.is_none());
                reboots.queue = remaining.map(|m| m.name.clone()).collect();
            }
        }
        reboots
    }
}

/// Whether `kubectl ichor reboot --pending` requested the reboot, of one machine or of several.
pub fn is_only_pending(operation: &TalosOperation) -> bool {
    let node = operation.spec.node.as_ref();
    (operation.spec.reboot.is_some() || node.is_some_and(|node| node.action == NodeAction::Reboot))
        && operation.annotation(ichor_api::names::ONLY_PENDING) == Some("true")
}

/// The command that reboots the machines among `all` for which `is_pending` holds. The only control
/// plane of a cluster comes first, because `--pending` alone would stay blocked on it.
/// Without `--queue`, a blocked drain of the first machine would refuse the command.
pub fn reboot_command(
    all: &[&TalosMachine],
    is_pending: impl Fn(&TalosMachine) -> bool,
) -> Command {
    let sole = all
        .iter()
        .find(|m| is_sole_control_plane(m, all) && is_pending(m));
    match sole {
        Some(machine) => Command::new("kubectl ichor reboot")
            .arg(machine.name_any())
            .words("--allow-downtime"),
        None => Command::new("kubectl ichor reboot --pending --queue"),
    }
}

/// Whether `machine` is the only voter of its cluster among `all`.
pub fn is_sole_control_plane(machine: &TalosMachine, all: &[&TalosMachine]) -> bool {
    let voters = all
        .iter()
        .filter(|m| is_voter(m) && is_of_one_cluster(m, machine));
    is_voter(machine) && voters.count() == 1
}

fn is_voter(machine: &TalosMachine) -> bool {
    counts_as_approved(machine) && !recorded_as_no_voter(machine)
}

/// Why a boot-time change is not staged on a machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hold {
    /// The machine is the only control plane, so only an authorized reboot stages changes.
    SoleControlPlane,
    /// Fewer than three control planes remain, so etcd would not survive a failed boot.
    NoRedundancy,
    /// The named machine holds an unproven change.
    Canary(String),
    /// The named machine has booted with the change, and has not recovered.
    Damaged(String),
    /// The named machine becomes the canary, because a rolling reboot reaches it first.
    RebootsFirst(String),
    /// An upgrade is due. The change is staged after it.
    Upgrade,
}

/// What a machine may receive now.
#[derive(Debug)]
pub struct Gated {
    /// The wanted values, with held changes replaced by the last working values.
    pub wanted: Wanted,
    /// The boot-time changes that are held or not staged yet.
    pub pending: Vec<BootChange>,
    /// Why changes are held.
    pub hold: Option<Hold>,
}

/// Removes from `wanted` what `machine` may not stage yet. `planned` is the record that all of
/// `wanted` would produce, and `all` are the machines of the cluster.
pub fn gate(
    wanted: &Wanted,
    planned: &[ConfigurationEntry],
    machine: &TalosMachine,
    all: &[&TalosMachine],
    reboots: &Reboots,
) -> Gated {
    let (changes, staged) = (in_flight(planned), in_flight(on_record(machine)));
    let planned = read_record(planned);
    let mut gated = Gated {
        wanted: wanted.clone(),
        pending: Vec::new(),
        hold: None,
    };
    for group in changes.chunk_by(|a, b| a.map == b.map) {
        let Some(hold) = hold(group, machine, all, reboots) else {
            if !is_staged(group, &staged) {
                gated.pending.extend_from_slice(group);
            }
            continue;
        };
        for entry in group.iter().map(|c| Entry::new(&c.map, &c.key)) {
            withhold(&mut gated.wanted, &entry, &planned, last_working);
        }
        gated.pending.extend_from_slice(group);
        if !matches!(gated.hold, Some(Hold::Damaged(_))) {
            gated.hold = Some(hold);
        }
    }
    gated
}

/// Why `machine` may not stage `group`, which holds all its changes to one setting.
pub fn hold(
    group: &[BootChange],
    machine: &TalosMachine,
    all: &[&TalosMachine],
    reboots: &Reboots,
) -> Option<Hold> {
    let name = machine.name_any();
    if is_reverting(machine) {
        return Some(Hold::Canary(name));
    }
    let is_staged = is_staged(group, &in_flight(on_record(machine)));
    // The installer validates only the active configuration. A reboot that is under way goes first.
    let reboots_next = reboots.queue.contains(&name) || reboots.overridden.contains(&name);
    let upgrades_next =
        (reboots.upgrade_due && !reboots_next) || machine.pending_installation().is_some();
    if upgrades_next && !is_staged {
        return Some(Hold::Upgrade);
    }
    let voters = all.iter().filter(|m| is_voter(m));
    if machine.is_control_plane() {
        if voters.clone().count() == 1 {
            return (!reboots.overridden.contains(&name)).then_some(Hold::SoleControlPlane);
        }
        if voters.filter(|m| !m.is_being_deleted()).count() < 3 {
            return Some(Hold::NoRedundancy);
        }
    }
    let damage = damage_of(group, machine, all, reboots.now.as_ref());
    if let Some(damage) = damage.filter(|damage| damage.must_unstage) {
        return Some(Hold::Damaged(damage.damaged.to_owned()));
    }
    if is_proven(group, machine, all) {
        return None;
    }
    // A correction starts where workloads or pulls are lost, because any other reboot would wait for that loss.
    let failing = peers(machine, all)
        .filter(|peer| has_lost_workloads_to(group, peer) || has_lost_pulls_to(group, peer));
    if !is_correction(group, machine)
        && let Some(canary) = booted_with(group, machine, all).chain(failing).next()
    {
        return Some(Hold::Canary(canary.name_any()));
    }
    let has_unproven = |peer: &TalosMachine, changes: &[BootChange]| {
        changes
            .chunk_by(|a, b| a.map == b.map)
            .any(|group| !is_proven(group, peer, all))
    };
    // Several machines hold a change if an earlier release staged it. The lowest rank keeps it.
    let rank = |m: &TalosMachine| {
        let name = m.name_any();
        let position = reboots.queue.iter().position(|queued| *queued == name);
        let may_have_booted = !is_ready(m) || on_record(m).iter().any(is_superseded);
        (!may_have_booted, position.unwrap_or(usize::MAX), name)
    };
    // A canary that is being removed still counts, because the change may be what broke it.
    let canary = peers(machine, all)
        .filter(|peer| !is_off(peer) && (!is_staged || rank(peer) < rank(machine)))
        .find(|peer| is_reverting(peer) || has_unproven(peer, &in_flight(on_record(peer))));
    if let Some(canary) = canary {
        return Some(Hold::Canary(canary.name_any()));
    }
    if is_staged && !reboots.queue.contains(&name) {
        return None;
    }
    let earlier = reboots.queue.iter().take_while(|queued| **queued != name);
    earlier
        .filter_map(|queued| {
            peers(machine, all).find(|peer| peer.metadata.name.as_ref() == Some(queued))
        })
        .find(|peer| is_ready(peer) && has_unproven(peer, peer.pending_boot_changes()))
        .map(|first| Hold::RebootsFirst(first.name_any()))
}

/// Whether the last probe found `machine` healthy, and it is not being removed.
pub fn is_ready(machine: &TalosMachine) -> bool {
    !machine.is_being_deleted() && machine.is(READY)
}

fn is_staged(group: &[BootChange], staged: &[BootChange]) -> bool {
    let map = group.first().map(|change| &change.map);
    staged
        .iter()
        .filter(|change| Some(&change.map) == map)
        .eq(group)
}

fn peers<'m>(
    machine: &TalosMachine,
    all: &[&'m TalosMachine],
) -> impl Iterator<Item = &'m TalosMachine> {
    all.iter().copied().filter(move |other| {
        other.spec.role == machine.spec.role && other.metadata.name != machine.metadata.name
    })
}

/// Whether `machine` has yet to recover from a change to one of the entries of `group`.
pub fn is_recovering_from(group: &[BootChange], machine: &TalosMachine) -> bool {
    let mut titles = group.iter().map(|change| title(&change.map, &change.key));
    has_lost_workloads_to(group, machine)
        || machine.recovery().is_some_and(|record| {
            // The time of the last healthy probe can be older than a failed pull.
            (record.healthy_since.is_none() || !record.registries.is_empty())
                && !record.skipped
                && titles.any(|title| record.entries.contains(&title))
        })
}

/// Whether `group` edits only the settings that may have damaged `machine`.
pub(super) fn is_correction(group: &[BootChange], machine: &TalosMachine) -> bool {
    let titles = group.iter().map(|change| title(&change.map, &change.key));
    undoes(machine, titles) || has_lost_workloads_to(group, machine)
}

fn has_lost_workloads_to(group: &[BootChange], machine: &TalosMachine) -> bool {
    let mut titles = group.iter().map(|change| title(&change.map, &change.key));
    machine
        .workload_record()
        .is_some_and(|record| titles.any(|title| record.suspected_entries.contains_key(&title)))
}

fn has_lost_pulls_to(group: &[BootChange], machine: &TalosMachine) -> bool {
    let titles = group.iter().map(|change| title(&change.map, &change.key));
    let mut probes = machine.damage().into_iter().flat_map(|r| &r.registries);
    probes.any(|probe| probe.lost) && undoes(machine, titles)
}

fn is_proven(group: &[BootChange], machine: &TalosMachine, all: &[&TalosMachine]) -> bool {
    group.is_empty()
        || booted_with(group, machine, all).any(|peer| !is_recovering_from(group, peer))
}

/// The Ready or damaged peers that run the values that `group` leads to. Whole settings are compared,
/// because values such as etcd's timeouts are valid only in combination.
fn booted_with<'m>(
    group: &'m [BootChange],
    machine: &'m TalosMachine,
    all: &[&'m TalosMachine],
) -> impl Iterator<Item = &'m TalosMachine> {
    let map = group.first().map_or("", |change| &change.map);
    let mut goal = working_values(machine, map);
    for change in group {
        match &change.value {
            Some(value) => goal.insert(&change.key, value),
            None => goal.remove(&change.key),
        };
    }
    let is_evidence = move |own: &ConfigurationEntry| {
        // A value that Ichor found on the peer may have been written after the peer's last boot.
        let was_found = (own.preexisting || own.before.as_ref() == Some(&own.value))
            && group.iter().any(|c| c.key == own.key);
        own.map != *map
            || (!was_found && (own.previous.is_some() || own.state == EntryState::Applied))
    };
    let is_damaged = |peer, c: &BootChange| Machine::reported(peer).blames(&title(&c.map, &c.key));
    peers(machine, all).filter(move |peer| {
        (is_ready(peer) || group.iter().any(|c| is_damaged(peer, c)))
            && on_record(peer).iter().all(is_evidence)
            && working_values(peer, map) == goal
    })
}

fn working_values<'m>(machine: &'m TalosMachine, map: &str) -> BTreeMap<&'m String, &'m String> {
    let entries = on_record(machine).iter().filter(|own| own.map == map);
    entries
        .filter_map(|own| Some((&own.key, last_working(own)?.0)))
        .collect()
}
