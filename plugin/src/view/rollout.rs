//! Reads the machines, the message and the remaining time of one rollout.
//!
//! The remaining time excludes `spec.rollout.delay` and other waits between machines.

use std::collections::BTreeSet;

use ichor_api::TalosOperation;
use ichor_api::operation::{OperationMachine, OperationPhase};
use ichor_diagnosis::age::seconds_between;
use ichor_diagnosis::operation::{is_between_machines, is_starting};

use k8s_openapi::jiff::Timestamp;
use serde::Serialize;

/// The machines of an operation, by their state.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Machines<'a> {
    /// Finished successfully.
    pub done: Vec<&'a str>,
    /// Skipped by a user or by the agent.
    pub skipped: Vec<&'a str>,
    /// Being drained or restarted.
    pub in_flight: Vec<&'a str>,
    /// Not started, paused or failed.
    pub remaining: Vec<&'a str>,
}

impl<'a> Machines<'a> {
    /// Groups the machines in the operation's status.
    pub fn of(operation: &'a TalosOperation) -> Self {
        let mut machines = Self::default();
        for entry in operation.entries() {
            let list = match entry.phase {
                _ if entry.skipped => &mut machines.skipped,
                OperationPhase::Complete => &mut machines.done,
                OperationPhase::Running => &mut machines.in_flight,
                _ => &mut machines.remaining,
            };
            list.push(entry.name.as_str());
        }
        machines
    }
}

/// The operation's message, unless it only repeats the line of a machine in flight.
pub fn own_message(operation: &TalosOperation) -> Option<&str> {
    let status = operation.status.as_ref()?;
    let (message, reason) = (&status.message, super::operation::reason(operation));
    let is_source = |entry: &OperationMachine| {
        entry.phase == OperationPhase::Running && Some(entry.reason) == reason
    };
    let is_repeated = operation.phase() == OperationPhase::Running
        && operation.is_rollout()
        && operation.entries().iter().any(is_source);
    let is_filler = is_starting(operation) || is_between_machines(operation);
    (!message.is_empty() && !is_repeated && !is_filler).then_some(message.as_str())
}

/// The seconds left, from the median time of a machine and the highest concurrency so far.
///
/// The observed concurrency reflects zones and storage, which `maxUnavailable` alone does not.
/// There is no estimate before the first machine finishes, or while one takes far too long.
pub(super) fn estimate(
    entries: &[OperationMachine],
    control_planes: &BTreeSet<&str>,
    now: Timestamp,
) -> Option<i64> {
    let (mut durations, mut ages, mut changes) = (Vec::new(), Vec::new(), Vec::new());
    let (mut serial, mut parallel) = (0, 0);
    for entry in entries.iter().filter(|entry| !entry.skipped) {
        match (entry.phase, &entry.started_at, &entry.finished_at) {
            (OperationPhase::Complete, Some(start), Some(end)) => {
                durations.push(seconds_between(start, end.0));
                changes.extend([(start.0, 1), (end.0, -1)]);
            }
            (OperationPhase::Running, Some(start), _) => {
                ages.push(seconds_between(start, now));
                changes.push((start.0, 1));
            }
            (phase, ..) if phase.is_over() => {}
            _ if control_planes.contains(entry.name.as_str()) => serial += 1,
            _ => parallel += 1,
        }
    }
    durations.sort_unstable();
    let each = *durations.get(durations.len() / 2)?;
    if ages.iter().any(|age| *age > 3 * each) {
        return None;
    }
    changes.sort_unstable();
    let (mut running, mut width) = (0, 1_i64);
    for (_, change) in changes {
        running += change;
        width = width.max(running);
    }
    let current = ages.iter().min().map_or(0, |age| (each - age).max(0));
    Some(current + each * (serial + (parallel + width - 1) / width))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::ago;

    fn machine(name: &str, started: Option<i64>, finished: Option<i64>) -> OperationMachine {
        OperationMachine {
            name: name.to_owned(),
            phase: match (started, finished) {
                (None, _) => OperationPhase::Pending,
                (_, None) => OperationPhase::Running,
                _ => OperationPhase::Complete,
            },
            started_at: started.map(ago),
            finished_at: finished.map(ago),
            ..OperationMachine::default()
        }
    }

    #[test]
    fn the_estimate_counts_workers_in_waves_and_control_planes_singly() {
        let mut entries = [
            vec![machine("canary", Some(140), Some(40))],
            vec![machine("worker", Some(40), None); 3],
            vec![machine("worker", None, None); 4],
            vec![machine("cp", None, None); 3],
        ]
        .concat();
        let control_planes = BTreeSet::from(["cp"]);
        assert_eq!(
            estimate(&entries, &control_planes, ago(0).0),
            Some(60 + 2 * 100 + 3 * 100)
        );
        // A machine is stuck.
        assert_eq!(estimate(&entries, &control_planes, ago(-600).0), None);
        // A skipped machine is no sample.
        entries[0].skipped = true;
        assert_eq!(estimate(&entries, &control_planes, ago(0).0), None);
    }
}
