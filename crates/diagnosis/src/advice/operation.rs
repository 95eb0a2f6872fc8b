//! Advice for reboots, shutdowns and resets.

use std::time::Duration;

use ichor_api::conditions::{BlockedReason as Reason, MachineReadyReason, RolloutReason};
use ichor_api::operation::OperationPhase;
use ichor_api::reason::{Reason as Cause, Remedy};
use ichor_api::{ConditionStatus, TalosMachine, TalosOperation};
use ichor_rules::membership::is_member;
use ichor_text::shell::Command;
use serde_json::json;

use super::{Advice, Advisor, ichor};
use crate::Finding;
use crate::objects::{has_not_recovered, name_of, paused_entry};
use crate::operation::{action, reset_machine};

impl Advisor<'_> {
    pub(super) fn operation(&self, operation: &TalosOperation, matter: &Finding<'_>) -> Advice {
        let (name, machine) = (name_of(&operation.metadata), &matter.name);
        let action = action(operation);
        if operation.phase() == OperationPhase::Failed {
            let text = if operation.is_automatic() {
                "Fix the cause, then dismiss the operation so that the agent retries"
            } else {
                "A failed operation is not retried. To dismiss it"
            };
            return self.cancel_operation(text, name);
        }
        if reset_machine(operation).is_some() {
            return self.cancel_operation(
                &format!("The reset removes and wipes {machine}. To cancel it"),
                name,
            );
        }
        if let Some(gate) = RolloutReason::of(matter.wait.reason) {
            return self.gate(gate, operation);
        }
        let reason = Reason::of(matter.wait.reason);
        if reason == Some(Reason::ReadsTooSlow) && operation.phase() == OperationPhase::Paused {
            return self.run(
                "An API responded slowly, so the request was not sent. To retry:",
                ichor("resume", name),
            );
        }
        if reason == Some(Reason::LastWorker) && machine == name && operation.is_automatic() {
            return Advice::note(format!(
                "The {action} continues when another Node accepts pods. Uncordon or fix a Node, or set spec.rollout.allowDowntime."
            ));
        }
        let control_planes = self.group.control_planes();
        let protected = match reason {
            Some(Reason::LastWorker) => Some("last worker"),
            _ if matter.wait.reason == Cause::DowntimeNotAllowed => Some("only control plane"),
            Some(Reason::EtcdUnhealthy) if control_planes.count() == 1 => {
                Some("only control plane")
            }
            _ => None,
        };
        if let Some(protected) = protected.filter(|_| operation.planned_for().is_some()) {
            return self.run(
                format!("To allow an automatic upgrade of the {protected}, set spec.rollout.allowDowntime in Git or, without Git, run:"),
                Command::new("kubectl patch tcl")
                    .arg(self.group.name)
                    .merge_patch(&json!({"spec": {"rollout": {"allowDowntime": true}}})),
            );
        }
        if let Some(protected) = protected
            && operation.current().is_some_and(|node| !node.is_override())
        {
            if operation.is_automatic() {
                return self.run(
                    format!("An automatic {action} of the {protected} requires spec.rollout.allowDowntime. To {action} it now:"),
                    ichor("reboot", machine).words("--allow-downtime"),
                );
            }
            let text = format!(
                "A {action} of the {protected} requires a new request with --allow-downtime. To cancel this one"
            );
            return self.cancel_operation(&text, name);
        }
        let is_stopped = matter.needs_action(self.group);
        let remedy = matter.wait.reason.remedy().filter(|_| is_stopped);
        let awaits_services = |m: &&TalosMachine| m.status.iter().any(|s| s.boot_wait.is_some());
        let booting = self.group.machine(machine).filter(awaits_services);
        let is_suspect = (is_stopped || booting.is_some()) && has_not_recovered(operation, machine);
        let undo = self
            .undo_operation(operation, machine)
            .filter(|_| is_suspect);
        // Once the spec has dropped the extension, nobody wants its service configured.
        let is_wanted = undo.is_none()
            || self.group.cluster.is_some_and(|c| {
                operation
                    .planned_for()
                    .is_none_or(|(component, id)| id == c.target_id(component))
            });
        let wait = booting.filter(|_| is_wanted).map(|_| {
            Advice::note(format!(
                "{machine} finishes its boot when its extension services have started. If a service waits for its configuration, add a patch with its ExtensionServiceConfig, which the machine receives while it boots."
            ))
        });
        let fix = match booting {
            Some(_) => undo.clone().map(|undo| undo.after(wait.clone())).or(wait),
            None => remedy.and_then(|remedy| self.remedy(remedy, operation, matter)),
        };
        let undo = undo.filter(|_| booting.is_none());
        let advice = match (operation.phase(), fix) {
            (OperationPhase::Complete, _) => {
                Advice::note(format!("Power {machine} on to return it to service."))
            }
            (OperationPhase::Paused, fix) => self.resume(operation, fix),
            (_, Some(fix)) => fix,
            _ if is_stopped => {
                Advice::note(format!("The {action} continues when the cause is fixed."))
            }
            _ => self.cancel_operation(
                &format!("The {action} continues automatically. To cancel it"),
                name,
            ),
        };
        advice.after(undo)
    }

    /// The step that removes the cause for which an operation has stopped, if a command can.
    fn remedy(
        &self,
        remedy: Remedy,
        operation: &TalosOperation,
        matter: &Finding<'_>,
    ) -> Option<Advice> {
        let name = &matter.name;
        let machines = || self.group.machines.iter().copied();
        let machine = self.group.machine(name);
        let is_broken = |m: &&TalosMachine| {
            is_member(m) && m.ready_reason() != Some(MachineReadyReason::Healthy)
        };
        let broken_peer = || {
            machines()
                .filter(|m| name_of(&m.metadata) != name)
                .find(is_broken)
        };
        let can_skip = operation.is_rollout() && operation.entry(name).is_some();
        match remedy {
            Remedy::RepairMachine => {
                // Pods whose state could not be read are no reason to skip their machine.
                let has_failed_pods = |m: &TalosMachine| {
                    let pods = m.unready_control_plane();
                    pods.is_some_and(|pods| pods.status == ConditionStatus::False)
                };
                match machine.filter(|m| is_broken(m) || has_failed_pods(m)) {
                    Some(machine)
                        if can_skip
                            && machine.found_at().is_none()
                            && matter.wait.reason != Cause::IdentityMismatch =>
                    {
                        Some(self.skip(operation, name))
                    }
                    Some(machine) => Some(self.unready(machine)),
                    None => broken_peer().map(|peer| self.unready(peer)),
                }
            }
            Remedy::RepairPeer => broken_peer().map(|peer| self.unready(peer)),
            Remedy::RepairCluster => Some(self.blocked(
                Reason::of(matter.wait.reason)?,
                machine.or_else(|| machines().next())?,
            )),
            Remedy::UnblockDrain
                if operation
                    .entry(name)
                    .is_some_and(|m| m.blocking_pod.is_some()) =>
            {
                Some(self.run("To see how to unblock the drain:", ichor("why", name)))
            }
            Remedy::UnblockDrain => {
                let verb = if operation.is_rollout() {
                    "reboot".to_owned()
                } else {
                    action(operation)
                };
                let plan = Command::new("kubectl ichor plan").arg(verb).arg(name);
                Some(self.run("To see the pods that block the drain:", plan))
            }
            Remedy::StopSender => machines().find_map(|m| self.stop_sender(m)),
            Remedy::BootImage => Some(self.boot_image(name_of(&machine?.metadata))),
            Remedy::CorrectUpgrade => {
                match broken_peer().filter(|peer| !peer.is_control_plane() && machine.is_none()) {
                    Some(peer) => Some(self.skip(operation, name_of(&peer.metadata))),
                    None => Some(
                        self.cancel_operation(
                            "The operation continues when the cause is fixed. To cancel it",
                            name_of(&operation.metadata),
                        )
                        .or(can_skip.then(|| self.leave_out(operation, name))),
                    ),
                }
            }
            Remedy::CheckAgent => Some(self.doctor("To check the agent and its TalosCluster:")),
            // The caller handles gates, downtime and resumes. No operation reports the other three.
            Remedy::FixGate
            | Remedy::AllowDowntime
            | Remedy::Resume
            | Remedy::CorrectPatch
            | Remedy::FixBackup
            | Remedy::DecideRemoval => None,
        }
    }

    /// Advice to resume a paused operation, after `fix`.
    pub(super) fn resume(&self, operation: &TalosOperation, fix: Option<Advice>) -> Advice {
        let name = name_of(&operation.metadata);
        let resume = |text| self.run(text, ichor("resume", name));
        let cancel = self.cancel_operation(&format!("To cancel the {}", action(operation)), name);
        match fix {
            Some(mut skip) if skip.risky => resume("If you have fixed the machine, resume:")
                .after(std::mem::take(&mut skip.steps))
                .or([cancel, skip]),
            Some(fix) => resume("When the cause is fixed, resume:").after([fix]),
            None => {
                let failed = paused_entry(operation).filter(|_| operation.is_rollout());
                resume("Fix the cause, then resume:")
                    .or([cancel])
                    .or(failed.map(|entry| self.leave_out(operation, &entry.name)))
            }
        }
    }

    /// Advice to delete the pod whose call to `machine` is overdue, and blocks all other work.
    pub(super) fn stop_sender(&self, machine: &TalosMachine) -> Option<Advice> {
        let intent = machine
            .intent()
            .filter(|intent| self.group.age(Some(&intent.deadline)) > Duration::from_mins(5))?;
        let sender = intent.sender.as_ref()?;
        let text = format!(
            "Pod {} may still send its request to {}. Make sure that its machine is off or that the pod is not running, then delete it:",
            sender.pod,
            name_of(&machine.metadata)
        );
        let delete = Command::new("kubectl delete")
            .object("pod", &sender.pod)
            .words("--force");
        let there = self.reader.given.named(&sender.namespace);
        Some(Advice::run(text, delete, &there))
    }

    /// Advice for a machine that has installed an image, and has not booted it.
    pub(super) fn boot_image(&self, machine: &str) -> Advice {
        let reboot = ichor("reboot", machine).words("--allow-downtime");
        let hold = self.group.cluster.and_then(|c| c.upgrade_hold());
        if hold.is_some_and(|hold| hold.reason == Cause::RolledBack) {
            let is_complete = |m: &&TalosMachine| {
                m.pending_installation().is_some_and(|own| {
                    own.state == ichor_api::installation::InstallationState::Installed
                })
            };
            let discard = self.group.machine(machine).filter(is_complete).map(|m| {
let text = format!("To discard the image, drain the Node of {machine}. Then reboot into the old one:");
Advice::direct(text, super::talosctl(&m.spec.address, "rollback")) });
            let text =
                "To boot the image that was rolled back elsewhere, and risk the same damage:";
            return self.run(text, reboot).risky().after(discard);
        }
        let resume = hold.map(|_| {
            self.run(
                "Resume the upgrade, which verifies the boot:",
                ichor("resume", &format!("tcl/{}", self.group.name)),
            )
        });
        let text = "To boot the installed image outside an upgrade:";
        self.run(text, reboot).after(resume)
    }

    /// `text` ends with the purpose, such as "To cancel it".
    pub(super) fn cancel_operation(&self, text: &str, name: &str) -> Advice {
        self.run(format!("{text}:"), ichor("cancel", name))
    }
}
