//! Writes the title and body of a pull request. The title is also the commit message.
//!
//! Repositories are often public, so the text contains nothing about the user's connection: no
//! flags, no API errors and no live patch content. All variable text passes through [`escape`].

use std::collections::BTreeSet;
use std::fmt::Write as _;

use ichor_api::TalosCluster;
use ichor_api::upgrade::Component;
use ichor_gitops::forecast::{Forecast, Outcome};
use ichor_text::count;
use ichor_text::shell::Command;
use ichor_upgrade::Plan;
use serde_json::Value;

use super::Run;
use crate::propose::{Change, Description, Work};
use crate::resources;
use crate::write::gather::Gathered;
use crate::write::git;
use crate::write::markdown::escape;
use crate::write::plan::{Action, Edit};

/// What a pull request describes.
#[derive(Clone, Copy)]
pub(super) struct Facts<'f> {
    pub edit: Edit,
    pub work: &'f Work,
    /// The object in Git before the change, if it is there.
    pub in_git: Option<&'f Value>,
    pub overridden: bool,
    pub notes: &'f [String],
    pub forecast: Option<&'f Forecast>,
}

impl Run<'_> {
    pub(super) async fn description(&self, facts: Facts<'_>) -> Description {
        let Facts {
            edit,
            work,
            in_git,
            overridden,
            notes,
            forecast,
        } = facts;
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
            // The diff is against Git, which can differ from the cluster.
            Work::Set(changes, _) => {
                let added = in_git
                    .is_none()
                    .then(|| format!("- Add the manifest of {subject}."));
                let before = in_git.unwrap_or(live);
                let pending = changes.iter().filter(|change| !change.is_made(before));
                added.into_iter().chain(pending.map(field)).collect()
            }
        };
        let notes: Vec<String> = notes.iter().map(|note| escape(note)).collect();
        let steps = match self.call.action {
            Action::Upgrade | Action::Extensions => self.upgrade_steps(in_git).await,
            _ => String::new(),
        };
        let warning = forecast.filter(|_| overridden).map(revert_warning);
        for (heading, text) in [
            ("Changes", changes.join("\n")),
            ("Impact", self.impact(edit, overridden, &cluster)),
            ("Upgrade steps", steps),
            ("Notes", notes.join("\n\n")),
            ("Until this is merged", warning.unwrap_or_default()),
        ] {
            if !text.is_empty() {
                let _ = write!(body, "\n\n## {heading}\n\n{text}");
            }
        }
        let step = match (self.call.action, edit) {
            (Action::Pause, _) => " (pause automatic rollouts)",
            (Action::Resume, _) => " (resume automatic rollouts)",
            (Action::Extensions, _) => " (system extensions)",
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

    /// The plan for the cluster as it is with the new versions. `in_git` is its manifest before the change.
    async fn upgrade_steps(&self, in_git: Option<&Value>) -> String {
        let (
            session,
            Gathered {
                namespace,
                name,
                object,
                ..
            },
        ) = (self.call.session, &self.gathered);
        let mut cluster = object.clone();
        for change in self.call.versions {
            change.make(&mut cluster);
        }
        let pending = self.call.versions.iter();
        let changed: Vec<_> = pending
            .filter(|change| !in_git.is_some_and(|git| change.is_made(git)))
            .map(|change| match change.path {
                ["spec", "kubernetes", ..] => Component::Kubernetes,
                _ => Component::Talos,
            })
            .collect();
        let machines = resources::machines(session, Some(namespace), Some(name)).await;
        match (serde_json::from_value::<TalosCluster>(cluster), machines) {
            (Ok(cluster), Ok(machines)) => {
                steps(&ichor_upgrade::plan(&cluster, &machines), &changed)
            }
            _ => {
                format!("The cluster could not be read, so the steps are unknown. {UNKNOWN_STEPS}")
            }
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
            Action::Extensions => format!(
                "Ichor drains and **reboots** each machine of cluster {cluster} whose schematic changes. Deleting an entry afterwards does not restore the previous schematic."
            ),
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

const UNKNOWN_STEPS: &str = "The upgrade may have a **point of no return** that is not listed here. Before you merge, run `kubectl ichor plan upgrade` with the new versions.";

/// Lists the hops of the `changed` components. Others come from another change, such as an override.
fn steps(plan: &Plan, changed: &[Component]) -> String {
    let hops = plan.hops.iter();
    let (own, others): (Vec<_>, Vec<_>) = hops.partition(|hop| changed.contains(&hop.component));
    if own.is_empty() && plan.blockers.is_empty() {
        return "Every machine already runs these versions.".to_owned();
    }
    let mut paragraphs = Vec::new();
    for (index, hop) in own.iter().enumerate() {
        let point = match &hop.point_of_no_return {
            Some(point) => format!(" **Point of no return:** {}.", escape(point)),
            None => String::new(),
        };
        paragraphs.push(format!(
            "{}. {} {} to {}, on {}.{point}",
            index + 1,
            hop.component,
            escape(&hop.from.to_string()),
            escape(&hop.to.to_string()),
            count(hop.machines.len(), "machine"),
        ));
    }
    if let Some(other) = others.last() {
        paragraphs.push(format!(
            "The cluster is also being upgraded to {} {}, which is not part of this pull request.",
            other.component,
            escape(&other.to.to_string()),
        ));
    }
    // A blocker's message can quote a machine, so only its reason is published.
    let reasons: BTreeSet<_> = plan.blockers.iter().map(|b| b.reason.as_str()).collect();
    if !reasons.is_empty() {
        let reasons = Vec::from_iter(reasons).join(", ");
        paragraphs.push(format!(
            "The upgrade is blocked ({reasons}), and starts once it is possible. {UNKNOWN_STEPS}"
        ));
    }
    paragraphs.join("\n\n")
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
        (None, Some(names)) => {
            let names: Vec<String> = names.iter().filter_map(Value::as_str).map(escape).collect();
            names.join(", ")
        }
        (None, None) => "the machines that match `spec.target`".to_owned(),
    }
}
