//! The in-memory state of a removal. After a restart, every wait starts again.

use std::time::Duration;

use super::facts::Waits;
use crate::engine::drain::DrainState;
use crate::probe::facts::TargetFact;
use crate::runtime::settings::Settings;
use crate::runtime::timers::Timers;

pub struct State {
    pub drain: DrainState,
    /// What blocked a drain that timed out. The drain is retried when this changes.
    pub drain_key: Option<String>,
    /// The blocked drain for which an Event was recorded.
    pub announced: Option<String>,
    /// The intent of a reset that did not start, because Talos ran another sequence.
    pub locked_out: Option<String>,
    /// The intent of a reset that was seen to stop the machine's services.
    pub seen_stopping: Option<String>,
    /// The last check found that another TalosMachine owns the machine.
    pub contested: bool,
    pub forfeit_tried: bool,
    running: Timers<()>,
    unreachable: Timers<()>,
}

impl State {
    pub fn new(settings: &Settings) -> Self {
        Self {
            drain: DrainState::default(),
            drain_key: None,
            announced: None,
            locked_out: None,
            seen_stopping: None,
            contested: false,
            forfeit_tried: false,
            running: Timers::new(settings.timer_gap()),
            unreachable: Timers::new(settings.timer_gap()),
        }
    }

    /// Records a probe. Returns how long the machine has kept running, or been unreachable, since its reset.
    pub fn note_probe(&mut self, resetting: bool, target: &TargetFact, now: Duration) -> Waits {
        let is_running = target.answer().is_some_and(|answer| answer.running);
        let responds = matches!(
            target,
            TargetFact::Answers(_) | TargetFact::Maintenance { .. }
        );
        Waits {
            still_running: self.running.note(&(), resetting && is_running, now),
            silent: self.unreachable.note(&(), resetting && !responds, now),
            refused: None,
        }
    }
}
