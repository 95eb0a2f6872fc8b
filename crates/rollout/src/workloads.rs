//! Judges whether a change has broken an application.
//!
//! [`expect`] records the workloads that a machine runs, and [`begin`] its change. A workload that then
//! fails on a changed machine is a suspect, for which automatic work waits. [`observe`] makes it a loss
//! once no machine has been away for five minutes, because a pod may only be missing a pinned database.
//!
//! Jobs, pods without a controller, and the pods that the reboot of a single machine evicts are not counted. A pod that
//! is Ready again after a crash is awaited for up to ten minutes. A loss ends when the pod becomes Ready, leaves the
//! machine or gets a new revision. If a remote cluster's kubeconfig lacks `get` on `ReplicaSet` and `StatefulSet`
//! objects, pods that admission rejects cannot be detected, and the rollout only warns.

mod census;
mod gate;
mod suspects;

use std::time::Duration;

use ichor_api::recovery::{ExpectedWorkload, WorkloadLoss, WorkloadRecord};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

pub use self::census::{Census, Controller, Owner, Phase, Place, Tally, Unready};
use self::suspects::{Suspect, failing, suspects};
use crate::standing::{Step, Timing, age, merge};
use crate::{Machine, Work};

/// The most workloads in the status of one machine.
const LIMIT: usize = 256;

/// How long a loss whose pods run without restarts needs no action.
const SLOW_START: Duration = Duration::from_mins(30);

/// Adds the workloads that a machine runs before its drain or its change.
pub fn expect(record: &mut WorkloadRecord, running: Vec<ExpectedWorkload>) {
    for workload in running {
        let owner = Owner::from(&workload);
        let mut known = record.expected.iter().map(Owner::from);
        match known.position(|known| known == owner) {
            // An earlier drain may already have lowered the count.
            Some(at)
                if record.expected[at].revisions == workload.revisions
                    && record.expected[at].ready > workload.ready => {}
            Some(at) => record.expected[at] = workload,
            None => record.expected.push(workload),
        }
    }
    record.expected.truncate(LIMIT);
}

/// Records a change that restarts something. `resources` are the Node's extended resources.
pub fn begin(record: &mut WorkloadRecord, step: &Step, resources: Vec<String>, now: &Time) {
    (record.changed_at, record.watched_since) = (Some(now.clone()), None);
    record.talos_target = step.talos_target.clone().or(record.talos_target.take());
    record.kubernetes_target = step
        .kubernetes_target
        .clone()
        .or(record.kubernetes_target.take());
    record.entries.extend(step.entries.clone());
    merge(&mut record.resources, resources);
}

/// Whether a loss of this age needs a person.
pub fn needs_action(loss: &WorkloadLoss, age: Duration) -> bool {
    !loss.starting || age >= SLOW_START
}

/// Which pods [`observe`] needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interest {
    None,
    /// Only if the machine's Node has a pod that is not Ready.
    OwnNode,
    All,
}

pub fn interest(machines: &[Machine], at: usize, timing: &Timing) -> Interest {
    match machines[at].returned() {
        Some(own)
            if !own.losses.is_empty()
                || (is_open(own) && has_waited(own, timing.watch, timing)) =>
        {
            Interest::All
        }
        Some(_) if is_quiet(machines, timing) && returned(machines).any(is_open) => {
            Interest::OwnNode
        }
        _ => Interest::None,
    }
}

/// The workloads that a [`Census`] must count.
pub fn expected(machines: &[Machine]) -> impl Iterator<Item = &ExpectedWorkload> {
    returned(machines).flat_map(|record| &record.expected)
}

/// Their owners.
pub fn watched(machines: &[Machine]) -> impl Iterator<Item = Owner> {
    expected(machines).map(Owner::from)
}

/// The next record of the machine `at`. Without a `census`, nothing is judged. While its rollout
/// `is_unfinished`, a later drain can still move pods to the machine.
pub fn observe(
    machines: &[Machine],
    at: usize,
    census: Option<&Census>,
    is_unfinished: bool,
    timing: &Timing,
) -> Option<Box<WorkloadRecord>> {
    let machine = &machines[at];
    let mut record = machine.workloads.clone()?;
    if machine.is_away() {
        record.watched_since = None;
    } else if machine.returned().is_some() {
        record.watched_since.get_or_insert(timing.now.clone());
        if let Some(census) = census {
            judge(&mut record, machines, at, census, timing);
        }
    }
    let mut others = machines
        .iter()
        .filter(|m| m.name != machine.name && !m.is_off);
    let is_needed = is_unfinished
        || !has_waited(&record, timing.watch, timing)
        || is_open(&record)
        || others.any(|other| other.workloads.as_deref().is_some_and(is_open));
    is_needed.then_some(record)
}

