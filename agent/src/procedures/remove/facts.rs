//! The observed state on which one step of a removal is decided.

use std::time::Duration;

use ichor_api::MachineRole;
use ichor_api::conditions::RemovalStep;
use ichor_api::machine::MachineIdentity;
use ichor_rules::Check;
use ichor_rules::etcd::LiveEtcd;

use crate::cluster::commands;
pub use crate::cluster::facts::{Answer, DrainFact, IntentFacts, NodeFact, TargetFact};

/// The machine as its object stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineFacts {
    /// Name of the TalosMachine.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// `spec.address`.
    pub address: String,
    /// What it is for.
    pub role: MachineRole,
    /// The recorded identity; it stands still during a removal.
    pub identity: MachineIdentity,
    /// Annotations by which a person answers.
    pub consent: Consent,
    /// Steps that are done.
    pub done: Vec<RemovalStep>,
    /// Boot in which the machine left etcd.
    pub leave_boot_id: Option<String>,
    /// Whether a leave was tried and did not happen.
    pub leave_by_id: bool,
    /// `status.removal.hold`: the token a person has to repeat.
    pub hold: Option<String>,
    /// Whether the machine was let go un-wiped already.
    pub not_wiped: bool,
    /// What is known of the wipe once it was seen.
    pub confirmed: Option<bool>,
}

impl MachineFacts {
    /// The command that takes the removal back.
    pub fn cancel(&self) -> String {
        commands::cancel_removal(&self.name, &self.namespace).into()
    }

    /// The command that consents by an annotation.
    pub fn consent(&self, key: &str) -> String {
        commands::annotate(&self.name, &self.namespace, key, "true").into()
    }

    /// Whether `step` is done.
    pub fn did(&self, step: RemovalStep) -> bool {
        self.done.contains(&step)
    }

    /// Whether it is a control plane.
    pub fn is_control_plane(&self) -> bool {
        self.role == MachineRole::ControlPlane
    }

    /// The recorded member ID as a number.
    pub fn member_id(&self) -> Option<u64> {
        self.identity
            .etcd_member_id
            .as_deref()
            .and_then(ichor_api::names::parse_etcd_id)
    }
}

/// Annotations that a person sets on a machine that is being deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consent {
    /// `allow-delete: "true"`, or nobody asks for it (teardown).
    pub allow_delete: bool,
    /// `cancel-removal: "true"`.
    pub cancel: bool,
    /// `skip-reset: "true"`.
    pub skip_reset: bool,
    /// `accept-rejoin: "true"`.
    pub accept_rejoin: bool,
    /// `continue-removal`.
    pub continue_token: Option<String>,
}

/// What the machine's removal stands under.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterState {
    /// Its TalosCluster, alive.
    Cluster,
    /// Its TalosCluster is being deleted and orphans its machines.
    TeardownOrphan {
        /// Whether what is past its leave may still be finished.
        may_finish: bool,
    },
    /// Its TalosCluster is being deleted and resets its machines.
    TeardownReset {
        /// Whether this machine's turn has come (workers first).
        turn: bool,
    },
    /// There is no TalosCluster of that name.
    Missing,
    /// There is one with another UID.
    Replaced {
        /// Its UID.
        uid: String,
    },
    /// The namespace is terminating: nothing is finished.
    NamespaceTerminating,
}

/// An irreversible call.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// `EtcdLeaveCluster` on the target.
    LeaveEtcd {
        /// The member that leaves.
        member_id: u64,
    },
    /// `EtcdRemoveMemberByID` through a survivor.
    RemoveMember {
        /// The member that is removed.
        member_id: u64,
    },
    /// `Reset` on the target.
    Reset {
        /// Partitions to wipe; never empty.
        wipe: Vec<String>,
        /// Whether it reboots afterwards.
        reboot: bool,
    },
}

/// How long things have been so, on this process's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Waits {
    /// The machine has run on at the intent's boot, at stage RUNNING.
    pub still_running: Option<Duration>,
    /// The machine has been silent since the reset.
    pub silent: Option<Duration>,
    /// The removal has been refused.
    pub refused: Option<Duration>,
}

/// Limits that the waits are held against.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// When a reset that does not begin counts as not started.
    pub reset_not_started: Duration,
    /// When a machine that was seen to reset, and does not come back, is done.
    pub wipe_wait: Duration,
    /// The same for one that powers off. No other one is looked for under the lock for longer.
    pub power_off_wait: Duration,
    /// When a refused removal is held.
    pub hold_after: Duration,
    /// When a machine counts as dead.
    pub dead_after: Duration,
}

/// Everything one pass decides by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The machine.
    pub machine: MachineFacts,
    /// What it stands under.
    pub governing: ClusterState,
    /// Whether this operation holds the cluster lock.
    pub lock_held: bool,
    /// Its Node.
    pub node: NodeFact,
    /// What answers at its address.
    pub target: TargetFact,
    /// Node and Talos API have both been gone for long enough.
    pub dead: bool,
    /// Another TalosMachine, of whatever cluster, that has what this removal would act on.
    pub owner: Option<String>,
    /// etcd, where it was asked.
    pub etcd: Option<LiveEtcd>,
    /// The rules' answers, in order.
    pub checks: Vec<Check>,
    /// Its unsettled intent.
    pub intent: Option<IntentFacts>,
    /// Where the drain stands.
    pub drain: DrainFact,
    /// An operation that a blocked drain makes way for.
    pub urgent_waiter: Option<String>,
    /// Whether giving up leadership was tried in this process.
    pub forfeit_tried: bool,
    /// How long things have been so.
    pub waits: Waits,
    /// What the waits are held against.
    pub limits: Limits,
}

pub(super) fn is_teardown(s: &Snapshot) -> bool {
    matches!(s.governing, ClusterState::TeardownReset { .. })
}

/// Whether the recorded installation of Talos answers.
pub(super) fn same_node(s: &Snapshot, answer: &Answer) -> bool {
    let recorded = s.machine.identity.node_id.as_ref();
    recorded.is_none_or(|id| *id == answer.node_id)
}

/// Whether the recorded machine answers.
pub(super) fn same_machine(s: &Snapshot, answer: &Answer) -> bool {
    is_recorded(s, Some(answer.hardware_uuid.as_str()))
}

/// Whether `uuid` is the recorded one.
pub(super) fn is_recorded(s: &Snapshot, uuid: Option<&str>) -> bool {
    uuid.is_some() && s.machine.identity.hardware_uuid.as_deref() == uuid
}

/// Whether the machine is still in the boot that the intent names. Otherwise, the outcome would be
/// judged by a boot that never received the call.
pub fn same_boot(intended: &TargetFact, now: &TargetFact) -> bool {
    match (intended, now) {
        (TargetFact::Answers(intended), TargetFact::Answers(now)) => {
            (&intended.node_id, &intended.boot_id) == (&now.node_id, &now.boot_id)
        }
        // Whether it answers at all is the decision's business.
        _ => true,
    }
}
