//! Warns about a sync that was paused for an override.

use super::{Check, warning};

/// A paused Argo CD or Flux object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PausedSync {
    /// The kind, namespace and name.
    pub owner: String,
    /// Whether resuming may revert an override.
    pub awaits_merge: bool,
    /// The commands that resume the sync.
    pub resume: Vec<String>,
}

pub(super) fn paused(sync: &PausedSync) -> Check {
    let message = if sync.awaits_merge {
        "paused, and Git may not have an override yet. After the merge, resume the sync:"
    } else {
        "still paused, although no override waits for a merge. To resume the sync:"
    };
    warning(&sync.owner, message).with_commands(sync.resume.clone())
}
