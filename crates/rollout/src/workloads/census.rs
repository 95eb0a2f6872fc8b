//! The facts about pods on which workloads are judged. Their size does not depend on the number of pods.

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::recovery::ExpectedWorkload;
use ichor_text::printable;
use jiff::Timestamp;

/// The most revisions that are stored for one workload.
const REVISIONS: usize = 4;

#[derive(Clone, Debug, Default)]
pub struct Census {
    pub owners: BTreeMap<Owner, Tally>,
    /// By machine, the recorded resources that its Node lacks and that a pod requests.
    pub missing: BTreeMap<String, Vec<String>>,
}

/// The controller of a pod.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{} {namespace}/{}", printable(kind), printable(name))]
pub struct Owner {
    pub namespace: String,
    pub kind: String,
    pub name: String,
}

/// The pods of one owner.
#[derive(Clone, Debug, Default)]
pub struct Tally {
    pub ready: i32,
    /// The revisions of the Ready pods.
    pub revisions: BTreeSet<String>,
    /// Each group of other pods, and when its newest pod was created.
    pub unready: BTreeMap<Unready, Timestamp>,
    /// Among the pods that are [`Phase::Restarted`], the latest restart that ended in another crash.
    pub failed_restart: Option<Timestamp>,
    /// Read only for a workload that has too few Ready pods.
    pub controller: Controller,
}

/// The state of a ReplicaSet or StatefulSet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Controller {
    /// It was not read, or has another kind.
    #[default]
    Unknown,
    Deleted,
    Forbidden,
    ReplicaSet {
        replicas: i32,
        /// The message of the condition `ReplicaFailure`.
        failure: Option<String>,
    },
    StatefulSet {
        replicas: i32,
    },
}

impl Tally {
    /// Whether the controller is known to want more pods than are Ready.
    pub fn is_short(&self) -> bool {
        match self.controller {
            Controller::ReplicaSet { replicas, .. } | Controller::StatefulSet { replicas } => {
                self.ready < replicas
            }
            Controller::Unknown | Controller::Deleted | Controller::Forbidden => false,
        }
    }

    /// Whether the controller was deleted or scaled down, so that no further pod can become Ready.
    pub fn is_complete(&self) -> bool {
        match self.controller {
            Controller::ReplicaSet { .. } | Controller::StatefulSet { .. } => !self.is_short(),
            Controller::Deleted => self.unready.is_empty(),
            Controller::Unknown | Controller::Forbidden => false,
        }
    }

    /// Why pods that the controller wants do not exist. Pods alone cannot tell that from a scale-down.
    pub fn refusal(&self) -> Option<String> {
        match &self.controller {
            _ if !self.is_short() => None,
            Controller::ReplicaSet {
                failure: Some(message),
                ..
            } => Some(format!("its new pods are refused: {}", printable(message))),
            // A StatefulSet reports a refusal only in Events, and also waits for its unready pods.
            Controller::StatefulSet { .. } if self.unready.is_empty() => {
                Some("its controller has not created the missing pods".to_owned())
            }
            _ => None,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Unready {
    pub place: Place,
    pub phase: Phase,
    pub revision: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Place {
    Node(String),
    Unschedulable,
    /// The scheduler has not decided yet.
    Unbound,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    /// Running without restarts.
    Starting,
    /// Ready, but not yet for long enough after a crash.
    Restarted,
    /// Pending or crashing.
    Broken,
    Failed,
    Terminating,
}

impl Unready {
    pub(super) fn is_revision_of(&self, workload: &ExpectedWorkload) -> bool {
        self.revision
            .as_ref()
            .is_none_or(|own| workload.revisions.contains(own))
    }
}

impl Census {
    /// An empty tally for each of `owners`.
    pub fn of(owners: impl IntoIterator<Item = Owner>) -> Self {
        Self {
            owners: owners
                .into_iter()
                .map(|owner| (owner, Tally::default()))
                .collect(),
            ..Self::default()
        }
    }

    /// The current state of each owner, to compare with later.
    pub fn baseline(self) -> Vec<ExpectedWorkload> {
        let describe = |(owner, tally): (Owner, Tally)| ExpectedWorkload {
            namespace: owner.namespace,
            kind: owner.kind,
            name: owner.name,
            ready: tally.ready,
            revisions: tally.revisions.into_iter().take(REVISIONS).collect(),
        };
        self.owners.into_iter().map(describe).collect()
    }
}

impl From<&ExpectedWorkload> for Owner {
    fn from(workload: &ExpectedWorkload) -> Self {
        Self {
            namespace: workload.namespace.clone(),
            kind: workload.kind.clone(),
            name: workload.name.clone(),
        }
    }
}
