//! Remembers when each patch last changed, to tell whether `--now` may skip the settle time.

use std::collections::BTreeMap;
use std::time::Duration;

use ichor_api::TalosConfigPatch;
use ichor_api::common::find_condition;
use ichor_api::conditions::{PatchReason, READY};
use ichor_api::overrides::Urgent;
use kube::ResourceExt as _;

/// An interrupted command leaves its marker, which must not hasten a later deletion.
pub const DELETION_FOLLOWS_WITHIN: Duration = Duration::from_mins(1);

/// The last change of each patch, by namespace and cluster, then by name.
#[derive(Debug, Default)]
pub struct PatchChanges(BTreeMap<(String, String), BTreeMap<String, LastChange>>);

#[derive(Debug)]
struct LastChange {
    at: Duration,
    is_urgent: bool,
}

impl PatchChanges {
    /// Records a change, which replaces the patch's earlier one.
    pub fn note(&mut self, patch: &TalosConfigPatch, is_urgent: bool, at: Duration) {
        let cluster = (
            patch.namespace().unwrap_or_default(),
            patch.spec.cluster_ref.name.clone(),
        );
        let changes = self.0.entry(cluster).or_default();
        changes.retain(|_, change| at.saturating_sub(change.at) < Duration::from_hours(24));
        changes.insert(patch.name_any(), LastChange { at, is_urgent });
    }

    /// Whether the cluster's patches changed during the last `settle`, and only urgently.
    pub fn are_urgent(
        &self,
        namespace: &str,
        cluster: &str,
        settle: Duration,
        now: Duration,
    ) -> bool {
        let changes = self
            .0
            .get(&(namespace.to_owned(), cluster.to_owned()))
            .into_iter()
            .flat_map(BTreeMap::values);
        let mut recent = changes
            .filter(|change| now.saturating_sub(change.at) < settle)
            .peekable();
        recent.peek().is_some() && recent.all(|change| change.is_urgent)
    }
}

/// Whether the current state of an existing patch is marked to skip the settle time.
pub fn is_urgent(patch: &TalosConfigPatch) -> bool {
    let change = if patch.is_being_deleted() {
        Urgent::Deletion
    } else {
        Urgent::Update
    };
    change.marks(&patch.metadata)
}

/// Whether the agent has acted on a patch whose time of change is unknown, as after a restart.
pub fn has_settled(patch: &TalosConfigPatch) -> bool {
    let status = patch
        .status
        .as_ref()
        .filter(|status| status.observed_generation == patch.metadata.generation);
    let reason = status
        .and_then(|status| PatchReason::parse(&find_condition(&status.conditions, READY)?.reason));
    reason.is_some_and(|reason| reason != PatchReason::Pending)
}
