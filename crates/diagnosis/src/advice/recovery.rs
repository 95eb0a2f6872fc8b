//! Advice for a machine that has not recovered from its last change.

use std::collections::BTreeSet;

use ichor_api::recovery::{LossKind, Recovery};
use ichor_api::{TalosMachine, names};
use ichor_machine_config::{on_record, title};
use ichor_text::shell::Command;
use serde_json::json;

use super::{AUTOMATIC, Advice, Advisor, ichor};
use crate::objects::name_of;

impl Advisor<'_> {
    /// The advice for the machine whose losses block other machines.
    pub(super) fn not_recovered(&self) -> Advice {
        let blocks = |record: &Recovery| {
            !record.skipped
                && record
                    .losses
                    .iter()
                    .any(|loss| loss.kind != LossKind::HealthCheck)
        };
        let mut machines = self.group.machines.iter();
        let damaged = machines.find(|m| m.damage().is_some_and(blocks));
        damaged.map_or_else(|| Advice::note(AUTOMATIC), |machine| self.damaged(machine))
    }

    pub(super) fn damaged(&self, machine: &TalosMachine) -> Advice {
        let (name, Some(record)) = (name_of(&machine.metadata), machine.damage()) else {
            return Advice::note(AUTOMATIC);
        };
        if let Some(renamed) = record
            .losses
            .iter()
            .find(|loss| loss.kind == LossKind::NodeName)
        {
            return self.run(
                format!(
                    "Restore the host name {}, because local volumes are pinned to it. To keep the new name instead, set spec.nodeName in Git or, without Git, run:",
                    record.node_name
                ),
                Command::new("kubectl patch tm").arg(name).merge_patch(&json!({"spec": {"nodeName": renamed.name}})),
            );
        }
        let can_roll_back = record.talos_target.is_some()
            && machine
                .installation()
                .is_some_and(|last| !last.rollback && last.rollback_image().is_some());
        let rollback = can_roll_back.then(|| {
            self.run(
                format!("If the new Talos image is the cause, roll {name} back, which requires the RBAC verb override:"),
                ichor("rollback", name),
            )
        });
        Advice {
            steps: rollback.into_iter().chain(revert(machine)).collect(),
            ..self.run(
                "If you fix the cause, the agent continues. To accept the loss and risk it on the next machine, which requires the RBAC verb override:",
                Command::new("kubectl annotate tm")
                    .arg(name)
                    .arg(format_args!("{}={}", names::ACCEPT_LOSS, record.token()))
                    .words("--overwrite"),
            )
        }
    }
}

/// Advice to revert the patches whose last change has damaged `machine`.
pub(super) fn revert(machine: &TalosMachine) -> Option<Advice> {
    let changed = &machine.damage()?.entries;
    let first = changed.first()?;
    let patches: BTreeSet<_> = on_record(machine)
        .iter()
        .filter(|own| !own.patch.is_empty() && changed.contains(&title(&own.map, &own.key)))
        .map(|own| own.patch.as_str())
        .collect();
    let change = if patches.is_empty() {
        format!("the removal of {first}")
    } else {
        format!(
            "the last change of TalosConfigPatch {}",
            Vec::from_iter(patches).join(" or ")
        )
    };
    Some(Advice::note(format!(
        "If {change} is the cause, revert it. On {}, the revert waits for no window or health check.",
        name_of(&machine.metadata)
    )))
}
