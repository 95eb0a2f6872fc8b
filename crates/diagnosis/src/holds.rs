//! Lists every hold that a user releases by setting an annotation to its token.

use ichor_api::migration::HOLD_CAUSE;
use ichor_api::recovery::Recovery;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use crate::objects;

/// What a hold stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldKind {
    /// All work, after an etcd restore or an outage of all control planes.
    Restore,
    /// The work that was waiting when Ichor was upgraded.
    Migration,
    /// Automatic reboots, after one was canceled.
    Reboots,
    /// Automatic upgrades.
    Upgrades,
    /// An operation that has paused after a failure.
    Operation,
    /// A configuration change that was reverted after a failed boot.
    Boot,
    /// A configuration change whose trial has failed.
    Trial,
    /// The changes of other machines, after a loss.
    Loss,
}

/// An object that can have holds.
#[derive(Clone, Copy, Debug)]
#[allow(missing_docs, reason = "the types say all")]
pub enum Holder<'a> {
    Cluster(&'a TalosCluster),
    Machine(&'a TalosMachine),
    Operation(&'a TalosOperation),
}

/// One hold.
#[derive(Clone, Debug)]
pub struct Hold {
    /// What the hold stops.
    pub kind: HoldKind,
    /// For a hold of a cluster, a clause that can follow "because".
    pub cause: String,
    /// The annotation that releases the hold.
    pub annotation: &'static str,
    /// The value for that annotation. The token cannot release a later hold.
    pub token: String,
    /// Whether a user has set the annotation, which the agent has yet to act on.
    pub is_released: bool,
}

impl Holder<'_> {
    /// The holds of the object, in the order in which `resume` releases them.
    pub fn holds(self) -> Vec<Hold> {
        use HoldKind::{Boot, Loss, Migration, Operation, Reboots, Restore, Trial, Upgrades};
        let annotations = match self {
            Self::Cluster(cluster) => cluster.annotations(),
            Self::Machine(machine) => machine.annotations(),
            Self::Operation(operation) => operation.annotations(),
        };
        let mut all = Vec::new();
        let mut add = |kind, annotation, token: Option<String>, cause: &str| {
            all.extend(token.map(|token| Hold {
                kind,
                cause: cause.to_owned(),
                annotation,
                is_released: annotations.get(annotation) == Some(&token),
                token,
            }));
        };
        match self {
            Self::Cluster(cluster) => {
                let token = cluster.restore_hold().map(str::to_owned);
                add(Restore, names::RESUME, token, cluster.restore_cause());
                let token = cluster
                    .migration_hold()
                    .map(|_| cluster.format_version().to_string());
                add(Migration, names::RESUME_MIGRATION, token, HOLD_CAUSE);
                if let Some(hold) = objects::hold(cluster) {
                    let cause = format!("the automatic reboot {} was canceled", hold.operation);
                    let token = Some(hold.token.clone());
                    add(Reboots, names::RESUME_ROLLOUT, token, &cause);
                }
                if let Some(hold) = cluster.upgrade_hold() {
                    let token = Some(hold.token.clone());
                    add(Upgrades, names::RESUME_UPGRADE, token, &hold.message);
                }
            }
            Self::Machine(machine) => {
                let token = machine
                    .boot_failure()
                    .map(|failure| failure.boot_id.clone());
                add(Boot, names::RESUME, token, "");
                add(Trial, names::RESUME, machine.failed_trial(), "");
                let loss = crate::findings::damage(machine).and(machine.unaccepted_recovery());
                add(Loss, names::ACCEPT_LOSS, loss.map(Recovery::token), "");
            }
            Self::Operation(operation) => {
                let token = operation.status.as_ref().and_then(|s| s.hold.clone());
                add(Operation, names::RESUME, token, "");
            }
        }
        all
    }

    /// The hold of one `kind`.
    pub fn hold(self, kind: HoldKind) -> Option<Hold> {
        self.holds().into_iter().find(|hold| hold.kind == kind)
    }
}

/// The merge patch that releases `holds` on their object.
pub fn release<'h>(holds: impl IntoIterator<Item = &'h Hold>) -> Value {
    let tokens = holds
        .into_iter()
        .map(|hold| (hold.annotation, hold.token.as_str()));
    json!({"metadata": {"annotations": tokens.collect::<Value>()}})
}
