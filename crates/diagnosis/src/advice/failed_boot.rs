//! Names the patches that may keep a machine from recovering after a boot.

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::TalosMachine;
use ichor_api::conditions::{MachineReadyReason, READY};
use ichor_api::reason::Reason;
use ichor_machine_config::boot::{is_reverting, is_verifying};
use ichor_machine_config::{on_record, repair};
use ichor_text::abridged;
use ichor_text::shell::Command;

use super::{Advice, Advisor, revert_patch};
use crate::objects::name_of;
use crate::{Finding, Subject};

/// The most patches for which the advice prints a command each.
const MAX_CHOICES: usize = 3;

impl Advisor<'_> {
    /// Adds the patches to `advice`, before any offer to remove the machine.
    pub(super) fn with_failed_boot(&self, matter: &Finding<'_>, mut advice: Advice) -> Advice {
        let is_etcd = matter.wait.reason == Reason::EtcdUnhealthy;
        let concerns = |machine: &&&TalosMachine| match matter.subject {
            Subject::Machine(_)
            | Subject::ControlPlane(_)
            | Subject::Operation(_)
            | Subject::Damaged(_)
                if name_of(&machine.metadata) == matter.name =>
            {
                true
            }
            Subject::Cluster | Subject::Operation(_) => is_etcd && machine.is_control_plane(),
            _ => false,
        };
        let mut machines = self.group.machines.iter().filter(concerns);
        if let Some((machine, steps)) =
            machines.find_map(|m| Some((m, self.patches_since_boot(m, matter)?)))
        {
            // An upgrade is the newer change, so its undo stays first.
            let first = advice.steps.iter().position(|step| step.command.is_some());
            let at = first
                .filter(|_| is_upgraded(machine))
                .map_or(0, |first| first + 1);
            advice.steps.splice(at..at, steps);
        }
        advice
    }

    fn patches_since_boot(
        &self,
        machine: &TalosMachine,
        matter: &Finding<'_>,
    ) -> Option<Vec<Advice>> {
        let (first, record) = (machine.since_healthy_boot().first()?, machine.recovery());
        // The agent reverts a boot-time change by itself.
        if machine.is_being_deleted()
            || is_reverting(machine)
            || on_record(machine).iter().any(is_verifying)
        {
            return None;
        }
        let has_booted = machine.installer_facts()?.boot_id != first.boot_id
            || record.is_some_and(|record| record.boot_id.is_some());
        let is_stuck = repair::is_stuck(machine, |at| self.group.age(Some(at)), repair::WATCH);
        let is_unreachable = machine.ready_reason() == Some(MachineReadyReason::NodeUnreachable);
        // Without an upgrade, the advice for a loss already names the patches.
        let has_loss =
            is_upgraded(machine) && machine.is(READY) && machine.blocking_loss().is_some();
        let is_overdue = (is_unreachable || has_loss) && matter.needs_action(self.group);

        let mut patches = BTreeMap::<&str, BTreeSet<&str>>::new();
        for (title, patch) in machine.since_healthy_boot().iter().flat_map(|c| &c.entries) {
            patches.entry(patch).or_default().insert(title);
        }
        if patches.is_empty() || !has_booted || !(is_stuck || is_overdue) {
            return None;
        }
        let describe = |(patch, titles): (&&str, &BTreeSet<&str>)| {
            let titles = abridged(&titles.iter().copied().collect::<Vec<_>>(), 2);
            match *patch {
                "" => format!("the removal of {titles}"),
                patch => format!("TalosConfigPatch {patch} ({titles})"),
            }
        };
        let fix = if is_unreachable {
            "restore the setting from the machine's console, and correct the patch"
        } else {
            "correct or undo it. The machine receives that fix although it is unhealthy"
        };
        let text = format!(
            "{} has not recovered from a boot. Since its last healthy boot, it has received {}. If such a change is the cause, {fix}.",
            name_of(&machine.metadata),
            abridged(&patches.iter().map(describe).collect::<Vec<_>>(), 10)
        );
        let names = patches.keys().filter(|_| is_stuck && !is_upgraded(machine));
        let suspects: Vec<_> = names.filter_map(|name| self.group.patch(name)).collect();
        let revert = |patch, text: &str| revert_patch(patch, text, true, &self.here);
        Some(match suspects[..] {
            [only] if patches.len() == 1 => vec![revert(only, &text)],
            _ if suspects.len() > MAX_CHOICES => {
                let text = format!("{text} To see the order of the changes:");
                vec![self.run(text, Command::new("kubectl ichor history"))]
            }
            _ => {
                let choices = suspects.into_iter().map(|patch| {
                    let name = name_of(&patch.metadata);
                    revert(patch, &format!("One possible cause is {name}."))
                });
                [Advice::note(text)].into_iter().chain(choices).collect()
            }
        })
    }
}

fn is_upgraded(machine: &TalosMachine) -> bool {
    machine
        .recovery()
        .is_some_and(|record| record.talos_target.is_some())
}
