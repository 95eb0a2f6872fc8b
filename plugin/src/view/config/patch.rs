//! Renders the rollout of one TalosConfigPatch for `status` and `why`.

use ichor_api::config_patch::{PatchState, PatchedMachine};
use ichor_api::reason::Reason;
use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_diagnosis::advice::{self, Advice, for_patch};
use ichor_diagnosis::findings::patch::{machines, readiness};
use ichor_diagnosis::{Group, State, Subject};
use serde::Serialize;

use crate::client::resources::{name_of, namespace_of};
use crate::ui::format::{Format, add_paragraph, escaped};
use crate::ui::table::Table;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report<'a> {
    namespace: &'a str,
    cluster: &'a str,
    kind: &'static str,
    name: &'a str,
    reason: Reason,
    message: String,
    pub needs_attention: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<State>,
    machines: &'a [PatchedMachine],
    #[serde(skip_serializing_if = "Option::is_none")]
    advice: Option<Advice>,
}

impl<'a> Report<'a> {
    /// `all` are the cluster's machines.
    pub fn new(
        patch: &'a TalosConfigPatch,
        all: &[TalosMachine],
        group: &Group<'_>,
        format: &Format,
    ) -> Self {
        let ready = readiness(patch).map(|ready| (ready.reason, ready.message.as_str()));
        let (reason, message) = ready.unwrap_or((
            Reason::Pending,
            "the agent has not processed this version of the patch",
        ));
        let (namespace, change) = (
            namespace_of(&patch.metadata),
            group.change_of(patch, format.clock.now),
        );
        let state = change.as_ref().map(|change| change.state);
        let mut report = Self {
            namespace,
            cluster: &patch.spec.cluster_ref.name,
            kind: "TalosConfigPatch",
            name: name_of(&patch.metadata),
            reason,
            message: message.to_owned(),
            needs_attention: !matches!(reason, Reason::Applied | Reason::Pending)
                || state == Some(State::NeedsAction),
            state,
            machines: machines(patch),
            advice: for_patch(patch, all, &format.given.at(namespace)),
        };
        let finding = change.and_then(|change| change.finding);
        if let Some(loss) = finding.filter(|finding| matches!(finding.subject, Subject::Damaged(_)))
        {
            report.advice = Some(advice::of(&loss, group, format));
            (report.reason, report.message) = (loss.wait.reason, loss.wait.message);
        }
        report
    }

    /// Lists the machines that have the patch only if `all` is set.
    pub fn lines(&self, all: bool, format: &Format) -> Vec<String> {
        let mut lines = vec![
            format!("TalosConfigPatch {}: {}", self.name, self.reason),
            self.message.clone(),
        ];
        let mut table = Table::new(["MACHINE", "STATE", "REASON", "SINCE", "MESSAGE"]);
        let is_shown = |machine: &&PatchedMachine| all || machine.state != PatchState::Applied;
        for machine in self.machines.iter().filter(is_shown) {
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
            add_paragraph(&mut lines, table.folded(format.width));
        }
        if let Some(advice) = self.advice.clone() {
            add_paragraph(&mut lines, advice.lines());
        }
        escaped(lines)
    }
}
