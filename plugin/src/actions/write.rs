//! Changes to objects that Argo CD or Flux may manage.
//!
//! A [`flow::GatedWrite`] reads the object and its owner, plans the write, checks the `override` permission,
//! writes the object and opens the pull request, in that order. A failed write is not proposed, and
//! a failed proposal does not undo the write.

pub mod addition;
pub mod admission;
pub mod content;
pub mod diff;
pub mod failure;
pub mod flow;
pub mod gather;
pub mod gitops;
pub mod outcome;
mod unknown;
mod variables;
pub mod words;

use ichor_api::names;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind};
use serde_json::{Value, json};

use self::content::Content;
pub use self::unknown::refuse_unknown;
use crate::client::session::Session;
use crate::git::{Change, Work};
use crate::plan::write::Action;
use crate::ui::error::{Error, ichor};

const APPROVED: &[&str] = &["spec", "approved"];
const REJECTED: &[&str] = &["spec", "rejected"];
const PATCH: &[&str] = &["spec", "patch"];

/// A change to an object.
#[derive(Clone, Debug, PartialEq)]
pub enum Write {
    /// Sets fields to the values that the manifest in Git should also have.
    Fields(Vec<Change>),
    /// Deletes the object.
    Deletion,
}

impl Write {
    /// The new `spec.patch`, if the write sets it.
    fn patch_text(&self) -> Option<&str> {
        let change = self.changes().iter().find(|change| change.path == PATCH);
        change?.value.as_str()
    }

    /// The changed fields. Empty for a deletion.
    pub fn changes(&self) -> &[Change] {
        match self {
            Self::Fields(changes) => changes,
            Self::Deletion => &[],
        }
    }
}

/// The write that an action requires.
#[derive(Clone, Debug, PartialEq)]
pub struct Wanted {
    /// The write to perform.
    pub write: Write,
    /// Whether the live object already has the change.
    pub is_live: bool,
}

/// What a user has confirmed about a machine in maintenance mode.
#[derive(Clone, Copy, Debug)]
pub struct Joining<'a> {
    /// The value for `spec.join`.
    pub fingerprint: &'a str,
    /// The value for `spec.replaceMember`.
    pub member: Option<&'a str>,
}

/// New values for fields of a TalosCluster.
#[derive(Clone, Copy, Debug)]
pub struct Targets<'a> {
    /// The versions, pins or installers to set.
    pub fields: &'a [Change],
    /// The list from which a new list was computed. The object must still have that list.
    pub base: Option<&'a Change>,
}

