//! The observed state on which one step of a removal is decided.

use std::time::Duration;

use ichor_api::MachineRole;
use ichor_api::conditions::RemovalStep;
use ichor_api::machine::MachineIdentity;
use ichor_rules::Check;
use ichor_rules::etcd::LiveEtcd;

pub use crate::probe::facts::{Answer, DrainFact, IntentFacts, NodeFact, TargetFact};

/// The current state of the TalosMachine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MachineFacts {
    /// Name of the TalosMachine.
    pub name: String,
    /// `spec.address`.
    pub address: String,
    /// `spec.role`.
    pub role: MachineRole,
    /// The recorded identity, which is frozen during a removal.
    pub identity: MachineIdentity,
    /// The user's consent annotations.
    pub consent: Consent,
    /// The completed steps.
    pub done: Vec<RemovalStep>,
    /// Boot in which the machine left etcd.
    pub leave_boot_id: Option<String>,
    /// Whether an earlier attempt to leave etcd had no effect.
    pub leave_by_id: bool,
    /// `status.removal.hold`: the token that a user must repeat to continue.
    pub hold: Option<String>,
    /// Whether the wipe was skipped.
    pub not_wiped: bool,
    /// Whether the wipe was confirmed, once its outcome is recorded.
    pub confirmed: Option<bool>,
}

impl MachineFacts {
    /// Whether `step` is done.
    pub fn did(&self, step: RemovalStep) -> bool {
        self.done.contains(&step)
    }

    /// Whether the machine is a control plane.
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

/// Annotations that a user sets on a machine that is being deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Consent {
    /// `allow-delete: "true"`, or the removal is part of a reset.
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

/// The state of the machine's TalosCluster and namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterState {
    /// The TalosCluster exists and is not being torn down.
    Cluster,
    /// The TalosCluster is being deleted and orphans its machines.
    TeardownOrphan {
        /// Whether removals that are past their etcd leave may still finish.
        may_finish: bool,
    },
    /// The TalosCluster is being deleted and resets its machines.
    TeardownReset {
        /// Whether this machine's turn has come (workers first).
        turn: bool,
    },
    /// There is no TalosCluster of that name.
    Missing,
    /// The TalosCluster of that name has a different UID.
    Replaced {
        /// The UID of the new TalosCluster.
        uid: String,
    },
    /// The namespace is terminating, so removals are abandoned.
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
    /// `EtcdRemoveMemberByID` through another control plane.
    RemoveMember {
        /// The member that is removed.
        member_id: u64,
    },
    /// `Reset` on the target.
    Reset {
        /// Partitions to wipe; never empty.
        wipe: Vec<String>,
        /// Whether the machine reboots afterward.
        reboot: bool,
    },
}

/// How long each state has lasted, on this process's clock.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Waits {
    /// The machine has stayed at stage RUNNING in the intent's boot.
    pub still_running: Option<Duration>,
    /// The machine has been unreachable since the reset.
    pub silent: Option<Duration>,
    /// The removal has been refused.
    pub refused: Option<Duration>,
}

/// The timeouts for `Waits`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Limits {
    /// After this, a reset counts as not started if the machine is still running.
    pub reset_not_started: Duration,
    /// After this, a machine that was seen resetting and has not come back counts as wiped.
    pub wipe_wait: Duration,
    /// The same for a machine that powers off. Also limits waiting for any other under the lock.
    pub power_off_wait: Duration,
    /// After this, a refused removal is held.
    pub hold_after: Duration,
    /// After this, a machine counts as dead.
    pub dead_after: Duration,
}

/// The facts for one decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The machine.
    pub machine: MachineFacts,
    /// The state of the machine's cluster.
    pub governing: ClusterState,
    /// Whether this operation holds the cluster lock.
    pub lock_held: bool,
    /// The machine's Node.
    pub node: NodeFact,
    /// What responds at the machine's address.
    pub target: TargetFact,
    /// Whether both the Node and the Talos API have been down for long enough.
    pub dead: bool,
    /// Another TalosMachine, in any cluster, that owns something this removal would act on.
    pub owner: Option<String>,
    /// The state of etcd, if it was queried.
    pub etcd: Option<LiveEtcd>,
    /// The results of the rules, in order.
    pub checks: Vec<Check>,
    /// The machine's unsettled intent.
    pub intent: Option<IntentFacts>,
    /// The progress of the drain.
    pub drain: DrainFact,
    /// An operation that a blocked drain yields to.
    pub urgent_waiter: Option<String>,
    /// Whether this process has asked the machine to give up etcd leadership.
    pub forfeit_tried: bool,
    /// How long each state has lasted.
    pub waits: Waits,
    /// The timeouts for `waits`.
    pub limits: Limits,
}

pub(super) fn is_teardown(s: &Snapshot) -> bool {
    matches!(s.governing, ClusterState::TeardownReset { .. })
}

/// Whether the response is from the recorded Talos installation.
pub(super) fn same_node(s: &Snapshot, answer: &Answer) -> bool {
    let recorded = s.machine.identity.node_id.as_ref();
    recorded.is_none_or(|id| *id == answer.node_id)
}

/// Whether the response is from the recorded hardware.
pub(super) fn same_machine(s: &Snapshot, answer: &Answer) -> bool {
    is_recorded(s, Some(answer.hardware_uuid.as_str()))
}

/// Whether `uuid` is the recorded hardware UUID.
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
        // Reachability is handled by the decision.
        _ => true,
    }
}
