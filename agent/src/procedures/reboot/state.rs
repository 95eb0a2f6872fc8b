//! The in-memory state of one machine's reboot. After a restart, every wait starts again.

use crate::engine::drain::DrainState;
use crate::runtime::settings::Settings;
use crate::runtime::timers::Timers;
use crate::status::overwrite::Overwritten;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Timer {
    /// The call has taken effect.
    Away,
    /// The machine runs a configuration trial.
    Trial,
}

pub struct State {
    pub timers: Timers<Timer>,
    /// The wait for configuration changes to be staged.
    pub staging: Timers<()>,
    /// How long each DaemonSet pod has been Ready, by the digest of its containers.
    pub steady: Timers<String>,
    /// How long each DaemonSet has had no pod on the machine, by namespace and name.
    pub absent: Timers<(String, String)>,
    pub drain: DrainState,
    /// The Node was drained under the current lock.
    pub drained: bool,
    pub forfeit_tried: bool,
    /// The last check found that another TalosMachine owns the machine.
    pub contested: bool,
    /// The operation was paused at the last pass.
    pub was_paused: bool,
    /// A concurrent edit that pinning the images overwrote, until it is stored in the machine's status.
    pub overwritten: Option<Overwritten>,
    /// The installer's response and the key of its intent, in case the write of the result fails.
    pub installer_exit: Option<(String, ichor_talos::lifecycle::InstallerExit)>,
}

impl State {
    pub fn new(settings: &Settings) -> Self {
        Self {
            timers: Timers::new(settings.timer_gap()),
            staging: Timers::new(settings.timer_gap()),
            steady: Timers::new(settings.timer_gap()),
            absent: Timers::new(settings.timer_gap()),
            drain: DrainState::default(),
            drained: false,
            forfeit_tried: false,
            contested: false,
            was_paused: false,
            overwritten: None,
            installer_exit: None,
        }
    }
}
