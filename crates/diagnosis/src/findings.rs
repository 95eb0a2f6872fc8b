//! Collects what `status` and `why` report: work in progress, blocked work, unhealthy objects and
//! machines that were left unwiped.

mod cluster;
pub(crate) mod expected;
mod machine;
mod mode;
pub mod patch;
pub(crate) mod upgrade;
pub(crate) mod waits;

use ichor_api::TalosMachine;
use ichor_api::conditions::{ClusterReason, MachineReadyReason, READY, UpgradeReason};
use ichor_api::reason::Reason;
use ichor_text::abridged;

use self::cluster::clusters_own;
pub use self::cluster::{
    agent, backup_problem, migration_hold, obstacles, restore_hold, reverted_override,
};
pub use self::machine::{
    awaiting_power_on, configuration, control_plane, damage, is_joining, join, since, unready,
    unreported_by,
};
pub(crate) use self::machine::{gated_configuration, removal, undone_release};
pub use self::upgrade::upgrade_plan;
use crate::age::Clock;
use crate::objects::name_of;
use crate::operation::{self, of_an_operation};
use crate::{Finding, Group, Subject};

/// Every finding about one cluster. Both `kubectl ichor why` and the metric `ichor_needs_action`
/// report this list.
pub fn all<'a>(group: &Group<'a>, clock: Clock) -> Vec<Finding<'a>> {
    let mut found = Vec::from_iter(agent(group, clock));
    found.extend(matters(group));
    let patches = group.patches.iter();
    let blocked: Vec<_> = patches
        .filter_map(|p| patch::blocked(p, &found, group))
        .collect();
    found.extend(blocked);
    found
}

/// Returns a group's current activities, starting with those of the cluster itself.
pub fn activities<'a>(group: &Group<'a>) -> Vec<Finding<'a>> {
    let mut found = clusters_own(group);
    found.extend(operation::matters(group));
    found.extend(upgrade::unbooted(group));
    for machine in &group.machines {
        let name = name_of(&machine.metadata);
        let subject = Subject::Machine(machine);
        if let Some(finalizers) = machine.kept_by_others() {
            let message = format!(
                "Ichor has finished with this machine, but another controller's finalizer blocks the deletion of the TalosMachine: {}",
                finalizers.join(", ")
            );
            let kept = subject.finding(name, Reason::ForeignFinalizer, message);
            found.push(kept.since(&machine.metadata.deletion_timestamp));
        } else if machine.is_being_deleted() {
            found.push(removal(machine));
        } else if group.is_orphaned() && !machine.spec.approved && !machine.spec.rejected {
            // The agent reports this only after the approval.
            let message = format!(
                "TalosCluster {} does not exist in namespace {}",
                group.name, group.namespace
            );
            found.push(subject.finding(name, MachineReadyReason::ClusterMissing, message));
        } else if let Some(matter) =
            of_an_operation(machine, group).or_else(|| awaiting_power_on(machine, group))
        {
            // No operation causes a new address or other hardware.
            found.extend(unready(machine).filter(|_| has_moved(machine)));
            found.extend(unreported_by(&matter, machine, group));
            found.push(matter);
            found.extend(machine::refused_repair(machine));
        } else if is_joining(machine, group) {
            found.extend(join(machine));
        } else if let Some(trouble) = unready(machine)
            && machine.spec.approved
            && !machine.is(READY)
        {
            // A blocked join says why the machine is still in maintenance mode.
            let blocked = join(machine).filter(|_| trouble.wait.reason == Reason::Maintenance);
            found.push(blocked.unwrap_or(machine::with_undone_release(trouble, machine, group)));
            found.extend(machine::refused_repair(machine));
        } else {
            found.extend(control_plane(machine).or_else(|| join(machine)));
            found.extend(damage(machine));
            let blocked = gated_configuration(machine).filter(|gate| gate.needs_action(group));
            found.extend(blocked.or_else(|| configuration(machine)));
        }
    }
    for finding in &mut found {
        finding.moving |= expected::of_machine(finding, group);
        // Held work has one stored reason, whatever caused the hold.
        if let (Reason::Restored, Some(cluster)) = (finding.wait.reason, group.cluster) {
            finding.wait.reason = cluster.restore_reason();
        }
    }
    found.extend(waits::no_progress(&found, group));
    // These findings cause others, whose commands would not help.
    found.sort_by_key(|finding| match finding.subject {
        Subject::Cluster if finding.wait.reason == Reason::CredentialsInvalid => 0,
        Subject::Machine(machine) if has_moved(machine) => 1,
        Subject::Cluster if !is_about_versions(finding) => 2,
        Subject::Damaged(_) => 3,
        // Resuming helps only after the skipped machine has been repaired.
        Subject::Cluster if finding.wait.reason == UpgradeReason::MachineSkipped => 5,
        _ => 4,
    });
    found
}

