//! Writes the title and body of a pull request. The title is also the commit message.
//!
//! Repositories are often public, so the text contains nothing about the user's connection: no
//! flags, no API errors and no live patch content. All variable text passes through [`escape`].

use std::fmt::Write as _;

use ichor_api::overrides::digest;
use ichor_gitops::forecast::{Forecast, Outcome};
use itertools::Itertools as _;
use serde_json::Value;

use super::Run;
use super::proposal::pointer;
use crate::git::{Change, Description, Prepared, Work};
use crate::plan::write::{Action, Edit};
use crate::ui::error::ichor;
use crate::ui::markdown::escape;

impl Run<'_> {
    pub(super) async fn description(
        &self,
        edit: Edit,
        overridden: bool,
        prepared: &Prepared,
        forecast: Option<&Forecast>,
    ) -> Description {
        let (verb, object) = (self.gated.action().verb(), &prepared.object);
        let in_git = prepared.before.as_ref();
        let live = &self.gathered.object;
        let cluster = live["spec"]["clusterRef"]["name"].as_str();
        let cluster = escape(cluster.unwrap_or(&self.gathered.name));
        let (user, subject) = (self.public_user(), escape(&object.to_string()));
        let mut body = if overridden {
            format!(
                "{user} used an override to {verb} {subject} in cluster {cluster}. **The object in the cluster already has the change.** Merge this pull request to make Git match the cluster."
            )
        } else {
            format!(
                "{user} proposes to {verb} {subject} in cluster {cluster}. The cluster does not change until this pull request is merged and synced."
            )
        };
        let mut changes = Vec::new();
        if matches!(prepared.work, Work::Set(..)) && in_git.is_none() {
            changes.push(format!("- Add the manifest of {subject}."));
        }
        if !self.gated.summary.is_empty() {
            changes.push(format!("- {}", escape(self.gated.summary)));
        }
        match &prepared.work {
            Work::Remove => changes.push(format!("- Delete the manifest of {subject}.")),
            Work::Restore(_) => changes.extend(self.changes().iter().map(field)),
            // The diff is against Git, which can differ from the cluster.
            Work::Set(fields, _) => {
                let before = in_git.unwrap_or(live);
                changes.extend(fields.iter().filter(|c| !c.is_made(before)).map(field));
            }
        }
        let mut notes = prepared.notes.iter().map(|note| escape(note));
        let (impact, steps) = match self.impact(edit, overridden, &cluster) {
            Some(impact) => (impact, String::new()),
            None => self.upgrade_effect(in_git).await,
        };
        let warning = forecast.filter(|_| overridden).map(revert_warning);
        for (heading, text) in [
            ("Changes", changes.join("\n")),
            ("Impact", impact),
            ("Upgrade steps", steps),
            ("Notes", notes.join("\n\n")),
            ("Until this is merged", warning.unwrap_or_default()),
        ] {
            if !text.is_empty() {
                let _ = write!(body, "\n\n## {heading}\n\n{text}");
            }
        }
        let uid = self.version()[0].as_str().unwrap_or_default();
        let changed = self.changed();
        let digest_of = |change| digest(uid, &pointer(change), &changed);
        let digests: Vec<_> = match edit {
            Edit::RemoveDocument => vec![digest(uid, "/spec", &Value::Null)],
            _ => self.changes().iter().map(digest_of).collect(),
        };
        let _ = write!(body, "\n\n{}", crate::git::values_mark(&digests));
        let step = match (self.gated.action(), edit) {
            (Action::Pause, _) => " (pause automatic rollouts)",
            (Action::Resume, _) => " (resume automatic rollouts)",
            (Action::Extensions, _) => " (system extensions)",
            _ if self.gated.is_undo => crate::git::UNDO,
            _ if overridden => "",
            (Action::DeleteMachine, Edit::AddAllowDelete) => " (1 of 2: allow deletion)",
            (Action::DeleteMachine, _) => " (2 of 2: delete the manifest)",
            _ => "",
        };
        Description {
            is_undo: self.gated.is_undo,
            verb,
            // The API server allows only DNS names for these objects and their namespaces.
            title: format!("{verb} {object}{step}"),
            body,
            overridden,
        }
    }

    /// With `--as`, the user name is that flag's value, so only the cluster's records have it.
    fn public_user(&self) -> String {
        if self.gated.session.given.impersonates() {
            "The author, impersonating another Kubernetes user,".to_owned()
        } else {
            format!("User {}", escape(&self.actor))
        }
    }

    /// `None` if the impact depends on the upgrade plan.
    fn impact(&self, edit: Edit, overridden: bool, cluster: &str) -> Option<String> {
        let name = escape(&self.gathered.name);
        let spec = &self.gathered.object["spec"];
        let role = match spec["role"].as_str() {
            Some("controlplane") => "control plane and etcd member",
            _ => "worker",
        };
        let targets = targets(&spec["target"]);
        Some(match self.gated.action() {
            Action::Approve => {
                format!("Machine {name} is allowed to join cluster {cluster} as a {role}.")
            }
            Action::Reject => format!(
                "Machine {name} is not allowed to join cluster {cluster}. The machine itself is not modified."
            ),
            Action::UpdatePatch => {
                format!("Ichor updates the Talos configuration of {targets} in cluster {cluster}.")
            }
            Action::Upgrade if self.gated.is_undo => "The upgrade is canceled, and any upgraded machine has been asked to return. Merging ends the hold on automatic upgrades.".to_owned(),
Action::Upgrade | Action::Extensions => return None,
            Action::Pause => format!(
                "Automatic upgrades and reboots of cluster {cluster} start no further machine."
            ),
            Action::Resume => {
                format!("Pending automatic upgrades and **reboots** of cluster {cluster} continue.")
            }
            Action::DeletePatch => format!(
                "Ichor reverts the settings from patch {name} on {targets} in cluster {cluster}."
            ),
            Action::DeleteMachine if edit == Edit::AddAllowDelete => format!(
                "This allows deleting machine {name}, but does not remove it. After the merge is synced, open the second pull request with:\n\n    {}",
                ichor("remove", &self.gathered.name)
                    .namespace(&self.gathered.namespace)
            ),
            Action::DeleteMachine if overridden => format!(
                "Machine {name} ({role}) is already being drained, removed from cluster {cluster} and **wiped**."
            ),
            Action::DeleteMachine => format!(
                "When a sync prunes the TalosMachine, machine {name} ({role}) is drained, removed from cluster {cluster} and **wiped**."
            ),
        })
    }
}

fn revert_warning(forecast: &Forecast) -> String {
    // The cause may be an API error that names the server or the user.
    if matches!(forecast.outcome, Outcome::CannotTell { .. }) {
        return "Argo CD or Flux may revert the change at any time.".to_owned();
    }
    let paragraph = |line: &str| {
        if line.starts_with("  ") {
            format!("  {line}")
        } else {
            escape(line)
        }
    };
    let paragraphs: Vec<_> = forecast.instructions().lines().map(paragraph).collect();
    paragraphs.join("\n\n")
}

/// Text values are left to the diff, because the live one may hold a secret that Git does not.
fn field(change: &Change) -> String {
    match &change.value {
        Value::Bool(new) => format!("- `{change}`: `{}` → `{new}`", !new),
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
        (None, Some(names)) => names
            .iter()
            .filter_map(Value::as_str)
            .map(escape)
            .join(", "),
        (None, None) => "the machines that match `spec.target`".to_owned(),
    }
}
