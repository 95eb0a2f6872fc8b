//! Decides the next step of one machine's Kubernetes upgrade. No I/O.

use ichor_api::conditions::BlockedReason;
use ichor_api::obstacle::Obstacle;

use crate::probe::facts::IntentFacts;
use ichor_api::reason::Reason;

/// How far the machine is from the target version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// The machine cannot be read.
    Unknown(Obstacle),
    /// Its configuration needs a change, which an obstacle may prevent.
    Outdated(Option<Obstacle>),
    /// Its configuration has the images, but a component is not ready with them.
    Starting(String),
    /// Ready, but not yet for long enough to rule out a crash loop.
    Ready,
    Stable,
}

/// The facts for one decision.
#[derive(Clone, Debug)]
pub struct Facts {
    pub found: Found,
    /// The machine's unsettled intent, and whether it belongs to this operation.
    pub intent: Option<(IntentFacts, bool)>,
    pub skip: Option<String>,
    /// A user skipped the machine, or it is leaving. Its result is then not awaited.
    pub is_abandoned: bool,
    pub is_held: bool,
    /// The machine has paused an automatic upgrade, which continues once the machine is ready.
    pub awaits_recovery: bool,
    pub in_flight: bool,
    pub lock_held: bool,
    pub pulled: bool,
    /// A user's request was blocked for too long.
    pub has_expired: bool,
    /// The machine has been in flight for too long.
    pub is_overdue: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Release the lock and the slot, and retry later.
    Block(Obstacle),
    /// Like `Block`, but only a resume continues.
    Pause(Obstacle),
    /// Pause, because the components did not become ready.
    GiveUp(String),
    /// Stay paused.
    Paused,
    Skip(String),
    Pull,
    AcquireLock,
    Start,
    Send,
    /// Clear the intent. The configuration shows whether the call took effect.
    Settle,
    /// Wait with the lock held.
    Wait(String),
    Complete,
}

pub fn next(facts: &Facts) -> Step {
    let is_configured = matches!(
        facts.found,
        Found::Starting(_) | Found::Ready | Found::Stable
    );
    if let Some((intent, true)) = &facts.intent {
        let cannot_arrive = intent.never_sent || (intent.settle_due && !intent.sender_may_live);
        return if is_configured || intent.accepted || cannot_arrive {
            Step::Settle
        } else {
            Step::Wait("the request got no response; checking whether the machine acted on it, which can take a few minutes".to_owned())
        };
    }
    // Neither a pause nor a cancellation releases the lock while a component may be restarting.
    if facts.in_flight && !facts.is_abandoned {
        match &facts.found {
            Found::Unknown(Obstacle { message, .. }) | Found::Starting(message) => {
                let step = if facts.is_overdue {
                    Step::GiveUp
                } else {
                    Step::Wait
                };
                return step(message.clone());
            }
            Found::Ready => {
                return Step::Wait("checking that the components stay ready".to_owned());
            }
            Found::Stable => return Step::Complete,
            Found::Outdated(_) => {}
        }
    }
    if let Some(why) = &facts.skip {
        return Step::Skip(why.clone());
    }
    let block = |reason, message: &str| Step::Block(Obstacle::new(reason, message));
    match &facts.found {
        Found::Stable if facts.awaits_recovery => Step::Complete,
        _ if facts.awaits_recovery => Step::Paused,
        _ if facts.is_held => block(
            Reason::RolloutPaused,
            "the rollout stopped before the request was sent",
        ),
        Found::Unknown(why) | Found::Outdated(Some(why)) if facts.has_expired => {
            Step::Pause(why.clone())
        }
        Found::Unknown(why) | Found::Outdated(Some(why)) => Step::Block(why.clone()),
        _ if facts.has_expired => Step::Pause(Obstacle::new(
            BlockedReason::Held,
            "the request was blocked for too long and needs to be confirmed again",
        )),
        _ if facts.intent.is_some() => block(
            Reason::OutcomeUnknown,
            "waiting to learn the outcome of another operation's request to this machine",
        ),
        _ if !is_configured && !facts.pulled && !facts.in_flight => Step::Pull,
        _ if !facts.lock_held => Step::AcquireLock,
        _ if !facts.in_flight => Step::Start,
        _ => Step::Send,
    }
}
