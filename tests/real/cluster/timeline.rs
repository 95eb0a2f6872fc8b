//! The states of the machines and the clients during a run.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Instant;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// The step that an operation runs on a machine.
    Machine(usize),
    Holder,
    ApiServer(usize),
    VirtualIp,
    Dns(usize),
    Service(usize),
    Database,
    Primary,
}

pub const UP: &str = "available";
pub const DOWN: &str = "unavailable";
/// The state of a machine without work, and of a client on a machine that is not running.
pub const IDLE: &str = "";

/// One state, with its start and end in seconds.
pub struct Span {
    pub state: String,
    pub from: f64,
    pub to: f64,
}

pub struct Timeline {
    started: Instant,
    changes: RefCell<BTreeMap<Lane, Vec<(f64, String)>>>,
}

impl Timeline {
    pub fn new(started: Instant) -> Self {
        Self {
            started,
            changes: RefCell::default(),
        }
    }

    pub fn set(&self, lane: Lane, at: Instant, state: &str) {
        let mut all = self.changes.borrow_mut();
        let changes = all.entry(lane).or_default();
        if changes.last().is_none_or(|(_, last)| last != state) {
            let seconds = (at - self.started).as_secs_f64();
            println!("t={seconds:.1} {lane:?} {state}");
            changes.push((seconds, state.to_owned()));
        }
    }

    pub fn add_outages(&self, lane: Lane, outages: &[(Instant, Instant)]) {
        self.set(lane, self.started, UP);
        for &(from, to) in outages {
            self.set(lane, from, DOWN);
            self.set(lane, to, UP);
        }
    }

    /// Ends the last state of each lane now.
    pub fn finish(self) -> BTreeMap<Lane, Vec<Span>> {
        let end = self.started.elapsed().as_secs_f64();
        let lanes = self
            .changes
            .into_inner()
            .into_iter()
            .map(|(lane, changes)| {
                let ends = changes.iter().skip(1).map(|(at, _)| *at).chain([end]);
                let spans = changes
                    .iter()
                    .cloned()
                    .zip(ends)
                    .map(|((from, state), to)| Span { state, from, to });
                (lane, spans.collect())
            });
        lanes.collect()
    }
}

/// Prints each client's outages, the time with one API server, and where the time went.
pub fn report(lanes: &BTreeMap<Lane, Vec<Span>>) {
    let mut steps = BTreeMap::<&str, f64>::new();
    let down = |lane: Lane| lanes[&lane].iter().filter(|span| span.state == DOWN);
    for (lane, spans) in lanes {
        match lane {
            Lane::Machine(_) => {
                for span in spans.iter().filter(|span| span.state != IDLE) {
                    *steps.entry(&span.state).or_default() += span.to - span.from;
                }
            }
            Lane::Holder | Lane::Primary => {
                let states: Vec<_> = spans.iter().map(|span| &span.state).collect();
                println!("proof: {lane:?}: {states:?}");
            }
            _ => {
                let outages: Vec<_> = down(*lane).map(|span| span.to - span.from).collect();
                println!("proof: {lane:?}: outages in seconds: {outages:.1?}");
            }
        }
    }
    let mut alone = 0.0;
    for (a, b) in [(1, 2), (1, 3), (2, 3)] {
        for first in down(Lane::ApiServer(a)) {
            for second in down(Lane::ApiServer(b)) {
                alone += (first.to.min(second.to) - first.from.max(second.from)).max(0.0);
            }
        }
    }
    println!("proof: time with only one ready API server: {alone:.1} s");
    println!("proof: seconds by step: {steps:.0?}");
}
