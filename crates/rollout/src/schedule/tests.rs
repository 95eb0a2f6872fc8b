//! Table tests of the scheduler.

use crate::{Change, Fleet, Health, Hold, Machine, Purpose, State, Wait};

/// Parses machines such as `w1:booting w2:down:@east cp1`. The default is available and waiting.
fn schedule(limit: usize, machines: &str) -> Fleet {
    let parse = |text: &str| {
        let mut words = text.split(':');
        let mut machine = Machine {
            name: words.next().unwrap().to_owned(),
            control_plane: text.starts_with("cp"),
            state: State::Waiting,
            ..Machine::default()
        };
        for word in words {
            match word {
                "outside" => machine.state = State::Outside,
                "draining" => machine.state = State::Draining,
                "sending" => machine.state = State::Sending,
                "leaving" => machine.state = State::Leaving,
                "booting" => machine.state = State::Booting,
                "failed" => machine.state = State::Failed,
                "skipped" => machine.state = State::Skipped,
                "done" | "delaying" | "before-skip" => {
                    machine.state = State::Healthy {
                        proves: word != "before-skip",
                        delaying: word == "delaying",
                    };
                }
                "down" => machine.health = Health::Unavailable,
                "unknown" => machine.health = Health::Unknown,
                "alone" => machine.alone = true,
                zone => machine.zone = Some(zone.strip_prefix('@').unwrap().to_owned()),
            }
        }
        machine
    };
    Fleet {
        machines: machines.split(' ').map(parse).collect(),
        limit,
        change: Change::default(),
        hold: None,
        rival: None,
        closed: None,
        failing_checks: Some(Vec::new()),
        storage: Some(Ok(())),
        census: None,
        now: jiff::Timestamp::UNIX_EPOCH,
    }
}

/// Starts as many machines as possible. Returns their names, and why the next one waits.
fn fill(mut schedule: Fleet) -> (String, Option<Wait>) {
    let mut started = Vec::new();
    loop {
        let candidates = schedule.candidates();
        let Some(&at) = candidates
            .iter()
            .find(|&&at| schedule.may_start(at).is_ok())
        else {
            let wait = candidates
                .last()
                .and_then(|&at| schedule.may_start(at).err());
            return (started.join(" "), wait);
        };
        schedule.machines[at].state = State::Draining;
        started.push(schedule.machines[at].name.clone());
    }
}

#[track_caller]
fn check(limit: usize, machines: &str, started: &str, wait: impl Into<Option<Wait>>) {
    assert_eq!(
        fill(schedule(limit, machines)),
        (started.to_owned(), wait.into())
    );
}

fn unavailable(name: &str) -> Wait {
    Wait::Unavailable(vec![name.to_owned()])
}

#[test]
fn a_control_plane_restarts_alone() {
    let behind = |name: &str| Wait::ControlPlane(name.into());
    check(3, "cp1:done cp2 cp3", "cp2", behind("cp2"));
    check(3, "w1:done w2 cp1 w3", "w2", behind("w2"));
    check(3, "w1:done cp1:booting w2", "", behind("cp1"));
    check(3, "cp1:booting cp2:down", "", behind("cp1"));
    check(0, "cp1 w1:outside:down", "cp1", None);
}

#[test]
fn only_a_healthy_worker_is_a_canary() {
    for first in [
        "w1:outside",
        "w1:skipped",
        "w1:failed",
        "w1:before-skip",
        "cp1:done",
    ] {
        check(
            3,
            &format!("{first} w2 w3"),
            "w2",
            Wait::Canary("w2".into()),
        );
    }
    check(3, "w1:down w2:down", "w1", Wait::Canary("w1".into()));
}

#[test]
fn the_window_slides() {
    check(3, "w1:done w2 w3 w4 w5", "w2 w3 w4", Wait::Full(3));
    check(2, "w1:booting:down w2:done w3 w4", "w3", Wait::Full(2));
    check(0, "w1 w2", "", Wait::ZeroLimit);
    assert_eq!(
        schedule(3, "w1:done w2 w3").may_start(2),
        Err(Wait::Turn("w2".into()))
    );
}

#[test]
fn unavailable_workers_count_unless_skipped() {
    for other in [
        "outside:down",
        "outside:unknown",
        "done:down",
        "failed:down",
    ] {
        check(1, &format!("w1:{other} w2"), "", unavailable("w1"));
    }
    check(2, "w1:done w2 w3 w4:outside:down", "w2", Wait::Full(2));
    check(1, "w1:skipped:down w2", "w2", None);
    check(1, "w1 cp1:outside:down", "w1", None);
}

