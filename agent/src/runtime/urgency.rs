//! Remembers when each patch last changed, to tell whether `--now` or `start` may skip the settle time.

use std::collections::BTreeMap;
use std::time::Duration;

use ichor_api::TalosCluster;
use ichor_api::TalosConfigPatch;
use ichor_api::common::find_condition;
use ichor_api::conditions::{PatchReason, READY};
use ichor_api::overrides::Urgent;
use ichor_api::start::Start;
use ichor_machine_config::ParsedPatch;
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

    /// Whether `--now` or `start` was used, and covers each patch that changed during the last `settle`.
    pub fn are_urgent(
        &self,
        cluster: &TalosCluster,
        patches: &[ParsedPatch],
        settle: Duration,
        now: Duration,
    ) -> bool {
        let key = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let started = started(cluster, patches);
        let changes = self.0.get(&key).into_iter().flatten();
        let mut recent = changes
            .filter(|(_, change)| now.saturating_sub(change.at) < settle)
            .peekable();
        (recent.peek().is_some() || started.is_some())
            && recent.all(|(name, change)| {
                change.is_urgent || started.iter().any(|start| start.settled.contains(name))
            })
    }
}

/// The cluster's marker, if it is for exactly these versions of its patches.
fn started(cluster: &TalosCluster, patches: &[ParsedPatch]) -> Option<Start> {
    let start = Start::of(&cluster.metadata, cluster, super::time::now())?;
    let own = patches.iter().map(|parsed| &parsed.patch).filter(|patch| {
        patch.metadata.namespace == cluster.metadata.namespace
            && patch.spec.cluster_ref.name == cluster.name_any()
    });
    let versions: BTreeMap<_, _> = own
        .filter_map(|patch| patch.uid().zip(patch.metadata.generation))
        .collect();
    (start.inputs.as_ref()?.patches == versions).then_some(start)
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
