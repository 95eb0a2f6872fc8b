//! The result of evaluating a safety rule.

use ichor_api::conditions::BlockedReason;
use ichor_api::obstacle::Obstacle;
use ichor_api::reason::Reason;
use serde::Serialize;

/// The rule names, as they appear in `plan -o json` and in refusals.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Rule {
    /// Deletion requires the annotation `allow-delete`.
    AllowDelete,
    /// The remaining control planes must be a majority of the current ones.
    Quorum,
    /// At least `spec.controlPlane.count` control planes must remain.
    DeclaredCount,
    /// etcd's live state, queried through several nodes, must allow the removal.
    LiveEtcd,
    /// Every listed member belongs to a machine.
    MemberOwners,
    /// etcd must tolerate a control plane being offline temporarily.
    Away,
    /// The cluster is between two stable sizes.
    Transitioning,
    /// Protects the last machine that can run workloads.
    LastWorker,
    /// Protects data that only this machine stores.
    LocalData,
    /// A control plane must have its finalizer before it is deleted.
    Adopted,
    /// The cluster lock.
    Lock,
    /// A machine that is reinstalled needs a usable join configuration.
    Rejoin,
    /// No other machine is recovering from a disruption.
    Alone,
    /// The cluster is in `Observe` mode. This rule and the following ones exist only in plans.
    ObserveMode,
    /// The Node's pods can be evicted.
    Drain,
    /// The state of the removal itself.
    Removal,
    /// The state of the TalosCluster itself.
    Cluster,
    /// The pods of the other control planes are ready.
    ControlPlane,
    /// No image is installed that has not been booted.
    Installation,
    /// No hold after an etcd restore is in effect.
    Restored,
    /// Replicated storage tolerates the loss of the machine.
    Storage,
    /// Another machine can take the place of this one.
    Replacement,
    /// The limit of unavailable workers is not reached.
    MaxUnavailable,
    /// Every other machine has recovered from its last change.
    Recovery,
    /// The cluster's health checks pass.
    HealthChecks,
    /// No pause or closed maintenance window holds the work.
    Schedule,
}

impl Rule {
    /// The rule's name in messages.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::AllowDelete => "allow-delete",
            Self::Quorum => "quorum",
            Self::DeclaredCount => "declared-count",
            Self::LiveEtcd => "live-etcd",
            Self::MemberOwners => "member-owners",
            Self::Away => "away",
            Self::Transitioning => "transitioning",
            Self::LastWorker => "last-worker",
            Self::LocalData => "local-data",
            Self::Adopted => "adopted",
            Self::Lock => "lock",
            Self::Rejoin => "rejoin",
            Self::Alone => "alone",
            Self::ObserveMode => "observe-mode",
            Self::Drain => "drain",
            Self::Removal => "removal",
            Self::Cluster => "cluster",
            Self::ControlPlane => "control-plane",
            Self::Installation => "installation",
            Self::Restored => "restored",
            Self::Storage => "storage",
            Self::Replacement => "replacement",
            Self::MaxUnavailable => "max-unavailable",
            Self::Recovery => "recovery",
            Self::HealthChecks => "health-checks",
            Self::Schedule => "schedule",
        }
    }
}

impl std::fmt::Display for Rule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(self.as_str())
    }
}

/// One rule's decision about a removal.
///
/// `Refuse` outranks `Wait`, which outranks `Proceed`: the verdict of a plan is the highest of its
/// checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Verdict {
    /// The rule passes.
    Proceed,
    /// The request is admitted, then blocked until something changes.
    Wait,
    /// The request is refused.
    Refuse,
}

/// The result of one rule, with its counts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, derive_more::Display)]
#[display("{} [rule: {rule}]", cause.message)]
pub struct Check {
    /// The rule that was checked.
    pub rule: Rule,
    /// Its decision.
    pub verdict: Verdict,
    /// The current value of the count that the rule checks. `null` if the rule has none.
    pub before: Option<i64>,
    /// The count after the removal.
    pub after: Option<i64>,
    /// What the agent reports while this check blocks. A check that passes has only a message.
    #[serde(flatten)]
    pub cause: Obstacle,
}

impl Check {
    /// A result without counts or a reason.
    pub fn new(rule: Rule, verdict: Verdict, message: impl Into<String>) -> Self {
        Self {
            verdict,
            ..Self::proceed(rule, None, message)
        }
    }

    /// A check that passes.
    pub fn proceed(rule: Rule, numbers: Option<(i64, i64)>, message: impl Into<String>) -> Self {
        Self {
            rule,
            verdict: Verdict::Proceed,
            before: numbers.map(|n| n.0),
            after: numbers.map(|n| n.1),
            cause: Obstacle::new(Reason::Unset, message),
        }
    }

    /// A check that admits the request but blocks it.
    pub fn wait(
        rule: Rule,
        reason: BlockedReason,
        numbers: Option<(i64, i64)>,
        message: impl Into<String>,
    ) -> Self {
        Self {
            verdict: Verdict::Wait,
            cause: Obstacle::new(reason, message),
            ..Self::proceed(rule, numbers, "")
        }
    }

    /// A check that refuses the request.
    pub fn refuse(
        rule: Rule,
        reason: BlockedReason,
        numbers: Option<(i64, i64)>,
        message: impl Into<String>,
    ) -> Self {
        Self {
            verdict: Verdict::Refuse,
            cause: Obstacle::new(reason, message),
            ..Self::proceed(rule, numbers, "")
        }
    }

    /// The reason, if a rule for one machine has given that reason.
    pub fn reason(&self) -> Option<BlockedReason> {
        BlockedReason::of(self.cause.reason)
    }

    /// Whether the verdict is `Proceed`.
    pub fn passes(&self) -> bool {
        self.verdict == Verdict::Proceed
    }

    /// Whether the check blocks only to keep the last worker or the only control plane running.
    pub fn prevents_downtime(&self) -> bool {
        // For etcd, `before` is the number of voters.
        self.reason() == Some(BlockedReason::LastWorker)
            || (self.reason() == Some(BlockedReason::EtcdUnhealthy) && self.before == Some(1))
    }
}

impl From<&Check> for Obstacle {
    fn from(check: &Check) -> Self {
        let reason = check.reason().unwrap_or(BlockedReason::Held);
        Self::new(reason, check.to_string())
    }
}
