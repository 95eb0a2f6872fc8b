//! The same search for changes that break only an application. Its one pod moves with each drain, and
//! needs a database that is pinned to the last machine.

use std::time::Duration;

use ichor_rollout::standing::{Step, Timing};
use ichor_rollout::workloads::{self, Census, Controller, Interest, Owner, Phase, Place, Unready};
use ichor_rollout::{Change, Fact, Fleet, Health, Kind, Machine, State, Work};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    Talos,
    Kubelet,
    Restart,
    Boot,
}

const PARTS: [Part; 4] = [Part::Talos, Part::Kubelet, Part::Restart, Part::Boot];

#[derive(Clone, Copy, Debug)]
enum Event {
    Good(Part),
    Bad(Part),
    /// From now on, the pod takes eight minutes to start.
    SlowStart,
    /// Git updates the application to a revision that fails everywhere.
    BadUpdate,
    /// The pod's machine is off for 20 minutes.
    PowerLoss,
    /// For 20 minutes.
    ClosedWindow,
    /// From now on, admission refuses the replacement of an evicted pod.
    Refusal,
    /// From now on, the pod restarts whenever a machine returns, and is Ready between any crashes.
    LeaderElection,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Violation {
    Spread,
    Unreported,
    FalseAlarm,
    GatePassed,
    Stuck,
}

/// A fact that is hidden from the core, to show that the search depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Hidden {
    UnfinishedRollout,
    Revision,
    Starting,
    Values,
    OtherMachinesAway,
    Controller,
    Restarted,
    SecondCrash,
}

/// A release, or the value of a patch. Odd values are bad.
type Value = usize;

#[derive(Clone, Default)]
struct World {
    machines: Vec<Machine>,
    has: Vec<[Value; 4]>,
    wanted: [Value; 4],
    minute: i64,
    /// The machine that is changing, and when it returns.
    away: Option<(usize, i64)>,
    pod_on: usize,
    ready_at: i64,
    start_time: i64,
    is_updated: bool,
    is_closed: bool,
    is_refused: bool,
    /// The pod was evicted and has no replacement. The value is whether it was Ready then.
    evicted: Option<bool>,
    /// When the pod that was lost to a refusal becomes Ready.
    admitted_until: i64,
    has_lease: bool,
    /// The minutes of the pod's last two restarts, the latest first.
    restarts: [Option<i64>; 2],
    /// Something has failed for which a person may be needed.
    had_fault: bool,
    /// The pod was Ready when a change to its machine began.
    was_seen: bool,
    hidden: Option<Hidden>,
}

type Verdict = Result<(), Violation>;

impl World {
    fn new(count: usize, hidden: Option<Hidden>) -> Self {
        let machine = |at: usize| Machine {
            name: at.to_string(),
            node: Some(at.to_string()),
            control_plane: at < 3,
            node_ready: Some(true),
            ..Machine::default()
        };
        Self {
            machines: (0..count).map(machine).collect(),
            has: vec![[0; 4]; count],
            pod_on: 1 % count,
            hidden,
            ..Self::default()
        }
    }

    fn timing(&self) -> Timing {
        let wait = Duration::from_mins(5);
        Timing {
            now: Time(Timestamp::from_second(self.minute * 60).unwrap()),
            watch: wait,
            grace: wait,
        }
    }

    fn is_up(&self, at: usize) -> bool {
        self.machines[at].node_ready == Some(true) && self.machines[at].work == Work::Idle
    }

    fn is_broken(&self) -> bool {
        !self.is_updated
            && self.evicted.is_none()
            && self.has[self.pod_on].iter().any(|value| value % 2 == 1)
    }

    /// An update scales the ReplicaSet down, so that it no longer wants the pod.
    fn has_lost_its_pod(&self) -> bool {
        self.evicted == Some(true) && !self.is_updated
    }

    fn has_restarted(&self) -> bool {
        self.restarts[0].is_some_and(|at| self.minute < at + 10)
    }

