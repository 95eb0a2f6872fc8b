//! Proposes the manifest of a new TalosMachine in the source that deploys its TalosCluster.

use ichor_api::{TalosMachine, names};
use serde_json::Value;

use super::gather::Gathered;
use super::gitops;
use super::gitops::Proposed;
use crate::client::resources::name_of;
use crate::client::session::Session;
use crate::git::{Change, Description, Error, Object, Proposal, Work};
use crate::plan::write::PullRequest;
use crate::ui::error::ichor;
use crate::ui::markdown::escape;

/// A new machine for a cluster that Git manages.
#[derive(Clone, Copy, Debug)]
pub struct Addition<'a> {
    pub session: &'a Session,
    /// The TalosCluster and its GitOps state.
    pub cluster: &'a Gathered,
    pub machine: &'a TalosMachine,
    /// The manifest of `machine`.
    pub manifest: &'a Value,
    /// Whether the TalosMachine has already been created.
    pub overridden: bool,
}

impl Addition<'_> {
    /// Opens the pull request.
    /// Fails if that is impossible, or Git has a different machine with this name.
    pub async fn propose(&self, request: &PullRequest) -> Result<Proposed, Error> {
        let (session, cluster) = (self.session, self.cluster);
        let checkout = gitops::open(session, cluster, request).await?;
        let sources = gitops::sources(cluster, request);
        let object = Object {
            group: names::GROUP.to_owned(),
            kind: "TalosMachine".to_owned(),
            namespace: session.namespace.clone(),
            name: name_of(&self.machine.metadata).to_owned(),
        };
        // With these fields, a corrected command replaces the change in its open pull request.
        let paths: [&'static [&'static str]; 4] = [
            &["spec", "address"],
            &["spec", "role"],
            &["spec", "clusterRef", "name"],
            &["spec", "nodeName"],
        ];
        let changes = paths.map(|path| Change {
            path,
            value: path.iter().fold(self.manifest, |at, key| &at[*key]).clone(),
        });
        let changes = changes.into_iter().filter(|change| !change.value.is_null());
        let work = Work::Set(changes.collect(), Some(self.manifest.clone()));
        let prepared = checkout.prepare(&sources, &object, &work).await?;
        if let Some(before) = &prepared.before {
            let mut labels = self.machine.metadata.labels.iter().flatten();
            if !prepared.patch.is_empty()
                || labels.any(|(key, value)| before["metadata"]["labels"][key] != *value)
            {
                return Err(Error::Impossible(format!(
                    "Git already contains {object} with other settings"
                )));
            }
        }
        let proposal = Proposal {
            prepared: &prepared,
            sources: &sources,
            object: &object,
            work: &work,
            description: &self.description(&object, &prepared.notes),
        };
        gitops::publish(session, &checkout, proposal).await
    }

    /// Repositories are often public, so the text contains nothing about the user's connection.
    fn description(&self, object: &Object, notes: &[String]) -> Description {
        let state = if self.overridden {
            "**The TalosMachine already exists.** Merge this pull request to make Git match the cluster. After the sync, record the approval in Git with:"
        } else {
            "The machine does not join until it is approved. After this pull request is merged and synced, run:"
        };
        let approve = ichor("approve", &object.name).namespace(&object.namespace);
        let mut paragraphs = vec![
            format!(
                "Adds {} to cluster {} as a {}.",
                escape(&object.to_string()),
                escape(&self.cluster.name),
                self.machine.spec.role
            ),
            // By this line, a later pull request for the same machine finds this one and warns.
            "- `spec.address`: see the diff".to_owned(),
            state.to_owned(),
            format!("    {approve}"),
        ];
        paragraphs.extend(notes.iter().map(|note| escape(note)));
        Description {
            is_undo: false,
            verb: "add",
            title: format!("add {object}"),
            body: paragraphs.join("\n\n"),
            overridden: self.overridden,
        }
    }
}
