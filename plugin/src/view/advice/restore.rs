//! Advice for work that is held after an etcd restore.

use ichor_api::common::find_condition;
use ichor_api::conditions::{RESTORED, RestoredReason};
use ichor_api::restore::{HeldWork, HeldWorkKind};
use ichor_text::shell::Command;
use serde_json::json;

use super::{Advice, Advisor, ichor};
use crate::resources::name_of;

impl Advisor<'_> {
    pub(super) fn restored(&self) -> Advice {
        let mut steps: Vec<_> = self
            .group
            .held()
            .iter()
            .map(|work| self.cancel_held(work))
            .collect();
        // One step covers the configuration of all machines.
        steps.dedup();
        let status = self.group.cluster.and_then(|c| c.status.as_ref());
        let condition = status.and_then(|s| find_condition(&s.conditions, RESTORED));
        let context = match condition.and_then(|c| RestoredReason::parse(&c.reason)) {
            Some(RestoredReason::ControlPlanesUnreachable) => {
                "The held work continues automatically if the agent reaches the control planes and finds that etcd was not restored."
            }
            _ => "An etcd restore can bring back requests that were canceled or completed.",
        };
        let resume = self.run(
            format!(
                "{context} To let all the held work run, which requires the RBAC verb override:"
            ),
            ichor("resume", &format!("tcl/{}", self.group.name)),
        );
        Advice { steps, ..resume }
    }

    pub(super) fn cancel_held(&self, work: &HeldWork) -> Advice {
        let name = &work.name;
        let mut machines = self.group.machines.iter();
        let is_past_return = machines.any(|m| name_of(&m.metadata) == name && m.is_past_return());
        match work.kind {
            HeldWorkKind::Removal if is_past_return || self.group.cluster.is_some_and(ichor_api::TalosCluster::is_torn_down) => self.run(
                format!("The removal of {name} is held, and is too far along to cancel. To see its progress:"),
                ichor("status", name),
            ),
            HeldWorkKind::Removal => self.run(
                format!("The removal of {name} is held, and wipes the machine if you resume it. To cancel it:"),
                ichor("remove", name).words("--cancel"),
            ),
            HeldWorkKind::Operation => self.cancel_operation(
                &format!("TalosOperation {name} is held. To cancel it"),
                name,
            ),
            HeldWorkKind::Upgrade => self.run(
                "An upgrade is held. To cancel it, set the target versions to the running ones. To see its steps:",
                ichor("plan upgrade", name),
            ),
            HeldWorkKind::Join => self.run(
                format!("The join of {name} is held. To cancel it:"),
                Command::new("kubectl patch tm")
                    .arg(name)
                    .merge_patch(&json!({"spec": {"join": null}})),
            ),
            HeldWorkKind::Configuration => self.run(
                "Configuration changes are held. To cancel one, edit or delete its TalosConfigPatch. To list the changes:",
                Command::new("kubectl ichor config diff"),
            ),
        }
    }
}
