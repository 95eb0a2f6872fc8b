//! Advice for a machine that is unhealthy, not yet joined or not fully configured.

use std::collections::BTreeSet;

use ichor_api::conditions::{
    BlockedReason, CONFIG_APPLIED, ConfigurationReason, JOINING, JoiningReason,
    MachineReadyReason as Ready,
};
use ichor_api::config_record::HeldReason;
use ichor_api::machine::EntryState;
use ichor_api::operation::OperationPhase;
use ichor_api::{TalosConfigPatch, TalosMachine, names};
use ichor_machine_config::boot::{awaits_verdict, reboot_command};
use ichor_machine_config::on_record;
use ichor_rules::owners::replaced_member_id;
use ichor_text::shell::Command;

use super::etcd::has_left_etcd;
use super::patch::{conflict, consent, correct_patch, held_for_data, undo_patch};
use super::{
    AUTOMATIC, Advice, Advisor, EDIT_THE_PATCH, annotate, ichor, inspect, is_ready, talosctl,
};
use crate::findings::patch;
use crate::objects::{name_of, node_of};
use crate::operation::running_operation;
use crate::reachability::{self, is_cut_off};

/// A patch whose trial has failed on the machine.
fn failed_patch(machine: &TalosMachine) -> Option<&str> {
    let mut entries = on_record(machine).iter();
    let failed = entries.find(|own| own.state == EntryState::Failed && !own.patch.is_empty());
    failed.map(|own| own.patch.as_str())
}

/// The refusals that `ConfigApplied` omits, because a condition reports only one.
fn further_refusals(machine: &TalosMachine) -> impl Iterator<Item = Advice> {
    let reported = machine.condition(CONFIG_APPLIED).map(|c| &c.message);
    let mut seen = BTreeSet::from_iter(reported);
    machine
        .held_changes()
        .iter()
        .filter(move |held| {
            held.reason == HeldReason::Guarded
                && !held.patch.is_empty()
                && seen.insert(&held.message)
        })
        .map(|held| {
            Advice::note(format!(
                "A change of TalosConfigPatch {} is also refused: {}.",
                held.patch, held.message
            ))
        })
}

