//! Records the Talos target that the machines have reached, and the images that changed outside Ichor.

use ichor_api::TalosMachine;
use ichor_api::conditions::{EXTENSIONS_LOST, IMAGE_CHANGED, ImageReason};
use ichor_api::history::{ChangeRecord, ChangeResult, ChangeType, TalosHistoryStatus, TalosTarget};
use ichor_api::obstacle::Obstacle;
use ichor_api::reason::Reason;
use ichor_api::upgrade::Component;
use ichor_rules::availability::is_off;
use ichor_rules::membership::is_member;
use ichor_upgrade::{Version, needs_install, running};

use super::bound;
use super::machines::on_machine;
use crate::Group;
use crate::objects::name_of;

/// The number of changes outside Ichor that a history lists.
const KEPT: usize = 50;
/// The most bytes of all earlier targets together. A list of installers can be long.
const TARGETS: usize = 128 << 10;

pub(super) fn record(history: &mut TalosHistoryStatus, group: &Group<'_>) {
    if let Some(target) = reached(group) {
        history.reached = Some(target).filter(|target| size(target) <= TARGETS);
    }
    let mut used = 0;
    for change in history.changes.iter_mut().rev() {
        used += change.before.as_ref().map_or(0, size);
        change.before.take_if(|_| used > TARGETS);
    }
    let all = &mut history.image_changes;
    for change in group.machines.iter().filter_map(|m| changed(m)) {
        if all.iter().all(|own| own.id != change.id) {
            all.push(change);
        }
    }
    all.sort_by(|a, b| (&a.started_at, &a.id).cmp(&(&b.started_at, &b.id)));
    all.drain(..all.len().saturating_sub(KEPT));
}

fn size(target: &TalosTarget) -> usize {
    serde_json::to_vec(target).map_or(TARGETS, |bytes| bytes.len())
}

/// The target in the spec, unless a running machine lacks it that no user has skipped.
fn reached(group: &Group<'_>) -> Option<TalosTarget> {
    let (cluster, mut target) = (group.cluster?, TalosTarget::default());
    target.version = cluster.target_version(Component::Talos).map(str::to_owned);
    target.installers = cluster.installers().to_vec();
    target.pins.clone_from(&cluster.spec.talos.pins);
    let skipped = cluster
        .upgrade_hold()
        .map_or(&[][..], |hold| &hold.machines);
    let members = group.machines.iter().filter(|m| {
        is_member(m) && !is_off(m) && skipped.iter().all(|own| own != name_of(&m.metadata))
    });
    let lacking = members.filter_map(|m| {
        let running = running::talos(m).ok()?;
        let wanted = cluster
            .talos_target(m)
            .and_then(|v| v.parse::<Version>().ok());
        Some(needs_install(cluster, m, &wanted.unwrap_or(running)))
    });
    (!lacking.max()?).then_some(target)
}

fn changed(machine: &TalosMachine) -> Option<ChangeRecord> {
    let (condition, status) = machine
        .condition(IMAGE_CHANGED)
        .zip(machine.status.as_ref())?;
    let (name, at) = (name_of(&machine.metadata), &condition.last_transition_time);
    let id = format!("{}/{}", machine.metadata.uid.as_ref()?, at.0.as_second());
    let mut change = on_machine(id, ChangeType::ImageChange, name, at);
    change.to.clone_from(&status.talos_version);
    change.from = match ImageReason::of(condition.reason)? {
        ImageReason::VersionChanged => status.previous_talos_version.clone(),
        ImageReason::SchematicChanged => change.to.clone(),
    };
    change.done = 1;
    (change.finished_at, change.result) = (Some(at.clone()), Some(ChangeResult::Complete));
    let lost = machine.condition(EXTENSIONS_LOST);
    change.cause = lost.map(|lost| Obstacle::new(Reason::ExtensionsLost, &lost.message).on(name));
    bound(&mut change);
    Some(change)
}
