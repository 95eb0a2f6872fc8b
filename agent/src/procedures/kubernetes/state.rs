//! The in-memory state of one machine's upgrade. After a restart, every wait starts again.

use crate::runtime::settings::Settings;
use crate::runtime::timers::Timers;
use crate::status::overwrite::Overwritten;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Timer {
    InFlight,
    Ready,
}

pub struct State {
    pub timers: Timers<Timer>,
    pub polls: usize,
    /// The images were pulled for this attempt. Talos deletes unused ones after about an hour.
    pub pulled: bool,
    /// A concurrent edit that the last call overwrote, and that the next one restores.
    pub overwritten: Option<Overwritten>,
}

impl State {
    pub fn new(settings: &Settings) -> Self {
        Self {
            timers: Timers::new(settings.timer_gap()),
            polls: 0,
            pulled: false,
            overwritten: None,
        }
    }
}
