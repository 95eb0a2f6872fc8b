//! Advice to undo a Talos release.

use ichor_api::TalosMachine;
use ichor_text::abridged;
use ichor_text::shell::Command;
use ichor_upgrade::revert;

use super::{Advice, Advisor};
use crate::objects::name_of;

impl Advisor<'_> {
    /// The command that restores every upgraded machine and the spec, if it is possible and covers `names`.
    pub(super) fn revert_release(&self, condition: &str, names: &[&str]) -> Option<Advice> {
        let plan = revert::plan(self.group.cluster?, self.group.machines.iter().copied()).ok()?;
        let all: Vec<_> = plan.machines.iter().map(|m| name_of(&m.metadata)).collect();
        let spec = if plan.targets.is_empty() {
            ""
        } else {
            " and the spec"
        };
        let text = format!(
            "{condition} return {}{spec} to Talos {}, which requires the RBAC verb override:",
            abridged(&all, 5),
            plan.version
        );
        let command = Command::new("kubectl ichor rollback --revert").flag("--of", self.group.name);
        (!all.is_empty() && names.iter().all(|name| all.contains(name)))
            .then(|| self.run(text, command))
    }

    pub(super) fn is_rolling_back(&self, machine: &str) -> bool {
        let mut rollbacks = self
            .group
            .operations
            .iter()
            .filter(|o| o.spec.rollback.is_some() && !o.phase().is_over());
        rollbacks.any(|o| o.entry(machine).is_some_and(|entry| !entry.phase.is_over()))
    }

    /// Advice to undo the whole upgrade or, if that is impossible, to roll back the machines `names`.
    pub(super) fn roll_back(&self, names: &[&str]) -> Advice {
        const CONDITION: &str = "If the new Talos image is the cause,";
        if names.iter().all(|name| self.is_rolling_back(name)) {
            return Advice::note(format!(
                "The rollback of {} has been requested.",
                abridged(names, 5)
            ));
        }
        self.revert_release(CONDITION, names).unwrap_or_else(|| {
            let text = format!(
                "{CONDITION} roll {} back, which requires the RBAC verb override:",
                abridged(names, 5)
            );
            self.run(text, Command::new("kubectl ichor rollback").args(names))
        })
    }
}

/// Whether the machine has booted an upgrade that a rollback can undo.
pub(super) fn has_image(machine: &TalosMachine) -> bool {
    machine
        .installation()
        .is_some_and(|last| !last.rollback && last.rollback_image().is_some())
}
