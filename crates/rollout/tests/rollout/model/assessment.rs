//! An assessment lists every wait, and never takes an unread fact for a healthy one.

use ichor_api::conditions::RolloutReason;
use ichor_rollout::{
    Change, Fact, Fleet, Gate, Health, Kind, Machine, State, StorageProblem, Wait,
};

use super::agent::{closed_window, failed_check};

fn unread(automatic: bool, health: Health) -> Fleet {
    Fleet {
        change: Change::new(Kind::Reboot, automatic),
        machines: vec![Machine {
            state: State::Waiting,
            health,
            ..Machine::default()
        }],
        limit: 1,
        hold: None,
        rival: None,
        closed: None,
        failing_checks: None,
        storage: None,
        census: None,
        now: jiff::Timestamp::UNIX_EPOCH,
    }
}

#[test]
fn an_unread_fact_is_unchecked_only_at_a_gate_that_applies() {
    use Fact::{HealthChecks, Nodes, Storage};
    let unchecked = |automatic, health| unread(automatic, health).assess(0).unchecked;
    assert_eq!(
        unchecked(true, Health::Available),
        [HealthChecks, Storage, Nodes]
    );
    assert_eq!(unchecked(false, Health::Available), [HealthChecks, Storage]);
    assert_eq!(unchecked(true, Health::Unavailable), []);
}

#[test]
fn one_wait_hides_no_other() {
    use Gate::{HealthChecks, LastNode, Pace, Storage, Window};
    let mut fleet = unread(true, Health::Available);
    (fleet.limit, fleet.closed) = (0, Some(closed_window()));
    fleet.machines[0].is_last_node = Some(true);
    fleet.failing_checks = Some(vec![failed_check(); 2]);
    fleet.storage = Some(Err(StorageProblem {
        reason: RolloutReason::StorageRecovering,
        cause: String::new(),
        objects: Vec::new(),
        confined_to: None,
    }));
    let gates: Vec<_> = fleet.assess(0).waits.iter().map(Wait::gate).collect();
    assert_eq!(
        gates,
        [Window, Pace, HealthChecks, HealthChecks, Storage, LastNode]
    );
}
