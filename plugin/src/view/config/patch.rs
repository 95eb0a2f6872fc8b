//! Renders the rollout of one TalosConfigPatch for `status` and `why`.

use ichor_api::conditions::PatchReason;
use ichor_api::config_patch::{PatchState, PatchedMachine};
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_diagnosis::advice::{Advice, for_patch};
use ichor_diagnosis::findings::patch::{needs_action, readiness};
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
        Self {
            namespace: namespace_of(&patch.metadata),
            cluster: &patch.spec.cluster_ref.name,
            kind: "TalosConfigPatch",
            name,
            reason,
            message,
            needs_attention: needs_action(patch, all),
            machines,
            advice: for_patch(patch, all, here),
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
