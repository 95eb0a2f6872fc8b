//! Unit tests for the choice of the next join step.

use std::time::Duration;

use ichor_api::conditions::{IntentStep, JoiningReason};

use super::decide::{Found, OldMember, Snapshot, Step, next};
use crate::probe::facts::IntentFacts;

const PATIENCE: Duration = Duration::from_secs(900);

fn waits(fingerprint: &str) -> Found {
    Found::Waits {
        fingerprint: fingerprint.to_owned(),
    }
}

fn intent(change: impl FnOnce(&mut IntentFacts)) -> (IntentFacts, bool) {
    let mut intent = IntentFacts {
        call: IntentStep::Unknown,
        member_id: None,
        node_id: None,
        boot_id: Some("one".to_owned()),
        never_sent: false,
        accepted: true,
        locked: false,
        seen_stopping: false,
        reboots: false,
        settle_due: false,
        sender_may_live: false,
    };
    change(&mut intent);
    (intent, true)
}

fn snapshot(change: impl FnOnce(&mut Snapshot)) -> Snapshot {
    let mut s = Snapshot {
        asked: true,
        found: waits("one"),
        given: true,
        intent: None,
        refused: None,
        old_member: OldMember::Absent,
        lock_held: true,
        waited: Duration::ZERO,
        patience: PATIENCE,
    };
    change(&mut s);
    s
}

#[test]
fn configuration_is_sent_once_under_the_lock_if_requested() {
    assert_eq!(next(&snapshot(|_| {})), Step::Send);
    assert_eq!(next(&snapshot(|s| s.lock_held = false)), Step::AcquireLock);
    assert_eq!(next(&snapshot(|s| s.asked = false)), Step::Done);
    let refused = next(&snapshot(|s| {
        s.refused = Some((JoiningReason::NameTaken, "taken".to_owned()));
    }));
    assert!(matches!(
        refused,
        Step::Blocked(JoiningReason::NameTaken, _)
    ));
    // The configuration is not sent again while the first call could still take effect.
    for found in [waits("one"), Found::Silent { why: String::new() }] {
        let s = snapshot(|s| {
            s.found = found;
            s.intent = Some(intent(|_| {}));
        });
        assert!(matches!(next(&s), Step::Wait(..)), "{:?}", next(&s));
    }
}

#[test]
fn call_outcome_is_determined_by_probing_the_machine() {
    let settles = |found: Found, change: fn(&mut IntentFacts)| {
        let s = snapshot(|s| {
            s.found = found;
            s.intent = Some(intent(change));
        });
        matches!(next(&s), Step::Settle(..))
    };
    assert!(settles(Found::Joined { complete: false }, |_| {}));
    // A new fingerprint proves nothing: a clock change also regenerates the certificate.
    assert!(!settles(waits("two"), |_| {}));
    assert!(settles(waits("one"), |i| i.settle_due = true));
    assert!(settles(waits("one"), |i| i.never_sent = true));
    assert!(!settles(waits("one"), |i| {
        i.settle_due = true;
        i.sender_may_live = true;
    }));
    let foreign = snapshot(|s| s.intent = Some((intent(|_| {}).0, false)));
    assert!(matches!(
        next(&foreign),
        Step::Blocked(JoiningReason::OutcomeUnknown, _)
    ));
}

#[test]
fn join_waits_for_a_voter_until_the_timeout() {
    assert_eq!(
        next(&snapshot(|s| s.found = Found::Joined { complete: true })),
        Step::Done
    );
    for found in [
        Found::Joined { complete: false },
        Found::Silent { why: String::new() },
    ] {
        let mut s = snapshot(|s| s.found = found);
        assert!(matches!(next(&s), Step::Wait(..)));
        let never = snapshot(|other| (other.given, other.found) = (false, s.found.clone()));
        let is_over = matches!(s.found, Found::Silent { .. });
        assert_eq!(next(&never) == Step::Done, is_over);
        s.waited = PATIENCE;
        assert!(matches!(
            next(&s),
            Step::Blocked(JoiningReason::TakesLong, _)
        ));
    }
}
