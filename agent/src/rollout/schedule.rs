//! Decides which machines of a rollout may proceed, and whether it keeps the cluster lock. No I/O.
//!
//! Quorum, identity and the last-worker rule are checked by each machine's procedure.

#![allow(missing_docs, reason = "public only for the model checker")]

#[cfg(test)]
mod tests;

pub use ichor_rules::availability::Health;

/// How far the rollout has got with a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum State {
    /// The machine belongs to the cluster, but not to the rollout.
    Outside,
    /// Not started, or uncordoned again.
    Waiting,
    /// Started, and its call has not been sent.
    Draining,
    /// The outcome of its call is not recorded yet.
    Sending,
    /// The call took effect, but the machine may still be running in its previous boot.
    Leaving,
    /// The previous boot has ended, and the machine is not healthy yet.
    Booting,
    /// The machine is healthy and uncordoned, and its DaemonSet pods are not Ready yet.
    Recovering,
    Healthy {
        /// It finished after the last skip, so it counts as a canary.
        proves: bool,
        /// `spec.rollout.delay` has not passed yet.
        delaying: bool,
    },
    Failed,
    Skipped,
}

impl State {
    fn is_sent(self) -> bool {
        matches!(
            self,
            Self::Sending | Self::Leaving | Self::Booting | Self::Recovering
        )
    }

    pub fn is_in_flight(self) -> bool {
        self == Self::Draining || self.is_sent()
    }

    fn is_delaying(self) -> bool {
        matches!(self, Self::Healthy { delaying: true, .. })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    pub name: String,
    pub control_plane: bool,
    pub state: State,
    pub health: Health,
    /// The Node's `topology.kubernetes.io/zone` label.
    pub zone: Option<String>,
    /// It holds replicated storage or runs an agent replica.
    pub alone: bool,
}

/// Why the whole rollout has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Hold {
    /// A person paused it. Repairs continue.
    Paused,
    /// It paused itself after a failure, and needs new consent.
    Failed,
    Canceled,
}

impl Hold {
    fn as_str(self) -> &'static str {
        match self {
            Self::Paused | Self::Failed => "paused",
            Self::Canceled => "canceled",
        }
    }
}

/// Why a machine may not proceed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Wait {
    #[error("the rollout is {}", .0.as_str())]
    Held(Hold),
    #[error("waiting for {0}, which has priority")]
    Yielded(String),
    #[error("waiting for {0}, which goes first")]
    Turn(String),
    #[error(
        "waiting for {0}, because a control plane never restarts together with another machine"
    )]
    ControlPlane(String),
    #[error("waiting for the canary {0} to become healthy")]
    Canary(String),
    #[error(
        "waiting for {0}, because a worker with replicated storage or an agent replica restarts alone"
    )]
    Alone(String),
    #[error("waiting for {0}, which is in a different zone")]
    Zone(String),
    #[error("waiting for spec.rollout.delay to pass after {0}")]
    Delay(String),
    #[error("no worker can restart, because spec.workers.maxUnavailable is 0")]
    ZeroLimit,
    /// The rollout's own machines fill the window.
    #[error("waiting for a worker to finish, because spec.workers.maxUnavailable allows {0}")]
    Full(usize),
    /// Workers that the rollout is not working on fill the window.
    #[error("spec.workers.maxUnavailable is reached by unavailable workers: {}", .0.join(", "))]
    Unavailable(Vec<String>),
    #[error("waiting to learn the outcome of the request to {0}")]
    Call(String),
}

/// How a machine may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Start {
    /// Once the window is open and the health, storage and workload checks pass.
    Gated,
    /// At once, because it is already unavailable.
    Repair,
}

/// The facts for one decision. Methods take an index into `machines`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    /// The rollout's machines in their order, then the cluster's other workers.
    pub machines: Vec<Machine>,
    /// `spec.workers.maxUnavailable` as a number of workers.
    pub limit: usize,
    /// A person chose the order, so a worker never overtakes one in another zone.
    pub named: bool,
    pub hold: Option<Hold>,
    /// The removal, join or revert that waits for the lock, such as "the removal of worker-3".
    pub rival: Option<String>,
}

impl Schedule {
    /// The machines that could start next: every repair, then at most one other machine.
    ///
    /// Repairs go first, because they may fill the window that the others wait for.
    pub fn candidates(&self) -> Vec<usize> {
        let repairs = self.waiting().filter(|&at| self.is_repair(at));
        repairs.chain(self.next_in_order()).collect()
    }

    /// Whether a waiting machine may be cordoned. Starting one changes the answer for the others.
    pub fn may_start(&self, at: usize) -> Result<Start, Wait> {
        self.check_hold(at)?;
        if let Some(rival) = &self.rival {
            return Err(Wait::Yielded(rival.clone()));
        }
        if self.is_repair(at) {
            self.check_company(at, |_, state| state.is_in_flight())?;
            return Ok(Start::Repair);
        }
        if let Some(next) = self.next_in_order().filter(|&next| next != at) {
            return Err(Wait::Turn(self.machines[next].name.clone()));
        }
        self.check_company(at, |_, state| state.is_in_flight())?;
        if let Some(last) = self.machines.iter().rfind(|m| m.state.is_delaying()) {
            self.check_company(at, |_, state| state.is_in_flight() || state.is_delaying())
                .map_err(|_| Wait::Delay(last.name.clone()))?;
        }
        Ok(Start::Gated)
    }