    fn phase(&self) -> Option<Phase> {
        let runs = self.is_up(self.pod_on) && self.is_up(self.machines.len() - 1);
        let restarted = match self.hidden {
            Some(Hidden::Restarted) => Phase::Broken,
            _ => Phase::Restarted,
        };
        match self.minute < self.ready_at {
            false if runs && self.has_lease && self.is_broken() => Some(restarted),
            _ if self.is_broken() || self.is_updated || !runs => Some(Phase::Broken),
            true if self.hidden == Some(Hidden::Starting) => Some(Phase::Broken),
            true => Some(Phase::Starting),
            false => self.has_restarted().then_some(restarted),
        }
    }

    fn census(&self) -> Census {
        let mut census = Census::default();
        let tally = census.owners.entry(Owner::default()).or_default();
        let revision = (self.hidden != Some(Hidden::Revision)).then(|| self.is_updated.to_string());
        let keeps_crashing = self.is_broken() && self.hidden != Some(Hidden::SecondCrash);
        let failed = keeps_crashing.then_some(self.minute - 1);
        tally.failed_restart = failed
            .or(self.restarts[1])
            .map(|minute| Timestamp::from_second(minute * 60).unwrap());
        if self.hidden != Some(Hidden::Controller) {
            tally.controller = Controller::ReplicaSet {
                replicas: i32::from(!self.is_updated),
                failure: self.evicted.map(|_| "forbidden".to_owned()),
            };
        }
        if self.evicted.is_some() {
            return census;
        }
        if let Some(phase) = self.phase() {
            let place = Place::Node(self.pod_on.to_string());
            tally.unready.insert(
                Unready {
                    place,
                    phase,
                    revision,
                },
                Timestamp::UNIX_EPOCH,
            );
        } else {
            (tally.ready, tally.revisions) = (1, revision.into_iter().collect());
        }
        census
    }

    fn is_finished(&self) -> bool {
        self.away.is_none() && self.has.iter().all(|has| *has == self.wanted)
    }

    fn needs_action(&self) -> bool {
        let mut losses = self
            .machines
            .iter()
            .flat_map(|m| &m.workloads)
            .flat_map(|record| &record.losses);
        losses.any(|loss| {
            workloads::needs_action(
                loss,
                self.timing()
                    .now
                    .0
                    .duration_since(loss.since.0)
                    .unsigned_abs(),
            )
        })
    }

    /// Lets `minutes` pass in steps of three. A machine is away for three steps.
    fn run(&mut self, minutes: i64) -> Verdict {
        for _ in 0..minutes / 3 {
            self.minute += 3;
            if let Some((at, _)) = self.away.take_if(|(_, until)| self.minute >= *until) {
                self.machines[at].work = Work::Idle;
                // Only a crash after a short run keeps a pod from counting as Ready.
                let is_young = self.minute <= self.ready_at || self.has_restarted();
                if self.has_lease && is_young {
                    self.restarts = [Some(self.minute), self.restarts[0]];
                }
            }
            self.observe();
            if self.needs_action() && !self.had_fault {
                return Err(Violation::FalseAlarm);
            }
            if self.away.is_none()
                && let Some((part, at)) = PARTS
                    .into_iter()
                    .find_map(|part| Some((part, self.admitted(part)?)))
            {
                self.start(part, at)?;
            }
        }
        Ok(())
    }

    fn observe(&mut self) {
        let (timing, census) = (self.timing(), self.census());
        let is_unfinished = !self.is_finished() && self.hidden != Some(Hidden::UnfinishedRollout);
        for at in 0..self.machines.len() {
            let hides_last =
                self.hidden == Some(Hidden::OtherMachinesAway) && at + 1 < self.machines.len();
            let seen = &self.machines[..self.machines.len() - usize::from(hides_last)];
            let is_read = workloads::interest(seen, at, &timing) != Interest::None;
            self.machines[at].workloads =
                workloads::observe(seen, at, is_read.then_some(&census), is_unfinished, &timing);
        }
    }