fn judge(
    record: &mut WorkloadRecord,
    machines: &[Machine],
    at: usize,
    census: &Census,
    timing: &Timing,
) {
    let earlier = std::mem::take(&mut record.losses);
    let may_begin = is_quiet(machines, timing);
    let failing = failing(machines, census);
    for suspect in suspects(&machines[at], &failing, census, &timing.now, timing.watch) {
        let Suspect {
            mut loss,
            workload,
            has_only_restarted,
        } = suspect;
        match earlier.iter().find(|known| known.name == loss.name) {
            // The wait for a slow start begins with the admission.
            Some(known) if loss.refused && loss.starting && !known.starting => {}
            Some(known) => {
                loss.since = known.since.clone();
                loss.starting |= has_only_restarted && known.starting;
            }
            // The record of the drained machine can end before this loss does.
            None if may_begin && !has_only_restarted => {
                expect(record, Vec::from_iter(workload.cloned()));
            }
            None => continue,
        }
        record.losses.push(loss);
    }
    let is_first_blame = record.blames_machine() && earlier.iter().all(|loss| loss.refused);
    if record.losses.is_empty() {
        record.suspected_entries.clear();
    } else if earlier.is_empty() || is_first_blame {
        record.suspected_entries = record.entries.clone();
    }
    // A crashing pod can be Ready for a while, so a workload that has recovered is watched again.
    if earlier
        .iter()
        .any(|old| record.losses.iter().all(|loss| loss.name != old.name))
    {
        record.watched_since = Some(timing.now.clone());
    }
    if has_waited(record, timing.watch, timing) {
        let missing = census.missing.get(&machines[at].name);
        // The next drain can move a pod that is still starting to a changed machine.
        let is_early = !has_waited(record, SLOW_START, timing);
        let is_starting = |own: &ExpectedWorkload| {
            census.owners.get(&own.into()).is_some_and(|now| {
                now.ready < own.ready
                    && now
                        .unready
                        .keys()
                        .any(|pod| pod.phase <= Phase::Broken && pod.is_revision_of(own))
            })
        };
        record.expected.retain(|own| {
            failing.iter().any(|found| found.workload == own) || (is_early && is_starting(own))
        });
        record
            .resources
            .retain(|own| missing.is_some_and(|all| all.contains(own)));
    }
}

fn returned(machines: &[Machine]) -> impl Iterator<Item = &WorkloadRecord> {
    machines.iter().filter_map(Machine::returned)
}

fn is_open(record: &WorkloadRecord) -> bool {
    !(record.expected.is_empty() && record.resources.is_empty())
}

fn has_waited(record: &WorkloadRecord, wait: Duration, timing: &Timing) -> bool {
    record
        .watched_since
        .as_ref()
        .is_some_and(|since| age(since, timing.now.0) >= wait)
}

/// Whether pods have had the whole wait since the last machine returned.
fn is_quiet(machines: &[Machine], timing: &Timing) -> bool {
    let is_recent = |m: &Machine| {
        m.ready_since
            .as_ref()
            .is_some_and(|since| age(since, timing.now.0) < timing.watch)
    };
    // A Node that keeps failing and returning must not hide every loss.
    let wait = if machines.iter().any(is_recent) {
        SLOW_START
    } else {
        timing.watch
    };
    !machines.iter().any(Machine::is_away)
        && returned(machines).all(|record| has_waited(record, wait, timing))
}

impl Machine {
    fn is_away(&self) -> bool {
        matches!(self.work, Work::InFlight | Work::AwaitsPods)
    }

    /// The machine's record, if the machine can run pods.
    pub fn returned(&self) -> Option<&WorkloadRecord> {
        self.workloads
            .as_deref()
            .filter(|_| self.node_ready == Some(true) && !self.is_away())
    }

    /// The machine's record, if it has a loss.
    pub(crate) fn lost_workloads(&self) -> Option<&WorkloadRecord> {
        self.workloads
            .as_deref()
            .filter(|record| !record.losses.is_empty())
    }
}
