//! Advice for reboots and shutdowns.

use ichor_api::TalosOperation;
use ichor_api::cluster::Reboots;
use ichor_api::conditions::BlockedReason as Reason;
use ichor_api::operation::OperationPhase;
use ichor_rules::shell::Command;
use serde_json::json;

use super::{Advice, Advisor, ichor};
use crate::resources::name_of;
use crate::view::trouble::{Trouble, subcommand};

/// The name prefix of the operations that the agent creates under `reboots: Automatic`.
const AUTOMATIC_PREFIX: &str = "configuration-";

impl Advisor<'_> {
    pub(super) fn operation(&self, operation: &TalosOperation, matter: &Trouble<'_>) -> Advice {
        let (name, machine) = (name_of(&operation.metadata), &matter.on.name);
        let action = subcommand(operation);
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
        if let Some(protected) = protected
            && operation.current().is_some_and(|node| !node.is_override())
        {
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
                steps: vec![self.cancel_operation(
                    &format!("To cancel the {action} if it is no longer needed"),
                    name,
                )],
                ..self.run(
                    format!("To continue the paused {action}, fix the cause, then resume:"),
                    ichor("resume", name),
                )
            },
            _ if reason == Some(Reason::DrainFailed) => self.run(
                "The agent keeps retrying the drain. To see how to unblock it:",
                Command::new("kubectl ichor plan")
                    .words(action)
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
        let is_recreated = name.starts_with(AUTOMATIC_PREFIX)
            && self.group.cluster.is_none_or(|cluster| {
                let configuration = cluster.spec.configuration.as_ref();
                configuration.is_some_and(|c| c.reboots == Reboots::Automatic)
            });
        if !is_recreated {
            return self.run(format!("{text}:"), delete);
        }
        let manual = json!({"spec": {"configuration": {"reboots": "Manual"}}});
        self.run(
            format!("{text}, first set reboots: Manual (in Git, if Git manages the TalosCluster), or the agent starts another reboot:"),
            Command::new("kubectl patch tcl")
                .arg(self.group.name)
                .merge_patch(&manual),
        )
        .and(delete, &self.here)
    }
}
