//! Findings about TalosConfigPatches that no machine reports.

use ichor_api::common::find_condition;
use ichor_api::conditions::{PatchReason, READY};
use ichor_api::{Condition, TalosConfigPatch};

use crate::objects::{name_of, namespace_of};
use crate::{Activity, Finding, Group, Subject};

/// The `Ready` condition, unless it describes an earlier generation of the patch.
pub fn readiness(patch: &TalosConfigPatch) -> Option<&Condition> {
    find_condition(&patch.status.as_ref()?.conditions, READY).filter(|ready| {
        ready.observed_generation.is_none()
            || ready.observed_generation >= patch.metadata.generation
    })
}

/// The condition that makes a patch a finding. No other patch affects the diagnosis.
pub fn problem(patch: &TalosConfigPatch) -> Option<&Condition> {
    readiness(patch).filter(|ready| ready.reason == PatchReason::Unusable.as_str())
}

pub(super) fn unusable<'a>(patch: &'a TalosConfigPatch, group: &Group<'_>) -> Option<Finding<'a>> {
    let (ready, name) = (problem(patch)?, name_of(&patch.metadata));
    let belongs = namespace_of(&patch.metadata) == group.namespace
        && patch.spec.cluster_ref.name == group.name;
    belongs.then(|| Finding {
        on: Activity {
            kind: "TalosConfigPatch",
            name: name.to_owned(),
            reason: ready.reason.clone(),
            moving: false,
            since: None,
            message: format!("TalosConfigPatch {name} is not applied: {}", ready.message),
        },
        subject: Subject::Patch(patch),
    })
}
