//! Tests calls whose outcome is unknown.

use super::*;

fn leave(change: impl FnOnce(&mut IntentFacts)) -> Snapshot {
    let mut intent = leave_intent();
    change(&mut intent);
    with(at(Phase::LeaveSent), |s| s.intent = Some(intent))
}

fn reset(change: impl FnOnce(&mut IntentFacts)) -> Snapshot {
    let mut intent = reset_intent();
    change(&mut intent);
    with(at(Phase::ResetSent), |s| s.intent = Some(intent))
}

#[test]
fn settling_precedes_refusals_and_holds() {
    for (s, step) in [
        (
            with(leave(|_| {}), |s| s.etcd = three()),
            Step::LeaveConfirmed {
                boot_id: Some(BOOT.into()),
            },
        ),
        (
            with(reset(|_| {}), |s| s.target = maintenance(Some(BOX))),
            wiped(true, false),
        ),
    ] {
        let s = with(s, |s| {
            s.checks = vec![refusal(BlockedReason::QuorumLost)];
            s.machine.hold = Some("cafe".into());
            s.machine.consent = Consent::default();
            s.owner = Some("cp-9".into());
            s.lock_held = false;
        });
        gives(&s, step);
    }
}

#[test]
fn leave_is_confirmed_when_the_id_is_no_longer_listed() {
    for target in [answers(|_| {}), silent(), maintenance(Some(BOX))] {
        let s = with(leave(|_| {}), |s| {
            s.etcd = three();
            s.target = target;
        });
        gives(
            &s,
            Step::LeaveConfirmed {
                boot_id: Some(BOOT.into()),
            },
        );
    }
}

#[test]
fn leave_records_the_boot_it_was_sent_to() {
    let s = with(leave(|_| {}), |s| {
        s.etcd = three();
        s.target = answers(|a| {
            a.boot_id = "boot-2".into();
            a.member_id = None;
        });
    });
    gives(
        &s,
        Step::LeaveConfirmed {
            boot_id: Some(BOOT.into()),
        },
    );
}

#[test]
fn leave_is_unconfirmed_while_a_member_has_the_same_name_or_address() {
    for member in [
        joined_again(),
        Member {
            listed: listed(NEW_ID, "", 1),
            ..joined_again()
        },
        Member {
            listed: listed(NEW_ID, "cp-1", 77),
            ..joined_again()
        },
    ] {
        let s = with(leave(|_| {}), |s| s.etcd = three_and(member));
        let answers_as = |member_id| {
            with(s.clone(), |s| {
                s.target = answers(|a| a.member_id = member_id);
            })
        };
        gives(&answers_as(None), Step::RejoinedAs { member_id: NEW_ID });
        gives(
            &answers_as(Some(NEW_ID)),
            Step::RejoinedAs { member_id: NEW_ID },
        );
        stands(
            &answers_as(Some(0x77)),
            BlockedReason::IdentityMismatch,
            &["ichor.maesh.dev/etcd-member-id"],
        );
        let quiet = with(s, |s| s.target = silent());
        stands(&quiet, BlockedReason::IdentityMismatch, &[]);
    }
}

#[test]
fn rejoin_requires_the_recorded_machine_and_node() {
    for target in [
        answers(|a| {
            a.hardware_uuid = OTHER_BOX.into();
            a.member_id = Some(NEW_ID);
        }),
        answers(|a| {
            a.node_id = "node-b".into();
            a.member_id = Some(NEW_ID);
        }),
    ] {
        let s = with(leave(|_| {}), |s| {
            s.etcd = three_and(joined_again());
            s.target = target;
        });
        stands(&s, BlockedReason::IdentityMismatch, &[]);
    }
    let owned = with(leave(|_| {}), |s| {
        s.etcd = three_and(Member {
            machine: Some("cp-9".into()),
            ..joined_again()
        });
        s.target = answers(|a| a.member_id = None);
    });
    stands(&owned, BlockedReason::IdentityMismatch, &["cp-9"]);
}

#[test]
fn unknown_leave_outcome_blocks_the_removal() {
    for lock_held in [true, false] {
        let s = with(leave(|_| {}), |s| s.lock_held = lock_held);
        stands(&s, BlockedReason::OutcomeUnknown, &[]);
    }
}

#[test]
fn accepted_leave_waits_for_the_member_to_be_dropped() {
    assert!(matches!(
        next(&leave(|i| i.accepted = true)),
        Step::Wait {
            step: RemovalStep::LeaveEtcd,
            ..
        }
    ));
}

#[test]
fn leave_is_withdrawn_if_still_listed_after_the_settling_time() {
    assert_eq!(withdraws(&leave(|i| i.settle_due = true)), Some(true));
    assert_eq!(
        withdraws(&leave(|i| {
            i.settle_due = true;
            i.accepted = true;
        })),
        Some(true)
    );
}

#[test]
fn another_pods_leave_settles_only_after_pod_exit_or_target_reboot() {
    let alive = |i: &mut IntentFacts| {
        i.settle_due = true;
        i.sender_may_live = true;
    };
    stands(&leave(alive), BlockedReason::OutcomeUnknown, &[]);
    let quiet = with(leave(alive), |s| s.target = silent());
    stands(&quiet, BlockedReason::OutcomeUnknown, &[]);
    let rebooted = with(leave(alive), |s| {
        s.target = answers(|a| a.boot_id = "boot-2".into());
    });
    assert_eq!(withdraws(&rebooted), Some(true));
    // A different machine's boot ID is no evidence about the target.
    let other = with(leave(alive), |s| {
        s.target = answers(|a| {
            a.boot_id = "boot-2".into();
            a.hardware_uuid = OTHER_BOX.into();
        });
    });
    stands(&other, BlockedReason::OutcomeUnknown, &[]);
    // A new boot alone does not shorten the wait.
    let early = with(leave(|i| i.sender_may_live = true), |s| {
        s.target = answers(|a| a.boot_id = "boot-2".into());
    });
    stands(&early, BlockedReason::OutcomeUnknown, &[]);
}

