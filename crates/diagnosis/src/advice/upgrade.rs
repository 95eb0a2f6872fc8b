//! Advice for an upgrade that is blocked or held.

use ichor_api::TalosMachine;
use ichor_api::conditions::{IMAGE_CHANGED, UpgradeReason as Reason};
use ichor_api::upgrade::Component;
use ichor_text::abridged;
use ichor_text::shell::Command;
use ichor_upgrade::undo::Subject;
use ichor_upgrade::{Version, needs_install, running};
use itertools::Itertools as _;

use super::{AUTOMATIC, Advice, Advisor, ichor};
use crate::objects::name_of;

const REPAIR: &str = "Remove the skipped machines, or repair them and then upgrade them";

/// The command that keeps `machine` on the Talos version that it runs, if it is a worker.
pub fn pin(machine: &TalosMachine) -> Option<Command> {
    let version = machine
        .talos_version()
        .filter(|_| !machine.is_control_plane())?;
    let upgrade = ichor("upgrade", &machine.spec.cluster_ref.name).flag("--talos", version);
    Some(upgrade.flag("--machine", name_of(&machine.metadata)))
}

impl Advisor<'_> {
    /// Advice for a worker that a Talos upgrade has skipped.
    fn pin_skipped(&self) -> Option<Advice> {
        let cluster = self.group.cluster?;
        let skipped = cluster.upgrade_hold()?.machines.iter();
        let machine = skipped
            .filter_map(|name| self.group.machine(name))
            .find(|m| {
                let target = cluster.talos_target(m).and_then(|v| v.parse().ok());
                running::talos(m).ok() < target
            })?;
        Some(self.run(
            "To keep the worker on its Talos version, pin it:",
            pin(machine)?,
        ))
    }

    /// Advice to undo the upgrade that has skipped a machine, if the machine is broken on that version.
    pub(super) fn undo_skipped(&self) -> Option<Advice> {
        let cluster = self.group.cluster?;
        let mut skipped = cluster.upgrade_hold()?.machines.iter();
        let name = skipped.find(|name| {
            self.group.machine(name).is_some_and(|m| {
                !m.is_serving() && ichor_upgrade::plan(cluster, [m]).is_up_to_date()
            })
        })?;
        let last = cluster.upgrade_history().last()?;
        let change = self.last_upgrade(last.component, None)?;
        let condition = format!("Repair {name}. If the upgrade is the cause,");
        self.undo(&condition, Subject::Change(change))
    }

    pub(super) fn upgrade(&self, reason: Reason) -> Advice {
        let text = match reason {
            _ if !ichor_api::reason::Reason::from(reason).is_obstacle() => {
                return Advice::note(AUTOMATIC);
            }
            Reason::MachineSkipped if let Some(undo) = self.undo_skipped() => return undo,
            Reason::MachineSkipped if let Some(pin) = self.pin_skipped() => {
                return self.resume_upgrades(REPAIR).or([pin]);
            }
            Reason::MachineSkipped => REPAIR,
            Reason::RolledBack => return self.rolled_back(),
            Reason::Downgrade if let Some(advice) = self.lower_spec() => return advice,
            Reason::UpgradeCanceled | Reason::ExplicitUpgrade => {
                "Change the target version, or upgrade to the same target again"
            }
            _ => {
                return self.run(
                    "The upgrade starts when the cause is fixed. To see the plan and all blockers:",
                    ichor("plan upgrade", self.group.name),
                );
            }
        };
        self.resume_upgrades(text)
    }

    fn resume_upgrades(&self, purpose: &str) -> Advice {
        let text = format!("{purpose}, which requires the role ichor-admin:");
        self.run(text, ichor("resume", &format!("tcl/{}", self.group.name)))
    }

    /// Advice for a target that is held because a machine has left it.
    fn rolled_back(&self) -> Advice {
        let outside = self.group.machines.iter().filter(|m| {
            let lacks_target = self.group.cluster.is_some_and(|cluster| {
                let version = cluster
                    .talos_target(m)
                    .or(m.talos_version())
                    .and_then(|v| v.parse::<Version>().ok());
                version.is_some_and(|version| needs_install(cluster, m, &version))
            });
            m.is(IMAGE_CHANGED) && lacks_target
        });
        let outside: Vec<_> = outside.map(|m| name_of(&m.metadata)).collect();
        let undo = |condition, change| self.undo(condition, Subject::Change(change));
        if outside.is_empty() {
            let undo = self
                .returned_from()
                .and_then(|own| undo("Wait for a corrected release or, to give this one up,", own));
            return self
                .resume_upgrades("To install the same version again")
                .risky()
                .after(undo);
        }
        let last = self.last_upgrade(Component::Talos, None);
        let undo = last.and_then(|own| undo("If the upgrade was the problem,", own));
        let accident = self.resume_upgrades(&format!(
            "The image of {} was changed outside Ichor. If that was a mistake, install the target again",
            abridged(&outside, 5)
        ));
        if self.group.machines.iter().any(|m| m.damage().is_some()) {
            return accident.risky().after(undo);
        }
        accident.or(undo)
    }

    /// Advice for a spec that is lower than the machines. It never begins by spreading a change outside Ichor.
    fn lower_spec(&self) -> Option<Advice> {
        const CONDITION: &str = "If the spec is right,";
        let (cluster, facts) = self.group.cluster.zip(self.facts())?;
        let reverted = Component::ALL
            .into_iter()
            .filter_map(|component| facts.reverted(component));
        let mut reverted = reverted.sorted_by_key(|change| std::cmp::Reverse(&change.started_at));
        let keep = self.run(
            "To keep the machines as they are, raise the version in the spec. To see the versions:",
            ichor("plan upgrade", self.group.name),
        );
        if let Some(undo) = reverted.find_map(|c| self.undo(CONDITION, Subject::Change(c))) {
            return Some(undo.or([keep]));
        }
        let undo = self.undo(CONDITION, Subject::Spec)?;
        let target = cluster
            .target_version(Component::Talos)
            .and_then(|v| v.parse().ok());
        let versions = self
            .group
            .machines
            .iter()
            .filter_map(|m| running::talos(m).ok());
        Some(if target.is_some() && versions.min() > target {
            keep.or([undo])
        } else {
            undo.or([keep])
        })
    }
}
