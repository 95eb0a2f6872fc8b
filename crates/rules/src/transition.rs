//! The `transitioning` rule: other operations wait while control plane membership is changing.

use ichor_api::conditions::{BlockedReason, TransitioningReason};
use itertools::Itertools as _;

use crate::etcd::Members;
use crate::verdict::{Check, Rule};

/// Why the cluster is transitioning, or `None` if it is stable. Uses the live count of approved
/// control planes and, if available, etcd's member list.
///
/// The causes are an even, nonzero number of approved control planes or of voters, and a learner or
/// unstarted member. The reason is the first that applies, and the message names them all.
pub fn transitioning(
    approved: usize,
    members: Option<&Members>,
) -> Option<(TransitioningReason, String)> {
    let even = |n: usize| n > 0 && n.is_multiple_of(2);
    let mut causes = Vec::new();
    if even(approved) {
        causes.push((
            TransitioningReason::EvenControlPlaneCount,
            format!("the cluster has an even number of approved control planes ({approved})"),
        ));
    }
    if let Some(members) = members {
        let voters = members.voters().count();
        if even(voters) {
            causes.push((
                TransitioningReason::EvenVoterCount,
                format!(
                    "etcd has {voters} voting members, which is no safer than having {}",
                    voters - 1
                ),
            ));
        }
        if let Some(joining) = members.joining().next() {
            causes.push((
                TransitioningReason::LearnerPresent,
                format!("an etcd member is still joining: {joining}"),
            ));
        }
    }
    let reason = causes.first()?.0;
    let message = causes.iter().map(|(_, text)| text).join("; ");
    Some((reason, message))
}

/// Blocks a disruptive operation during a transition, unless the operation completes it.
pub fn may_disrupt(
    approved: usize,
    members: Option<&Members>,
    completes_transition: bool,
) -> Check {
    let message: &str = match transitioning(approved, members) {
        Some((_, cause)) if !completes_transition => {
            let message = format!(
                "{cause}. Wait if a member is still joining. Otherwise add or remove a control plane to reach an odd number. The operation then continues automatically"
            );
            let reason = BlockedReason::ClusterTransitioning;
            return Check::wait(Rule::Transitioning, reason, None, message);
        }
        Some((reason, _)) => &format!(
            "control plane membership is changing ({reason}), and this operation may complete the change"
        ),
        None if members.is_none() => {
            "the TalosMachines show no control plane membership change; etcd's member list was not checked"
        }
        None => "no control plane membership change is in progress",
    };
    Check::proceed(Rule::Transitioning, None, message)
}
