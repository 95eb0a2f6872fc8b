//! The in-memory state of a join.

use crate::runtime::settings::Settings;
use crate::runtime::timers::Timers;

pub struct State {
    /// Runs from the configuration call until the machine has joined.
    pub starting: Timers<()>,
}

impl State {
    pub fn new(settings: &Settings) -> Self {
        Self {
            starting: Timers::new(settings.timer_gap()),
        }
    }
}