impl Advisor<'_> {
    pub(super) fn unready(&self, machine: &TalosMachine) -> Advice {
        let (name, address) = (name_of(&machine.metadata), &machine.spec.address);
        let edit = Command::new("kubectl edit tm").arg(name);
        let is_patched = !on_record(machine).is_empty();
        let kubelet_log = talosctl(address, "logs kubelet");
        match machine.ready_reason() {
            _ if self.group.is_orphaned() && !machine.spec.approved => self.orphan(machine),
            _ if is_cut_off(machine) || machine.found_at().is_some() => {
                reachability::advice(machine, self.group, &self.here)
            }
            _ if self
                .group
                .machines
                .iter()
                .any(|other| machine.is_displaced_by(other)) =>
            {
                self.run(
                    format!("Find the new address of {name}, then correct spec.address:"),
                    edit,
                )
            }
            Some(Ready::NodeNotReady) if is_patched => Advice::direct(
                format!("{EDIT_THE_PATCH}. To see the kubelet's log:"),
                kubelet_log,
            ),
            Some(Ready::NodeUnreachable | Ready::EtcdUnhealthy)
                if machine.is_control_plane() && self.lacks_quorum() =>
            {
                self.etcd(BlockedReason::QuorumLost, None)
            }
            Some(Ready::NodeUnreachable) if self.is_former_member(machine) => self.run(
                format!("{name} is not an etcd member. If etcd was restored while it was off, wipe it before you power it on, because its old data could undo the restore, and then approve it again. If it has failed permanently, remove it:"),
                ichor("remove", name).words("--queue")).after(Some(inspect(machine))),
            Some(Ready::NodeUnreachable) => self.run(
                format!("Check the power and network of {name}. If the machine has failed permanently, remove it:"),
                ichor("remove", name).words("--queue")).after(Some(inspect(machine))),
            Some(Ready::NodeNotReady) => Advice::direct(
                format!("Read the kubelet's log ({kubelet_log}), or restart the kubelet:"),
                talosctl(address, "service kubelet restart"),
            ).after(self.undo_last_changes(machine)),
            Some(Ready::EtcdUnhealthy) if self.has_multiple_clusters() => self.multiple_clusters(),
            Some(Ready::EtcdUnhealthy) if has_left_etcd(machine) => self.rejoin(machine),
            Some(Ready::StaleEtcdData) => self.rejoin(machine),
            Some(Ready::EtcdUnhealthy) if let Some(advice) = self.renew_member(machine) => advice,
            Some(Ready::EtcdUnhealthy) => {
                Advice::direct("Read the etcd log:", talosctl(address, "logs etcd")).or(self.undo_last_changes(machine))
            }
            Some(Ready::Maintenance) => self.maintenance(machine),
            Some(Ready::DuplicateAddress) => {
                self.run("Correct spec.address or spec.nodeName:", edit)
            }
            Some(Ready::IdentityMismatch) if let Some(uuid) = machine.status.as_ref().and_then(|s| s.unexpected_hardware_uuid.as_ref()) => self.run(
format!("Check spec.address. If the mainboard or firmware of {name} has changed, accept the new UUID:"),
Command::new("kubectl annotate tm").arg(name).arg(format_args!("{}={uuid}", names::ACCEPT_HARDWARE)).words("--overwrite")),
Some(Ready::IdentityMismatch) => self.run(
                format!(
                    "If the mainboard or firmware of {name} has changed, set the annotation {} to the new UUID. Otherwise, correct spec.address or spec.nodeName:",
                    names::ACCEPT_HARDWARE
                ),
                edit,
            ),
            Some(Ready::DuplicateMachine | Ready::RoleMismatch) => self.delete_object(
                "Delete this TalosMachine and leave the machine unchanged:",
                machine,
            ),
            Some(Ready::CredentialsInvalid) if self.group.cluster.is_some_and(is_ready) => self
                .run(
                    "Other machines accept the talosconfig. Check that spec.address is correct and is listed in this machine's certificate:",
                    edit,
                ),
            Some(Ready::CredentialsInvalid) => self.credentials(),
            Some(Ready::ClusterReplaced) => self.adopt(machine),
            Some(Ready::ClusterMissing) => self.orphan(machine),
            Some(Ready::NotApproved) => self.approve(machine),
            Some(Ready::Rejected) => self.run(
                format!("The agent ignores rejected machines. To approve {name} instead:"),
                ichor("approve", name),
            ),
            Some(Ready::NoHardwareUUID) => self.no_hardware_uuid(machine),
            Some(Ready::Healthy) | None => {
                self.unresponsive_api_server(machine).unwrap_or_else(|| Advice::note("The agent checks the machine again automatically."))
            }
        }
    }

    /// The removal is canceled before the deletion, so the machine is never touched.
    fn delete_object(&self, text: &str, machine: &TalosMachine) -> Advice {
        let consent = annotate(machine, names::CANCEL_REMOVAL)
            .arg(format_args!("{}=true", names::ALLOW_DELETE));
        let delete = Command::new("kubectl delete tm").arg(name_of(&machine.metadata));
        self.run(text, consent).and(delete, &self.here)
    }

    /// Advice for a machine whose TalosCluster does not exist.
    pub(super) fn orphan(&self, machine: &TalosMachine) -> Advice {
        let name = name_of(&machine.metadata);
        let text = format!(
            "Create TalosCluster {} in namespace {}. Or delete this TalosMachine and leave the machine unchanged:",
            self.group.name, self.group.namespace
        );
        if machine.is_being_deleted() {
            self.run(text, ichor("cancel", name))
        } else if machine.spec.approved || machine.has_finalizer() {
            self.delete_object(&text, machine)
        } else {
            self.run(text, ichor("remove", name))
        }
    }

    pub(super) fn power_on(&self, machine: &TalosMachine) -> Advice {
        let name = name_of(&machine.metadata);
        self.run(
            format!(
                "Power {name} on. When it is in maintenance mode, approve it to join the cluster:"
            ),
            ichor("approve", name),
        )
    }

    pub(super) fn maintenance(&self, machine: &TalosMachine) -> Advice {
        let name = name_of(&machine.metadata);
        let cluster = self.group.cluster;
        let can_configure = cluster.is_some_and(|c| c.spec.talos.config_secret_ref.is_some());
        let shown = machine.maintenance().map(|m| &m.fingerprint);
        let is_requested =
            machine.spec.join.as_ref() == shown && replaced_member_id(machine).is_some();
        if can_configure
            && !is_requested
            && self.has_member(machine)
            && machine.identity().hardware_uuid.is_some()
            && !self.lacks_quorum()
        {
            return self.run(
                format!("{name} has lost its configuration and its etcd data. To remove its old etcd member and join the machine again:"),
                ichor("approve", name).words("--replace-member"),
            );
        }
        let joining = machine.condition(JOINING);
        if joining.is_some_and(|c| c.reason == JoiningReason::NameTaken) {
            let text =
                "If that etcd member has a TalosMachine, remove the machine. To see the members:";
            return self
                .run(text, Command::new("kubectl ichor status -o wide"))
                .or(self.remove_unknown_member());
        }
        if let Some(joining) = joining
            && joining.reason != JoiningReason::FingerprintChanged
        {
            return Advice::note(format!("Join status of {name}: {}.", joining.message));
        }
        if can_configure {
            return self.run(
                format!("To verify the identity of {name} and join it to the cluster:"),
                ichor("approve", name),
            );
        }
        let file = format!("{}.yaml", machine.spec.role.as_str());
        Advice::direct(
            format!("Apply a machine configuration to {name}:"),
            talosctl(&machine.spec.address, "apply-config --insecure").flag("--file", file),
        )
    }

    pub(super) fn no_hardware_uuid(&self, machine: &TalosMachine) -> Advice {
        let (name, address) = (name_of(&machine.metadata), &machine.spec.address);
        if machine.status.as_ref().and_then(|s| s.platform.as_deref()) != Some("container") {
            return Advice::direct(
                format!("Assign a hardware UUID so that {name} can be removed:"),
                talosctl(address, "meta write 0x0f \"$(uuidgen)\""),
            );
        }
        let leave = if machine.is_control_plane() {
            format!(", run {},", talosctl(address, "etcd leave"))
        } else {
            String::new()
        };
        self.run(
            format!("Talos in a container cannot be reset or given a hardware UUID. To remove {name}, drain its Node{leave} and delete the container. Then allow a removal without a reset:"),
            annotate(machine, names::SKIP_RESET),
        )
    }

    pub(super) fn adopt(&self, machine: &TalosMachine) -> Advice {
        let uid = self.group.cluster.and_then(|c| c.metadata.uid.as_deref());
        let annotation = format!("{}={}", names::ADOPT_CLUSTER, uid.unwrap_or("UID"));
        self.run(
            "If the new TalosCluster describes the same cluster, assign the machine to it. This requires the RBAC verb override:",
            Command::new("kubectl annotate tm")
                .arg(name_of(&machine.metadata))
                .arg(annotation)
                .words("--overwrite"),
        )
    }

    /// Advice for an API server that does not respond although its pod is Ready.
    fn unresponsive_api_server(&self, machine: &TalosMachine) -> Option<Advice> {
        if !machine.has_unresponsive_api_server() {
            return None;
        }
        // `/readyz` waits for the etcd member on the same machine.
        if self.is_down(machine) {
            return Some(self.etcd(BlockedReason::EtcdUnhealthy, None));
        }
        let name = name_of(&machine.metadata);
        // This status was read from an API server, so not all of them can hang.
        let may_hang = !self.group.cluster?.is_local()
            || self.group.machines.iter().any(|m| {
                m.is_control_plane() && m.spec.approved && !m.has_unresponsive_api_server()
            });
        let reboot = (may_hang && running_operation(machine, self.group).is_none()).then(|| {
            self.run(
                format!("The API server of {name} may hang. To restart it:"),
                ichor("reboot", name),
            )
        });
        let text = format!(
            "Check that the firewall of {name} lets the agent reach its API server. If that port is closed on purpose, Ichor can rely on the pod's readiness, and then misses a server that hangs. This requires the RBAC verb override:"
        );
        Some(
            self.run(text, annotate(machine, names::ACCEPT_CLOSED_PORT))
                .after(reboot),
        )
    }

    pub(super) fn control_plane_pods(&self, machine: &TalosMachine) -> Advice {
        if let Some(advice) = self.unresponsive_api_server(machine) {
            return advice;
        }
        let selector = format!("spec.nodeName={}", node_of(machine).unwrap_or_default());
        let since = machine
            .unready_control_plane()
            .map(|c| &c.last_transition_time);
        let text = if self.group.age(since) < std::time::Duration::from_mins(2) {
            "Control plane pods can take two minutes to start. To see their state:"
        } else {
            "To see the state of the control plane pods:"
        };
        Advice::run(
            text,
            Command::new("kubectl get pods -n kube-system -l tier=control-plane")
                .flag("--field-selector", selector),
            &self.reader.given.flags(),
        )
    }

    pub(super) fn configuration(
        &self,
        machine: &TalosMachine,
        reason: ichor_api::reason::Reason,
    ) -> Advice {
        let mut advice = self.reported_configuration(machine, reason);
        if reason == ConfigurationReason::Refused {
            advice.steps.splice(0..0, further_refusals(machine));
        }
        advice
    }

    fn reported_configuration(
        &self,
        machine: &TalosMachine,
        reason: ichor_api::reason::Reason,
    ) -> Advice {
        // An upgrade that is not running may itself be waiting for the reboot.
        let is_upgrading = self.group.operations.iter().any(|operation| {
            operation.upgrade_request().is_some() && operation.phase() == OperationPhase::Running
        });
        match ConfigurationReason::of(reason) {
            Some(ConfigurationReason::RebootPending)
                if let Some(risk) = self.group.staged_damage(machine, &self.group.machines) =>
            {
                // Only the damaged machine needs action.
                if !risk.is_staged {
                    return Advice::note(format!("{risk}."));
                }
                let text = format!("{risk}. To see how to undo that change:");
                self.run(text, ichor("why", risk.damaged))
            }
            Some(ConfigurationReason::RebootPending)
                if self
                    .group
                    .operations
                    .iter()
                    .any(|o| o.spec.reboot.is_some() && !o.phase().is_over()) =>
            {
                Advice::note("A rolling reboot is under way. Any machine that still needs a reboot is reported when it ends.")
            }
            Some(ConfigurationReason::RebootPending) if is_upgrading => {
                Advice::note("An upgrade is in progress. Any machine that still needs a reboot is reported when the upgrade ends.")
            }
            Some(ConfigurationReason::RebootPending)
                if awaits_verdict(machine, self.group.machines.iter().copied()) =>
            {
                Advice::note("That machine has rebooted. The agent continues when the machine has stayed healthy for some minutes.")
            }
            Some(ConfigurationReason::NeedsUpgrade) => {
                let cluster = self.group.cluster;
                let text = if cluster.is_some_and(|c| c.pinned_version(machine).is_some()) {
                    "Raise or delete the worker's entry in spec.talos.pins, or leave the worker out of the patch. To list the pins:"
                } else {
                    "Upgrade Talos, or delete the patch. To see whether an upgrade is planned:"
                };
                self.run(text, ichor("status", self.group.name))
            }
            Some(ConfigurationReason::RebootPending) => self.run(
                "To reboot the machines that require it:",
                reboot_command(&self.group.machines, TalosMachine::waits_for_boot),
            ),
            Some(ConfigurationReason::Conflict) => conflict(&self.here),
            Some(ConfigurationReason::Reverted) => self.reverted(machine),
            Some(ConfigurationReason::Refused) if let Some(patch) = failed_patch(machine) => self
                .run(
                    format!("Correct or delete TalosConfigPatch {patch}. If the patch did not cause the failure, retry the same value:"),
                    ichor("resume", &format!("tcp/{patch}")),
                ),
            Some(ConfigurationReason::Refused) if machine.failed_trial().is_some() => self.run(
                "If the removal did not cause the failure, retry it:",
                ichor("resume", name_of(&machine.metadata)),
            ),
            Some(ConfigurationReason::Refused)
                if machine.held_changes().iter()
                    .any(|held| held.map == "ExtensionServiceConfig" && held.value.is_none()) =>
            {
                Advice::note("The machine keeps the ExtensionServiceConfig until you remove its extension.")
            }
            Some(ConfigurationReason::Refused) if let Some(advice) = held_for_data(machine, machine.held_changes().first(), &self.here) => advice,
            Some(ConfigurationReason::Refused) if let Some(patch) = self.guarded_patch(machine) => {
                correct_patch(patch, &self.here).or([consent(patch, &self.here)])
            }
            Some(ConfigurationReason::Refused | ConfigurationReason::NotWell) => self.run(
                "Correct or delete the TalosConfigPatch. To list the patches:",
                Command::new("kubectl get tcp"),
            ),
            Some(ConfigurationReason::Waiting) if patch::awaits_schedule(machine)
&& let Some(name) = patch::pending(self.group.patches, &[machine]).first() => super::start(&format!("tcp/{name}"), &self.here),
Some(ConfigurationReason::Waiting) => {
                Advice::note("The agent continues when this wait ends.")
            }
            None => self.configuration_gate(machine, reason),
            _ => Advice::note(AUTOMATIC),
        }
    }

    /// A patch whose change needs a correction, or consent in `spec.allow`.
    fn guarded_patch(&self, machine: &TalosMachine) -> Option<&TalosConfigPatch> {
        let held = machine.held_changes().first()?;
        self.group
            .patch(&held.patch)
            .filter(|_| held.reason == HeldReason::Guarded)
    }

    fn reverted(&self, machine: &TalosMachine) -> Advice {
        let (name, patches) = (name_of(&machine.metadata), self.group.patches);
        let is_reverted = |patch: &&TalosConfigPatch| {
            let mut machines = patch.status.iter().flat_map(|status| &status.machines);
            patch.metadata.namespace == machine.metadata.namespace
                && machines.any(|m| m.name == name && m.reason == ConfigurationReason::Reverted)
        };
        let reverted: Vec<_> = patches
            .iter()
            .filter(is_reverted)
            .map(|patch| name_of(&patch.metadata))
            .collect();
        let patch = if reverted.is_empty() {
            "the TalosConfigPatch that reports Refused".to_owned()
        } else {
            format!("TalosConfigPatch {}", reverted.join(" or "))
        };
        if let Some(failure) = machine.boot_failure().filter(|failure| !failure.reverted)
            && failure.operation.is_some()
            && !self.group.operations.iter().any(|o| {
                o.metadata.name == failure.operation && o.phase() != OperationPhase::Failed
            })
        {
            return self.run(
                "The reboot that reverts the change has failed or was deleted. To repeat it:",
                ichor("reboot", name),
            );
        }
        let only = reverted.first().filter(|_| reverted.len() == 1);
        let undo = only.and_then(|name| undo_patch(self.group.patch(name)?, "", true, &self.here));
        if machine.boot_failure().is_none() {
            return self
                .run(
                    format!("Correct or delete {patch}. To list the patches:"),
                    Command::new("kubectl get tcp"),
                )
                .after(undo);
        }
        self.run(
            format!("Correct or delete {patch}. If the patch did not cause the failure, retry the same value:"),
            ichor("resume", name),
        ).after(undo)
    }
}
