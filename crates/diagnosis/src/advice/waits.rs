//! Advice for work that takes too long, or that waits behind other work.

use ichor_api::reason::Reason;

use super::{Advice, Advisor, ichor, talosctl};
use crate::findings::waits::ahead;
use crate::objects::name_of;
use crate::{Finding, Subject};

impl Advisor<'_> {
    pub(super) fn wait(&self, matter: &Finding<'_>) -> Option<Advice> {
        let reason = matter.wait.reason;
        if reason == Reason::NoProgress {
            return Some(self.doctor("Fix the cause that the waiting work reports. If operations wait for each other, delete one of them. To check the agent:"));
        }
        if matter.is_overdue(self.group) {
            return Some(self.overdue(matter, reason));
        }
        let first = ahead(matter, self.group)?;
        let text = format!(
            "This work may wait until {} ({}) is resolved. To see how:",
            first.name, first.wait.reason
        );
        Some(self.run(text, ichor("why", &first.name)))
    }

    fn overdue(&self, matter: &Finding<'_>, reason: Reason) -> Advice {
        let name = &matter.name;
        let machine = self.group.machine(name);
        match (matter.subject, machine) {
            (_, Some(machine)) if matches!(reason, Reason::Sent | Reason::ComingBack) => {
                Advice::direct(
                    format!(
                        "{name} has not finished stopping. Power it off, and on again unless you shut it down. To read its log first:"
                    ),
                    talosctl(&machine.spec.address, "dmesg"),
                )
            }
            (Subject::Operation(operation), _) if reason == Reason::Drain => self.cancel_operation(
                "A pod takes longer than expected to stop. Keep waiting, or cancel the operation, which uncordons the Node and leaves the remaining machines unchanged",
                name_of(&operation.metadata)),
            _ => self.doctor("This step takes longer than expected. To check the agent:"),
        }
    }
}