fn has_moved(machine: &TalosMachine) -> bool {
    machine.found_at().is_some()
        || machine
            .status
            .as_ref()
            .is_some_and(|s| s.unexpected_hardware_uuid.is_some())
}

fn is_about_versions(finding: &Finding<'_>) -> bool {
    use UpgradeReason::{IchorUpgraded, ObserveMode, Restored};
    !matches!(
        UpgradeReason::of(finding.wait.reason),
        None | Some(IchorUpgraded | ObserveMode | Restored)
    )
}

/// Lists each cause once, starting with those that need attention. A cause that the cluster
/// reports is not repeated, and machines with the same configuration state share one entry.
pub fn merged<'a>(matters: &[Finding<'a>], group: &Group<'_>) -> Vec<Finding<'a>> {
    let mut causes: Vec<(&Finding<'a>, Vec<&str>)> = Vec::new();
    for matter in matters {
        let same = causes.iter_mut().find(|(first, _)| {
            first.wait.message == matter.wait.message
                && !first.wait.message.is_empty()
                && first.is_withheld() == matter.is_withheld()
        });
        match same {
            Some((first, _)) if matches!(first.subject, Subject::Cluster) => {}
            // Any other subject has its own command.
            Some((first, names)) if matches!(first.subject, Subject::Configuration(_)) => {
                names.push(&matter.name);
            }
            _ => causes.push((matter, vec![&matter.name])),
        }
    }
    causes.sort_by_key(|(matter, _)| (!matter.needs_action(group), !matter.is_urgent(group)));
    let named = causes.into_iter().map(|(matter, names)| {
        let mut matter = matter.clone();
        matter.name = abridged(&names, 5);
        matter
    });
    named.collect()
}

/// Returns a group's current activities, and the leftovers of earlier removals.
pub fn matters<'a>(group: &Group<'a>) -> Vec<Finding<'a>> {
    let mut found = activities(group);
    // Drop these summary conditions, because each entry is reported individually below.
    let summed_up = [
        ClusterReason::AbandonedRemoval,
        ClusterReason::NotWipedSeenAgain,
    ];
    found.retain(|matter| {
        let reason = ClusterReason::of(matter.wait.reason);
        !matches!(matter.subject, Subject::Cluster)
            || reason.is_none_or(|reason| !summed_up.contains(&reason))
    });
    let Some(status) = group.status() else {
        return found;
    };
    for entry in &status.abandoned {
        let node = entry.node.as_deref();
        let node = node.map_or_else(String::new, |n| format!("; Node {n} is still cordoned"));
        let at = match entry.step.as_str() {
            "" => String::new(),
            step => format!(" at step {step}"),
        };
        let message =
            format!("the removal was abandoned{at} because its finalizer was removed{node}");
        let finding = Subject::Abandoned(entry).finding(&entry.machine, Reason::Abandoned, message);
        found.push(finding.since(&entry.since));
    }
    for entry in &status.not_wiped {
        let (reason, since, message) = match &entry.seen_again_at {
            Some(_) => (
                Reason::SeenAgain,
                &entry.seen_again_at,
                format!(
                    "the machine was removed without being wiped, and is running again at {}",
                    entry.address
                ),
            ),
            None => (
                Reason::NotWiped,
                &entry.since,
                "the machine was removed without being wiped, so its disk still has cluster data and credentials".to_owned(),
            ),
        };
        let finding = Subject::NotWiped(entry).finding(&entry.machine, reason, message);
        found.push(finding.since(since));
    }
    found
}
