//! Tests canceling a removal before and after the point of no return.

use super::*;

#[test]
fn removing_allow_delete_before_the_leave_holds_the_removal() {
    for phase in [Phase::Deleted, Phase::Locked, Phase::Drained] {
        for s in [at(phase), worker_at(phase)] {
            let s = with(s, |s| s.machine.consent.allow_delete = false);
            stands(
                &s,
                BlockedReason::Held,
                &["ichor.maesh.dev/allow-delete", "ancel the removal"],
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
fn removing_allow_delete_after_the_leave_has_no_effect() {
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
fn cancel_before_the_leave_releases_the_machine_unchanged() {
    for phase in [Phase::Deleted, Phase::Locked, Phase::Drained] {
        for s in [at(phase), worker_at(phase), dead(at(phase))] {
            let s = with(s, |s| {
                s.machine.consent.cancel = true;
                // Cancellation overrides a refusal, a hold, missing consent and unknown etcd state.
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
fn cancel_after_the_leave_has_no_effect() {
    for phase in [
        Phase::LeaveSent,
        Phase::Left,
        Phase::ResetSent,
        Phase::Wiped,
    ] {
        let s = with(at(phase), |s| s.machine.consent.cancel = true);
        assert_eq!(next(&s), next(&at(phase)), "{phase:?}");
    }
    // Once a worker's reset is sent, the wipe cannot be canceled.
    let s = with(worker_at(Phase::ResetSent), |s| {
        s.machine.consent.cancel = true;
        s.target = maintenance(Some(BOX));
    });
    gives(&s, wiped(true, false));
}

#[test]
fn removal_can_be_canceled_after_a_leave_had_no_effect() {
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
fn rejoined_machine_can_be_refused_again() {
    // The state after `RejoinedAs` is executed.
    let rejoined = with(at(Phase::Locked), |s| {
        s.checks = vec![refusal(BlockedReason::EtcdUnhealthy)];
    });
    stands(&rejoined, BlockedReason::EtcdUnhealthy, &[]);
}
