//! The parameters and the state of the rollout model.

use ichor_rollout::Hold;

#[derive(Clone, Copy, Debug)]
pub struct Rollout {
    pub workers: usize,
    pub control_planes: usize,
    pub limit: usize,
    /// The machine whose drain never finishes.
    pub blocked_drain: Option<usize>,
    pub faults: &'static [Fault],
    /// How many faults happen at most.
    pub budget: u8,
    pub disabled: Option<Safeguard>,
}

impl Rollout {
    pub fn has(&self, safeguard: Safeguard) -> bool {
        self.disabled != Some(safeguard)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Crash,
    LostResponse,
    /// A worker becomes NotReady, or does not return from its reboot.
    Worker,
    /// A person pauses or cancels the rollout.
    Person,
}

/// A safeguard is disabled by hiding its input from the production code, or by ignoring its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Safeguard {
    Roles,
    Limit,
    Canary,
    Yield,
    YieldDrain,
    Recheck,
    StoredIntent,
    SettlingTime,
    KeepLock,
    KeepLockWhileStopping,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Violation {
    TwoControlPlanesDown,
    ControlPlaneNotAlone,
    BeyondLimit,
    NoCanary,
    CalledTwice,
    CalledWithoutLock,
    RemovalOvertaken,
}

/// The machine's entry in the operation's status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Entry {
    #[default]
    Pending,
    Started,
    Sent,
    Complete {
        proves: bool,
    },
    Failed,
    Skipped,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Power {
    #[default]
    FirstBoot,
    /// It has accepted the call, but its Node and etcd member still look healthy.
    Stopping,
    Rebooting,
    Dead,
    SecondBoot,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    pub control_plane: bool,
    pub power: Power,
    /// The Node became NotReady in its first boot, for a cause that a reboot fixes.
    pub broken: bool,
    pub call_in_transit: bool,
    pub entry: Entry,
    /// A person has asked to skip it.
    pub skip: bool,
    pub intent: bool,
    /// In the agent's memory: the drain has run under the current lock.
    pub drain_ran: bool,
    /// In the agent's memory: Talos accepted the call.
    pub accepted: bool,
}

impl Node {
    pub fn is_ready(self) -> bool {
        match self.power {
            Power::FirstBoot | Power::Stopping => !self.broken,
            Power::Rebooting | Power::Dead => false,
            Power::SecondBoot => true,
        }
    }

    /// Whether a call has taken the machine down, or still can.
    pub fn is_taken_down(self) -> bool {
        self.call_in_transit || !matches!(self.power, Power::FirstBoot | Power::SecondBoot)
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Lock {
    #[default]
    Free,
    Rollout,
    /// The Lease names the rollout, but its agent has crashed.
    Abandoned,
    Removal,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Removal {
    #[default]
    NotRequested,
    Waiting,
    /// It holds the lock, and its control plane is leaving etcd.
    Running,
    Done,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Agent {
    #[default]
    Idle,
    WroteIntent(usize),
    AwaitsResponse(usize),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct World {
    pub nodes: Vec<Node>,
    pub agent: Agent,
    pub lock: Lock,
    pub removal: Removal,
    pub hold: Option<Hold>,
    pub faults: u8,
    pub violation: Option<Violation>,
}

impl World {
    pub fn count(&self, matches: impl Fn(Node) -> bool) -> usize {
        self.nodes.iter().filter(|node| matches(**node)).count()
    }

    pub fn forbid(&mut self, violation: Violation, happened: bool) {
        self.violation = self.violation.or(happened.then_some(violation));
    }
}
