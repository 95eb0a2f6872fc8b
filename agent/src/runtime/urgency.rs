//! Remembers when each patch last changed, to tell whether `start` may skip the settle time.

use std::collections::BTreeMap;
use std::time::Duration;

use ichor_api::common::find_condition;
use ichor_api::conditions::{PatchReason, READY};
use ichor_api::start::Start;
use ichor_api::{TalosCluster, TalosConfigPatch};
use ichor_machine_config::ParsedPatch;
use kube::ResourceExt as _;

/// When each patch last changed, by namespace and cluster, then by name.
#[derive(Debug, Default)]
pub struct PatchChanges(BTreeMap<(String, String), BTreeMap<String, Duration>>);

impl PatchChanges {
    /// Records a change, which replaces the patch's earlier one.
    pub fn note(&mut self, patch: &TalosConfigPatch, at: Duration) {
        let cluster = (
            patch.namespace().unwrap_or_default(),
            patch.spec.cluster_ref.name.clone(),
        );
        let changes = self.0.entry(cluster).or_default();
        changes.retain(|_, changed| at.saturating_sub(*changed) < Duration::from_hours(24));
        changes.insert(patch.name_any(), at);
    }

    /// Whether `start` was used, and covers each patch that changed during the last `settle`.
    pub fn are_urgent(
        &self,
        cluster: &TalosCluster,
        patches: &[ParsedPatch],
        settle: Duration,
        now: Duration,
    ) -> bool {
        let key = (cluster.namespace().unwrap_or_default(), cluster.name_any());
        let changes = self.0.get(&key).into_iter().flatten();
        let mut recent = changes.filter(|(_, at)| now.saturating_sub(**at) < settle);
        started(cluster, patches)
            .is_some_and(|start| recent.all(|(name, _)| start.settled.contains(name)))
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

/// Whether the agent has acted on a patch whose time of change is unknown, as after a restart.
pub fn has_settled(patch: &TalosConfigPatch) -> bool {
    let status = patch
        .status
        .as_ref()
        .filter(|status| status.observed_generation == patch.metadata.generation);
    let reason = status
        .and_then(|status| PatchReason::of(find_condition(&status.conditions, READY)?.reason));
    reason.is_some_and(|reason| reason != PatchReason::Pending)
}
