//! Test-only fault that reports every etcd member as healthy. An end-to-end test uses it to show
//! that the cluster loses quorum without the live-etcd rule.

use ichor_rules::etcd::{Health, LiveEtcd};

use crate::probe::etcd::Observation;

/// Reports every started voter as healthy.
pub(super) fn about(observation: &mut Observation) {
    if let LiveEtcd::Listed(members) = &mut observation.live {
        for member in &mut members.all {
            if member.listed.started() && !member.listed.learner {
                member.health = Health::Healthy;
            }
        }
    }
}
