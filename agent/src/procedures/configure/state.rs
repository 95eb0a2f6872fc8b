//! The in-memory state of one machine's configuration. After a restart, every wait starts again.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::runtime::settings::Settings;
use crate::runtime::timers::Timers;
use crate::status::overwrite::Overwritten;

/// Conditions whose duration is measured.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Timer {
    /// A change has been sent and is being monitored.
    Monitored,
    /// The machine is unhealthy after a change.
    Unhealthy,
    /// A trial is running.
    Trial,
    TrialHealthy,
    TrialUnhealthy,
    /// A trial has been reverted, and the machine is being monitored.
    Reverted,
    /// The machine has booted with a change, and its health is observable.
    Booted,
}

/// The state that is kept between reconciles.
#[derive(Debug)]
pub struct State {
    pub(super) timers: Timers<Timer>,
    /// A hash of the wanted values, and the time of their last change.
    pub(super) settled: Option<(u64, Duration)>,
    /// The machine's labels, which select its patches.
    pub(super) labels: Option<BTreeMap<String, String>>,
    pub(super) relabeled_at: Option<Duration>,
    /// The configuration that Talos rejected, when, and why.
    pub(super) refused: Option<(String, Duration, String)>,
    /// A concurrent write that has to be restored. Also stored in the machine's status.
    pub(super) overwritten: Option<Overwritten>,
    /// A trial whose response was lost was seen not to be running before its timeout.
    pub(super) untried: bool,
    /// A healthy trial is being repeated because it could not be confirmed in time.
    pub(super) was_late: bool,
    /// The end of a restart has been postponed once, for the regular check to report it.
    pub(super) has_awaited_status: bool,
    /// The running trial was not watched during its first minutes.
    pub(super) is_found_late: bool,
    /// The last request was withdrawn, because the final check had another result than the first.
    pub(super) was_withdrawn: bool,
    /// The lock was acquired for a harmless change, without a check that the membership is stable.
    pub(super) has_limited_lock: bool,
}

impl State {
    pub fn new(settings: &Settings) -> Self {
        Self {
            timers: Timers::new(settings.timer_gap()),
            settled: None,
            labels: None,
            relabeled_at: None,
            refused: None,
            overwritten: None,
            untried: false,
            was_late: false,
            has_awaited_status: false,
            is_found_late: false,
            was_withdrawn: false,
            has_limited_lock: false,
        }
    }
}
