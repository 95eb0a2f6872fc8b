//! Advice for a cluster that needs a machine added, approved or removed first.

use ichor_api::conditions::MachineReadyReason as Ready;
use ichor_api::{MachineRole, TalosMachine};
use ichor_rules::count::counts_as_approved;
use ichor_text::shell::Command;
use serde_json::json;

use super::etcd::has_left_etcd;
use super::{Advice, Advisor, ichor, silent, wipe};
use crate::Group;
use crate::findings::awaiting_power_on;
use crate::objects::name_of;
use crate::reachability::{self, cut_off_control_plane};

/// The first machine of `role` that is waiting for approval.
pub fn pending<'a>(role: MachineRole, group: &Group<'a>) -> Option<&'a TalosMachine> {
    group.machines.iter().copied().find(|m| {
        m.spec.role == role && !m.spec.approved && !m.spec.rejected && !m.is_being_deleted()
    })
}

impl Advisor<'_> {
    /// How to approve `machine`.
    pub fn approve(&self, machine: &TalosMachine) -> Advice {
        let (name, group) = (name_of(&machine.metadata), self.group);
        if awaiting_power_on(machine, group).is_some() {
            return self.power_on(machine);
        }
        // Admission refuses a second control plane while the count is 1.
        if machine.is_control_plane()
            && let Some(cluster) = group.cluster.filter(|c| c.spec.control_plane.count == 1)
            && group.machines.iter().any(|m| counts_as_approved(m))
        {
            let text = format!(
                "{name} cannot be approved while spec.controlPlane.count is 1. To grow to three control planes, raise the count first"
            );
            let spec = json!({"controlPlane": {"count": 3}});
            return super::edit(("tcl", cluster), &text, &spec, &self.here);
        }
        self.run(
            format!("{name} is waiting for approval. To approve it:"),
            ichor("approve", name),
        )
    }

    /// The machines of `role` must change before an operation on `machine` can continue.
    pub(super) fn another(&self, role: MachineRole, machine: &TalosMachine) -> Advice {
        let (name, group) = (name_of(&machine.metadata), self.group);
        if role == MachineRole::ControlPlane
            && let Some(running) = cut_off_control_plane(group)
        {
            return reachability::advice(running, self.group, &self.here);
        }
        if machine.spec.role == role && silent(group).contains(&name) {
            // etcd accepts no new member while this one is listed.
            let text = format!(
                "{name} is unreachable. It can be removed without a replacement once its Talos API and its Node have been unavailable for five minutes."
            );
            return if machine.is_being_deleted() {
                Advice::note(format!("{text} The removal then continues automatically."))
            } else {
                self.run(
                    format!("{text} To queue the removal:"),
                    ichor("remove", name).words("--queue"),
                )
            };
        }
        if machine.spec.role == role && machine.is_being_deleted() && self.is_down(machine) {
            return Advice::note(format!(
                "The removal continues automatically once the etcd member of {name} has been unhealthy for five minutes."
            ));
        }
        let others = || {
            let others = group.machines.iter().filter(|m| m.spec.role == role);
            others.filter(|m| m.spec.approved && m.metadata.uid != machine.metadata.uid)
        };
        let staying = || others().filter(|m| !m.is_being_deleted());
        // Checked first, because a machine that is down may only be booting.
        if let Some(other) = staying().find(|m| has_left_etcd(m)) {
            return self.rejoin(other);
        }
        if let Some(other) = staying().find(|m| m.is_control_plane() && self.is_down(m)) {
            if let Some(advice) = self.renew_member(other) {
                return advice;
            }
            let other = name_of(&other.metadata);
            return self.run(
                format!("The etcd member of {other} is unhealthy. Repair it, or remove that machine first:"),
                ichor("remove", other).words("--queue"),
            );
        }
        if machine.spec.role != role && pending(role, group).is_none() {
            if let Some(other) = others().find(|m| m.is_being_deleted()) {
                let other = name_of(&other.metadata);
                return Advice::note(format!("Wait for the removal of {other} to finish."));
            }
            let declared = group.cluster.map(|c| c.spec.control_plane.count);
            let names: Vec<&str> = others().map(|m| name_of(&m.metadata)).collect();
            if declared.is_some_and(|n| i32::try_from(names.len()).is_ok_and(|all| all > n)) {
                return self.run(
                    format!("Remove the extra {role}, one of {}:", names.join(", ")),
                    Command::new("kubectl ichor remove MACHINE"),
                );
            }
        }
        self.add(role)
    }

    /// One removal for each control plane, if there are too many and none is joining or leaving.
    pub(super) fn surplus(&self) -> Option<Advice> {
        let declared = usize::try_from(self.group.cluster?.spec.control_plane.count).ok()?;
        let all: Vec<_> = self.group.control_planes().collect();
        if all.len() <= declared
            || all
                .iter()
                .any(|m| m.is_being_deleted() || m.ready_reason() != Some(Ready::Healthy))
        {
            return None;
        }
        let choices = all.iter().map(|machine| {
            let name = name_of(&machine.metadata);
            self.run(format!("To remove and wipe {name}:"), ichor("remove", name))
        });
        let text =
            "Choose one of these removals. Until then, reboots and other disruptive work wait.";
        Some(Advice::note(text).after(choices))
    }

    /// How to add a machine of `role`, preferring one that Ichor already knows.
    pub(super) fn add(&self, role: MachineRole) -> Advice {
        if let Some(machine) = pending(role, self.group) {
            return self.approve(machine);
        }
        let mut machines = self.group.machines.iter().filter(|m| m.spec.role == role);
        if let Some(waiting) = machines.find(|m| m.ready_reason() == Some(Ready::Maintenance)) {
            return self.maintenance(waiting);
        }
        let status = self.group.status();
        let mut not_wiped = status.iter().flat_map(|status| &status.not_wiped);
        if let Some(entry) = not_wiped.find(|entry| entry.seen_again_at.is_some()) {
            let name = &entry.machine;
            return wipe(
                format!(
                    "{name} was removed, but is running with its old data. Wipe it so that it can join again:"
                ),
                &entry.address,
            );
        }
        let text = format!("Boot another {role} into maintenance mode, then add it:");
        // `NAME` and `ADDRESS` are placeholders, because Ichor does not discover machines.
        let command = Command::new("kubectl ichor add NAME --address ADDRESS")
            .flag("--role", role.as_str())
            .flag("--of", self.group.name);
        self.run(text, command)
    }

    /// Suggests `init` only for the local cluster, because `init` cannot list remote Nodes.
    pub(super) fn declare(&self, text: &str) -> Advice {
        let command = if self.group.cluster.is_some_and(|c| !c.is_local()) {
            Command::new("kubectl ichor add NAME --address ADDRESS --role ROLE --node-name NODE")
                .flag("--of", self.group.name)
        } else {
            Command::new("kubectl ichor init --apply")
        };
        self.run(format!("{text}:"), command)
    }
}