/// The change that a command makes to one object.
#[derive(Clone, Copy, Debug)]
pub enum Call<'a> {
    /// Approves a machine. A machine in maintenance mode also needs the consent to join.
    Approve(Option<Joining<'a>>),
    /// Adds that consent to an approval that the command has already reported.
    ConfirmFingerprint(Joining<'a>),
    /// Rejects a machine that is not approved.
    Reject,
    /// Rejects a machine that is approved, but has not joined.
    CancelJoin,
    /// Deletes a TalosMachine.
    DeleteMachine,
    /// Replaces `spec.patch`.
    UpdatePatch(&'a Content),
    /// Sets `spec.patch` to this earlier value, and makes this edit in Git.
    RestorePatch(&'a Value, &'a Work),
    /// Deletes a TalosConfigPatch.
    DeletePatch,
    /// Sets versions, pins or installers.
    Upgrade(Targets<'a>),
    /// Sets the installers, to change system extensions.
    Extensions(Targets<'a>),
    /// Sets `spec.rollout.paused`.
    SetPaused(bool),
}

impl<'a> Call<'a> {
    /// The kind of change, which decides the route and the wording.
    pub fn action(self) -> Action {
        match self {
            Self::Approve(_) | Self::ConfirmFingerprint(_) => Action::Approve,
            Self::Reject | Self::CancelJoin => Action::Reject,
            Self::DeleteMachine => Action::DeleteMachine,
            Self::UpdatePatch(_) | Self::RestorePatch(..) => Action::UpdatePatch,
            Self::DeletePatch => Action::DeletePatch,
            Self::Upgrade(_) => Action::Upgrade,
            Self::Extensions(_) => Action::Extensions,
            Self::SetPaused(true) => Action::Pause,
            Self::SetPaused(false) => Action::Resume,
        }
    }

    fn joining(self) -> Option<Joining<'a>> {
        match self {
            Self::Approve(joining) => joining,
            Self::ConfirmFingerprint(joining) => Some(joining),
            _ => None,
        }
    }

    fn base(self) -> Option<&'a Change> {
        match self {
            Self::Upgrade(targets) | Self::Extensions(targets) => targets.base,
            _ => None,
        }
    }

    /// Computes the write for the stored `object`. Fails if the object's state does not allow the change.
    fn wanted(self, name: &str, object: &Value) -> Result<Wanted, Error> {
        let is_being_deleted = object["metadata"]["deletionTimestamp"].is_string();
        let mut changes = match self {
            Self::DeleteMachine | Self::DeletePatch => {
                return Ok(Wanted {
                    write: Write::Deletion,
                    is_live: is_being_deleted,
                });
            }
            Self::Reject if object["spec"]["approved"] == true => {
                let refusal = format!(
                    "TalosMachine {name} cannot be rejected because it is already approved."
                );
                return Err(Error::refused(refusal)
                    .hint("To remove and wipe the machine:", ichor("remove", name)));
            }
            Self::Upgrade(_) | Self::Extensions(_) if is_being_deleted => {
                return Err(Error::refused(format!(
                    "TalosCluster {name} cannot be upgraded because it is being deleted"
                )));
            }
            // The two fields are mutually exclusive.
            Self::Approve(_) | Self::ConfirmFingerprint(_) => {
                vec![Change::new(APPROVED, true), Change::new(REJECTED, false)]
            }
            Self::Reject | Self::CancelJoin => {
                vec![Change::new(REJECTED, true), Change::new(APPROVED, false)]
            }
            Self::UpdatePatch(content) => {
                check_update(name, object, content, is_being_deleted)?;
                vec![Change::new(PATCH, content.text.as_str())]
            }
            Self::RestorePatch(text, _) => vec![Change::new(PATCH, text.clone())],
            Self::Upgrade(targets) | Self::Extensions(targets) => targets.fields.to_vec(),
            Self::SetPaused(paused) => vec![Change::new(&["spec", "rollout", "paused"], paused)],
        };
        if let Some(Joining {
            fingerprint,
            member,
        }) = self.joining()
        {
            changes.push(Change::new(&["spec", "join"], fingerprint));
            changes.extend(member.map(|id| Change::new(&["spec", "replaceMember"], id)));
        }
        let is_live = changes.iter().all(|change| change.is_made(object));
        if let Some(base) = self.base() {
            refuse_unknown(object, base.path)?;
            if !is_live && !base.is_made(object) {
                let message = format!(
                    "TalosCluster {name} was not updated, because {base} changed while the command ran"
                );
                return Err(Error::failed(message).note("Run the command again."));
            }
        }
        let write = Write::Fields(changes);
        Ok(Wanted { write, is_live })
    }
}

fn check_update(
    name: &str,
    object: &Value,
    content: &Content,
    is_being_deleted: bool,
) -> Result<(), Error> {
    if is_being_deleted {
        return Err(Error::refused(format!(
            "TalosConfigPatch {name} cannot be updated because it is being deleted. To keep the patch, create it again after the deletion completes"
        )));
    }
    content
        .fits(object)
        .map_err(|wrong| wrong.refusal("the provided manifest"))?;
    let live = content::text_of(object);
    if content.base.as_ref().is_some_and(|base| base != live) {
        return Err(Error::failed(format!(
                "TalosConfigPatch {name} was not updated because spec.patch changed in the cluster while you were editing"
            )).note("Run the command again to edit the current version."));
    }
    Ok(())
}

/// Builds the merge patch for `changes`, conditional on the version that was read.
pub fn merge_patch(changes: &[Change], object: &Value) -> Value {
    let mut patch = json!({"metadata": {
        "resourceVersion": object["metadata"]["resourceVersion"],
        "uid": object["metadata"]["uid"],
    }});
    for change in changes.iter().filter(|change| !change.is_made(object)) {
        change.make(&mut patch);
    }
    patch
}

/// The untyped API of the objects that `action` changes.
fn api(session: &Session, action: Action) -> Api<DynamicObject> {
    let kind = GroupVersionKind::gvk(names::GROUP, names::VERSION, action.kind());
    let resource = ApiResource::from_gvk_with_plural(&kind, action.resource());
    Api::namespaced_with(session.client(), &session.namespace, &resource)
}
