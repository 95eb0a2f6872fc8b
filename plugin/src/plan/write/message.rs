//! The messages that explain a write plan.

use ichor_gitops::repository;
use ichor_gitops::tracking::{CannotTell, Tracking};
use ichor_text::printable;

use super::{Action, Edit, Snapshot};

/// The object, as in `TalosMachine default/m1`.
fn object(snapshot: &Snapshot<'_>) -> String {
    let kind = snapshot.action.kind();
    format!("{kind} {}/{}", snapshot.namespace, snapshot.name)
}

/// Appends the override hint to a refusal.
pub(super) fn closed(snapshot: &Snapshot<'_>, why: &str) -> String {
    format!(
        "{why}.\nIn an emergency, add --override to change the cluster directly (requires the RBAC verb override on {}/{}).",
        snapshot.action.resource(),
        snapshot.name
    )
}

/// Why a managed object needs a pull request and, for a removal, which of the two this is.
pub(super) fn tracked(snapshot: &Snapshot<'_>, tracking: &Tracking, edit: Edit) -> String {
    let needs = match (snapshot.action, edit) {
        (Action::DeleteMachine, Edit::AddAllowDelete) => {
            "the removal requires two pull requests. Step 1 of 2 adds the annotation ichor.maesh.dev/allow-delete. After that is merged and synced, run this command again for step 2"
        }
        (Action::DeleteMachine, _) => {
            "the removal requires two pull requests. Step 2 of 2 deletes the manifest. After that is merged and synced, the machine is drained and WIPED"
        }
        _ => "the change must be merged in Git",
    };
    format!("{} is managed by {tracking}, so {needs}", object(snapshot))
}

pub(super) fn strict(snapshot: &Snapshot<'_>) -> String {
    format!(
        "{} must be approved in Git because its TalosCluster has spec.approval: strict",
        object(snapshot)
    )
}

pub(super) fn strict_without_repository(snapshot: &Snapshot<'_>) -> String {
    format!(
        "{}, but no repository is configured for pull requests. \
         Set spec.gitops.repository and spec.gitops.path, or set spec.approval to relaxed",
        strict(snapshot)
    )
}

pub(super) fn no_repository(snapshot: &Snapshot<'_>, tracking: &Tracking) -> String {
    format!(
        "{} is managed by {tracking}, but no repository is configured for pull requests. \
         Set spec.gitops.repository on the TalosCluster, or make the change in Git manually",
        object(snapshot)
    )
}

pub(super) fn unsuitable(snapshot: &Snapshot<'_>, tracking: &Tracking, cause: &str) -> String {
    format!(
        "{} is managed by {tracking}, and Ichor cannot open a pull request: {}. Make the change in the source manually",
        object(snapshot),
        printable(cause)
    )
}

pub(super) fn other_repository(
    snapshot: &Snapshot<'_>,
    tracking: &Tracking,
    theirs: &str,
    ours: &str,
) -> String {
    format!(
        "{} is deployed by {tracking} from {}, but Ichor opens pull requests only in {}. \
         Change spec.gitops.repository on the TalosCluster, or make the change in Git manually",
        object(snapshot),
        printable(&repository::shown(theirs)),
        printable(&repository::shown(ours))
    )
}

pub(super) fn cannot_tell(snapshot: &Snapshot<'_>, why: &CannotTell) -> String {
    format!(
        "{} was not changed because Ichor cannot tell whether the change must be made in Git: {}",
        object(snapshot),
        printable(&why.to_string())
    )
}

pub(super) fn patch_left(snapshot: &Snapshot<'_>, why: &CannotTell) -> String {
    format!(
        "No pull request was opened: {}. If {} is deployed from Git, make the change there manually",
        printable(&why.to_string()),
        object(snapshot)
    )
}
