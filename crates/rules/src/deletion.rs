//! The `quorum`, `declared-count` and `adopted` rules, which check a deletion without contacting
//! etcd.

use ichor_api::conditions::BlockedReason;
use ichor_api::names;

use crate::count::ApprovedControlPlanes;
use crate::verdict::{Check, Rule};
use ichor_text::shell::Command;

fn number(n: usize) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}

/// The control planes before and after the removal.
fn before_and_after(counted: &ApprovedControlPlanes) -> (usize, usize) {
    let n = counted.n();
    let left = n - usize::from(counted.target_counts());
    (n, left)
}

/// Refuses to remove one of `n` control planes if `n-1 < n/2+1` or none would remain. No override,
/// annotation or flag bypasses this rule.
///
/// A target that is not a voter passes, because removing it does not affect the quorum.
pub fn quorum(counted: &ApprovedControlPlanes, target: &str) -> Check {
    let (n, left) = before_and_after(counted);
    let numbers = Some((number(n), number(left)));
    let pass = |message: String| Check::proceed(Rule::Quorum, numbers, message);
    if !counted.target_counts() {
        return pass(format!(
            "{target} is not a voting etcd member, so the number of voting control planes stays at {n}"
        ));
    }
    if left == 0 {
        return Check::refuse(
            Rule::Quorum,
            BlockedReason::LastControlPlane,
            numbers,
            format!(
                "cannot remove {target}, the last control plane (1 now, 0 after). Add two more control planes first. To decommission the whole cluster, delete its TalosCluster"
            ),
        );
    }
    let needed = n / 2 + 1;
    if left < needed {
        return Check::refuse(
            Rule::Quorum,
            BlockedReason::QuorumWouldBreak,
            numbers,
            format!(
                "removing {target} would leave {left} of {n} control planes, but quorum requires {needed}. Add another control plane first. Only approved, voting control planes that are not being removed count: {}",
                list(counted.names())
            ),
        );
    }
    pass(format!(
        "{n} control planes now, {left} after; quorum requires {needed}"
    ))
}

/// Blocks the removal while `n-1 < spec.controlPlane.count`. A target that has been unhealthy for
/// five minutes (`is_unhealthy_long`) is exempt, leaving the decision to the quorum and live etcd
/// rules.
///
/// This rule never refuses at admission, so its verdict is `Wait`.
pub fn declared_count(
    counted: &ApprovedControlPlanes,
    target: &str,
    declared: i32,
    is_unhealthy_long: bool,
) -> Check {
    let (n, left) = before_and_after(counted);
    let numbers = Some((number(n), number(left)));
    let pass = |message: String| Check::proceed(Rule::DeclaredCount, numbers, message);
    if !counted.target_counts() {
        return pass(format!(
            "{target} is not a voting etcd member, so spec.controlPlane.count does not apply"
        ));
    }
    if number(left) >= i64::from(declared) {
        return pass(format!(
            "{left} of {n} control planes would remain; spec.controlPlane.count is {declared}"
        ));
    }
    if is_unhealthy_long {
        return pass(format!(
            "{target} has been unhealthy for 5 minutes, so it can be removed although only {left} of the {declared} control planes in spec.controlPlane.count would remain"
        ));
    }
    Check::wait(
        Rule::DeclaredCount,
        BlockedReason::BelowDeclaredCount,
        numbers,
        format!(
            "removing {target} would leave {left} of {n} control planes, but spec.controlPlane.count is {declared}. Add another control plane first{}",
            // Lowering the count helps only if enough remain for the next smaller size.
            if declared > 3 && left >= 3 {
                ", or lower spec.controlPlane.count"
            } else {
                ""
            }
        ),
    )
}

/// Refuses to delete an approved control plane that has no finalizer yet, because the object would
/// disappear without a removal.
pub fn adopted(name: &str, approved: bool, has_finalizer: bool) -> Check {
    if approved && !has_finalizer {
        return Check::refuse(
            Rule::Adopted,
            BlockedReason::Held,
            None,
            format!(
                "control plane {name} has no finalizer yet, so deleting it would leave its etcd member behind. Try again in a few seconds. If the error persists, check that the agent is running: {}",
                Command::new("kubectl")
                    .namespace(names::AGENT_NAMESPACE)
                    .words("get pods")
            ),
        );
    }
    Check::proceed(Rule::Adopted, None, "the finalizer is set")
}

/// Joins up to five names for a message, and counts the rest.
pub fn list(names: &[String]) -> String {
    const SHOWN: usize = 5;
    if names.is_empty() {
        return "none".to_owned();
    }
    ichor_text::abridged(names, SHOWN)
}
