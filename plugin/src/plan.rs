//! Predicts the result of a removal, reboot or shutdown without changing anything.
//!
//! [`gather`] reads the cluster, [`judge`], [`pods`] and [`reset`] evaluate it without I/O, and
//! [`render`] prints the result.

pub mod advice;
pub mod bases;
pub mod disruption;
pub mod firewall;
pub mod gather;
pub mod hold;
pub mod judge;
pub mod nodes;
pub mod pods;
pub mod quick_restarts;
pub mod replace;
pub mod reset;
pub mod rollout;
pub mod selection;
pub mod snapshot;
pub mod storage;
#[cfg(test)]
mod tests;
pub mod upgrade;
pub mod write;

use ichor_api::conditions::BlockedReason;
use ichor_api::operation::NodeAction;
use ichor_api::reason::Reason;
use ichor_diagnosis::advice::Advice;
use ichor_rules::{Check, Rule, Verdict};
use serde::Serialize;

use crate::ui::error::exit;

/// A pod on the Node, and how a drain handles it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct PlanPod {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// `Evict`, `Skip`, `Refuse` (stops the drain) or `Wait` (already terminating).
    pub action: &'static str,
    /// The name of the blocking PodDisruptionBudget, or the reason that the pod stops the drain.
    pub blocked_by: Option<String>,
    /// A human-readable explanation, with the counts.
    #[serde(skip)]
    pub detail: String,
    /// Whether the short plan shows `detail` although nothing blocks the pod.
    #[serde(skip)]
    pub has_note: bool,
    /// Whether several PodDisruptionBudgets cover the pod.
    #[serde(skip)]
    pub overlapping_budgets: bool,
}

/// Whether a machine can be removed, rebooted or shut down, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Plan {
    /// The machine's name.
    pub machine: String,
    /// The most severe verdict of any check.
    pub verdict: Verdict,
    /// A reboot or shutdown. `None` is a removal.
    #[serde(skip)]
    pub action: Option<NodeAction>,
    /// What a removal does to the machine's disks and power, if it resets the machine.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reset: Option<reset::Reset>,
    /// The result of each rule, in evaluation order.
    pub checks: Vec<Check>,
    /// The pods on the machine's Node.
    pub pods: Vec<PlanPod>,
    /// The answer of the wipe check for each volume.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<ichor_storage::Assessment>,
    /// Data that could not be read, for example because of missing permissions.
    #[serde(skip)]
    pub unseen: Vec<String>,
    /// PersistentVolumeClaims whose data would be lost, if that loss has not been accepted.
    #[serde(skip)]
    pub lost: Vec<String>,
    /// Whether `lost` names only the redundancy of Ceph pools.
    #[serde(skip)]
    pub keeps_data: bool,
    /// The risks that block nothing.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// The downtime that the request accepts.
    #[serde(skip)]
    pub downtime: Option<String>,
    /// The suggested next step.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<Advice>,
}

impl Plan {
    /// Creates a plan with the most severe verdict of `checks`.
    pub fn new(machine: &str, checks: Vec<Check>, pods: Vec<PlanPod>, unseen: Vec<String>) -> Self {
        Self {
            machine: machine.to_owned(),
            verdict: highest(&checks),
            action: None,
            reset: None,
            checks,
            pods,
            unseen,
            lost: Vec::new(),
            keeps_data: false,
            warnings: Vec::new(),
            volumes: Vec::new(),
            downtime: None,
            next: None,
        }
    }

    /// Returns the plan as if the check named `rule` had passed.
    #[must_use]
    pub fn without(mut self, rule: Rule) -> Self {
        for check in &mut self.checks {
            if check.rule == rule {
                check.verdict = Verdict::Proceed;
            }
        }
        self.verdict = highest(&self.checks);
        self
    }

    /// Returns the blocking checks, most important first, without repeating a reason.
    pub fn blocking(&self) -> Vec<&Check> {
        let mut blocking: Vec<&Check> = self.checks.iter().filter(|c| !c.passes()).collect();
        blocking.sort_by_key(|check| {
            // Lost quorum takes priority over everything else.
            let lost = [BlockedReason::QuorumLost, BlockedReason::EtcdUnreachable];
            let is_lost = check.reason().is_some_and(|reason| lost.contains(&reason));
            std::cmp::Reverse((is_lost, check.verdict))
        });
        let mut told = Vec::new();
        blocking.retain(|check| {
            let is_new = check.reason().is_none() || !told.contains(&check.reason());
            told.push(check.reason());
            is_new
        });
        blocking
    }

    /// Whether the most important obstacle is data that only this machine stores.
    pub fn is_blocked_by_data(&self) -> bool {
        self.blocking().first().and_then(|check| check.reason()) == Some(BlockedReason::LocalData)
    }

    /// Adds a `check` that waits. It decides the next step unless an earlier check blocks.
    fn add_wait(&mut self, check: Check, next: Advice) {
        self.checks.push(check);
        if self.verdict == Verdict::Proceed {
            (self.verdict, self.next) = (Verdict::Wait, Some(next));
        }
    }

    /// The condition reasons of the blocking checks.
    pub fn reasons(&self) -> Vec<Reason> {
        let blocking = self.blocking().into_iter();
        blocking
            .filter_map(|c| c.reason().map(Into::into))
            .collect()
    }

    /// The exit code for the verdict.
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

fn highest<'c>(checks: impl IntoIterator<Item = &'c Check>) -> Verdict {
    let verdicts = checks.into_iter().map(|c| c.verdict);
    verdicts.max().unwrap_or(Verdict::Proceed)
}

/// Groups the values by key, in the order in which the keys first appear.
pub fn grouped<K: PartialEq, V>(pairs: impl IntoIterator<Item = (K, V)>) -> Vec<(K, Vec<V>)> {
    let mut groups: Vec<(K, Vec<V>)> = Vec::new();
    for (key, value) in pairs {
        match groups.iter_mut().find(|(other, _)| *other == key) {
            Some((_, values)) => values.push(value),
            None => groups.push((key, vec![value])),
        }
    }
    groups
}
