//! Conditions under which a revert forecast may turn out differently.

use serde::Serialize;

/// A condition that could change a forecast's outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, derive_more::Display)]
#[serde(rename_all = "camelCase", tag = "reason", content = "detail")]
pub enum Caveat {
    /// The AppProject has sync windows.
    #[display("the AppProject has sync windows, which may delay the sync")]
    SyncWindows,
    /// The Application is syncing now.
    #[display("the Application is syncing now and may revert the change immediately")]
    SyncRunning,
    /// The Application's last sync failed.
    #[display("the last sync failed, and Argo CD does not retry the same revision automatically")]
    LastSyncFailed,
    /// `ignoreDifferences` has this jq expression, which Ichor does not evaluate.
    #[display("the Application ignores differences in {_0}, which may include the changed fields")]
    IgnoreExpression(String),
    /// A Flux ignore rule has a selector, which Ichor does not evaluate.
    #[display(
        "a Flux ignore rule with a label or annotation selector may keep Flux from reverting the changed fields"
    )]
    IgnoreSelector,
    /// The object has this annotation, which takes effect only if the manifest has it too.
    #[display("Flux keeps the change if the manifest in the source also has the annotation {_0}")]
    ManifestAnnotation(String),
    /// The manifest was not read and may not set the changed fields.
    #[display("Flux reverts only fields that the manifest sets")]
    ManifestUnread,
    /// The Flux owner is not ready, with this reason.
    #[display(
        "reconciliation is failing ({_0}), so Flux may not revert the change until that is fixed"
    )]
    NotReady(String),
}
