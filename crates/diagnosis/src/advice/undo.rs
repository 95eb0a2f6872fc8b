//! Advice to undo an upgrade. It is printed only if the planner of `undo` accepts the change.

use std::cmp::Reverse;

use ichor_api::conditions::CONFIG_APPLIED;
use ichor_api::history::{ChangeRecord, ChangeType, TalosHistoryStatus};
use ichor_api::upgrade::Component::{self, Kubernetes, Talos};
use ichor_api::{TalosMachine, TalosOperation};
use ichor_text::abridged;
use ichor_text::shell::Command;
use ichor_upgrade::Version;
use ichor_upgrade::rollback::{is_unchanged, upgrade_of};
use ichor_upgrade::undo::{Facts, Refusal, Subject, Undo, component, plan};

use super::{Advice, Advisor, ichor, is_from_git};
use crate::objects::{has_not_recovered, name_of};
use crate::suspects::suspected;

const IMAGE_IS_CAUSE: &str = "If the new Talos image is the cause,";

impl Advisor<'_> {
    /// The same history from which `undo` plans.
    fn past(&self) -> &TalosHistoryStatus {
        self.past.get_or_init(|| {
            let mut history = self.group.stored_history();
            crate::history::update(&mut history, self.group, None, self.reader.clock.now);
            history
        })
    }

    pub(super) fn facts(&self) -> Option<Facts<'_>> {
        let machines = self.group.machines.iter().copied();
        Some(Facts::new(self.group.cluster?, machines, self.past()))
    }

    /// The command that undoes `subject`. `condition` starts the sentence, and ends with a comma.
    pub(super) fn undo(&self, condition: &str, subject: Subject<'_>) -> Option<Advice> {
        let name = match subject {
            Subject::Change(change) => change.name.clone(),
            Subject::Spec => format!("tcl/{}", self.group.name),
        };
        let text = match plan(&self.facts()?, subject) {
            Ok(undo) => match effect(&undo, subject) {
                Some(effect) => {
                    format!("{condition} {effect}, which requires the RBAC verb override:")
                }
                None if matches!(subject, Subject::Spec) => return None,
                None if is_from_git(self.group.cluster?) => {
                    format!(
                        "{condition} set the spec back in Git. To find or open the pull request:"
                    )
                }
                None => format!("{condition} set the spec back:"),
            },
            Err(Refusal::Unrecorded) => {
                format!("{condition} undo the upgrade, which requires the RBAC verb override:")
            }
            Err(Refusal::EtcdStorage(..)) if condition != IMAGE_IS_CAUSE => {
                format!("{condition} downgrade etcd and undo the upgrade. To see the steps:")
            }
            Err(_) => return None,
        };
        Some(self.run(text, ichor("undo", &name)))
    }

    pub(super) fn is_rolling_back(&self, machine: &str) -> bool {
        self.group.operations.iter().any(|o| {
            o.spec.rollback.is_some()
                && !o.phase().is_over()
                && o.entry(machine).is_some_and(|entry| !entry.phase.is_over())
        })
    }

    /// Advice to undo the upgrade of `machine` or, if that is impossible, to roll back the machines `names`.
    pub(super) fn roll_back(&self, machine: &TalosMachine, names: &[&str]) -> Advice {
        let listed = abridged(names, 5);
        if names.iter().all(|name| self.is_rolling_back(name)) {
            return Advice::note(format!("The rollback of {listed} has been requested."));
        }
        let change = self.facts().and_then(|facts| facts.upgrade_of(machine));
        let undo = change.and_then(|change| self.undo(IMAGE_IS_CAUSE, Subject::Change(change)));
        undo.unwrap_or_else(|| {
            let text = format!(
                "{IMAGE_IS_CAUSE} roll {listed} back, which requires the RBAC verb override:"
            );
            self.run(text, Command::new("kubectl ichor rollback").args(names))
        })
    }

    /// Advice to undo the upgrade to Kubernetes `version`.
    fn undo_kubernetes(&self, version: &str) -> Advice {
        let mut undos = self.group.rollouts().filter(|o| o.undoes().is_some());
        if let Some(earlier) = undos.find_map(TalosOperation::kubernetes_target) {
            return Advice::note(format!(
                "The return to Kubernetes {earlier} has been requested."
            ));
        }
        let condition = format!("If Kubernetes {version} is the cause,");
        let change = self.last_upgrade(Kubernetes, Some(version));
        let undo = change.and_then(|change| self.undo(&condition, Subject::Change(change)));
        undo.unwrap_or_else(|| {
            Advice::note(format!(
                "{condition} upgrade to a patch release that fixes it. The loss does not block that upgrade."
            ))
        })
    }

    /// The last upgrade of `of`, to `version` if that is given.
    pub(super) fn last_upgrade(
        &self,
        of: Component,
        version: Option<&str>,
    ) -> Option<&ChangeRecord> {
        let parse = |text: Option<&str>| text?.parse::<Version>().ok();
        self.past().changes.iter().rfind(|own| {
            component(own) == Some(of)
                && (version.is_none() || parse(own.to.as_deref()) == parse(version))
        })
    }

    /// Advice to undo the upgrade `operation`, if it has changed the machine `name` and can still reach it.
    pub(super) fn undo_operation(&self, operation: &TalosOperation, name: &str) -> Option<Advice> {
        if operation.spec.upgrade.is_none() || operation.undoes().is_some() {
            return None;
        }
        if let Some(version) = operation.kubernetes_target() {
            operation.entry(name)?.started_at.as_ref()?;
            return Some(self.undo_kubernetes(version)).filter(|undo| undo.command.is_some());
        }
        let machine = self
            .group
            .machine(name)
            .filter(|m| has_image(m) && !is_unchanged(m) && !super::is_unreachable(m))?;
        (Some(&upgrade_of(machine)?.operation_uid) == operation.metadata.uid.as_ref())
            .then(|| self.roll_back(machine, &[name]))
    }

    /// The undo of each change that may have damaged `machine`, newest first. `image` undoes its Talos upgrade.
    pub(super) fn undo_suspects(
        &self,
        machine: &TalosMachine,
        image: Option<Advice>,
    ) -> Vec<Advice> {
        let version = suspected(machine).and_then(|record| record.kubernetes_target);
        let version = version.as_deref();
        let upgrades = [
            self.facts().and_then(|facts| facts.upgrade_of(machine)),
            self.last_upgrade(Kubernetes, version),
        ];
        let [talos, kubernetes] = upgrades.map(|change| Some(&change?.started_at));
        let patched = machine
            .condition(CONFIG_APPLIED)
            .map(|own| &own.last_transition_time);
        let downgrade = version.map(|version| self.undo_kubernetes(version));
        let mut all = [
            (patched, self.revert(machine)),
            (kubernetes, downgrade),
            (talos, image),
        ];
        all.sort_by_key(|(at, _)| Reverse(*at));
        all.into_iter().filter_map(|(_, advice)| advice).collect()
    }

    /// Like [`Self::undo_suspects`], for a machine that is unhealthy.
    pub(super) fn undo_last_changes(&self, machine: &TalosMachine) -> impl Iterator<Item = Advice> {
        let name = name_of(&machine.metadata);
        let is_upgraded = suspected(machine).is_some_and(|record| record.talos_target.is_some());
        let lost = (is_upgraded && has_image(machine)).then(|| self.roll_back(machine, &[name]));
        // A dead etcd member is no loss, but its upgrade never ends.
        let mut stuck = self
            .group
            .operations
            .iter()
            .filter(|o| has_not_recovered(o, name));
        let image = lost.or_else(|| stuck.find_map(|o| self.undo_operation(o, name)));
        let all = self.undo_suspects(machine, image);
        all.into_iter().filter(|undo| undo.command.is_some())
    }

    /// The upgrade from which the last rollback or undo returned.
    pub(super) fn returned_from(&self) -> Option<&ChangeRecord> {
        let changes = &self.past().changes;
        let at = changes
            .iter()
            .rposition(|own| own.type_ == ChangeType::Rollback || own.undoes.is_some())?;
        let (last, mut earlier) = (&changes[at], changes[..at].iter());
        let of = if last.type_ == ChangeType::Rollback {
            Talos
        } else {
            Kubernetes
        };
        let named = earlier
            .clone()
            .rfind(|own| Some(&own.name) == last.undoes.as_ref());
        named.or(earlier.rfind(|own| component(own) == Some(of)))
    }
}

/// What the machines return to, such as "return cp-1 to Talos v1.14.1".
fn effect(undo: &Undo, subject: Subject<'_>) -> Option<String> {
    let talos = undo.talos.as_ref().map(|talos| {
        let names: Vec<_> = talos.machines.iter().map(|m| m.name.as_str()).collect();
        let (names, version) = (abridged(&names, 5), talos.version.to_string());
        match subject {
            Subject::Change(change)
                if component(change) == Some(Talos) && change.to.as_ref() == Some(&version) =>
            {
                format!("{names} to the previous image")
            }
            _ => format!("{names} to Talos {version}"),
        }
    });
    let kubernetes = undo.kubernetes.as_ref();
    let kubernetes = kubernetes.map(|own| format!("the cluster to Kubernetes {}", own.version));
    let parts: Vec<_> = talos.into_iter().chain(kubernetes).collect();
    (!parts.is_empty()).then(|| format!("return {}", parts.join(", and ")))
}

/// Whether the machine has booted an upgrade that a rollback can undo.
pub(super) fn has_image(machine: &TalosMachine) -> bool {
    upgrade_of(machine).is_some_and(|last| last.rollback_image().is_some())
}
