//! Takes a machine through the gates.

use ichor_api::recovery::LossKind;

use crate::gates::Rule;
use crate::{Fleet, Gate, Kind, Purpose, Storage, Wait, Work};

impl Fleet {
    /// Whether the change may start on a waiting machine now.
    pub fn admit(&self, at: usize) -> Result<Purpose, Wait> {
        self.check_time(at)?;
        self.may_start(at)?;
        let (purpose, machine) = (self.check_health(at)?, &self.machines[at]);
        self.check_suspects(at)?;
        let drains = !matches!(self.change.kind, Kind::Patch | Kind::Kubernetes(_));
        if drains && machine.is_last_node && self.applies(Gate::LastNode, at) {
            return Err(Wait::LastNode(machine.name.clone()));
        }
        Ok(purpose)
    }

    /// Checks `spec.rollout.paused` and the maintenance windows.
    pub fn check_time(&self, at: usize) -> Result<(), Wait> {
        let closed = self.closed.filter(|gate| self.applies(*gate, at));
        closed.map_or(Ok(()), |_| Err(Wait::Closed))
    }

    /// Checks losses, health checks and storage. A long drain repeats this part.
    pub fn check_health(&self, at: usize) -> Result<Purpose, Wait> {
        let blocking = |other: usize| Some((other, self.machines[other].blocking_loss()?));
        if let Some((other, loss)) = self.heeded(at).into_iter().find_map(blocking) {
            let (machine, loss) = (self.machines[other].name.clone(), loss.message.clone());
            return Err(Wait::Loss { machine, loss });
        }
        self.check_lost_workloads(at)?;
        if let Some(index) = self.blocking_checks(at).next() {
            return Err(Wait::HealthCheck(index));
        }
        let purpose = self.purpose(at);
        match (self.storage, Gate::Storage.rule(purpose)) {
            (Storage::Recovered, _)
            | (_, Rule::Passes)
            | (Storage::Confined, Rule::UnlessFixed) => Ok(purpose),
            // The drain itself stops the Node's storage daemons.
            (Storage::Confined, _) if self.machines[at].state.is_in_flight() => Ok(purpose),
            _ => Err(Wait::Storage),
        }
    }

    /// The indexes of the failing checks that block the machine.
    pub fn blocking_checks(&self, at: usize) -> impl Iterator<Item = usize> {
        (0..self.failing_checks.len()).filter(move |&index| {
            let check = &self.failing_checks[index];
            self.applies(Gate::HealthChecks, at)
                && !self.fixes(at, check)
                && !self.change.ignores(check)
        })
    }

    /// The changed machines whose losses would block the machine `at`, the latest change first.
    pub fn heeded(&self, at: usize) -> Vec<usize> {
        // Any change may fix its own machine, but a further upgrade could make the rollback impossible.
        let heeds_own = self.change.automatic && self.change.is_upgrade();
        let record = |other: usize| self.machines[other].record.as_ref();
        let is_heeded = |&other: &usize| {
            // The scheduler waits for a machine that is in flight.
            let is_in_flight = || match self.machines[other].work {
                Work::AwaitsPods => self.applies(Gate::Pods, at),
                work => work == Work::InFlight,
            };
            record(other).is_some_and(|record| !record.skipped)
                && (other != at || heeds_own)
                && self.applies(Gate::Losses, at)
                && !(is_in_flight() || self.corrects(at, other))
        };
        let mut all: Vec<_> = (0..self.machines.len()).filter(is_heeded).collect();
        all.sort_by_key(|&other| std::cmp::Reverse(record(other).map(|r| &r.changed_at)));
        all
    }

    /// Whether `check` is a loss that the change corrects. If the check has passed since the damaged
    /// machine returned, its failure can have any cause, so only a user's rollback passes it.
    fn fixes(&self, at: usize, check: &String) -> bool {
        let corrected = (0..self.machines.len()).filter(|&other| self.corrects(at, other));
        let mut records = corrected.filter_map(|other| self.machines[other].damage());
        records.any(|record| {
            record.loss(LossKind::HealthCheck, check).is_some()
                && (self.change.kind == Kind::Rollback || !record.recovered_checks.contains(check))
        })
    }
}
