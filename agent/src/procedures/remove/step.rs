//! The steps of a removal.

use ichor_api::conditions::{BlockedReason, RemovalStep};

use super::facts::Call;

/// Why the TalosMachine is released without further work on the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LetGo {
    /// The removal was canceled.
    Cancelled,
    /// The TalosCluster is being deleted and orphans its machines, or only observes one that has left.
    Orphaned,
    /// The namespace is terminating.
    NamespaceTerminating,
    /// The machine has no recorded identity, or it belongs to another TalosMachine.
    NeverSeen,
}

/// The next action of a removal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Report the cause, release the lock and retry later.
    Blocked {
        /// The condition's reason.
        reason: BlockedReason,
        /// The condition's message.
        message: String,
        /// Whether to undo Ichor's cordon.
        undo_cordon: bool,
    },
    /// Set a token that an administrator must repeat to continue.
    BeginHold,
    /// Take the cluster lock.
    AcquireLock,
    /// Drain the Node.
    Drain,
    /// Ask the target to give up etcd leadership.
    Forfeit,
    /// Send an irreversible call.
    Send(Call),
    /// Record the new hardware UUID of a machine that was adopted without one.
    Identified {
        /// The UUID that Talos reports.
        hardware_uuid: String,
    },
    /// Record that the machine has left etcd.
    LeaveConfirmed {
        /// The boot in which the machine left.
        boot_id: Option<String>,
    },
    /// Record that the machine rejoined etcd.
    RejoinedAs {
        /// The ID of the machine's current member.
        member_id: u64,
    },
    /// Clear the intent of a call that had no effect.
    WithdrawIntent {
        /// Repeat the leave by member ID only.
        leave_by_id: bool,
        /// For the log and the condition.
        why: String,
    },
    /// Record that the machine is wiped, or that the wipe is skipped by consent.
    Wiped {
        /// Whether the machine was seen in maintenance mode.
        confirmed: bool,
        /// Whether the wipe is skipped.
        not_wiped: bool,
    },
    /// Wait with the lock held.
    Wait {
        /// The step in progress.
        step: RemovalStep,
        /// The condition's message.
        message: String,
    },
    /// Delete the Node, clear the finalizer, release the lock.
    Finish,
    /// Undo Ichor's cordon, release the lock, clear the finalizer.
    LetGo {
        /// Why the machine is released.
        why: LetGo,
        /// Whether the machine received an irreversible call but was not seen wiped.
        not_wiped: bool,
    },
}

/// Continues without a wipe, as the annotation `skip-reset` allows.
pub(super) const SKIP_WIPE: Step = Step::Wiped {
    confirmed: false,
    not_wiped: true,
};

pub(super) fn blocked(reason: BlockedReason, message: impl Into<String>) -> Step {
    Step::Blocked {
        reason,
        message: message.into(),
        undo_cordon: false,
    }
}
