//! Changes to objects that Argo CD or Flux may manage.
//!
//! [`flow::run`] reads the object and its owner, plans the write, checks the `override` permission,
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

use serde_json::{Value, json};

use self::content::Content;
pub use self::unknown::refuse_unknown;
use crate::git::Change;
use crate::plan::write::Action;
use crate::ui::error::{Error, ichor};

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
        let change = self
            .changes()
            .iter()
            .find(|change| change.path == ["spec", "patch"]);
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

impl Wanted {
    /// Also sets the fields that let the machine receive its configuration.
    #[must_use]
    pub fn joining(mut self, joining: Joining<'_>, machine: &Value) -> Self {
        let join = Change {
            path: &["spec", "join"],
            value: joining.fingerprint.into(),
        };
        let member = joining.member.map(|id| Change {
            path: &["spec", "replaceMember"],
            value: id.into(),
        });
        for change in [join].into_iter().chain(member) {
            self.is_live &= change.is_made(machine);
            if let Write::Fields(changes) = &mut self.write {
                changes.push(change);
            }
        }
        self
    }
}

/// Computes the write that `action` requires for the stored `object`. `content` is for a patch
/// update, `versions` for an upgrade, and `flags` are the connection flags for suggested commands.
///
/// # Errors
/// [`Error::Refused`] if the object's state or the content does not allow the action.
pub fn wanted(
    action: Action,
    name: &str,
    object: &Value,
    content: Option<&Content>,
    versions: &[Change],
    flags: &str,
) -> Result<Wanted, Error> {
    let is_being_deleted = object["metadata"]["deletionTimestamp"].is_string();
    match action {
        // `cancel` names the fields, because it rejects a machine that is approved but has not joined.
        Action::Approve | Action::Reject if versions.is_empty() => {
            judged(action, name, object, flags)
        }
        Action::UpdatePatch if versions.is_empty() => {
            let Some(content) = content else {
                return Err(Error::usage("no patch content was provided; use -f FILE"));
            };
            updated(name, object, content, is_being_deleted)
        }
        Action::Upgrade | Action::Extensions if is_being_deleted => Err(Error::refused(format!(
            "TalosCluster {name} cannot be upgraded because it is being deleted"
        ))),
        Action::Upgrade
        | Action::Extensions
        | Action::Approve
        | Action::Reject
        | Action::UpdatePatch => Ok(Wanted {
            write: Write::Fields(versions.to_vec()),
            is_live: versions.iter().all(|change| change.is_made(object)),
        }),
        Action::Pause | Action::Resume => {
            let change = Change {
                path: &["spec", "rollout", "paused"],
                value: (action == Action::Pause).into(),
            };
            Ok(Wanted {
                is_live: change.is_made(object),
                write: Write::Fields(vec![change]),
            })
        }
        Action::DeletePatch | Action::DeleteMachine => Ok(Wanted {
            write: Write::Deletion,
            is_live: is_being_deleted,
        }),
    }
}

fn updated(
    name: &str,
    object: &Value,
    content: &Content,
    is_being_deleted: bool,
) -> Result<Wanted, Error> {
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
    let change = Change {
        path: &["spec", "patch"],
        value: content.text.clone().into(),
    };
    Ok(Wanted {
        write: Write::Fields(vec![change]),
        is_live: live == content.text,
    })
}

/// Computes the write that approves or rejects a machine.
fn judged(action: Action, name: &str, machine: &Value, flags: &str) -> Result<Wanted, Error> {
    const APPROVED: &[&str] = &["spec", "approved"];
    const REJECTED: &[&str] = &["spec", "rejected"];
    if action == Action::Reject && machine["spec"]["approved"] == json!(true) {
        return Err(Error::refused(format!(
            "TalosMachine {name} cannot be rejected because it is already approved. To remove and wipe the machine:\n  {}{flags}",
            ichor("remove", name)
        )));
    }
    let (set, clear) = match action {
        Action::Reject => (REJECTED, APPROVED),
        _ => (APPROVED, REJECTED),
    };
    // The two fields are mutually exclusive.
    let changes = [(set, true), (clear, false)].map(|(path, value)| Change {
        path,
        value: value.into(),
    });
    Ok(Wanted {
        is_live: changes.iter().all(|change| change.is_made(machine)),
        write: Write::Fields(changes.into()),
    })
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
