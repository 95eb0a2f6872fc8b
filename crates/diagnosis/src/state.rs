//! The five states in which people see a change.

use std::time::Duration;

use ichor_api::reason::{Class, Reason};
use serde::Serialize;

use crate::{Finding, Group, Subject};

/// The state of a change. The state that matters most sorts first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum State {
    /// The change does not continue until a person acts, or has caused a lasting loss.
    NeedsAction,
    /// A person has paused the change.
    Paused,
    /// A step is in progress.
    Running,
    /// The change waits for a time, a turn or a check.
    Waiting,
    /// The change has ended, with any result.
    #[default]
    Done,
}

impl State {
    /// The state as it is printed.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NeedsAction => "Needs action",
            Self::Paused => "Paused",
            Self::Running => "Running",
            Self::Waiting => "Waiting",
            Self::Done => "Done",
        }
    }
}

impl Finding<'_> {
    /// The state of the work that the finding is about.
    pub fn state(&self, group: &Group<'_>) -> State {
        let reason = self.wait.reason;
        let runs = reason.class(Duration::ZERO) == Class::Progressing;
        match reason {
            _ if self.needs_action(group) => State::NeedsAction,
            Reason::RolloutPaused | Reason::RolloutHeld | Reason::ObserveMode => State::Paused,
            Reason::Failed | Reason::Canceled | Reason::RolloutCanceled | Reason::NotWiped => {
                State::Done
            }
            Reason::PoweredOff if matches!(self.subject, Subject::Operation(_)) => State::Done,
            Reason::Pending => State::Waiting,
            Reason::Waiting
                if let Subject::Configuration(machine) = self.subject
                    && machine
                        .configuration_obstacle()
                        .is_some_and(|gate| gate.reason == Reason::RolloutPaused) =>
            {
                State::Paused
            }
            _ if runs || (self.moving && !reason.is_queued()) => State::Running,
            _ => State::Waiting,
        }
    }
}
