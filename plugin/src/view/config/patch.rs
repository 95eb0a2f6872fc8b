//! Renders the rollout of one TalosConfigPatch for `status` and `why`.

use std::time::Duration;

use ichor_api::conditions::PatchReason;
use ichor_api::config_patch::{PatchState, PatchedMachine};
use ichor_api::reason::Reason;
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_diagnosis::advice::{self, Advice, for_patch};
use ichor_diagnosis::findings::patch::{machines, readiness};
use ichor_diagnosis::history::Present;
use ichor_diagnosis::{Group, State, Subject};
use serde::Serialize;

use crate::client::resources::{name_of, namespace_of};
use crate::ui::format::{Format, escaped};
use crate::ui::table::Table;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report<'a> {
    namespace: &'a str,
    cluster: &'a str,
    kind: &'static str,
    name: &'a str,
    reason: Reason,
    message: &'a str,
    pub needs_attention: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<State>,
    machines: &'a [PatchedMachine],
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<Advice>,
}

impl<'a> Report<'a> {
    /// `all` are the cluster's machines, and `here` holds the flags for suggested commands.
    pub fn new(patch: &'a TalosConfigPatch, all: &[TalosMachine], here: &str) -> Self {
        let ready = readiness(patch).map(|ready| (ready.reason, ready.message.as_str()));
        let (reason, message) = ready.unwrap_or((
            Reason::Pending,
            "the agent has not processed this version of the patch",
        ));
        let name = name_of(&patch.metadata);
        // A watch has no history from which to add the state.
        let is_stopped = |target: &PatchedMachine| {
            let machine = all.iter().find(|m| name_of(&m.metadata) == target.name);
            let gate = machine.and_then(TalosMachine::configuration_obstacle);
            let reason = gate.map_or(target.reason, |gate| gate.reason);
            target.state != PatchState::Applied && reason.needs_action(Duration::ZERO)
        };
        Self {
            namespace: namespace_of(&patch.metadata),
            cluster: &patch.spec.cluster_ref.name,
            kind: "TalosConfigPatch",
            name,
            reason,
            message,
            needs_attention: !matches!(
                PatchReason::of(reason),
                Some(PatchReason::Applied | PatchReason::Pending)
            ) || machines(patch).iter().any(is_stopped),
            state: None,
            machines: machines(patch),
            advice: for_patch(patch, all, here),
        }
    }

    /// Adds the state that the patch's machines give it.
    pub fn add_state(&mut self, present: &'a Present<'_>, group: &Group<'_>, format: &Format) {
        self.state = Some(present.state);
        if let Some(finding) = &present.finding {
            self.needs_attention |= finding.needs_action(group);
            if matches!(finding.subject, Subject::Damaged(_)) {
                (self.reason, self.message) = (finding.on.reason, &finding.on.message);
                self.advice = Some(advice::of(finding, group, format));
            }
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
                machine.reason.to_string(),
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
