//! Advice after an etcd restore: held work, and machines that return with their old data.

use ichor_api::conditions::{ClusterReason, READY, RESTORED, RestoredReason};
use ichor_api::restore::{HeldWork, HeldWorkKind};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_text::shell::Command;

use super::{Advice, Advisor, ichor, talosctl, wipe};
use crate::objects::name_of;

impl Advisor<'_> {
    pub(super) fn has_multiple_clusters(&self) -> bool {
        let cluster = self.group.cluster;
        cluster.is_some_and(TalosCluster::has_multiple_etcd_clusters)
    }

    pub(super) fn multiple_clusters(&self) -> Advice {
        let record = self.group.cluster.and_then(TalosCluster::restore_detection);
        let discarded = record.map_or(&[][..], |record| &record.discarded_cluster_machines);
        let machines = self.group.machines.iter();
        let (names, addresses): (Vec<&str>, Vec<&str>) = machines
            .map(|m| (name_of(&m.metadata), m.spec.address.as_str()))
            .filter(|(name, _)| discarded.iter().any(|other| other == name))
            .unzip();
        if names.is_empty() {
            return Advice::direct(
                "Choose the etcd cluster to keep, and power off the machines of the others. After a restore, keep the one on the machines that you restored. To compare the clusters:",
                talosctl(&self.control_plane_addresses().join(","), "etcd status"),
            );
        }
        Advice::direct(
            format!(
                "Power off {} now. Each must be wiped before it starts again:",
                names.join(" and ")
            ),
            // Without --force, Talos would drain the Nodes through the discarded cluster.
            talosctl(&addresses.join(","), "shutdown --force"),
        )
    }

    pub(super) fn stale_data(&self, machine: &TalosMachine) -> Advice {
        let name = name_of(&machine.metadata);
        let text = format!(
            "Wipe {name} before another old control plane starts, or they can form a second etcd cluster. A reboot keeps the old data."
        );
        // `replace` needs a join configuration, and refuses a machine that is managed from Git.
        let can_replace = |cluster: &TalosCluster| {
            cluster.spec.talos.config_secret_ref.is_some() && cluster.spec.gitops.is_none()
        };
        if self.group.cluster.is_some_and(can_replace) {
            self.run(format!("{text} To reinstall it:"), ichor("replace", name))
        } else {
            wipe(
                format!("{text} This also erases its local volumes:"),
                &machine.spec.address,
            )
        }
    }

    pub(super) fn restored(&self) -> Advice {
        let reason = |kind| Some(self.group.cluster?.condition(kind)?.reason);
        let hold = reason(RESTORED).and_then(RestoredReason::of);
        // Resuming would only skip the check for a restore: no work can run without credentials.
        if hold == Some(RestoredReason::ControlPlanesUnreachable)
            && reason(READY) == Some(ClusterReason::CredentialsInvalid.into())
        {
            return self.credentials();
        }

        let mut steps: Vec<_> = self
            .group
            .held()
            .iter()
            .map(|work| self.cancel_held(work))
            .collect();
        // One step covers the configuration of all machines.
        steps.dedup();
        let context = match hold {
            Some(RestoredReason::ControlPlanesUnreachable) => {
                "The held work continues automatically if the agent reaches the control planes and finds that etcd was not restored."
            }
            Some(RestoredReason::AllControlPlanesRebooted) => {
                "If nobody has restored etcd, the held work is the work that was pending before the outage."
            }
            _ => "An etcd restore can bring back requests that were canceled or completed.",
        };
        let resume = self.run(
            format!("{context} To let all the held work run, which requires the role ichor-admin:"),
            ichor("resume", &format!("tcl/{}", self.group.name)),
        );
        Advice { steps, ..resume }
    }

    /// Advice for the work that is held after an upgrade of Ichor.
    pub(super) fn migrated(&self) -> Advice {
        let hold = self.group.cluster.and_then(TalosCluster::migration_hold);
        let held = hold.iter().flat_map(|hold| &hold.held);
        let resets = self.group.operations.iter();
        let resets = resets.filter(|o| crate::operation::reset_machine(o).is_some());
        // Other work can still be canceled or undone after the resume.
        let wipes = held.filter(|work| {
            work.kind == HeldWorkKind::Removal
                || resets.clone().any(|o| name_of(&o.metadata) == work.name)
        });
        let resume = ichor("resume", &format!("tcl/{}", self.group.name));
        self.run("To let the held work continue:", resume)
            .after(wipes.map(|work| self.cancel_held(work)))
    }

    fn cancel_held(&self, work: &HeldWork) -> Advice {
        let name = &work.name;
        let mut machines = self.group.machines.iter();
        let is_past_return = machines.any(|m| name_of(&m.metadata) == name && m.is_past_return());
        match work.kind {
            HeldWorkKind::Removal
                if is_past_return || self.group.cluster.is_some_and(TalosCluster::is_torn_down) =>
            {
                self.run(
                    format!("The removal of {name} is held, and is too far along to cancel. To see its progress:"),
                    ichor("status", name),
                )
            }
            HeldWorkKind::Removal => self.run(
                format!("The removal of {name} is held, and wipes the machine if you resume it. To cancel it:"),
                ichor("cancel", name),
            ),
            HeldWorkKind::Operation => self.cancel_operation(
                &format!("TalosOperation {name} is held. To cancel it"),
                name,
            ),
            HeldWorkKind::Upgrade => self.run(
                "An upgrade is held. To cancel it, set the target versions to the running ones. To see its steps:",
                ichor("plan upgrade", name),
            ),
            HeldWorkKind::Join => self.run(
                format!("The join of {name} is held. To cancel it:"),
                ichor("cancel", name),
            ),
            HeldWorkKind::Unknown => Advice::note(format!("Other work on {name} is held.")),
            HeldWorkKind::Configuration => self.run(
                "Configuration changes are held. To cancel one, edit or delete its TalosConfigPatch. To list the changes:",
                Command::new("kubectl ichor config diff"),
            ),
        }
    }
}
