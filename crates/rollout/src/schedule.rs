//! Decides which machines of a rollout may proceed, and whether it keeps the cluster lock.

#[cfg(test)]
mod tests;

use crate::{Fleet, Gate, Health, Kind, Machine, Purpose, State, Wait, Work};

impl Fleet {
    /// The machines that could start next: every repair, then at most one other machine.
    ///
    /// Repairs go first, because they may fill the window that the others wait for.
    pub fn candidates(&self) -> Vec<usize> {
        let repairs = self.waiting().filter(|&at| self.is_repair(at));
        repairs.chain(self.next_in_order()).collect()
    }

    /// Whether it is the turn of a waiting machine. Starting one changes the answer for the others.
    pub fn may_start(&self, at: usize) -> Result<Purpose, Wait> {
        self.turn_waits(at)
            .next()
            .map_or_else(|| Ok(self.purpose(at)), Err)
    }

    pub(crate) fn turn_waits(&self, at: usize) -> impl Iterator<Item = Wait> {
        let first = self
            .next_in_order()
            .filter(|&next| next != at && self.applies(Gate::Pace, at));
        let waits = [
            self.check_hold(at).err(),
            self.rival.clone().map(Wait::Yielded),
            first.map(|next| Wait::Turn(self.machines[next].name.clone())),
            self.check_pace(at, |_| true).err(),
        ];
        waits.into_iter().flatten()
    }

    /// Checks the machine against those in flight, and against the health of the idle ones that `counts` selects.
    pub fn check_pace(&self, at: usize, counts: fn(&Machine) -> bool) -> Result<(), Wait> {
        self.check_company(at, counts, |_, state| state.is_in_flight())?;
        if let Some(last) = self.machines.iter().rfind(|m| m.state.is_delaying())
            && self.applies(Gate::Pace, at)
        {
            let is_recent = |_, state: State| state.is_in_flight() || state.is_delaying();
            self.check_company(at, counts, is_recent)
                .map_err(|_| Wait::Delay(last.name.clone()))?;
        }
        Ok(())
    }

    /// Whether a started machine may continue its drain. If not, it is uncordoned and waits again.
    pub fn may_drain(&self, at: usize) -> Result<(), Wait> {
        self.check_hold(at)?;
        // Of two machines that no longer fit together, the later one gives way.
        let is_earlier =
            |other, state: State| state.is_sent() || (state == State::Draining && other < at);
        self.check_company(at, |_| true, is_earlier)
    }

    /// Whether a drained machine's call may be sent. After [`Wait::Call`] it stays cordoned.
    pub fn may_send(&self, at: usize) -> Result<(), Wait> {
        self.check_hold(at)?;
        // Any machine in flight may have sent a call that is not recorded yet.
        self.check_company(at, |_| true, |_, state| state.is_in_flight())?;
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

    /// How `other` counts towards the limits.
    fn health(&self, other: &Machine, awaits_pods: bool) -> Health {
        match (other.work, other.node_ready) {
            (_, Some(true)) if !awaits_pods => other.health,
            (Work::AwaitsPods, Some(_)) => Health::Disrupted,
            (Work::PodsOverdue, Some(true))
                if other.health == Health::Available && self.change.kind != Kind::Patch =>
            {
                Health::Unknown
            }
            _ => other.health,
        }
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
        let same_zone = active.filter(|_| !self.change.named).and_then(|active| {
            queue()
                .take_while(|&at| !self.machines[at].control_plane)
                .find(|&at| self.machines[at].zone == active.zone)
        });
        same_zone.or_else(|| queue().next())
    }

    fn check_hold(&self, at: usize) -> Result<(), Wait> {
        let hold = self.hold.filter(|hold| hold.stops(self.is_repair(at)));
        hold.map_or(Ok(()), |hold| Err(Wait::Held(hold)))
    }

    /// Checks that the machine may be down together with those that `is_active` selects.
    fn check_company(
        &self,
        at: usize,
        counts: fn(&Machine) -> bool,
        is_active: impl Fn(usize, State) -> bool,
    ) -> Result<(), Wait> {
        let machine = &self.machines[at];
        let awaits_pods = self.applies(Gate::Pods, at);
        // Pods that an undo has not fixed on one machine may need the undo on the others.
        let is_passed = |m: &Machine| {
            !awaits_pods
                && m.state == State::Stalled
                && m.node_ready == Some(true)
                && m.has_older_loss()
                && self.change.undoes(machine)
        };
        let (active, idle): (Vec<_>, Vec<_>) = self
            .others(at)
            .partition(|(other, m)| is_active(*other, m.state) && !is_passed(m));
        let refuse = |wait: fn(String) -> Wait, conflicts: &dyn Fn(&Machine) -> bool| {
            let found = active.iter().find(|(_, other)| conflicts(other));
            found.map_or(Ok(()), |(_, other)| Err(wait(other.name.clone())))
        };
        refuse(Wait::ControlPlane, &|other| {
            machine.control_plane || other.control_plane
        })?;
        let idle = || {
            idle.iter()
                .map(|(_, m)| *m)
                .filter(|m| m.state != State::Skipped)
        };
        let health = |other: &Machine| self.health(other, awaits_pods);
        let disrupted = || idle().filter(|m| counts(m) && health(m) == Health::Disrupted);
        if !self.is_repair(at)
            && let Some(other) = disrupted().find(|m| machine.control_plane || m.control_plane)
        {
            return Err(Wait::ControlPlane(other.name.clone()));
        }
        if machine.control_plane {
            return Ok(());
        }
        let proves = |m: &Machine| matches!(m.state, State::Healthy { proves: true, .. });
        let proven = idle().any(|m| !m.control_plane && proves(m));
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
        let passes_losses = machine.state == State::Waiting
            && matches!(self.purpose(at), Purpose::Correction | Purpose::Undo);
        refuse(Wait::Alone, &|m| passes_losses || machine.alone || m.alone)?;
        refuse(Wait::Zone, &|other| machine.zone != other.zone)?;
        let is_down = |m: &Machine| matches!(health(m), Health::Unavailable | Health::Unknown);
        let unavailable = idle().filter(|m| !m.control_plane && counts(m) && is_down(m));
        let unavailable: Vec<_> = unavailable.map(|m| m.name.clone()).collect();
        if unavailable.len() >= self.limit {
            Err(Wait::Unavailable(unavailable))
        } else if unavailable.len() + disrupted().count() + active.len() >= self.limit {
            Err(Wait::Full(self.limit))
        } else {
            Ok(())
        }
    }
}
