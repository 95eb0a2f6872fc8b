//! Tests canceling a removal before and after the point of no return.

use super::*;

#[test]
fn until_the_intent_of_the_leave_is_written_taking_allow_delete_off_holds_the_removal() {
    for phase in [Phase::Deleted, Phase::Locked, Phase::Drained] {
        for s in [at(phase), worker_at(phase)] {
            let name = s.machine.name.clone();
            let s = with(s, |s| s.machine.consent.allow_delete = false);
            stands(
                &s,
                BlockedReason::Held,
                &[
                    "ichor.maesh.dev/allow-delete",
                    &format!("kubectl ichor remove {name} --cancel -n default"),
                ],
            );
            assert!(matches!(
                next(&s),
                Step::Blocked {
                    undo_cordon: false,
                    ..
                }
            ));
        }
    }
}

#[test]
fn past_the_leave_taking_allow_delete_off_changes_nothing() {
    for phase in [
        Phase::LeaveSent,
        Phase::Left,
        Phase::ResetSent,
        Phase::Wiped,
    ] {
        let s = with(at(phase), |s| s.machine.consent.allow_delete = false);
        assert_eq!(next(&s), next(&at(phase)), "{phase:?}");
    }
    let s = with(worker_at(Phase::ResetSent), |s| {
        s.machine.consent.allow_delete = false;
    });
    assert_eq!(next(&s), next(&worker_at(Phase::ResetSent)));
}

#[test]
fn until_the_intent_of_the_leave_is_written_cancel_lets_the_machine_go_untouched() {
    for phase in [Phase::Deleted, Phase::Locked, Phase::Drained] {
        for s in [at(phase), worker_at(phase), dead(at(phase))] {
            let s = with(s, |s| {
                s.machine.consent.cancel = true;
                // Whatever else is so: a refusal, a hold, no annotation, another machine.
                s.machine.consent.allow_delete = false;
                s.machine.hold = Some("cafe".into());
                s.checks = vec![refusal(BlockedReason::QuorumLost)];
                s.etcd = None;
            });
            gives(
                &s,
                Step::LetGo {
                    why: LetGo::Cancelled,
                    not_wiped: false,
                },
            );
        }
    }
}

#[test]
fn past_the_leave_cancel_comes_too_late() {
    for phase in [
        Phase::LeaveSent,
        Phase::Left,
        Phase::ResetSent,
        Phase::Wiped,
    ] {
        let s = with(at(phase), |s| s.machine.consent.cancel = true);
        assert_eq!(next(&s), next(&at(phase)), "{phase:?}");
    }
    // A worker's reset was sent: it is wiped, whoever regrets it.
    let s = with(worker_at(Phase::ResetSent), |s| {
        s.machine.consent.cancel = true;
        s.target = maintenance(Some(BOX));
    });
    gives(&s, wiped(true, false));
}

#[test]
fn a_leave_that_verifiably_did_not_happen_can_be_taken_back_again() {
    let settled = with(at(Phase::Drained), |s| {
        s.machine.leave_by_id = true;
        s.machine.consent.cancel = true;
    });
    gives(
        &settled,
        Step::LetGo {
            why: LetGo::Cancelled,
            not_wiped: false,
        },
    );
}

#[test]
fn a_machine_that_joined_again_is_before_its_leave_again_and_may_be_refused() {
    // As the performer leaves it after RejoinedAs.
    let rejoined = with(at(Phase::Locked), |s| {
        s.checks = vec![refusal(BlockedReason::EtcdUnhealthy)];
    });
    stands(&rejoined, BlockedReason::EtcdUnhealthy, &[]);
}
