//! Predicts the result of a removal, reboot or shutdown without changing anything.
//!
//! [`gather`] reads the cluster, [`judge`], [`pods`] and [`reset`] evaluate it without I/O, and
//! [`render`] prints the result.

pub mod gather;
pub mod judge;
pub mod pods;
pub mod render;
pub mod reset;
pub mod rollout;
#[cfg(test)]
mod tests;

use ichor_api::conditions::BlockedReason;
use ichor_api::operation::NodeAction;
use ichor_rules::{Check, Verdict};
use serde::Serialize;

use crate::error::exit;
use crate::view::advice::Advice;

/// The name of the plan's own check of the Node's pods.
pub const DRAIN: &str = "drain";
/// The name of the check that a removal under way is told by.
pub const REMOVAL: &str = "removal";
/// The name of the check of the TalosCluster itself.
pub const CLUSTER: &str = "cluster";

/// The name of the check of the other control planes' pods.
pub const CONTROL_PLANE: &str = "control-plane";

/// The name of the check for a hold after an etcd restore.
pub const RESTORED: &str = "restored";

/// One answer, as it stands in `plan -o json`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct PlanCheck {
    /// The rule's name; `drain`, `removal` and `cluster` are the plan's own.
    pub rule: &'static str,
    /// The answer.
    pub verdict: Verdict,
    /// The number that the rule is about, now.
    pub before: Option<i64>,
    /// The same after the removal.
    pub after: Option<i64>,
    /// What, with the numbers, and what to do.
    pub message: String,
    /// The condition reason that the agent reports while this check blocks.
    #[serde(
        skip_serializing_if = "Option::is_none",
        serialize_with = "reason_name"
    )]
    pub reason: Option<BlockedReason>,
}

#[allow(
    clippy::ref_option,
    clippy::trivially_copy_pass_by_ref,
    reason = "serde requires this signature"
)]
fn reason_name<S: serde::Serializer>(
    reason: &Option<BlockedReason>,
    serializer: S,
) -> Result<S::Ok, S::Error> {
    reason.map(BlockedReason::as_str).serialize(serializer)
}

impl From<Check> for PlanCheck {
    fn from(check: Check) -> Self {
        Self {
            rule: check.rule.as_str(),
            verdict: check.verdict,
            before: check.before,
            after: check.after,
            message: check.message,
            reason: check.reason,
        }
    }
}

impl PlanCheck {
    /// Whether it stands in nobody's way.
    pub fn passes(&self) -> bool {
        self.verdict == Verdict::Proceed
    }

    /// An answer of the plan's own, without numbers.
    pub fn own(rule: &'static str, verdict: Verdict, message: impl Into<String>) -> Self {
        Self {
            rule,
            verdict,
            before: None,
            after: None,
            message: message.into(),
            reason: None,
        }
    }
}

/// A pod of the Node, and what a drain does with it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanPod {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// `Evict`, `Skip`, `Refuse` (it stops the drain) or `Wait` (it ends already).
    pub action: &'static str,
    /// What stands in the way: the name of a budget, or why the drain stops at it.
    pub blocked_by: Option<String>,
    /// The same for a person, with the numbers.
    #[serde(skip)]
    pub detail: String,
    /// Whether the short plan shows `detail` although nothing blocks the pod.
    #[serde(skip)]
    pub has_note: bool,
    /// Whether several PodDisruptionBudgets cover the pod.
    #[serde(skip)]
    pub overlapping_budgets: bool,
}

/// The answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// The machine.
    pub machine: String,
    /// The highest of the checks' verdicts.
    pub verdict: Verdict,
    /// A reboot or shutdown. `None` is a removal.
    #[serde(skip)]
    pub action: Option<NodeAction>,
    /// What a removal does to the machine's disks and power, if it resets the machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reset: Option<reset::Reset>,
    /// Each rule's answer, in the order in which they are asked.
    pub checks: Vec<PlanCheck>,
    /// The pods of its Node.
    pub pods: Vec<PlanPod>,
    /// What could not be seen, for want of rights or otherwise.
    #[serde(skip)]
    pub unseen: Vec<String>,
    /// Claims whose data would be lost, which nobody has accepted.
    #[serde(skip)]
    pub lost: Vec<String>,
    /// What to do next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<Advice>,
}

impl Plan {
    /// Puts a plan together; its verdict is the highest of its checks'.
    pub fn new(
        machine: &str,
        checks: Vec<PlanCheck>,
        pods: Vec<PlanPod>,
        unseen: Vec<String>,
    ) -> Self {
        Self {
            machine: machine.to_owned(),
            verdict: highest(&checks),
            action: None,
            reset: None,
            checks,
            pods,
            unseen,
            lost: Vec::new(),
            next: None,
        }
    }

    /// The plan as if the check of this name did not stand in the way.
    #[must_use]
    pub fn without(mut self, rule: &str) -> Self {
        for check in &mut self.checks {
            if check.rule == rule {
                check.verdict = Verdict::Proceed;
            }
        }
        self.verdict = highest(&self.checks);
        self
    }

    /// What stands in the way, the most important first, and each reason once.
    pub fn blocking(&self) -> Vec<&PlanCheck> {
        let mut blocking: Vec<&PlanCheck> = self.checks.iter().filter(|c| !c.passes()).collect();
        blocking.sort_by_key(|check| {
            // Without a quorum nothing else matters.
            let lost = [BlockedReason::QuorumLost, BlockedReason::EtcdUnreachable];
            let is_lost = check.reason.is_some_and(|reason| lost.contains(&reason));
            std::cmp::Reverse((is_lost, check.verdict))
        });
        let mut told = Vec::new();
        blocking.retain(|check| {
            let is_new = check.reason.is_none() || !told.contains(&check.reason);
            told.push(check.reason);
            is_new
        });
        blocking
    }

    /// The exit code that tells the verdict.
    pub fn exit_code(&self) -> u8 {
        exit_code(self.verdict)
    }
}

fn exit_code(verdict: Verdict) -> u8 {
    match verdict {
        Verdict::Proceed => exit::DONE,
        Verdict::Wait => exit::WAIT,
        Verdict::Refuse => exit::REFUSED,
    }
}

fn highest(checks: &[PlanCheck]) -> Verdict {
    let verdicts = checks.iter().map(|c| c.verdict);
    verdicts.max().unwrap_or(Verdict::Proceed)
}
