//! Tests which Node is drained, and when a blocked drain yields the lock.

use super::*;

fn blocked() -> DrainFact {
    DrainFact::Blocked {
        message: "pod web-1 is blocked by budget web (allowed 0)".into(),
    }
}

#[test]
fn blocked_drain_is_retried_under_the_lock() {
    let s = with(at(Phase::Locked), |s| s.drain = blocked());
    gives(&s, Step::Drain);
}

#[test]
fn blocked_drain_yields_to_urgent_work_and_uncordons() {
    let s = with(at(Phase::Locked), |s| {
        s.drain = blocked();
        s.urgent_waiter = Some("the removal of the unhealthy control plane cp-3".into());
    });
    match next(&s) {
        Step::Blocked {
            reason,
            message,
            undo_cordon,
        } => {
            assert_eq!(reason, BlockedReason::Yielded);
            assert!(undo_cordon);
            assert!(message.contains("cp-3") && message.contains("budget web"));
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn unblocked_drain_does_not_yield() {
    let s = with(at(Phase::Locked), |s| {
        s.urgent_waiter = Some("the cluster's teardown".into());
    });
    gives(&s, Step::Drain);
}

#[test]
fn timed_out_drain_blocks_without_the_lock() {
    let message = "pod web-1 was blocked for 2h by budget web; tried again by itself";
    for lock_held in [true, false] {
        let s = with(at(Phase::Locked), |s| {
            s.drain = DrainFact::TimedOut {
                message: message.into(),
            };
            s.lock_held = lock_held;
        });
        gives(
            &s,
            Step::Blocked {
                reason: BlockedReason::DrainFailed,
                message: message.into(),
                undo_cordon: false,
            },
        );
    }
}

#[test]
fn missing_node_is_drained_only_if_its_name_is_confirmed_or_the_machine_is_dead() {
    let missing = |target| {
        with(at(Phase::Locked), |s| {
            s.node = NodeFact::Missing {
                name: "cp-1".into(),
            };
            s.target = target;
        })
    };
    gives(&missing(answers(|_| {})), Step::Drain);
    for target in [
        answers(|a| a.node_name = Some("another".into())),
        answers(|a| a.node_name = None),
        silent(),
    ] {
        stands(
            &missing(target),
            BlockedReason::NodeUnknown,
            &["cp-1", "spec.nodeName"],
        );
    }
    let gone = with(missing(silent()), |s| s.dead = true);
    gives(&gone, Step::Drain);
}

#[test]
fn unidentified_node_blocks_the_removal() {
    let why = "Node cp-1 is another machine. Correct spec.nodeName";
    for dead in [false, true] {
        let s = with(at(Phase::Locked), |s| {
            s.node = NodeFact::Unknown { why: why.into() };
            s.dead = dead;
        });
        stands(&s, BlockedReason::NodeUnknown, &["spec.nodeName"]);
    }
}

#[test]
fn drain_blockers_are_reported_before_locking() {
    let s = with(at(Phase::Deleted), |s| {
        s.node = NodeFact::Unknown {
            why: "Correct spec.nodeName".into(),
        };
    });
    stands(&s, BlockedReason::NodeUnknown, &[]);
}

#[test]
fn dead_machine_is_still_drained() {
    gives(&dead(at(Phase::Locked)), Step::Drain);
}

#[test]
fn reachable_machine_with_a_dead_kubelet_is_not_ready() {
    use ichor_api::common::find_condition;
    use ichor_api::conditions::READY;
    let mut status = ichor_api::machine::TalosMachineStatus::default();
    let mut seen = |change: &dyn Fn(&mut Snapshot)| {
        let s = with(at(Phase::Locked), change);
        crate::procedures::remove::report::update_ready(&mut status, Some(1), &s);
        find_condition(&status.conditions, READY).map(|ready| ready.reason.to_string())
    };
    let kubelet = |up: bool| {
        move |s: &mut Snapshot| {
            if let NodeFact::Present { ready, .. } = &mut s.node {
                *ready = up;
            }
        }
    };
    assert_eq!(
        seen(&|s| s.target = silent()).as_deref(),
        Some("NodeUnreachable")
    );
    assert_eq!(seen(&kubelet(false)).as_deref(), Some("NodeNotReady"));
    assert_eq!(seen(&kubelet(true)).as_deref(), Some("Healthy"));
}