    /// Whether a started machine may continue its drain. If not, it is uncordoned and waits again.
    pub fn may_drain(&self, at: usize) -> Result<(), Wait> {
        self.check_hold(at)?;
        // Of two machines that no longer fit together, the later one gives way.
        self.check_company(at, |other, state| {
            state.is_sent() || (state == State::Draining && other < at)
        })
    }

    /// Whether a drained machine's call may be sent. After [`Wait::Call`] it stays cordoned.
    pub fn may_send(&self, at: usize) -> Result<(), Wait> {
        self.may_drain(at)?;
        match self.others(at).find(|(_, m)| m.state == State::Sending) {
            Some((_, other)) => Err(Wait::Call(other.name.clone())),
            None => Ok(()),
        }
    }

    /// Whether a lock that the rollout holds must be kept.
    pub fn keeps_lock(&self) -> bool {
        self.machines.iter().any(|machine| match machine.state {
            // A machine that is about to stop still looks healthy to the next holder.
            State::Draining | State::Sending | State::Leaving => true,
            State::Booting => self.hold.is_none(),
            _ => false,
        })
    }

    fn is_repair(&self, at: usize) -> bool {
        self.machines[at].health == Health::Unavailable
    }

    fn waiting(&self) -> impl Iterator<Item = usize> {
        (0..self.machines.len()).filter(|&at| self.machines[at].state == State::Waiting)
    }

    fn others(&self, at: usize) -> impl Iterator<Item = (usize, &Machine)> {
        let all = self.machines.iter().enumerate();
        all.filter(move |(other, _)| *other != at)
    }

    /// The first waiting machine, preferring the zone in progress so that the window stays full.
    fn next_in_order(&self) -> Option<usize> {
        let queue = || self.waiting().filter(|&at| !self.is_repair(at));
        let mut workers = self.machines.iter().filter(|m| !m.control_plane);
        let active = workers.find(|m| m.state.is_in_flight() || m.state.is_delaying());
        let same_zone = active.filter(|_| !self.named).and_then(|active| {
            queue()
                .take_while(|&at| !self.machines[at].control_plane)
                .find(|&at| self.machines[at].zone == active.zone)
        });
        same_zone.or_else(|| queue().next())
    }

    fn check_hold(&self, at: usize) -> Result<(), Wait> {
        match self.hold {
            Some(Hold::Paused) if self.is_repair(at) => Ok(()),
            Some(hold) => Err(Wait::Held(hold)),
            None => Ok(()),
        }
    }

    /// Checks that the machine may be down together with those that `is_active` selects.
    fn check_company(
        &self,
        at: usize,
        is_active: impl Fn(usize, State) -> bool,
    ) -> Result<(), Wait> {
        let machine = &self.machines[at];
        let (active, idle): (Vec<_>, Vec<_>) = self
            .others(at)
            .partition(|(other, m)| is_active(*other, m.state));
        let refuse = |wait: fn(String) -> Wait, conflicts: &dyn Fn(&Machine) -> bool| {
            let found = active.iter().find(|(_, other)| conflicts(other));
            found.map_or(Ok(()), |(_, other)| Err(wait(other.name.clone())))
        };
        refuse(Wait::ControlPlane, &|other| {
            machine.control_plane || other.control_plane
        })?;
        let is_disrupted =
            |other: &Machine| other.health == Health::Disrupted && other.state != State::Skipped;
        let mut disrupted = idle
            .iter()
            .map(|(_, other)| other)
            .filter(|other| is_disrupted(other));
        if !self.is_repair(at)
            && let Some(other) =
                disrupted.find(|other| machine.control_plane || other.control_plane)
        {
            return Err(Wait::ControlPlane(other.name.clone()));
        }
        if machine.control_plane {
            return Ok(());
        }
        let proven = idle.iter().any(|(_, other)| {
            !other.control_plane && matches!(other.state, State::Healthy { proves: true, .. })
        });
        refuse(Wait::Canary, &|_| !proven)?;
        if self.is_repair(at) {
            // One repair fits beside a full window. A network fault can make every Node NotReady
            // while its pods still serve, and must not cause them all to reboot at once.
            return if active.len() > self.limit {
                Err(Wait::Full(self.limit))
            } else {
                Ok(())
            };
        }
        if self.limit == 0 {
            return Err(Wait::ZeroLimit);
        }
        refuse(Wait::Alone, &|other| machine.alone || other.alone)?;
        refuse(Wait::Zone, &|other| machine.zone != other.zone)?;
        let unavailable: Vec<String> = idle
            .iter()
            .map(|(_, other)| other)
            .filter(|m| {
                !m.control_plane && matches!(m.health, Health::Unavailable | Health::Unknown)
            })
            .filter(|m| m.state != State::Skipped)
            .map(|m| m.name.clone())
            .collect();
        let disrupted = idle.iter().filter(|(_, other)| is_disrupted(other)).count();
        if unavailable.len() >= self.limit {
            Err(Wait::Unavailable(unavailable))
        } else if unavailable.len() + disrupted + active.len() >= self.limit {
            Err(Wait::Full(self.limit))
        } else {
            Ok(())
        }
    }
}
