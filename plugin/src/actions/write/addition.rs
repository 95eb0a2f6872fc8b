//! Creates an object on the route that a change of its TalosCluster would take: directly, or by pull request.

use ichor_api::names;
use ichor_gitops::tracking::TrackingDecision;
use serde_json::Value;

use super::gather::Gathered;
use super::gitops;
use super::gitops::Proposed;
use crate::actions::audit::{self, AuditRecord, GitResult};
use crate::client::session::Session;
use crate::client::{access, resources};
use crate::git::{self, Change, Description, Object, Outcome, Work};
use crate::plan::write::{Action, AfterWrite, PullRequest, WritePlan, plan_write};
use crate::ui::error::Error;
use crate::ui::io::Io;
use crate::ui::markdown::escape;

/// The parts of an addition that depend on the object's kind.
pub(crate) trait NewObject {
    const KIND: &str;
    /// What messages call the object.
    const NOUN: &str;
    /// With these fields, a corrected command replaces the change in its open pull request.
    const FIELDS: &[&[&str]];

    fn manifest(&self) -> &Value;

    /// Fails if the API server would refuse the object, so that the object would fail every sync.
    async fn validate(&self) -> Result<(), Error>;

    async fn create(&self, field_manager: &str, io: &mut Io<'_>) -> Result<(), Error>;

    /// The paragraphs of the pull request. Repositories are often public, so they contain nothing about
    /// the user's connection.
    fn describe(&self, object: &Object, overridden: bool) -> Vec<String>;
}

pub(crate) struct Addition<'a, T> {
    pub session: &'a Session,
    pub object: &'a T,
    /// Whether an earlier run has created the object.
    pub exists: bool,
}

/// What an addition did.
pub(crate) struct Added {
    /// Whether the object exists.
    pub is_live: bool,
    overridden: bool,
    result: &'static str,
    pub git: Option<GitResult>,
    outcome: Option<Outcome>,
}

impl Added {
    fn live(result: &'static str) -> Self {
        Self {
            is_live: true,
            overridden: false,
            result,
            git: None,
            outcome: None,
        }
    }
}

impl<'a, T: NewObject> Addition<'a, T> {
    fn text(&self, pointer: &str) -> &str {
        let value = self.object.manifest().pointer(pointer);
        value.and_then(Value::as_str).unwrap_or_default()
    }

    pub async fn write(&self, io: &mut Io<'_>) -> Result<Added, Error> {
        let (session, name, noun) = (self.session, self.text("/spec/clusterRef/name"), T::NOUN);
        // With --override, an earlier run may have failed to open the pull request.
        if self.exists && !session.overridden {
            return self.create(names::FIELD_MANAGER, io).await;
        }
        let read = Gathered::read(session, Action::Upgrade, name, session.overridden).await;
        let cluster = if let Ok(cluster) = read {
            cluster
        } else {
            // Asking admission who manages the cluster needs permission to change it.
            let object = resources::object(session, "talosclusters", "TalosCluster", name).await?;
            let cluster = Gathered::about(session, name, object).await?;
            if matches!(cluster.tracking, TrackingDecision::CannotTell(_))
                && cluster.gitops().is_none()
            {
                if cluster.subject.is_marked() {
                    self.print_manifest(io);
                    return Err(Error::refused(format!(
                        "the {noun} was not added, because Git appears to manage TalosCluster {name}, and you lack permission to find the repository. Commit this manifest next to the TalosCluster"
                    )));
                }
                io.note(&format!("Warning: you lack permission to see whether Git manages TalosCluster {name}. If it does, also add the {noun} there. To print the manifest, add --dry-run."));
                return self.create(names::FIELD_MANAGER, io).await;
            }
            cluster
        };
        match plan_write(&cluster.snapshot(Action::Upgrade, None, session.overridden)) {
            WritePlan::Direct => self.create(names::FIELD_MANAGER, io).await,
            WritePlan::Refused { message, .. } => {
                self.print_manifest(io);
                Err(Error::refused(message))
            }
            WritePlan::PullRequest(request) => {
                self.object.validate().await?;
                io.note(&format!("{}.", request.why));
                let proposed = self.propose(&cluster, &request, false, io).await;
                let outcome = proposed.map_err(|why| self.not_proposed(&why))?;
                Ok(Added {
                    is_live: false,
                    git: outcome.as_ref().map(GitResult::from),
                    outcome,
                    ..Added::live("not created yet: the change must be synced from Git")
                })
            }
            WritePlan::Override { then } => {
                let review = access::override_of(session, Action::Upgrade.resource(), name);
                access::require(session, &review, &[review.verb]).await?;
                let mut added = self.create(names::OVERRIDE_FIELD_MANAGER, io).await?;
                added.overridden = true;
                if !self.exists {
                    added.result = "created under override";
                }
                match then {
                    AfterWrite::LeavePatch { notice } => {
                        self.print_manifest(io);
                        io.note(&format!("{notice}."));
                        added.git = Some(GitResult::Manual);
                    }
                    AfterWrite::Propose(request) => {
                        match self.propose(&cluster, &request, true, io).await {
                            Ok(outcome) => {
                                added.git = outcome.as_ref().map(GitResult::from);
                                added.outcome = outcome;
                            }
                            Err(why) => {
                                let next = why.next();
                                io.note(&format!("No pull request was opened: {why}.\n{next}"));
                                added.git = Some(GitResult::from(&why));
                            }
                        }
                    }
                }
                Ok(added)
            }
        }
    }

