//! Decodes the rules versions and the messages that earlier releases stored.
//!
//! Upgrading Ichor starts nothing, so work keeps the rules of its release until a user resumes it.
//! The texts in this module are stored in clusters, and must not change.

use ichor_api::common::{MESSAGE, one_line};
use ichor_api::config_record::HeldChange;
use ichor_api::rules_version::{
    AUTOMATIC_RESUME, COMBINED_STEPS, CORRECTIONS, PATCH_RELEASES, UNDO,
};
use ichor_api::{Condition, TalosCluster, TalosMachine, TalosOperation};

/// A way to continue that the work of some earlier release does not have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capability {
    /// An automatic rollout continues when its failed machine is healthy again.
    AutomaticResume,
    /// An automatic drain is predicted before the cordon, and has a default timeout.
    DrainLimit,
    /// The drain of a dead machine leaves the pods that are not Ready.
    LeaveUnreadyPods,
    /// A machine whose boot waits for extension services receives its patches.
    PatchDuringBoot,
    /// A failed installation can be rolled back.
    RollbackAfterFailure,
    /// A corrected spec supersedes a failed rollout.
    Supersede,
    /// A rollout passes the OSD of a removed Node.
    PassOrphanedOsd,
    /// A rollout passes other storage problems that waiting cannot fix.
    PassHarmlessStorage,
    /// A Node without a TalosMachine counts as a worker.
    ForeignWorkers,
    /// A drain that API errors have paused is retried when a dry-run eviction succeeds.
    DrainRetry,
    /// A change does not block its undo.
    Undo,
    /// A blocked target does not block a patch release of the other component.
    PatchReleases,
    /// A Kubernetes upgrade has no separate step for the controllers.
    CombinedSteps,
}

impl Capability {
    fn since(self) -> i32 {
        match self {
            Self::AutomaticResume => AUTOMATIC_RESUME,
            Self::DrainLimit
            | Self::LeaveUnreadyPods
            | Self::PatchDuringBoot
            | Self::RollbackAfterFailure
            | Self::Supersede
            | Self::PassOrphanedOsd => CORRECTIONS,
            Self::PassHarmlessStorage | Self::ForeignWorkers | Self::DrainRetry | Self::Undo => {
                UNDO
            }
            Self::PatchReleases => PATCH_RELEASES,
            Self::CombinedSteps => COMBINED_STEPS,
        }
    }

    /// The rules version to store for work that must not have the capability.
    pub fn withheld(self) -> i32 {
        self.since() - 1
    }

    /// Whether work with this stored rules version has the capability.
    pub fn is_in(self, version: Option<i32>) -> bool {
        version >= Some(self.since())
    }

    /// Whether `operation` has the capability. An operation that no agent has begun has all of them.
    pub fn applies_to(self, operation: &TalosOperation) -> bool {
        operation.status.as_ref().is_none_or(|status| {
            (status.phase.is_none() && status.rules_version.is_none())
                || self.is_in(status.rules_version)
                // These two are older than the rules version of an operation on a single machine.
                || (!operation.is_rollout() && matches!(self, Self::PatchDuringBoot | Self::PassOrphanedOsd))
        })
    }

    /// Whether the patches of `cluster` have the capability.
    pub fn applies_to_patches(self, cluster: &TalosCluster) -> bool {
        let mut removals = cluster.status.iter().flat_map(|status| &status.removals);
        // Before `Undo`, the cluster's rules version did not cover patches.
        let version = cluster
            .upgrade_status()
            .and_then(|status| status.rules_version);
        (Self::Undo.is_in(version) && self.is_in(version))
            || (self == Self::PassOrphanedOsd
                && removals.any(|removal| self.is_in(removal.rules_version)))
    }

    /// Whether the drain of the machine's removal has the capability.
    pub fn applies_to_drain(self, machine: &TalosMachine) -> bool {
        machine.drain_has_rules(self.since())
    }
}

/// Ends the message of a patch that stays inactive because an earlier release rejected it.
pub const REJECTED_EARLIER: &str = "[held since upgrade]";

/// Whether an earlier release rejected the unusable patch that has this `Ready` condition.
pub fn rejected_patch(ready: &Condition) -> bool {
    let endings = [
        // The releases that accepted only a list of settings
        "Machines keep what it set before, and their documents as they are",
        "Until the patch is fixed, machines keep the values that it set earlier",
        REJECTED_EARLIER,
    ];
    // 2a6af6d refused to delete a component's section or document.
    let deletion = "because it can contain settings that no patch may change";
    endings.iter().any(|end| ready.message.ends_with(end)) || ready.message.contains(deletion)
}

/// Ends the message of a change that stays held. An outdated CRD drops the field `generation`.
pub const HELD_EARLIER: &str = "an earlier release of Ichor held this change. To apply it, change the patch's spec, for example by adding a comment to spec.patch";

/// Whether 2a6af6d held this change of a label or a taint.
pub fn held_node_change(held: &HeldChange) -> bool {
    let endings = [
        "Use kubectl label node",
        "Use kubectl taint node",
        "Exclude the machine from spec.target",
        HELD_EARLIER,
    ];
    endings.iter().any(|end| held.message.ends_with(end))
}

/// Whether a release that did not read Longhorn's shards wrote this `LocalData` condition.
pub fn predates_shards(removal: &Condition) -> bool {
    removal.message.contains("kubectl ichor remove")
}

/// Whether `applied` describes one setting, for a release without the condition `ConfigBlocked`.
pub fn describes_setting(applied: &Condition, held: &[HeldChange]) -> bool {
    let entries = [
        " was reverted because the machine did not stay healthy",
        " was changed outside Ichor, and differs from TalosConfigPatch ",
    ];
    entries.iter().any(|text| applied.message.contains(text))
        || held
            .iter()
            .any(|change| applied.message == one_line(&change.message, MESSAGE))
}
