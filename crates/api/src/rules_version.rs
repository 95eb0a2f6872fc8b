//! The versions of the rules by which work ends its waits.
//!
//! Work keeps the rules of the release that started it until a user resumes it, so that an upgrade
//! of Ichor starts nothing.

use crate::{TalosMachine, TalosOperation};

/// Only a user ends a pause.
pub const MANUAL_RESUME: i32 = 0;
/// An automatic rollout continues when its failed machine is healthy again.
pub const AUTOMATIC_RESUME: i32 = 1;
/// A corrected spec supersedes a failed rollout, and patch releases need no compatibility data.
pub const CORRECTIONS: i32 = 2;
/// A change does not block its own undo.
pub const UNDO: i32 = 3;
/// A blocked target does not block a patch release of the other component.
pub const PATCH_RELEASES: i32 = 4;
/// A Kubernetes upgrade changes a control plane's controllers together with its kubelet.
pub const COMBINED_STEPS: i32 = 5;
/// The version of new work.
pub const CURRENT: i32 = COMBINED_STEPS;

impl TalosOperation {
    /// Whether the rules that `version` introduced apply to the operation.
    pub fn has_rules(&self, version: i32) -> bool {
        let stored = self.status.as_ref().and_then(|status| status.rules_version);
        stored.unwrap_or(MANUAL_RESUME) >= version
    }
}

impl TalosMachine {
    /// Whether the rules that `version` introduced apply to the drain of the machine's removal.
    pub fn drain_has_rules(&self, version: i32) -> bool {
        let drain = self
            .status
            .as_ref()
            .and_then(|status| status.drain.as_ref());
        drain.is_none_or(|drain| drain.rules_version >= Some(version))
    }
}
