//! Tests the safety rules before and after the lock is acquired.

use super::*;

const ASKED: [Phase; 3] = [Phase::Deleted, Phase::Locked, Phase::Drained];

#[test]
fn refusal_blocks_with_the_rules_message_and_uncordons() {
    for reason in BlockedReason::ALL {
        for phase in ASKED {
            let s = with(at(phase), |s| s.checks = vec![refusal(*reason)]);
            gives(
                &s,
                Step::Blocked {
                    reason: *reason,
                    message: "4 now, 3 after: this continues automatically [rule: live-etcd]"
                        .into(),
                    undo_cordon: true,
                },
            );
        }
    }
}

#[test]
fn first_failing_rule_is_reported() {
    let s = with(at(Phase::Locked), |s| {
        s.checks = vec![
            Check::proceed(ichor_rules::Rule::Quorum, Some((4, 3)), "4 now"),
            refusal(BlockedReason::EtcdUnhealthy),
            refusal(BlockedReason::UnknownMember),
        ];
    });
    stands(&s, BlockedReason::EtcdUnhealthy, &["rule: live-etcd"]);
}

#[test]
fn only_an_operation_that_would_pass_takes_the_lock() {
    let refused = with(at(Phase::Deleted), |s| {
        s.checks = vec![refusal(BlockedReason::EtcdUnhealthy)];
    });
    stands(&refused, BlockedReason::EtcdUnhealthy, &[]);
    gives(&at(Phase::Deleted), Step::AcquireLock);
}

#[test]
fn checks_are_repeated_under_the_lock() {
    let s = with(at(Phase::Locked), |s| {
        s.checks = vec![refusal(BlockedReason::QuorumWouldBreak)];
    });
    stands(&s, BlockedReason::QuorumWouldBreak, &[]);
}

#[test]
fn rules_are_checked_again_before_the_leave_is_sent() {
    let s = with(at(Phase::Drained), |s| {
        s.checks = vec![refusal(BlockedReason::EtcdUnhealthy)];
    });
    stands(&s, BlockedReason::EtcdUnhealthy, &[]);
}

#[test]
fn last_worker_is_refused_only_until_its_reset_is_sent() {
    let last = Check::refuse(
        ichor_rules::Rule::LastWorker,
        BlockedReason::LastWorker,
        Some((1, 0)),
        "the last worker",
    );
    for phase in ASKED {
        let s = with(worker_at(phase), |s| s.checks = vec![last.clone()]);
        stands(&s, BlockedReason::LastWorker, &[]);
    }
    let s = with(worker_at(Phase::ResetSent), |s| {
        s.checks = vec![last];
        s.target = maintenance(Some(BOX));
    });
    gives(&s, wiped(true, false));
}

#[test]
fn lost_quorum_suggests_a_restore() {
    let s = with(at(Phase::Deleted), |s| {
        s.etcd = quorum_lost();
        s.checks = s.etcd.iter().map(|e| live(e, false, 3)).collect();
    });
    stands(&s, BlockedReason::QuorumLost, &["restore", "10.0.0.2"]);
}

#[test]
fn removal_refused_for_an_hour_is_held() {
    let refused = |for_: Option<Duration>| {
        with(at(Phase::Deleted), |s| {
            s.checks = vec![refusal(BlockedReason::BelowDeclaredCount)];
            s.waits.refused = for_;
        })
    };
    stands(&refused(None), BlockedReason::BelowDeclaredCount, &[]);
    stands(
        &refused(Some(Duration::from_secs(60 * 60 - 1))),
        BlockedReason::BelowDeclaredCount,
        &[],
    );
    gives(&refused(Some(60 * MINUTE)), Step::BeginHold);
}

#[test]
fn held_removal_continues_only_with_its_token() {
    let held = |token: Option<&str>| {
        with(at(Phase::Deleted), |s| {
            s.machine.hold = Some("cafe".into());
            s.machine.consent.continue_token = token.map(str::to_owned);
        })
    };
    for wrong in [None, Some(""), Some("true"), Some("beef")] {
        stands(
            &held(wrong),
            BlockedReason::Held,
            &["60 minutes", "confirmed again"],
        );
    }
    gives(&held(Some("cafe")), Step::AcquireLock);
}

#[test]
fn continued_removal_is_held_again_after_another_hour() {
    let again = |for_| {
        with(at(Phase::Deleted), |s| {
            s.machine.hold = Some("cafe".into());
            s.machine.consent.continue_token = Some("cafe".into());
            s.checks = vec![refusal(BlockedReason::BelowDeclaredCount)];
            s.waits.refused = Some(for_);
        })
    };
    stands(&again(MINUTE), BlockedReason::BelowDeclaredCount, &[]);
    gives(&again(60 * MINUTE), Step::BeginHold);
}