#[test]
fn a_dead_worker_uses_a_slot_but_does_not_hold_up_the_order() {
    assert_eq!(
        schedule(2, "w1:down w2").may_start(1),
        Ok(Purpose::Requested)
    );
    assert_eq!(
        schedule(1, "w1:down w2").may_start(1),
        Err(unavailable("w1"))
    );
}

#[test]
fn concurrent_workers_share_a_zone() {
    let (machines, wait) = ("w1:done w2:@a w3:@b w4:@a", Wait::Zone("w2".into()));
    check(3, machines, "w2 w4", wait.clone());
    check(3, "w1:done w2:@a w3", "w2", wait.clone());
    let named = Fleet {
        change: Change {
            named: true,
            ..Change::default()
        },
        ..schedule(3, machines)
    };
    assert_eq!(fill(named), ("w2".into(), Some(wait)));
}

#[test]
fn some_workers_restart_alone() {
    check(3, "w1:done w2:alone w3", "w2", Wait::Alone("w2".into()));
    check(3, "w1:done w2 w3:alone w4", "w2", Wait::Alone("w2".into()));
}

#[test]
fn the_delay_occupies_a_slot() {
    check(3, "w1:delaying w2", "", Wait::Delay("w1".into()));
    check(3, "cp1:delaying cp2", "", Wait::Delay("cp1".into()));
    check(
        2,
        "w1:done w2:delaying w3 w4",
        "w3",
        Wait::Delay("w2".into()),
    );
}

#[test]
fn a_repair_ignores_the_limit_the_delay_and_a_requested_pause() {
    let mut schedule = schedule(0, "w1:delaying w2:unknown w3:down");
    schedule.hold = Some(Hold::Paused);
    assert_eq!(schedule.candidates(), [2, 1]);
    assert_eq!(schedule.may_start(2), Ok(Purpose::Repair));
    assert_eq!(schedule.may_start(1), Err(Wait::Held(Hold::Paused)));
    for hold in [Hold::Failed, Hold::Canceled] {
        schedule.hold = Some(hold);
        assert_eq!(schedule.may_start(2), Err(Wait::Held(hold)));
    }
}

#[test]
fn repairs_do_not_all_start_at_once() {
    check(
        1,
        "w1:done w2:draining w3:down w4:down",
        "w3",
        Wait::Full(1),
    );
}

#[test]
fn a_waiting_removal_stops_only_new_machines() {
    let mut schedule = schedule(3, "w1:done w2:draining w3 w4:down");
    schedule.rival = Some("removal".into());
    assert_eq!(schedule.may_send(1), Ok(()));
    assert_eq!(
        fill(schedule),
        (String::new(), Some(Wait::Yielded("removal".into())))
    );
}

#[test]
fn a_failure_during_the_drains_takes_the_last_slot_back() {
    let schedule = schedule(2, "w1:done:down w2:draining w3:draining");
    assert_eq!(schedule.may_drain(1), Ok(()));
    assert_eq!(schedule.may_drain(2), Err(Wait::Full(2)));
    assert_eq!(schedule.may_send(1), Err(Wait::Full(2)));
    assert_eq!(schedule.may_send(2), Err(Wait::Full(2)));
}

#[test]
fn calls_are_serial_and_stop_at_a_pause() {
    let mut schedule = schedule(2, "w1:done w2:sending w3:draining");
    assert_eq!(schedule.may_send(1), Ok(()));
    assert_eq!(schedule.may_drain(2), Ok(()));
    assert_eq!(schedule.may_send(2), Err(Wait::Call("w2".into())));
    schedule.hold = Some(Hold::Paused);
    assert_eq!(schedule.may_send(1), Err(Wait::Held(Hold::Paused)));
}

#[test]
fn the_lock_is_kept_while_a_machine_is_in_flight() {
    for (machines, running, paused) in [
        ("w1 w2:delaying w3:failed w4:skipped", false, false),
        ("w1:done w2:draining", true, true),
        ("w1:sending", true, true),
        ("w1:leaving", true, true),
        ("w1:booting", true, false),
    ] {
        let mut schedule = schedule(1, machines);
        assert_eq!(schedule.keeps_lock(), running, "{machines}");
        schedule.hold = Some(Hold::Paused);
        assert_eq!(schedule.keeps_lock(), paused, "{machines}");
    }
}
