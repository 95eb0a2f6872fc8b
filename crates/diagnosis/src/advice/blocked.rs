//! Advice for a removal in progress, and for each reason that can block one.

use ichor_api::conditions::{BlockedReason as Reason, REMOVAL};
use ichor_api::{MachineRole, TalosMachine, names};
use ichor_text::shell::Command;
use serde_json::json;

use super::{Advice, Advisor, annotate, ichor, pending, talosctl};
use crate::objects::name_of;
use crate::reachability::{self, is_cut_off};

impl Advisor<'_> {
    /// The next step for a removal in progress.
    pub fn removal(&self, machine: &TalosMachine) -> Advice {
        let name = name_of(&machine.metadata);
        if machine.kept_by_others().is_some() {
            let patch = json!({"metadata": {"finalizers": null}});
            return self.run(
                "If the controller that added the finalizer no longer runs, remove the finalizer:",
                Command::new("kubectl patch tm")
                    .arg(name)
                    .merge_patch(&patch),
            );
        }
        let Some(condition) = machine.condition(REMOVAL) else {
            return self.doctor("If the removal does not start within a minute, check the agent:");
        };
        match Reason::of(condition.reason) {
            Some(reason) => self.blocked(reason, machine),
            None if machine.is_past_return() => {
                Advice::note("The removal continues automatically and can no longer be canceled.")
            }
            None => self.run(
                "The removal continues automatically. To cancel it:",
                ichor("cancel", name),
            ),
        }
    }

    /// The next step if `reason` blocks, or would block, an operation on `machine`.
    pub fn blocked(&self, reason: Reason, machine: &TalosMachine) -> Advice {
        let name = name_of(&machine.metadata);
        let resume = ichor("remove", name).words("--queue");
        let cancel = ichor("cancel", name);
        let edit = Command::new("kubectl edit tm").arg(name);
        if machine.is_control_plane() && self.lacks_quorum() {
            return self.etcd(Reason::QuorumLost, None);
        }
        if matches!(reason, Reason::BelowDeclaredCount | Reason::NodeUnreachable)
            && let Some(countdown) = self.dead_countdown(machine)
        {
            return countdown;
        }
        match reason {
            Reason::Restored => self.restored(),
            Reason::IchorUpgraded => self.migrated(),
            Reason::ObserveMode => self.manage(),
            Reason::MultipleEtcdClusters => self.multiple_clusters(),
            Reason::ClusterLockHeld => {
                Advice::note("The agent continues when the other operation releases the cluster lock.")
            }
            Reason::Yielded => {
                Advice::note("The agent continues after the more urgent work finishes.")
            }
            Reason::LearnerPresent => {
                Advice::note("The agent continues when the new etcd member becomes a voter.")
            }
            Reason::OtherMayLeave => {
                Advice::note("Wait until the other control plane is running, and uncordon its Node unless it is under maintenance.")
            }
            Reason::Rejoining => Advice::note(format!(
                "No action is needed. After {name} rejoins etcd, the agent removes its member again."
            )),
            Reason::LeaveFailed => Advice::direct(
                "The agent retries every 30 seconds. To see why etcd refuses:",
                talosctl(&machine.spec.address, "logs etcd"),
            ),
            Reason::ResetFailed => Advice::direct(
                "The agent retries every 30 seconds. To see why Talos refuses:",
                talosctl(&machine.spec.address, "logs machined"),
            ),
            Reason::ReadsTooSlow => Advice::note("The agent retries every 30 seconds."),
            Reason::OutcomeUnknown if let Some(advice) = self.stop_sender(machine) => advice,
            Reason::OutcomeUnknown => {
                Advice::note("No action is needed. Within a few minutes, the agent finds out whether Talos acted on its last request.")
            }
            Reason::ClusterTransitioning
            | Reason::LastControlPlane
            | Reason::QuorumWouldBreak
            | Reason::BelowDeclaredCount => self
                .claimed_twice()
                .unwrap_or_else(|| self.another(MachineRole::ControlPlane, machine)),
            Reason::LastWorker if pending(MachineRole::Worker, self.group).is_some() => {
                self.another(MachineRole::Worker, machine)
            }
            Reason::LastWorker => self.run(
                "Add or uncordon another worker. Or allow Ichor to take down the last worker, which requires the RBAC verb override:",
                annotate(machine, names::ALLOW_LAST_WORKER),
            ),
            Reason::EtcdUnhealthy | Reason::EtcdUnreachable | Reason::QuorumLost => {
                self.etcd(reason, Some(name))
            }
            Reason::CannotRejoin => self.run(
                "The removal continues when the join configuration is fixed. To cancel it instead:",
                cancel,
            ),
            Reason::UnknownMember => self.unknown_member(),
            Reason::LocalData => self.run(
                "Repair the storage or add a Node to it, or replicate or back up the data. To remove the machine anyway, or if you have verified the other copies yourself, confirm the data loss at the prompt:",
                ichor("remove", name),
            ),
            Reason::DrainFailed => self.run(
                "The agent keeps retrying the drain. To see how to unblock it:",
                ichor("why", name),
            ),
            Reason::IdentityMismatch => self.run(
                format!("Check that spec.address and spec.nodeName belong to {name}:"),
                edit,
            ),
            Reason::DuplicateMachine | Reason::RoleMismatch => self.run(
                "Cancel the removal. This deletes the TalosMachine and leaves the machine unchanged:",
                cancel,
            ),
            Reason::NodeUnknown => {
                self.run("Cancel the removal, then correct spec.nodeName:", cancel)
            }
            Reason::Reinstalled => self.run(
                "Cancel the removal. You can start a new one after the agent has identified the reinstalled machine:",
                cancel,
            ),
            Reason::NoHardwareUUID => self.no_hardware_uuid(machine),
            Reason::CredentialsInvalid => self.credentials(),
            Reason::NodeUnreachable if is_cut_off(machine) && !machine.is_being_deleted() => {
                reachability::advice(machine, self.group, &self.here)
            }
            Reason::NodeUnreachable if machine.is_being_deleted() => Advice::note(format!(
                "Restore access to the Talos API of {name}, or power the machine off. After five minutes off, the machine counts as dead, and you can finish the removal without a wipe."
            ))
            .or((!machine.is_past_return()).then(|| self.run("To cancel the removal:", cancel))),
            Reason::NodeUnreachable => Advice::note(format!(
                "Power {name} on, or restore access to its Talos API. Ichor cannot reboot or shut down an unreachable machine."
            )),
            Reason::NoPartitions => self.run(
                format!("Power {name} off, and allow the removal to finish without a wipe, which takes about five minutes:"),
                annotate(machine, names::SKIP_RESET),
            ),
            Reason::Rejoined => self.run(
                format!("Wipe {name} manually. Or keep it in the cluster as a new machine:"),
                annotate(machine, names::ACCEPT_REJOIN),
            ),
            Reason::AwaitingWipe if machine.intent().is_some_and(|intent| !intent.reboot) => Advice::note(format!(
                "The reset powers {name} off. Power it on to confirm the wipe or to reuse the machine."
            )),
            Reason::AwaitingWipe => self.run(
                format!("If {name} is off, power it on. If its console shows a new address, update spec.address:"),
                edit,
            )
            .or([self
                .run(
                    "To finish the removal without confirming the wipe:",
                    annotate(machine, names::SKIP_RESET),
                )
                .risky()]),
            Reason::SkipResetNeeded if machine.is_control_plane() => self.run(
                format!("Power {name} on so that the agent can wipe it, unless etcd was restored while it was off: its old data could undo the restore. Or finish the removal and leave the data and keys on its disk:"),
                annotate(machine, names::SKIP_RESET),
            ),
            Reason::SkipResetNeeded => self.run(
                format!("Power {name} on so that the agent can wipe it. Or finish the removal and leave the data and keys on its disk:"),
                annotate(machine, names::SKIP_RESET),
            ),
            Reason::Held if machine.is_being_deleted() => {
                self.run("To resume the removal:", resume).or([self.run("To cancel it:", cancel)])
            }
            Reason::Held => {
                self.doctor("If the agent does not adopt the machine within a minute, check the agent:")
            }
            Reason::ClusterMissing => self.orphan(machine),
            Reason::ClusterReplaced => self.adopt(machine),
        }
    }

    fn dead_countdown(&self, machine: &TalosMachine) -> Option<Advice> {
        let removal = machine.removal()?;
        let when = self.reader.clock.until(removal.dead_at.as_ref()?);
        let name = name_of(&machine.metadata);
        Some(Advice::note(format!(
            "{name} will be treated as permanently failed {when}. The removal then continues automatically."
        )))
    }
}
