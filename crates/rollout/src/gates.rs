//! Which work waits at which gate. The table in this crate's `README.md` is generated from this one.

/// Why a change goes to a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Automatic,
    Requested,
    /// It replaces a release that has damaged this or another machine.
    Correction,
    /// It does nothing but take back the change that has damaged this machine.
    Undo,
    /// The machine is already unavailable.
    Repair,
}

/// In the order in which a machine passes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gate {
    Pause,
    Window,
    /// The order, the delay, zones and `maxUnavailable`.
    Pace,
    /// Ready machines that await their DaemonSet pods.
    Pods,
    Losses,
    /// The applications that fail on changed machines.
    LostWorkloads,
    HealthChecks,
    Storage,
    /// The workloads that earlier drains have evicted.
    Workloads,
    LastNode,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    Waits,
    Passes,
    IfAutomatic,
    IfAutomaticReboot,
    /// Only automatic work waits, and not a revert or a correction of the suspected change.
    IfAutomaticUnlessFix,
    UnlessRollback,
    /// Passes only the failures that the change is meant to fix.
    UnlessFixed,
}

/// What `kubectl ichor start` changes at a gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Waiver {
    None,
    Whole,
    /// Only the failures that the user saw and chose to ignore.
    Listed,
}

impl Gate {
    pub fn after_start(self) -> Waiver {
        match self {
            Self::Pause | Self::Window => Waiver::Whole,
            Self::HealthChecks => Waiver::Listed,
            Self::Pace
            | Self::Pods
            | Self::Losses
            | Self::LostWorkloads
            | Self::Storage
            | Self::Workloads
            | Self::LastNode => Waiver::None,
        }
    }

    pub fn rule(self, purpose: Purpose) -> Rule {
        #[allow(clippy::enum_glob_use, reason = "a table")]
        use Rule::*;
        // Automatic, requested, correction, undo, repair
        let row = match self {
            Self::Pause => [Waits, Passes, IfAutomatic, IfAutomaticReboot, Passes],
            Self::Window | Self::LastNode => [Waits, Passes, IfAutomatic, Passes, Passes],
            Self::Pace | Self::Workloads => [Waits, Waits, Waits, Waits, Passes],
            Self::Pods => [Waits, UnlessRollback, UnlessRollback, Passes, Passes],
            Self::Losses | Self::HealthChecks => [Waits, Waits, UnlessFixed, Passes, Passes],
            Self::LostWorkloads => [
                IfAutomaticUnlessFix,
                Passes,
                IfAutomaticUnlessFix,
                Passes,
                Passes,
            ],
            Self::Storage => [Waits, Waits, Waits, UnlessFixed, Passes],
        };
        row[purpose as usize]
    }
}