    /// Prints the result as text. The returned future makes the audit record.
    pub fn print<'s>(
        &'s self,
        added: &'s Added,
        io: &mut Io<'_>,
    ) -> impl Future<Output = AuditRecord> + use<'s, 'a, T> {
        let (name, dry) = (self.text("/metadata/name"), self.session.dry_run.suffix());
        let (resource, result) = (T::KIND.to_lowercase(), added.result);
        let line = format!("{resource}.{} {name:?} {result}{dry}", names::GROUP);
        io.out_lines([&line]);
        io.out_lines(added.outcome.iter().map(ToString::to_string));
        async move {
            let action = if added.overridden {
                "add-override"
            } else {
                "add"
            };
            let mut record = audit::record(self.session, action, T::KIND, name).await;
            record.add_outcome(added.outcome.as_ref());
            (record.notice, record.git) = (Some(line), added.git);
            record
        }
    }

    async fn create(&self, field_manager: &str, io: &mut Io<'_>) -> Result<Added, Error> {
        if self.exists {
            return Ok(Added::live("already exists"));
        }
        self.object.create(field_manager, io).await?;
        Ok(Added::live("created"))
    }

    /// Prints the Git change on a dry run, and the manifest if no pull request can be opened.
    async fn propose(
        &self,
        cluster: &Gathered,
        request: &PullRequest,
        overridden: bool,
        io: &mut Io<'_>,
    ) -> Result<Option<Outcome>, git::Error> {
        let proposed = Box::pin(self.publish(cluster, request, overridden)).await;
        let proposed = proposed.inspect_err(|_| self.print_manifest(io))?;
        Ok(proposed.print(io))
    }

    /// Opens the pull request. Fails if that is impossible, or Git has a different object with this name.
    async fn publish(
        &self,
        cluster: &Gathered,
        request: &PullRequest,
        overridden: bool,
    ) -> Result<Proposed, git::Error> {
        let (session, manifest) = (self.session, self.object.manifest());
        let checkout = gitops::open(session, cluster, request).await?;
        let sources = gitops::sources(cluster, request);
        let object = Object {
            group: names::GROUP.to_owned(),
            kind: T::KIND.to_owned(),
            namespace: session.namespace.clone(),
            name: self.text("/metadata/name").to_owned(),
        };
        let changes = T::FIELDS.iter().map(|&path| Change {
            path,
            value: path.iter().fold(manifest, |at, key| &at[*key]).clone(),
        });
        let changes = changes.filter(|change| !change.value.is_null());
        let work = Work::Set(changes.collect(), Some(manifest.clone()));
        let prepared = checkout.prepare(&sources, &object, &work).await?;
        if let Some(before) = &prepared.before {
            let labels = manifest["metadata"]["labels"].as_object();
            let mut labels = labels.into_iter().flatten();
            if !prepared.patch.is_empty()
                || labels.any(|(key, value)| before["metadata"]["labels"][key] != *value)
            {
                return Err(git::Error::Impossible(format!(
                    "Git already contains {object} with other settings"
                )));
            }
        }
        let mut paragraphs = self.object.describe(&object, overridden);
        paragraphs.extend(prepared.notes.iter().map(|note| escape(note)));
        let description = Description {
            is_undo: false,
            verb: "add",
            title: format!("add {object}"),
            body: paragraphs.join("\n\n"),
            overridden,
        };
        gitops::publish(session, &checkout, &prepared, &description).await
    }

    fn not_proposed(&self, why: &git::Error) -> Error {
        let name = self.text("/metadata/name");
        let what = format!("{name} was not added, and no pull request was opened: {why}");
        match why {
            git::Error::Impossible(_) => Error::refused(format!("{what}\n{}", why.next())),
            _ => Error::failed(what).note(format!(
                "{}\nIn an emergency, add --override to create the {} directly.",
                why.next(),
                T::KIND
            )),
        }
    }

    fn print_manifest(&self, io: &mut Io<'_>) {
        io.out_lines(["# Add this manifest to Git."]);
        io.out_verbatim(&ichor_yaml_edit::manifest(self.object.manifest()));
    }
}
