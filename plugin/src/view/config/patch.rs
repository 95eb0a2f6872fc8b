//! Renders the rollout of one TalosConfigPatch for `status` and `why`.

use ichor_api::conditions::{ConfigurationReason, PatchReason};
use ichor_api::config_patch::{PatchState, PatchedMachine};
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_diagnosis::advice::{Advice, correct_patch};
use ichor_diagnosis::findings::patch::readiness;
use ichor_machine_config::boot::reboot_command;
use ichor_text::shell::Command;
use serde::Serialize;

use crate::format::{Format, escaped};
use crate::resources::{name_of, namespace_of};
use crate::table::Table;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report<'a> {
    namespace: &'a str,
    cluster: &'a str,
    kind: &'static str,
    name: &'a str,
    reason: &'a str,
    message: &'a str,
    pub needs_attention: bool,
    machines: &'a [PatchedMachine],
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<Advice>,
}

impl<'a> Report<'a> {
    /// `all` are the cluster's machines, and `here` holds the flags for suggested commands.
    pub fn new(patch: &'a TalosConfigPatch, all: &[TalosMachine], here: &str) -> Self {
        let current = patch.status.as_ref().and_then(|status| {
            let ready = readiness(patch)?;
            Some((
                ready.reason.as_str(),
                ready.message.as_str(),
                status.machines.as_slice(),
            ))
        });
        let (reason, message, machines) = current.unwrap_or((
            PatchReason::Pending.as_str(),
            "the agent has not processed this version of the patch",
            &[],
        ));
        let name = name_of(&patch.metadata);
        let parsed = PatchReason::parse(reason);
        let edit = Command::new("kubectl ichor update-patch").arg(name);
        let advice = match parsed {
            Some(PatchReason::Applied) => None,
            _ if current.is_none() => Some((
                "If this persists, check the agent:",
                Command::new("kubectl ichor doctor"),
            )),
            Some(PatchReason::RebootPending) => Some((
                "To reboot the machines that require it:",
                reboot_command(&Vec::from_iter(all), |machine| {
                    let mut pending = machines.iter().filter(|m| m.state != PatchState::Applied);
                    pending.any(|m| m.name == name_of(&machine.metadata))
                }),
            )),
            Some(PatchReason::Conflict) => Some((
                "Remove the setting from the patch, or overwrite the change made outside Ichor. To compare the values:",
                Command::new("kubectl ichor config diff"),
            )),
            Some(PatchReason::NotActedOn) => Some((
                "To activate the patch, change it. Adding a comment is enough:",
                edit,
            )),
            Some(PatchReason::Unusable | PatchReason::Refused) => Some(correct_patch(patch)),
            _ => Some((
                "To check whether other work blocks the rollout:",
                Command::new("kubectl ichor why"),
            )),
        };
        Self {
            namespace: namespace_of(&patch.metadata),
            cluster: &patch.spec.cluster_ref.name,
            kind: "TalosConfigPatch",
            name,
            reason,
            message,
            needs_attention: !matches!(parsed, Some(PatchReason::Applied | PatchReason::Pending))
                || machines.iter().any(|machine| {
                    machine.state == PatchState::Refused
                        || machine.reason == ConfigurationReason::NotWell.as_str()
                }),
            machines,
            advice: advice.map(|(text, command)| Advice::run(text, command, here)),
        }
    }

    /// Lists the machines that have the patch only if `all` is set.
    pub fn lines(&self, all: bool, format: &Format) -> Vec<String> {
        let mut lines = vec![
            format!("TalosConfigPatch {}: {}", self.name, self.reason),
            self.message.to_owned(),
        ];
        let mut table = Table::new(["MACHINE", "STATE", "REASON", "SINCE", "MESSAGE"]);
        for machine in self
            .machines
            .iter()
            .filter(|machine| all || machine.state != PatchState::Applied)
        {
            let since = format.clock.age(machine.since.as_ref());
            table.row([
                machine.name.clone(),
                format!("{:?}", machine.state),
                machine.reason.clone(),
                since,
                machine.message.clone(),
            ]);
        }
        if !table.is_empty() {
            lines.push(String::new());
            lines.extend(table.folded(format.width));
        }
        if let Some(advice) = self.advice.clone() {
            lines.push(String::new());
            lines.extend(advice.lines());
        }
        escaped(lines)
    }
}
