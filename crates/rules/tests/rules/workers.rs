//! Tests the edge cases of the `last-worker` rule.

use ichor_api::cluster::Schedulable::{self, Auto, False};
use ichor_api::conditions::{NODE_READY, READY, SCHEDULABLE};
use ichor_api::{ConditionStatus, TalosMachine};
use ichor_rules::workers::{Request, last_worker, turning_unschedulable, with_waiver};

use crate::oracle::Worker;
use crate::support;

const OPEN: Option<&str> = Some("AcceptsPods");
const TAINTED: Option<&str> = Some("Tainted");
const CORDONED: Option<&str> = Some("Cordoned");

fn machine(name: &str, node: Option<&'static str>) -> TalosMachine {
    support::worker(&Worker {
        name: name.to_owned(),
        works: name.starts_with("worker"),
        runs: true,
        approved: true,
        deleting: false,
        node,
    })
}

fn failing(mut machine: TalosMachine, condition: &str) -> TalosMachine {
    let conditions = &mut machine.status.as_mut().unwrap().conditions;
    support::is(conditions, condition, ConditionStatus::False, "Failing");
    machine
}

/// Whether the first machine may be taken out of service.
fn passes(machines: &[TalosMachine], schedulable: Schedulable) -> bool {
    last_worker(machines, &machines[0], schedulable, false).passes()
}

#[test]
fn only_a_machine_that_is_known_to_accept_pods_replaces_the_last_worker() {
    let with = |other| passes(&[machine("worker-1", OPEN), other], Auto);
    for name in ["worker-2", "cp-1"] {
        assert!(with(machine(name, OPEN)));
        for node in [TAINTED, CORDONED, None] {
            assert!(!with(machine(name, node)), "{name} {node:?}");
        }
        for condition in [READY, NODE_READY] {
            assert!(
                !with(failing(machine(name, OPEN), condition)),
                "{name} {condition}"
            );
        }
        for outdated in [READY, SCHEDULABLE] {
            let mut edited = machine(name, OPEN);
            edited.metadata.generation = Some(2);
            for condition in &mut edited.status.as_mut().unwrap().conditions {
                condition.observed_generation =
                    Some(if condition.type_ == outdated { 1 } else { 2 });
            }
            assert!(!with(edited), "{name} {outdated}");
        }
    }
}

#[test]
fn cordoning_the_target_neither_frees_a_sole_worker_nor_blocks_a_tainted_pool() {
    for target in [TAINTED, CORDONED] {
        assert!(!passes(
            &[machine("worker-1", target), machine("cp-1", TAINTED)],
            Auto
        ));
        assert!(passes(
            &[machine("worker-1", target), machine("worker-2", TAINTED)],
            Auto
        ));
    }
}

#[test]
fn auto_allows_repairing_a_last_worker_that_runs_no_pods() {
    let mut never_seen = machine("worker-1", None);
    never_seen.status = None;
    for alone in [
        [failing(machine("worker-1", OPEN), NODE_READY)],
        [never_seen],
    ] {
        assert!(passes(&alone, Auto));
        assert!(!passes(&alone, False));
    }
    assert!(!passes(&[failing(machine("worker-1", OPEN), READY)], Auto));
}

#[test]
fn last_worker_refusals_name_the_unavailable_machines_and_the_override() {
    let machines = [
        machine("worker-1", OPEN),
        machine("worker-2", CORDONED),
        machine("worker-3", None),
        machine("cp-1", TAINTED),
    ];
    let refusal = |machines: &[TalosMachine], schedulable, request| {
        let check = last_worker(machines, &machines[0], schedulable, false);
        with_waiver(check, &machines[0], request)
    };
    let refusals = [
        refusal(&machines, Auto, Request::Removal),
        refusal(&machines[..1], Auto, Request::Downtime),
        refusal(&machines[..1], False, Request::Withdrawal),
        turning_unschedulable(&machines[1..], Auto, False),
    ];
    insta::assert_snapshot!(refusals.map(|check| check.to_string()).join("\n"));
}
