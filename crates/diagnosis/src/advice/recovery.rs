//! Advice for a machine that has not recovered from its last change.

use ichor_api::TalosMachine;
use ichor_api::conditions::SCHEDULABLE;
use ichor_api::installation::InstallationState;
use ichor_api::operation::OperationPhase;
use ichor_api::recovery::LossKind;
use ichor_machine_config::boot::is_sole_control_plane;
use ichor_machine_config::{on_record, title};
use ichor_rollout::stored::restores_workloads_at_boot;
use ichor_rollout::stored::undoes_at_boot;
use ichor_rollout::workloads::Owner;
use ichor_text::abridged;
use ichor_text::shell::Command;
use itertools::Itertools as _;
use serde_json::json;

use super::undo::has_image;
use super::{AUTOMATIC, Advice, Advisor, edit, ichor, revert_patch};
use crate::objects::{name_of, node_of};
use crate::suspects::{Suspects, suspected};
use crate::{Group, findings};

impl Advisor<'_> {
    /// The advice for the machine whose losses block other machines.
    pub(super) fn not_recovered(&self) -> Advice {
        let machines = || self.group.machines.iter();
        let damaged = machines()
            .find(|m| m.blocking_loss().is_some())
            .or_else(|| machines().find(|m| suspected(m).is_some()))
            .or_else(|| machines().find(|m| !m.workload_losses().is_empty()));
        damaged.map_or_else(|| Advice::note(AUTOMATIC), |machine| self.damaged(machine))
    }

    pub(super) fn damaged(&self, machine: &TalosMachine) -> Advice {
        let (name, Some(record)) = (name_of(&machine.metadata), suspected(machine)) else {
            let steps = self.show_refusal(machine);
            return steps.map_or_else(
                || Advice::note(AUTOMATIC),
                |step| self.accept_loss(machine).after([step]),
            );
        };
        if let Some(renamed) = record
            .losses
            .iter()
            .find(|loss| loss.kind == LossKind::NodeName)
        {
            let text = format!(
                "Restore the host name {}, because local volumes are pinned to it. To keep the new name instead, set spec.nodeName",
                record.node_name
            );
            return edit(
                ("tm", machine),
                &text,
                &json!({"nodeName": renamed.name}),
                &self.here,
            );
        }
        let is_recent =
            self.group.age(Some(&record.changed_at)) < std::time::Duration::from_mins(10);
        if is_recent && self.is_rolling_back(name) && !has_image(machine) {
            return Advice::note(format!(
                "{name} is being rolled back, and may need a few minutes to recover."
            ));
        }
        let can_roll_back = record.talos_target.is_some() && has_image(machine);
        // A drain would move the lost workloads to the other machines with that image.
        let is_exposed = |m: &TalosMachine| {
            record.losses.is_empty()
                && has_image(m)
                && (m.spec.role == machine.spec.role || m.is(SCHEDULABLE))
                && m.workload_record()
                    .is_some_and(|own| own.talos_target == record.talos_target)
        };
        let machines = self.group.machines.iter();
        let all: Vec<_> = machines
            .filter(|m| name_of(&m.metadata) == name || is_exposed(m))
            // The version of etcd's data can block a control plane, and every machine after it.
            .sorted_by_key(|m| m.is_control_plane())
            .map(|m| name_of(&m.metadata))
            .collect();
        let rollback = can_roll_back.then(|| self.roll_back(machine, &all));
        let lost = machine.workload_losses();
        let wait = (record.losses.is_empty() && lost.iter().all(|loss| loss.starting))
            .then(|| Advice::note("The pods run without restarts, so they may still be starting."));
        let boot = machine
            .pending_installation()
            .filter(|next| next.state != InstallationState::Installing)
            .map(|next| {
                self.run(
                    format!(
                        "{name} cannot install another image before it has booted {}. To boot it, even if that causes downtime, which requires the RBAC verb override:",
                        next.image
                    ),
                    ichor("reboot", name).words("--allow-downtime"),
                )
            });
        // Such a check, for example for running backups, can fail without any change.
        let is_late = !record.losses.is_empty()
            && record
                .losses
                .iter()
                .all(|loss| record.recovered_checks.contains(&loss.name));
        let inspect = (can_roll_back && is_late).then(|| {
            self.show_checks(&format!(
                "The check passed after {name} was upgraded, so look for another cause first."
            ))
        });
        let mut steps: Vec<_> = inspect
            .or(wait)
            .into_iter()
            .chain(self.undo_suspects(machine, rollback.or(boot)))
            .collect();
        if steps.iter().all(|step| step.command.is_none()) {
            steps.push(self.show_pods(machine));
        }
        steps.extend(self.staged_elsewhere(machine));
        self.accept_loss(machine).after(steps)
    }

    fn accept_loss(&self, machine: &TalosMachine) -> Advice {
        let name = name_of(&machine.metadata);
        let text = format!(
            "If you fix the cause, the agent continues. To accept the loss and risk the same damage on {}, which requires the RBAC verb override:",
            next_at_risk(self.group, &[name]).unwrap_or("further machines")
        );
        self.run(text, ichor("resume", name).words("--accept-loss"))
            .risky()
    }

    /// Warns of the machines whose next boot activates a value that has damaged `machine`.
    fn staged_elsewhere(&self, machine: &TalosMachine) -> Option<Advice> {
        let all = self.group.machines.iter();
        let exposed = all.filter(|other| {
            self.group
                .staged_damage(other, &[machine])
                .is_some_and(|risk| risk.is_staged)
        });
        let names: Vec<_> = exposed.map(|other| name_of(&other.metadata)).collect();
        names.first()?;
        Some(Advice::note(format!(
            "The same change is staged on {}. The agent unstages it if the loss lasts. Until then, a boot there activates it, also after a power failure.",
            abridged(&names, 5)
        )))
    }

    /// Advice for pods that their controller cannot create. An undo would only drain further pods.
    fn show_refusal(&self, machine: &TalosMachine) -> Option<Advice> {
        let record = machine.workload_record()?;
        let is_refused = |owner: &Owner| {
            let mut refused = record.losses.iter().filter(|loss| loss.refused);
            refused.any(|loss| loss.name == owner.to_string())
        };
        let owner = record.expected.iter().map(Owner::from).find(is_refused)?;
        let (place, flags) = self.in_managed_cluster();
        let command = Command::new("kubectl describe")
            .object(owner.kind.to_lowercase(), &owner.name)
            .flag("-n", &owner.namespace);
        let text = if record.losses.iter().all(|loss| loss.starting) {
            format!(
                "The pods have been admitted, and may still be starting. To see their state{place}:"
            )
        } else {
            format!(
                "Change the workload, or the policy or quota that refuses its pods. Another drain could stop its remaining pods. To see the refusal{place}:"
            )
        };
        Some(Advice::run(text, command, &flags))
    }

    /// For a command about the managed cluster: where to run it, and its connection flags.
    pub(super) fn in_managed_cluster(&self) -> (&'static str, String) {
        match self.group.cluster {
            Some(cluster) if !cluster.is_local() => (", run in the managed cluster", String::new()),
            _ => ("", self.reader.given.flags()),
        }
    }

    pub(super) fn show_pods(&self, machine: &TalosMachine) -> Advice {
        let selector = format!("spec.nodeName={}", node_of(machine).unwrap_or_default());
        let (place, flags) = self.in_managed_cluster();
        let text = format!("To see the pods on {}{place}:", name_of(&machine.metadata));
        Advice::run(
            text,
            Command::new("kubectl get pods -A").flag("--field-selector", selector),
            &flags,
        )
    }

    /// The patches whose edit of a `changed` setting has been undone since the loss of `machine`.
    fn undone_patches(&self, machine: &TalosMachine, changed: &[String]) -> Vec<&str> {
        let lost_at = findings::damage(machine).and_then(|loss| loss.wait.since);
        let undone = self.group.patches.iter().filter(|patch| {
            let mut change = patch.status.iter().flat_map(|status| &status.change);
            patch.metadata.namespace == machine.metadata.namespace
                && patch.spec.cluster_ref == machine.spec.cluster_ref
                && change.any(|change| {
                    change.reverts
                        && Some(&change.started_at) > lost_at.as_ref()
                        && change.paths.iter().any(|path| changed.contains(path))
                })
        });
        undone.map(|patch| name_of(&patch.metadata)).collect()
    }

    /// Advice to revert the patches whose last change has damaged `machine`.
    pub(super) fn revert(&self, machine: &TalosMachine) -> Option<Advice> {
        let changed = &suspected(machine)?.entries;
        let first = changed.first()?;
        if undoes_at_boot(machine) || restores_workloads_at_boot(machine) {
            let name = name_of(&machine.metadata);
            let mut reboot = ichor("reboot", name);
            if is_sole_control_plane(machine, &self.group.machines) {
                reboot = reboot.words("--allow-downtime");
            }
            return Some(self.run(
                format!(
                    "The new change to {first} takes effect when {name} reboots. To reboot it now:"
                ),
                reboot,
            ));
        }
        let exists = |name: &str| !self.group.has_patches || self.group.patch(name).is_some();
        let suspects = Suspects::of(machine, self.group, exists);
        let removed = suspects.removed.as_ref().unwrap_or(first);
        if suspects.is_undoing {
            return Some(Advice::note(format!(
                "No patch sets {removed} any longer. If it was the cause, the machine recovers a few minutes after its removal."
            )));
        }
        let patches = Vec::from_iter(suspects.patches);
        let undone = self.undone_patches(machine, changed);
        if !undone.is_empty() && patches.iter().all(|name| undone.contains(name)) {
            return Some(Advice::note(format!(
                "The change of TalosConfigPatch {} has been undone. If that change was the cause, the machine recovers a few minutes after it has the earlier settings.",
                undone.join(" and ")
            )));
        }
        let change = match &patches[..] {
            [] => format!("the removal of {removed}"),
            all => format!("the last change of TalosConfigPatch {}", all.join(" or ")),
        };
        let text = match machine.damage() {
            Some(_) => format!(
                "If {change} is the cause, undo it. On {}, the undo waits for no window or health check.",
                name_of(&machine.metadata)
            ),
            None => format!(
                "If {change} is the cause, undo it. Maintenance windows and health checks apply to the undo."
            ),
        };
        let only = patches.first().filter(|_| patches.len() == 1);
        let Some(patch) = only.and_then(|name| self.group.patch(name)) else {
            return Some(Advice::note(text));
        };
        let is_whole = on_record(machine)
            .iter()
            .all(|e| e.patch != patches[0] || changed.contains(&title(&e.map, &e.key)));
        Some(revert_patch(patch, &text, is_whole, &self.here))
    }
}

/// The machine that changes next if the work continues without the machines `passed`.
pub fn next_at_risk<'a>(group: &Group<'a>, passed: &[&str]) -> Option<&'a str> {
    let rollouts = group.rollouts();
    let queued = rollouts.flat_map(|o| {
        let waiting = o
            .entries()
            .iter()
            .filter(|entry| entry.phase == OperationPhase::Pending && !o.skips(&entry.name));
        waiting.map(|entry| entry.name.as_str())
    });
    let is_waiting =
        |m: &&&TalosMachine| crate::findings::configuration(m).is_some_and(|own| own.moving);
    let patched = group
        .machines
        .iter()
        .filter(is_waiting)
        .map(|m| name_of(&m.metadata));
    queued.chain(patched).find(|name| !passed.contains(name))
}
