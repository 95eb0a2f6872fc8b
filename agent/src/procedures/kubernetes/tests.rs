//! Tests the decisions that the end-to-end tests cannot time.

use ichor_api::conditions::IntentStep;
use ichor_api::obstacle::Obstacle;

use super::decide::{Facts, Found, Step, next};
use crate::probe::facts::IntentFacts;

fn in_flight(found: Found) -> Facts {
    Facts {
        found,
        intent: None,
        skip: None,
        is_abandoned: false,
        is_held: false,
        awaits_recovery: false,
        in_flight: true,
        lock_held: true,
        pulled: true,
        has_expired: false,
        is_overdue: false,
    }
}

#[test]
fn a_lost_call_is_settled_only_when_it_has_arrived_or_cannot_arrive() {
    let settles = |found, settle_due, sender_may_live| {
        let intent = IntentFacts {
            call: IntentStep::UpgradeKubernetes,
            member_id: None,
            node_id: None,
            boot_id: None,
            never_sent: false,
            accepted: false,
            locked: false,
            seen_stopping: false,
            reboots: false,
            settle_due,
            sender_may_live,
        };
        let step = next(&Facts {
            intent: Some((intent, true)),
            ..in_flight(found)
        });
        assert!(matches!(step, Step::Settle | Step::Wait(_)), "{step:?}");
        step == Step::Settle
    };
    assert!(settles(Found::Starting(String::new()), false, true));
    assert!(settles(Found::Outdated(None), true, false));
    assert!(!settles(Found::Outdated(None), true, true));
    assert!(!settles(Found::Outdated(None), false, false));
    assert!(!settles(
        Found::Unknown(Obstacle::preflight("")),
        false,
        false
    ));
}

#[test]
fn a_pause_prevents_the_call_but_not_its_verification() {
    let paused = |found| {
        next(&Facts {
            is_held: true,
            ..in_flight(found)
        })
    };
    assert!(matches!(paused(Found::Outdated(None)), Step::Block(_)));
    for found in [
        Found::Starting(String::new()),
        Found::Ready,
        Found::Unknown(Obstacle::preflight("")),
    ] {
        assert!(matches!(paused(found), Step::Wait(_)));
    }
    assert_eq!(paused(Found::Stable), Step::Complete);
}

#[test]
fn an_expired_request_is_not_sent_when_its_obstacle_disappears() {
    let facts = in_flight(Found::Outdated(None));
    assert_eq!(next(&facts), Step::Send);
    assert!(matches!(
        next(&Facts {
            has_expired: true,
            ..facts
        }),
        Step::Pause(_)
    ));
}
