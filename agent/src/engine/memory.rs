//! The in-memory state of an operation. A restarted agent continues without it and restarts its timers.

use std::time::Duration;

use ichor_lock::DisruptiveLock;

use crate::cluster::facts::DrainFact;
use crate::runtime::timers::Watches;

/// Things whose duration counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lasting {
    /// A reset intent stands and the machine runs on.
    StillRunning,
    /// A reset intent stands and the machine is silent.
    SilentSinceReset,
    /// It was told to end its boot.
    Away,
    /// It tries one, and is well.
    Tries,
}

/// One removal, as this process has seen it.
#[derive(Debug)]
pub struct Memory {
    /// The lock, while this operation holds it.
    pub lock: Option<DisruptiveLock>,
    /// Whether the Lease may still name this operation without this process having taken
    /// it: by the process before, that this one goes on for.
    pub lease_is_ours: bool,
    /// How long things have been so.
    pub lasting: Watches<Lasting>,
    /// The intent that was seen first and when; a changed one is seen anew.
    pub intent_seen: Option<(String, Duration)>,
    /// Key of an intent that this process wrote and whose call it never sent.
    pub never_sent: Option<String>,
    /// Key of an intent whose call the node accepted.
    pub accepted: Option<String>,
    /// Key of a reset intent that Talos locked out.
    pub locked_out: Option<String>,
    /// Key of a reset intent that was seen to stop all services.
    pub seen_stopping: Option<String>,
    /// Whether the last look found that the machine is another TalosMachine's.
    pub contested: bool,
    /// How many permits in a row were too old when their call was to be sent.
    pub stale_permits: u32,
    /// Whether giving up leadership was tried.
    pub forfeit_tried: bool,
    /// When this process first drained.
    pub drain_started: Option<Duration>,
    /// When the drain had emptied the node and volumes were first waited for.
    pub volumes_since: Option<Duration>,
    /// Where the drain stands.
    pub drain: DrainFact,
    /// Whether a Node that is used again afterwards was emptied under this lock.
    pub drained: bool,
    /// What a drain that timed out waits for: a change of this ends the standstill.
    pub drain_key: Option<String>,
    /// The episode of blocking that an Event has told of.
    pub announced: Option<String>,
    /// When the drain began to wait for the standby replica on another Node.
    pub standby_awaited: Option<Duration>,
    /// The hold that a person has let go on.
    pub continued: Option<String>,
    /// The state of a configuration change.
    pub configure: crate::procedures::configure::State,
}

impl Memory {
    /// Of a removal that this process has not seen yet. `gap`: looks further apart than
    /// this say nothing about the time between.
    pub fn new(gap: Duration) -> Self {
        Self {
            lock: None,
            lease_is_ours: true,
            lasting: Watches::new(gap),
            intent_seen: None,
            never_sent: None,
            accepted: None,
            locked_out: None,
            seen_stopping: None,
            contested: false,
            stale_permits: 0,
            forfeit_tried: false,
            drain_started: None,
            volumes_since: None,
            drain: DrainFact::Open,
            drained: false,
            drain_key: None,
            announced: None,
            standby_awaited: None,
            continued: None,
            configure: crate::procedures::configure::State::new(gap),
        }
    }

    /// Notes a look at the machine between two passes, so that its silence counts on.
    pub fn note_wait(&mut self, target: &crate::cluster::facts::TargetFact, now: Duration) {
        use crate::cluster::facts::TargetFact;
        let seen = matches!(
            target,
            TargetFact::Answers(_) | TargetFact::Maintenance { .. }
        );
        self.lasting.note(&Lasting::SilentSinceReset, !seen, now);
        self.lasting.note(
            &Lasting::StillRunning,
            matches!(target, TargetFact::Answers(a) if a.running),
            now,
        );
    }

    /// Whether the lock is held, as far as this process can tell.
    pub fn holds_lock(&self) -> bool {
        self.lock.as_ref().is_some_and(|lock| !lock.is_lost())
    }
}
