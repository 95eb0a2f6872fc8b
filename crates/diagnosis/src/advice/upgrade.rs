//! Advice for an upgrade that is blocked or held.

use ichor_api::conditions::UpgradeReason as Reason;

use super::{AUTOMATIC, Advice, Advisor, ichor};

impl Advisor<'_> {
    pub(super) fn upgrade(&self, reason: Reason) -> Advice {
        let text =
            match reason {
                _ if !reason.needs_action() => return Advice::note(AUTOMATIC),
                Reason::UnknownVersion
                    if self
                        .group
                        .cluster
                        .is_some_and(|c| c.upgrade_hold().is_some()) =>
                {
                    "To start the upgrade:"
                }
                Reason::MachineSkipped => {
                    "Remove the skipped machines, or repair them and then upgrade them:"
                }
                Reason::UpgradeCanceled | Reason::RolledBack | Reason::ExplicitUpgrade => {
                    "Change the target version, or upgrade to the same target again:"
                }
                _ => return self.run(
                    "The upgrade starts when the cause is fixed. To see the plan and all blockers:",
                    ichor("plan upgrade", self.group.name),
                ),
            };
        self.run(text, ichor("resume", &format!("tcl/{}", self.group.name)))
    }
}