#[test]
fn target_reboot_does_not_settle_a_removal_by_id() {
    let removal = |i: &mut IntentFacts| {
        i.call = IntentStep::RemoveMember;
        i.settle_due = true;
        i.sender_may_live = true;
    };
    let rebooted = with(leave(removal), |s| {
        s.target = answers(|a| a.boot_id = "boot-2".into());
    });
    stands(
        &rebooted,
        BlockedReason::OutcomeUnknown,
        &["status.intent.instance"],
    );
    // The call settles after its deadline and settling time, once no sender remains.
    let gone = leave(|i| {
        removal(i);
        i.sender_may_live = false;
    });
    assert_eq!(withdraws(&gone), Some(true));
    let done = with(leave(removal), |s| s.etcd = three());
    gives(
        &done,
        Step::LeaveConfirmed {
            boot_id: Some(BOOT.into()),
        },
    );
}

#[test]
fn unsettled_leave_needs_a_member_list() {
    for (etcd, reason) in [
        (no_list(), BlockedReason::EtcdUnreachable),
        (quorum_lost(), BlockedReason::QuorumLost),
        (None, BlockedReason::EtcdUnreachable),
    ] {
        let s = with(leave(|i| i.settle_due = true), |s| s.etcd = etcd);
        stands(&s, reason, &[]);
    }
}

#[test]
fn unsent_intent_is_withdrawn_without_side_effects() {
    for by_id in [false, true] {
        for s in [
            leave(|i| i.never_sent = true),
            reset(|i| i.never_sent = true),
        ] {
            let s = with(s, |s| s.machine.leave_by_id = by_id);
            assert_eq!(withdraws(&s), Some(by_id));
        }
    }
}

#[test]
fn reset_failed_if_the_same_node_rebooted() {
    for by_id in [false, true] {
        let s = with(reset(|_| {}), |s| {
            s.machine.leave_by_id = by_id;
            s.target = answers(|a| {
                a.boot_id = "boot-2".into();
                a.running = false;
                a.stage = "BOOTING".into();
            });
        });
        assert_eq!(withdraws(&s), Some(by_id));
    }
}

#[test]
fn reset_did_not_start_if_the_boot_keeps_running_for_ten_minutes() {
    let running = |running, time: Option<Duration>| {
        with(reset(|i| i.accepted = true), |s| {
            s.target = answers(|a| a.running = running);
            s.waits.still_running = time;
        })
    };
    for (runs, time) in [
        (true, None),
        (true, Some(Duration::from_secs(10 * 60 - 1))),
        // A reset in progress has no time limit.
        (false, Some(10 * MINUTE)),
    ] {
        assert!(
            matches!(
                next(&running(runs, time)),
                Step::Wait {
                    step: RemovalStep::Confirm,
                    ..
                }
            ),
            "{runs} {time:?}"
        );
    }
    assert_eq!(withdraws(&running(true, Some(10 * MINUTE))), Some(false));
}

#[test]
fn locked_event_means_that_the_reset_did_not_start() {
    assert_eq!(withdraws(&reset(|i| i.locked = true)), Some(false));
    // Unless the machine was wiped anyway.
    let s = with(reset(|i| i.locked = true), |s| {
        s.target = maintenance(Some(BOX));
    });
    gives(&s, wiped(true, false));
    // Or unless the machine is unreachable, because it may have been reset manually.
    let s = with(reset(|i| i.locked = true), |s| s.target = silent());
    assert!(matches!(next(&s), Step::Wait { .. }));
}

#[test]
fn reset_of_an_unreachable_machine_is_settled_by_consent() {
    let s = with(reset(|_| {}), |s| {
        s.target = silent();
        s.waits.silent = Some(20 * MINUTE);
        s.machine.consent.skip_reset = true;
    });
    gives(&s, wiped(false, true));
}

#[test]
fn inherited_call_is_withdrawn_after_its_settling_time() {
    let other = |settle_due, sender_may_live| {
        with(at(Phase::Locked), |s| {
            s.intent = Some(IntentFacts {
                call: IntentStep::Unknown,
                settle_due,
                sender_may_live,
                ..leave_intent()
            });
        })
    };
    stands(&other(false, false), BlockedReason::OutcomeUnknown, &[]);
    stands(&other(true, true), BlockedReason::OutcomeUnknown, &[]);
    assert_eq!(withdraws(&other(true, false)), Some(false));
}

#[test]
fn nothing_is_sent_while_a_call_is_unsettled() {
    for phase in PHASES {
        for intent in [leave_intent(), reset_intent()] {
            let s = with(at(phase), |s| s.intent = Some(intent));
            assert!(!matches!(next(&s), Step::Send(_)), "{:?}", next(&s));
        }
    }
}

#[test]
fn call_is_sent_only_to_the_boot_and_node_in_its_intent() {
    use crate::procedures::remove::facts::same_boot;
    let intended = answers(|_| {});
    assert!(same_boot(&intended, &answers(|a| a.running = false)));
    assert!(!same_boot(
        &intended,
        &answers(|a| a.boot_id = "boot-2".into())
    ));
    assert!(!same_boot(
        &intended,
        &answers(|a| a.node_id = "node-b".into())
    ));
    // A dead machine's member is removed through another control plane.
    assert!(same_boot(&silent(), &silent()));
}