#[test]
fn different_machine_blocks_and_both_uuids_are_reported() {
    for phase in ASKED {
        let s = with(at(phase), |s| {
            s.target = answers(|a| a.hardware_uuid = OTHER_BOX.into());
        });
        stands(
            &s,
            BlockedReason::IdentityMismatch,
            &[BOX, OTHER_BOX, "spec.address"],
        );
        let s = with(at(phase), |s| s.target = maintenance(Some(OTHER_BOX)));
        stands(
            &s,
            BlockedReason::IdentityMismatch,
            &[BOX, OTHER_BOX, "spec.address"],
        );
        let s = with(at(phase), |s| s.target = maintenance(None));
        stands(&s, BlockedReason::IdentityMismatch, &[BOX, "unknown"]);
    }
}

#[test]
fn reinstalled_machine_blocks_the_removal() {
    for phase in ASKED {
        let s = with(at(phase), |s| {
            s.target = answers(|a| a.node_id = "node-b".into());
        });
        stands(
            &s,
            BlockedReason::Reinstalled,
            &["node-b", NODE_ID, "Cancel the removal"],
        );
    }
}

#[test]
fn role_mismatch_blocks_the_removal() {
    for phase in ASKED {
        let s = with(at(phase), |s| {
            s.target = answers(|a| a.machine_type = "worker".into());
        });
        stands(&s, BlockedReason::RoleMismatch, &["worker", "controlplane"]);
        let s = with(worker_at(phase), |s| {
            s.target = answers(|a| a.machine_type = "init".into());
        });
        stands(&s, BlockedReason::RoleMismatch, &["init", "worker"]);
    }
    let init = with(at(Phase::Deleted), |s| {
        s.target = answers(|a| a.machine_type = "init".into());
    });
    gives(&init, Step::AcquireLock);
}

#[test]
fn machine_owned_by_another_object_is_sent_nothing() {
    let owned = |s: Snapshot| {
        with(s, |s| {
            s.owner = Some("team-a/cp-9".into());
            s.intent = None;
        })
    };
    for s in PHASES.map(at).into_iter().chain(PHASES.map(worker_at)) {
        let s = owned(s);
        if s.machine.did(RemovalStep::Confirm) {
            gives(&s, Step::Finish);
            continue;
        }
        stands(&s, BlockedReason::DuplicateMachine, &["team-a/cp-9"]);
        let teardown = with(s, |s| {
            s.governing = ClusterState::TeardownReset { turn: true }
        });
        assert!(matches!(next(&teardown), Step::LetGo { .. }));
    }
    // Finishing is also blocked if it requires removing a member.
    let s = with(owned(at(Phase::Wiped)), |s| {
        s.etcd = three_and(joined_again());
    });
    stands(&s, BlockedReason::DuplicateMachine, &["team-a/cp-9"]);
}

fn without_uuid(s: Snapshot) -> Snapshot {
    with(s, |s| {
        s.machine.identity.hardware_uuid = None;
        if let TargetFact::Answers(answer) = &mut s.target {
            answer.hardware_uuid = String::new();
        }
    })
}

#[test]
fn machine_without_a_hardware_uuid_is_sent_nothing() {
    for phase in [Phase::Deleted, Phase::Locked, Phase::Drained, Phase::Left] {
        for s in [at(phase), worker_at(phase)] {
            let s = without_uuid(s);
            let reset_by_hand = String::from("set the annotation ichor.maesh.dev/skip-reset=true");
            let words = ["talosctl -n 10.0.0.1 meta write 0x0f", &reset_by_hand];
            stands(&s, BlockedReason::NoHardwareUUID, &words);
            let given = with(s, |s| {
                s.target = answers(|a| a.hardware_uuid = OTHER_BOX.into());
            });
            let identified = Step::Identified {
                hardware_uuid: OTHER_BOX.into(),
            };
            gives(&given, identified);
            // A UUID from a different installation is not accepted.
            let other = with(given, |s| {
                s.target = answers(|a| a.node_id = "node-b".into());
            });
            stands(&other, BlockedReason::NoHardwareUUID, &[]);
        }
    }
}

#[test]
fn manually_reset_machine_without_a_uuid_is_released_by_consent() {
    for target in [silent(), maintenance(None)] {
        let gone = with(without_uuid(at(Phase::Deleted)), |s| {
            s.target = target;
            s.machine.consent.skip_reset = true;
        });
        // The machine has not left etcd.
        stands(&gone, BlockedReason::NoHardwareUUID, &[]);
        gives(&with(gone, |s| s.etcd = three()), wiped(false, true));
    }
    let runs = with(without_uuid(worker_at(Phase::Deleted)), |s| {
        s.machine.consent.skip_reset = true;
    });
    stands(&runs, BlockedReason::NoHardwareUUID, &[]);
}

#[test]
fn invalid_credentials_are_reported_before_any_action() {
    for phase in [Phase::Deleted, Phase::Locked, Phase::Drained, Phase::Left] {
        let s = with(at(phase), |s| {
            s.target = TargetFact::Credentials {
                why: "certificate expired".into(),
            };
            s.etcd = no_list();
        });
        stands(
            &s,
            BlockedReason::CredentialsInvalid,
            &["certificate expired", "spec.talos.credentialsSecretRef"],
        );
        // If other machines accept the credentials, the address is wrong.
        stands(
            &with(s, |s| s.etcd = four()),
            BlockedReason::CredentialsInvalid,
            &["spec.address"],
        );
    }
}
