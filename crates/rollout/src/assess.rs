//! Takes a machine through the gates.

use ichor_api::recovery::LossKind;
use itertools::Itertools as _;

use crate::gates::Rule;
use crate::{Fleet, Gate, Kind, Purpose, State, Wait, Work};

/// A fact that the stored objects may lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fact {
    HealthChecks,
    Storage,
    Workloads,
    Nodes,
}

/// Whether a change may reach a machine. It starts only if both lists are empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assessment {
    pub purpose: Purpose,
    /// The agent reports the first one.
    pub waits: Vec<Wait>,
    /// The unread facts of the gates that apply.
    pub unchecked: Vec<Fact>,
}

impl Assessment {
    /// The waits that remain when `gate` opens.
    #[must_use]
    pub fn without(mut self, gate: Gate) -> Self {
        self.waits.retain(|wait| wait.gate() != gate);
        self
    }
}

impl Fleet {
    /// Takes a waiting machine through all gates.
    pub fn assess(&self, at: usize) -> Assessment {
        self.assess_after(at, self.turn_waits(at))
    }

    /// The same, once the turn of the machine has come.
    pub fn forecast(&self, at: usize) -> Assessment {
        let pace = self.check_pace(at, |other| other.state != State::Waiting);
        self.assess_after(at, pace.err())
    }

    /// The machine that starts next, or else the machine whose waits the rollout reports.
    pub fn assess_next(&self) -> Option<(usize, Assessment)> {
        let candidates = self.candidates().into_iter();
        let all = candidates.map(|at| (at, self.assess(at)));
        all.find_or_last(|(_, assessment)| assessment.waits.is_empty())
    }

    fn assess_after(&self, at: usize, turn: impl IntoIterator<Item = Wait>) -> Assessment {
        let (mut result, machine) = (self.assess_health(at), &self.machines[at]);
        let closed = self.check_time(at).err();
        result.waits.splice(..0, closed.into_iter().chain(turn));
        match &self.census {
            _ if !self.needs_census(at) => {}
            Some(census) => result.waits.extend(self.suspect_waits(at, census)),
            None => result.unchecked.push(Fact::Workloads),
        }
        let drains = !matches!(self.change.kind, Kind::Patch | Kind::Kubernetes(_));
        match machine.is_last_node {
            Some(false) => {}
            _ if !(drains && self.applies(Gate::LastNode, at)) => {}
            Some(true) => result.waits.push(Wait::LastNode(machine.name.clone())),
            None => result.unchecked.push(Fact::Nodes),
        }
        result
    }

    /// Checks `spec.rollout.paused` and the maintenance windows.
    pub fn check_time(&self, at: usize) -> Result<(), Wait> {
        let closed = self.closed.clone().map(Wait::Closed);
        closed
            .filter(|wait| self.applies(wait.gate(), at))
            .map_or(Ok(()), Err)
    }

    /// Checks only losses, health checks and storage. A long drain repeats this part.
    pub fn assess_health(&self, at: usize) -> Assessment {
        let (purpose, machine) = (self.purpose(at), &self.machines[at]);
        let losses = self.heeded(at).into_iter().filter_map(|other| {
            Some(Wait::Loss {
                loss: self.machines[other].blocking_loss()?.message.clone(),
                machine: self.machines[other].name.clone(),
            })
        });
        let mut waits: Vec<_> = losses.chain(self.lost_workload_waits(at)).collect();
        let mut unchecked = Vec::new();
        if self.applies(Gate::HealthChecks, at) {
            let blocks = |digest| !self.fixes(at, digest) && !self.change.ignores(digest);
            let failing = self.failing_checks.iter().flatten();
            let blocking = failing.filter(|check| blocks(&check.stored.digest));
            waits.extend(blocking.cloned().map(Wait::HealthCheck));
            unchecked.extend(self.failing_checks.is_none().then_some(Fact::HealthChecks));
        }
        match (&self.storage, Gate::Storage.rule(purpose)) {
            (Some(Ok(())), _) | (_, Rule::Passes) => {}
            // The drain itself stops the Node's storage daemons.
            (Some(Err(problem)), rule)
                if problem.is_confined_to(machine.node.as_deref())
                    && (rule == Rule::UnlessFixed || machine.state.is_in_flight()) => {}
            (Some(Err(problem)), _) => waits.push(Wait::Storage(problem.clone())),
            (None, _) => unchecked.push(Fact::Storage),
        }
        if self.applies(Gate::Storage, at) {
            waits.extend(machine.last_replicas.clone().map(Wait::Storage));
        }
        Assessment {
            purpose,
            waits,
            unchecked,
        }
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
