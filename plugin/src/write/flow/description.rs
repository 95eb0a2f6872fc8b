//! Writes the title and body of a pull request. The title is also the commit message.
//!
//! Repositories are often public, so the text contains nothing about the user's connection: no
//! flags, no API errors and no live patch content. All variable text passes through [`escape`].

use std::fmt::Write as _;

use ichor_gitops::forecast::{Forecast, Outcome};
use ichor_text::shell::Command;
use serde_json::Value;

use super::Run;
use crate::propose::{Change, Description, Work};
use crate::write::git;
use crate::write::markdown::escape;
use crate::write::plan::{Action, Edit};

impl Run<'_> {
    pub(super) fn description(
        &self,
        edit: Edit,
        work: &Work,
        overridden: bool,
        notes: &[String],
        forecast: Option<&Forecast>,
    ) -> Description {
        let (verb, object) = (self.call.action.verb(), git::object(&self.gathered));
        let live = &self.gathered.object;
        let cluster = escape(
            live["spec"]["clusterRef"]["name"]
                .as_str()
                .unwrap_or(&self.gathered.name),
        );
        let (user, subject) = (self.public_user(), escape(&object.to_string()));
        let mut body = if overridden {
            format!(
                "{user} used an override to {verb} {subject} in cluster {cluster}. **The change is already applied.** Merge this pull request to make Git match the cluster."
            )
        } else {
            format!(
                "{user} proposes to {verb} {subject} in cluster {cluster}. The cluster does not change until this pull request is merged and synced."
            )
        };
        let changes = match work {
            Work::Remove => vec![format!("- Delete the manifest of {subject}.")],
            Work::Set(changes, _) => {
                let pending = changes.iter().filter(|change| !change.is_made(live));
                pending.map(|change| field(change, live)).collect()
            }
        };
        let notes: Vec<String> = notes.iter().map(|note| escape(note)).collect();
        let warning = forecast.filter(|_| overridden).map(revert_warning);
        for (heading, text) in [
            ("Changes", changes.join("\n")),
            ("Impact", self.impact(edit, overridden, &cluster)),
            ("Notes", notes.join("\n\n")),
            ("Until this is merged", warning.unwrap_or_default()),
        ] {
            if !text.is_empty() {
                let _ = write!(body, "\n\n## {heading}\n\n{text}");
            }
        }
        let step = match (self.call.action, edit) {
            _ if overridden => "",
            (Action::DeleteMachine, Edit::AddAllowDelete) => " (1 of 2: allow deletion)",
            (Action::DeleteMachine, _) => " (2 of 2: delete the manifest)",
            _ => "",
        };
        Description {
            verb,
            // The API server allows only DNS names for these objects and their namespaces.
            title: format!("{verb} {object}{step}"),
            body,
            overridden,
        }
    }

    /// With `--as`, the user name is that flag's value, so only the cluster's records have it.
    fn public_user(&self) -> String {
        if self.call.session.given.impersonates() {
            "The author, impersonating another Kubernetes user,".to_owned()
        } else {
            format!("User {}", escape(&self.actor))
        }
    }

    fn impact(&self, edit: Edit, overridden: bool, cluster: &str) -> String {
        let name = escape(&self.gathered.name);
        let spec = &self.gathered.object["spec"];
        let role = match spec["role"].as_str() {
            Some("controlplane") => "control plane and etcd member",
            _ => "worker",
        };
        let targets = targets(&spec["target"]);
        match self.call.action {
            Action::Approve => {
                format!("Machine {name} is allowed to join cluster {cluster} as a {role}.")
            }
            Action::Reject => format!(
                "Machine {name} is not allowed to join cluster {cluster}. The machine itself is not modified."
            ),
            Action::UpdatePatch => {
                format!("Ichor updates the Talos configuration of {targets} in cluster {cluster}.")
            }
            Action::Upgrade => format!(
                "Ichor upgrades cluster {cluster}. A new Talos version drains and **reboots** every machine. Reverting this change does not downgrade anything."
            ),
            Action::DeletePatch => format!(
                "Ichor reverts the settings from patch {name} on {targets} in cluster {cluster}."
            ),
            Action::DeleteMachine if edit == Edit::AddAllowDelete => format!(
                "This allows deleting machine {name}, but does not remove it. After the merge is synced, open the second pull request with:\n\n    {}",
                Command::new("kubectl ichor remove")
                    .arg(&self.gathered.name)
                    .namespace(&self.gathered.namespace)
            ),
            Action::DeleteMachine if overridden => format!(
                "Machine {name} ({role}) is already being drained, removed from cluster {cluster} and **wiped**."
            ),
            Action::DeleteMachine => format!(
                "When a sync prunes the TalosMachine, machine {name} ({role}) is drained, removed from cluster {cluster} and **wiped**."
            ),
        }
    }
}

fn revert_warning(forecast: &Forecast) -> String {
    // The cause may be an API error that names the server or the user.
    if matches!(forecast.outcome, Outcome::CannotTell { .. }) {
        return "Argo CD or Flux may revert the change at any time.".to_owned();
    }
    let (text, command) = forecast.text_and_command();
    let mut paragraphs: Vec<String> = text.lines().map(escape).collect();
    paragraphs.extend(command.map(|command| format!("    {command}")));
    paragraphs.join("\n\n")
}

/// Text values are left to the diff, because the live one may hold a secret that Git does not.
fn field(change: &Change, live: &Value) -> String {
    match &change.value {
        Value::Bool(new) => format!("- `{change}`: `{}` → `{new}`", *change.read(live) == true),
        Value::String(new) if change.path.last() == Some(&"version") => {
            format!("- `{change}`: {}", escape(new))
        }
        _ => format!("- `{change}`: see the diff"),
    }
}

fn targets(target: &Value) -> String {
    match (target["role"].as_str(), target["machines"].as_array()) {
        (Some("controlplane"), _) => "the control planes".to_owned(),
        (Some(_), _) => "the workers".to_owned(),
        (None, Some(names)) => {
            let names: Vec<String> = names.iter().filter_map(Value::as_str).map(escape).collect();
            names.join(", ")
        }
        (None, None) => "the machines that match `spec.target`".to_owned(),
    }
}
