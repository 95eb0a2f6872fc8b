//! A new reason for a blocked removal, machine or cluster needs a test that reproduces it.

use ichor_api::conditions::{BlockedReason, ClusterReason, MachineReadyReason};

use crate::sources;

#[test]
fn each_reason_is_named_by_a_scenario_or_a_variant() {
    let directories = ["simulation/scenarios", "variants", "support/env"];
    let files: Vec<_> = directories.into_iter().flat_map(sources::below).collect();
    let mut reasons: Vec<_> = BlockedReason::ALL.iter().map(|r| r.as_str()).collect();
    reasons.extend(MachineReadyReason::ALL.iter().map(|r| r.as_str()));
    reasons.extend(ClusterReason::ALL.iter().map(|r| r.as_str()));
    reasons.retain(|reason| {
        let literal = format!("{reason:?}");
        !files.iter().any(|(_, text)| text.contains(&literal))
    });
    assert_eq!(reasons, [""; 0], "see tests/simulation/scenarios/advice.rs");
}
