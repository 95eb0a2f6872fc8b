//! Advice for reboots, shutdowns and resets.

use ichor_api::TalosOperation;
use ichor_api::conditions::{BlockedReason as Reason, RolloutReason};
use ichor_api::operation::OperationPhase;
use ichor_rules::shell::Command;

use super::{Advice, Advisor, ichor};
use crate::resources::name_of;
use crate::view::operation::{action, reset_machine};
use crate::view::rollout;
use crate::view::trouble::Trouble;

impl Advisor<'_> {
    pub(super) fn operation(&self, operation: &TalosOperation, matter: &Trouble<'_>) -> Advice {
        let (name, machine) = (name_of(&operation.metadata), &matter.on.name);
        let action = action(operation);
        if operation.phase() == OperationPhase::Failed {
            let text = if operation.is_automatic() {
                "Fix the cause, then delete the operation so that the agent retries"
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
        if let Some(gate) = RolloutReason::parse(&matter.on.reason) {
            return self.gate(gate, operation);
        }
        let can_skip = operation.is_rollout() && rollout::entry(operation, machine).is_some();
        let reason = Reason::parse(&matter.on.reason);
        let control_planes = self
            .group
            .machines
            .iter()
            .filter(|m| m.is_control_plane() && m.spec.approved);
        let protected = match reason {
            Some(Reason::LastWorker) => Some("last worker"),
            Some(Reason::EtcdUnhealthy) if control_planes.count() == 1 => {
                Some("only control plane")
            }
            _ => None,
        };
        if let Some(protected) = protected.filter(|_| operation.planned_for().is_some()) {
            return Advice::note(format!(
                "To allow an automatic upgrade of the {protected}, set spec.rollout.allowDowntime."
            ));
        }
        if let Some(protected) = protected
            && operation.current().is_some_and(|node| !node.is_override())
        {
            if operation.is_automatic() {
                return self.run(format!("An automatic {action} of the {protected} requires spec.rollout.allowDowntime. To {action} it now:"), ichor("reboot", machine).words("--override"));
            }
            let text = format!(
                "A {action} of the {protected} requires a new request with --override. To cancel this one"
            );
            return self.cancel_operation(&text, name);
        }
        match operation.phase() {
            OperationPhase::Complete => {
                Advice::note(format!("Power {machine} on to return it to service."))
            }
            OperationPhase::Paused => Advice {
                steps: (can_skip && !matter.on.moving)
                    .then(|| self.skip(operation, machine))
                    .into_iter()
                    .chain([self.cancel_operation(
                        &format!("To cancel the {action} if it is no longer needed"),
                        name,
                    )])
                    .collect(),
                ..self.run(
                    format!("To continue the paused {action}, fix the cause, then resume:"),
                    ichor("resume", name),
                )
            },
            _ if can_skip && reason == Some(Reason::NodeUnreachable) => {
                self.skip(operation, machine)
            }
            _ if reason == Some(Reason::DrainFailed) => self.run(
                "The agent keeps retrying the drain. To see how to unblock it:",
                Command::new("kubectl ichor plan")
                    .arg(if operation.is_rollout() {
                        "reboot"
                    } else {
                        &action
                    })
                    .arg(machine),
            ),
            _ if matter.wants_somebody() => self.cancel_operation(
                &format!("The {action} continues when the cause is fixed. To cancel it"),
                name,
            ),
            _ => self.cancel_operation(
                &format!("The {action} continues automatically. To cancel it"),
                name,
            ),
        }
    }

    /// `text` ends with the purpose, such as "To cancel it".
    pub(super) fn cancel_operation(&self, text: &str, name: &str) -> Advice {
        let delete = Command::new("kubectl delete").object("talosoperation", name);
        self.run(format!("{text}:"), delete)
    }
}
