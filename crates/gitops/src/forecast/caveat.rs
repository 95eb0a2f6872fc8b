//! Conditions under which a revert forecast may turn out differently.

use std::fmt;

use serde::Serialize;

/// A condition that could change a forecast's outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase", tag = "reason", content = "detail")]
pub enum Caveat {
    /// The AppProject has sync windows.
    SyncWindows,
    /// The Application is syncing now.
    SyncRunning,
    /// The Application's last sync failed.
    LastSyncFailed,
    /// `ignoreDifferences` has this jq expression, which Ichor does not evaluate.
    IgnoreExpression(String),
    /// A Flux ignore rule has a selector, which Ichor does not evaluate.
    IgnoreSelector,
    /// The object has this annotation, which takes effect only if the manifest has it too.
    ManifestAnnotation(String),
    /// The manifest was not read and may not set the changed fields.
    ManifestUnread,
    /// The Flux owner is not ready, with this reason.
    NotReady(String),
}

impl fmt::Display for Caveat {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SyncWindows => {
                f.write_str("the AppProject has sync windows, which may delay the sync")
            }
            Self::SyncRunning => {
                f.write_str("the Application is syncing now and may revert the change immediately")
            }
            Self::LastSyncFailed => f.write_str(
                "the last sync failed, and Argo CD does not retry the same revision automatically",
            ),
            Self::IgnoreExpression(expression) => write!(
                f,
                "the Application ignores differences in {expression}, which may include the changed fields"
            ),
            Self::IgnoreSelector => f.write_str(
                "a Flux ignore rule with a label or annotation selector may keep Flux from reverting the changed fields",
            ),
            Self::ManifestAnnotation(annotation) => write!(
                f,
                "Flux keeps the change if the manifest in the source also has the annotation {annotation}"
            ),
            Self::ManifestUnread => f.write_str("Flux reverts only fields that the manifest sets"),
            Self::NotReady(reason) => write!(
                f,
                "reconciliation is failing ({reason}), so Flux may not revert the change until that is fixed"
            ),
        }
    }
}
