//! What a pass of a join does. Pure.

use std::time::Duration;

use ichor_api::conditions::JoiningReason;

use crate::operation::facts::IntentFacts;

/// Who answers at the machine's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// A machine in maintenance mode that shows this fingerprint.
    Waits { fingerprint: String },
    /// The machine, with the cluster's keys; whether it has all that it joined for.
    Joined { complete: bool },
    /// Nobody who can be understood.
    Silent { why: String },
}

/// Everything that one pass decides by.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// Whether `spec.join` asks for it.
    pub asked: bool,
    pub found: Found,
    /// Whether it was given its configuration before, as far as is on record.
    pub given: bool,
    /// An unsettled call to the machine, and whether it is this join's.
    pub intent: Option<(IntentFacts, bool)>,
    /// Why it is not given its configuration now.
    pub refused: Option<(JoiningReason, String)>,
    pub lock_held: bool,
    /// How long it has been on its way since it was given its configuration, and how long it may be.
    pub waited: Duration,
    pub patience: Duration,
}

/// What a pass does.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Nothing, or nothing more.
    Done,
    AcquireLock,
    Send,
    /// What became of the call is known.
    Settle {
        why: &'static str,
    },
    /// It goes on by itself, and keeps the lock.
    Wait {
        reason: JoiningReason,
        message: String,
    },
    /// It stands still, without the lock.
    Stand {
        reason: JoiningReason,
        message: String,
    },
}

/// Decides what this pass does.
pub fn next(s: &Snapshot) -> Step {
    let late = s.waited >= s.patience;
    let minutes = s.patience.as_secs().div_ceil(60);
    if let Some((intent, ours)) = &s.intent {
        if !ours {
            return Step::Stand {
                reason: JoiningReason::OutcomeUnknown,
                message: "another operation's call to this machine is not settled yet; this goes on by itself when it is".to_owned(),
            };
        }
        let nothing_comes = intent.settle_due && !intent.sender_may_live;
        let why = match &s.found {
            _ if intent.never_sent => "it was never sent",
            Found::Joined { .. } => "the machine runs with its configuration",
            Found::Waits { .. } if nothing_comes => "the machine did not take its configuration",
            Found::Silent { .. } if late => "the machine has not come back",
            _ => return starting(),
        };
        return Step::Settle { why };
    }
    match &s.found {
        Found::Joined { complete: true } => Step::Done,
        Found::Joined { .. } if late => Step::Stand {
            reason: JoiningReason::TakesLong,
            message: format!(
                "it has its configuration, and for {minutes} minutes it has not come up, or etcd has given it no vote. See its console, and talosctl service on it. This goes on by itself"
            ),
        },
        Found::Joined { .. } => Step::Wait {
            reason: JoiningReason::CatchingUp,
            message:
                "configuration applied; waiting for the machine to start and, on a control plane, for its etcd member and API server"
                    .to_owned(),
        },
        Found::Silent { .. } if !s.given => Step::Done,
        Found::Silent { .. } if !late => starting(),
        Found::Silent { why } => Step::Stand {
            reason: JoiningReason::TakesLong,
            message: format!(
                "it was given its configuration and does not answer with the cluster's keys ({why}). Look at its console; once it is in maintenance mode again it is given its configuration anew"
            ),
        },
        Found::Waits { .. } if !s.asked => Step::Done,
        Found::Waits { .. } => match &s.refused {
            Some((reason, message)) => Step::Stand {
                reason: *reason,
                message: message.clone(),
            },
            None if !s.lock_held => Step::AcquireLock,
            None => Step::Send,
        },
    }
}

fn starting() -> Step {
    Step::Wait {
        reason: JoiningReason::Starting,
        message: "it was given its configuration, and installs itself or starts with it".to_owned(),
    }
}