    fn admitted(&self, part: Part) -> Option<usize> {
        let wanted = self.wanted[part as usize];
        let mut due: Vec<_> = (0..self.has.len())
            .filter(|&at| self.has[at][part as usize] != wanted)
            .collect();
        if due.is_empty() || !(0..self.has.len()).all(|at| self.is_up(at)) {
            return None;
        }
        let kind = match part {
            Part::Talos => Kind::Talos(format!("1.1.{wanted}")),
            Part::Kubelet => Kind::Kubernetes(format!("1.1.{wanted}")),
            Part::Restart => Kind::Patch,
            Part::Boot => Kind::PendingReboot,
        };
        let mut fleet = Fleet {
            change: Change::new(kind, true),
            machines: self.machines.clone(),
            limit: 1,
            closed: self.is_closed.then(super::agent::closed_window),
            hold: None,
            rival: None,
            failing_checks: Some(Vec::new()),
            storage: Some(Ok(())),
            census: None,
            now: jiff::Timestamp::UNIX_EPOCH,
        };
        // An upgrade keeps its order. For a patch, any machine may go next.
        due.sort_by_key(|&at| fleet.change.rank(&self.machines[at]));
        due.truncate(if matches!(part, Part::Talos | Part::Kubelet) {
            1
        } else {
            usize::MAX
        });
        due.into_iter().find(|&at| {
            (fleet.machines[at].state, fleet.machines[at].entries) =
                (State::Waiting, vec![format!("{part:?}")]);
            (fleet.machines[at].is_last_node, fleet.census) = (Some(false), None);
            if fleet.assess(at).unchecked == [Fact::Workloads] {
                fleet.census = Some(self.census());
            }
            let is_admitted = super::agent::admits(&fleet, at);
            fleet.machines[at].state = State::Outside;
            is_admitted
        })
    }

    fn start(&mut self, part: Part, at: usize) -> Verdict {
        let (value, now) = (self.wanted[part as usize], self.timing().now);
        if self.is_closed {
            return Err(Violation::GatePassed);
        }
        // Replacing one bad value with another harms no further machine.
        let harms = value % 2 == 1 && self.has[at][part as usize].is_multiple_of(2);
        if harms
            && self.was_seen
            && self.is_broken()
            && self.has[self.pod_on][part as usize] == value
        {
            return Err(Violation::Spread);
        }
        // A further drain could stop another replica.
        let drains = matches!(part, Part::Talos | Part::Boot);
        let is_starting = self.admitted_until > self.minute && !self.is_broken();
        if drains && (self.has_lost_its_pod() || is_starting) {
            return Err(Violation::Spread);
        }
        let is_running = self.pod_on == at && self.evicted.is_none() && self.phase().is_none();
        let running = if is_running {
            self.census().baseline()
        } else {
            Vec::new()
        };
        let (mut step, version) = (Step::default(), format!("1.1.{value}"));
        match part {
            Part::Talos => step.talos_target = Some(version),
            Part::Kubelet => step.kubernetes_target = Some(version),
            _ if self.hidden == Some(Hidden::Values) => {
                step.entries = [(format!("{part:?}"), String::new())].into();
            }
            _ => step.entries = [(format!("{part:?}"), version)].into(),
        }
        let record = self.machines[at].workloads.get_or_insert_default();
        workloads::expect(record, running);
        workloads::begin(record, &step, Vec::new(), &now);
        (self.machines[at].work, self.away) = (Work::InFlight, Some((at, self.minute + 9)));
        (self.has[at][part as usize], self.was_seen) = (value, self.was_seen || is_running);
        // The scheduler prefers the empty machine that was drained last.
        if self.pod_on == at && drains {
            self.evicted = self.evicted.or(self.is_refused.then_some(is_running));
            self.pod_on = at.checked_sub(1).unwrap_or(1 % self.has.len());
            self.ready_at = self.minute + 9 + self.start_time;
        }
        Ok(())
    }

