//! Chooses the next step of a join from the observed facts. Does no I/O.

#![allow(missing_docs, reason = "public only for the model checker")]

use std::time::Duration;

use ichor_api::conditions::{IntentStep, JoiningReason};
use ichor_text::printable;

use crate::probe::facts::IntentFacts;
use crate::runtime::time::minutes;

pub(super) const REMOVING: &str = "removing the machine's old etcd member";

/// What responds at the machine's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// A machine in maintenance mode, with this fingerprint.
    Waits { fingerprint: String },
    /// The machine, which accepts the cluster's credentials. `complete` means the join finished.
    Joined { complete: bool },
    /// No usable response.
    Silent { why: String },
}

/// The etcd member that the machine had before it lost its disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OldMember {
    /// etcd no longer lists the member, or nobody has requested its removal.
    Absent,
    Listed(u64),
    /// etcd's members cannot be listed.
    Unknown,
}

/// The facts for one decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Whether `spec.join` requests the join.
    pub asked: bool,
    pub found: Found,
    /// Whether the status records that the machine already received its configuration.
    pub given: bool,
    /// An unsettled call to the machine, and whether this join sent it.
    pub intent: Option<(IntentFacts, bool)>,
    /// Why the configuration may not be applied now.
    pub refused: Option<(JoiningReason, String)>,
    pub old_member: OldMember,
    pub lock_held: bool,
    /// How long the machine has been starting since it was configured. `patience` is the limit.
    pub waited: Duration,
    pub patience: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Done,
    AcquireLock,
    RemoveMember(u64),
    Send,
    /// Clear the intent, because the call's outcome is known. The text is for the log.
    Settle(&'static str),
    /// Wait for the machine. A control plane keeps the lock.
    Wait(JoiningReason, String),
    /// Report the cause and release the lock.
    Blocked(JoiningReason, String),
}

pub fn next(s: &Snapshot) -> Step {
    let late = s.waited >= s.patience;
    let minutes = minutes(s.patience);
    if let Some((intent, ours)) = &s.intent {
        if !ours {
            return Step::Blocked(
                JoiningReason::OutcomeUnknown,
                "waiting for the result of another operation's Talos API call to this machine"
                    .to_owned(),
            );
        }
        let nothing_comes = intent.settle_due && !intent.sender_may_live;
        if intent.call == IntentStep::ReplaceMember {
            return if s.old_member == OldMember::Absent {
                Step::Settle("the old etcd member was removed")
            } else if intent.never_sent || nothing_comes {
                Step::Settle("the request to remove the old etcd member has ended")
            } else if intent.settle_due {
                let message = "another agent pod may still be removing the old etcd member. The join continues when that member or that pod is gone";
                Step::Blocked(JoiningReason::OutcomeUnknown, message.to_owned())
            } else {
                Step::Wait(JoiningReason::Sending, REMOVING.to_owned())
            };
        }
        let why = match &s.found {
            _ if intent.never_sent => "the configuration was never sent",
            Found::Joined { .. } => "the machine has booted with its join configuration",
            Found::Waits { .. } if nothing_comes => "the machine did not apply its configuration",
            Found::Silent { .. } if late => "the machine is still unreachable",
            _ => return starting(),
        };
        return Step::Settle(why);
    }
    match &s.found {
        Found::Joined { complete: true } => Step::Done,
        Found::Joined { .. } if late => Step::Blocked(
            JoiningReason::TakesLong,
            format!(
                "configuration applied, but after {minutes} the machine has not finished booting or has not become an etcd voter. The agent keeps waiting. Check the machine's console"
            ),
        ),
        Found::Joined { .. } => {
            let message = "configuration applied; waiting for the machine to start and, on a control plane, for its etcd member and API server";
            Step::Wait(JoiningReason::CatchingUp, message.to_owned())
        }
        Found::Silent { .. } if !s.given => Step::Done,
        Found::Silent { .. } if !late => starting(),
        Found::Silent { why } => Step::Blocked(
            JoiningReason::TakesLong,
            format!(
                "configuration applied, but the machine's Talos API is still unreachable after {minutes}: {}. Check the machine's console. The join restarts if the machine returns to maintenance mode",
                printable(why)
            ),
        ),
        Found::Waits { .. } if !s.asked => Step::Done,
        Found::Waits { .. } => match &s.refused {
            Some((reason, message)) => Step::Blocked(*reason, message.clone()),
            None if !s.lock_held => Step::AcquireLock,
            None if let OldMember::Listed(id) = s.old_member => Step::RemoveMember(id),
            None => Step::Send,
        },
    }
}

fn starting() -> Step {
    Step::Wait(
        JoiningReason::Starting,
        "configuration sent; waiting for the machine to install Talos and boot".to_owned(),
    )
}
