//! Opens the pull request for a change, or saves the change to a file.

use ichor_gitops::forecast::{self, Forecast, InGit, Owner, forecast};
use ichor_gitops::tracking::FluxKind;
use ichor_text::printable;
use itertools::Itertools as _;
use serde_json::{Value, json};

use super::{Finished, Run};
use crate::actions::write::gitops::Proposed;
use crate::actions::write::{Call, Write, gitops, unknown};
use crate::git::{Change, Error, Prepared, Work, items, patch_file};
use crate::plan::write::{self, Edit};

/// The result of saving a change.
pub(super) struct Saved {
    /// `None` if no directory was writable. The message then contains the change.
    pub path: Option<String>,
    pub message: String,
}

impl Finished {
    pub(super) fn add_proposal(&mut self, edit: Edit, proposed: Proposed) {
        for note in &proposed.notes {
            self.note(&printable(note));
        }
        self.record.add_outcome(proposed.outcome.as_ref());
        self.patch = proposed.outcome.is_none().then_some(proposed.patch);
        self.edit = Some(edit);
        self.proposal = proposed.outcome;
    }
}

impl Run<'_> {
    /// Whether and when the GitOps controller reverts the write.
    pub(super) fn forecast(&self, in_git: InGit) -> Forecast {
        let change = match &self.wanted.write {
            Write::Deletion => forecast::Change::Deletion,
            // The first change is the action's main field.
            Write::Fields(changes) => forecast::Change::Fields {
                paths: changes.first().map(pointer).into_iter().collect(),
                in_git,
            },
        };
        let session = self.gated.session;
        let (gathered, now) = (&self.gathered, session.clock().now);
        forecast(&gathered.subject, &change, &gathered.owner, now)
            .for_update(&gathered.object, &self.changed())
    }

    /// The object with the new values.
    pub(super) fn changed(&self) -> Value {
        let mut object = self.gathered.object.clone();
        for change in self.changes() {
            change.make(&mut object);
        }
        object
    }

    /// Opens the pull request. A dry run only prepares the change. There is no
    /// forecast if Git already contains the change.
    ///
    /// # Errors
    /// The cause of the failure, and the patch if one was produced.
    pub(super) async fn propose(
        &self,
        request: &write::PullRequest,
        overridden: bool,
    ) -> Result<(Proposed, Option<Forecast>), (Error, Option<String>)> {
        let (gated, gathered) = (self.gated, &self.gathered);
        let opened;
        let checkout = if let Some(checkout) = &self.checkout {
            checkout
        } else {
            opened = gitops::open(gated.session, gathered, request)
                .await
                .map_err(|error| (error, None))?;
            &opened
        };
        let (sources, object) = (gitops::sources(gathered, request), gitops::object(gathered));
        let work = match gated.call {
            Call::RestorePatch(_, work) => work.clone(),
            _ => gitops::work(gathered, &self.wanted.write, request.edit),
        };
        let prepared = checkout.prepare(&sources, &object, &work).await;
        let mut prepared = prepared
            .and_then(|prepared| {
                gitops::check_assumed_source(gathered, request, &self.wanted.write, &prepared)?;
                self.check_synced(&prepared, overridden).map(|()| prepared)
            })
            .map_err(|error| (error, None))?;
        let forecast = (!prepared.patch.is_empty()).then(|| self.forecast(in_git(&prepared)));
        prepared.notes.extend(self.drifted(&prepared));
        let description = self.description(request.edit, overridden, &prepared, forecast.as_ref());
        let description = Box::pin(description).await;
        match gitops::publish(gated.session, checkout, &prepared, &description).await {
            Ok(proposed) => Ok((proposed, forecast)),
            Err(error) => Err((error, Some(prepared.patch))),
        }
    }

    /// A value that was computed from the cluster's would undo a change that only Git has.
    fn check_synced(&self, prepared: &Prepared, overridden: bool) -> Result<(), Error> {
        let (Some(base), Some(git)) = (self.gated.call.base(), &prepared.before) else {
            return Ok(());
        };
        if prepared.patch.is_empty() {
            return Ok(());
        }
        if let Some(what) = unknown::dropped(git, base.path) {
            let next = unknown::advice();
            return Err(Error::Failed { what, next });
        }
        if base.is_made(git) {
            return Ok(());
        }
        // Git lags behind an earlier override, so only an entry that the cluster lacks is conclusive.
        let targets = |list| items(list).iter().map(|entry| &entry["target"]);
        let live: Vec<_> = targets(base.read(&self.gathered.object)).collect();
        let (what, next) = if !overridden {
            (
                "Git and the cluster have different values for",
                "Wait for the sync, or merge the pull request of an override. Then run the command again.",
            )
        } else if targets(base.read(git)).any(|target| !live.contains(&target)) {
            (
                "it would delete entries that only Git has from",
                "Add the new entries to those in Git manually.",
            )
        } else {
            return Ok(());
        };
        Err(Error::Failed {
            what: format!("{what} {base}"),
            next: next.to_owned(),
        })
    }

    /// Reports fields that already differed between Git and the cluster. Rendered values are never
    /// quoted, because a repository can make a build output data that it should not have access to.
    fn drifted(&self, prepared: &Prepared) -> Option<String> {
        let (Some(git), Work::Set(changes, _)) = (&prepared.before, &prepared.work) else {
            return None;
        };
        let live = &self.gathered.object;
        let differs = |change: &&Change| {
            let (ours, theirs) = (change.read(live), change.read(git));
            ours != theirs
                && !change.is_made(git)
                && !(is_like_absent(ours) && is_like_absent(theirs))
        };
        let fields = changes.iter().filter(differs).join(", ");
        (!fields.is_empty()).then(|| {
            format!(
                "Git and the cluster already had different values for {fields}. Review the diff, because this change overwrites the value in Git."
            )
        })
    }

    /// Warns if merging the manifest's removal will not delete the object, because the GitOps
    /// manager does not prune it.
    pub(super) fn unpruned(&self, edit: Edit) -> Option<String> {
        if edit != Edit::RemoveDocument {
            return None;
        }
        let annotation = |key: &str, value: &str| {
            let found = self.gathered.subject.annotations.get(key)?;
            let has = found.split(',').any(|part| part.trim() == value);
            has.then(|| format!("the object has the annotation {key}: {value}"))
        };
        let owner = self.gathered.owner.object()?;
        let is_off = |pointer: &str| owner.pointer(pointer) != Some(&json!(true));
        let why = match &self.gathered.owner {
            Owner::ArgoCd { .. } => annotation("argocd.argoproj.io/sync-options", "Prune=false")
                .or_else(|| {
                    is_off("/spec/syncPolicy/automated/prune").then(|| {
                        "the Application does not enable spec.syncPolicy.automated.prune".to_owned()
                    })
                }),
            Owner::Flux { owner, .. } if owner.kind == FluxKind::Kustomization => {
                annotation("kustomize.toolkit.fluxcd.io/prune", "disabled").or_else(|| {
                    is_off("/spec/prune")
                        .then(|| "the Kustomization does not enable spec.prune".to_owned())
                })
            }
            _ => None,
        }?;
        Some(format!(
            "A sync will not delete {} automatically, because {why}. Prune the object manually once the manifest is gone from Git.",
            self.object()
        ))
    }

    /// Describes the change for a manual edit.
    pub(super) fn by_hand(&self, edit: Option<Edit>) -> String {
        gitops::by_hand(&self.gathered, &self.wanted.write, edit)
    }

    /// Saves the change to a file.
    pub(super) fn save(&self, patch: Option<&str>, edit: Option<Edit>) -> Saved {
        // Use the `.patch` extension only for a file that `git apply` accepts.
        let (text, ending) = match patch {
            Some(patch) => (patch.to_owned(), "patch"),
            None => (self.by_hand(edit), "txt"),
        };
        let verb = self.words().command;
        let (namespace, name) = (&self.gathered.namespace, &self.gathered.name);
        let stem = format!("ichor-{verb}-{namespace}-{name}");
        match patch_file::leave(&self.gated.session.env, &stem, ending, &text) {
            Ok(path) => Saved {
                message: format!("Saved the change to {}.", path.display()),
                path: Some(path.display().to_string()),
            },
            Err(error) => Saved {
                message: format!(
                    "Failed to save the change to a file ({error}). The change is:\n{text}"
                ),
                path: None,
            },
        }
    }
}

/// Whether Git's manifest sets a written field or, for a deletion, whether Git has the object.
fn in_git(prepared: &Prepared) -> InGit {
    let has = |object: &Value| match &prepared.work {
        Work::Set(changes, _) => changes.iter().any(|change| !change.read(object).is_null()),
        Work::Remove | Work::Restore(_) => true,
    };
    if prepared.before.as_ref().is_some_and(has) {
        InGit::Yes
    } else {
        InGit::No
    }
}

/// A field as a JSON pointer.
pub(super) fn pointer(change: &Change) -> String {
    let steps = change.path.iter();
    steps.fold(String::new(), |pointer, step| {
        pointer + "/" + &step.replace('~', "~0").replace('/', "~1")
    })
}

/// Whether `value` is equivalent to an absent field.
fn is_like_absent(value: &Value) -> bool {
    matches!(value, Value::Null | Value::Bool(false)) || value == ""
}