    fn play(&mut self, event: Event) -> Verdict {
        match event {
            Event::Good(part) | Event::Bad(part) => {
                let is_bad = matches!(event, Event::Bad(_));
                self.wanted[part as usize] =
                    (self.wanted[part as usize] | 1) + 1 + usize::from(is_bad);
                self.had_fault |= is_bad;
            }
            Event::Refusal => (self.is_refused, self.had_fault) = (true, true),
            Event::LeaderElection => self.has_lease = true,
            Event::SlowStart => self.start_time = 8,
            Event::BadUpdate => self.is_updated = true,
            Event::PowerLoss => {
                let machine = &mut self.machines[self.pod_on];
                (machine.node_ready, machine.health) = (Some(false), Health::Unavailable);
                self.run(20)?;
                let (now, machine) = (self.timing().now, &mut self.machines[self.pod_on]);
                (machine.node_ready, machine.health, machine.ready_since) =
                    (Some(true), Health::Available, Some(now));
            }
            Event::ClosedWindow => {
                self.is_closed = true;
                self.run(20)?;
                self.is_closed = false;
            }
        }
        self.run(9)
    }

    fn come_to_rest(&mut self) -> Verdict {
        loop {
            let before = self.has.clone();
            self.run(27)?;
            if self.has == before {
                return Ok(());
            }
        }
    }

    /// Damage is reported, and a good value for each bad one lets all work finish.
    fn check_end(mut self) -> Verdict {
        self.come_to_rest()?;
        if (self.is_broken() || self.has_lost_its_pod()) && !self.needs_action() {
            return Err(Violation::Unreported);
        }
        if self.has_lost_its_pod() {
            self.ready_at = self.minute + self.start_time;
            self.admitted_until = self.ready_at;
        }
        (self.is_refused, self.evicted) = (false, None);
        self.wanted = self.wanted.map(|value| value + value % 2);
        self.come_to_rest()?;
        let is_clean = self.machines.iter().all(|m| m.workloads.is_none());
        (self.is_finished() && is_clean)
            .then_some(())
            .ok_or(Violation::Stuck)
    }

    fn explore(&self, left: usize) -> Result<(), (Violation, Vec<Event>)> {
        let changes = PARTS
            .into_iter()
            .flat_map(|part| [Event::Good(part), Event::Bad(part)]);
        for event in changes.chain([
            Event::SlowStart,
            Event::BadUpdate,
            Event::PowerLoss,
            Event::ClosedWindow,
            Event::Refusal,
            Event::LeaderElection,
        ]) {
            let (mut next, failed) = (self.clone(), |violation| (violation, vec![event]));
            next.play(event).map_err(failed)?;
            next.clone().check_end().map_err(failed)?;
            if left > 1 {
                next.explore(left - 1)
                    .map_err(|(violation, rest)| (violation, [vec![event], rest].concat()))?;
            }
        }
        Ok(())
    }
}

#[test]
fn every_sequence_keeps_the_properties() {
    let length = 3 + usize::from(std::env::var_os("ICHOR_LONG").is_some());
    let results = [1, 3, 6].map(|count| World::new(count, None).explore(length));
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

#[test]
fn hiding_any_fact_produces_a_counterexample() {
    let found = [
        Hidden::UnfinishedRollout,
        Hidden::Revision,
        Hidden::Starting,
        Hidden::Values,
        Hidden::OtherMachinesAway,
        Hidden::Controller,
        Hidden::Restarted,
        Hidden::SecondCrash,
    ]
    .map(|hidden| {
        World::new(3, Some(hidden))
            .explore(3)
            .err()
            .map(|(violation, _)| violation)
    });
    let (spread, alarm) = (Some(Violation::Spread), Some(Violation::FalseAlarm));
    let unreported = Some(Violation::Unreported);
    assert_eq!(
        found,
        [
            spread, alarm, alarm, spread, alarm, spread, alarm, unreported
        ]
    );
}
