//! Tests removals whose cluster is missing or being deleted, and machines that were never reached.

use super::*;

/// Phases after an irreversible call and before the wipe is confirmed.
const UNWIPED: [Phase; 3] = [Phase::LeaveSent, Phase::Left, Phase::ResetSent];

fn let_go(why: LetGo, not_wiped: bool) -> Step {
    Step::LetGo { why, not_wiped }
}

fn under(phase: Phase, governing: ClusterState) -> Snapshot {
    with(at(phase), |s| {
        s.governing = governing;
        s.checks.clear();
    })
}

#[test]
fn terminating_namespace_abandons_the_removal() {
    for phase in PHASES {
        gives(
            &under(phase, ClusterState::NamespaceTerminating),
            let_go(LetGo::NamespaceTerminating, UNWIPED.contains(&phase)),
        );
    }
}

#[test]
fn missing_or_replaced_cluster_leaves_the_machine_untouched() {
    for phase in PHASES {
        let missing = with(under(phase, ClusterState::Missing), |s| {
            // Without a TalosCluster, there are no credentials.
            s.target = TargetFact::Credentials {
                why: "there is no TalosCluster to take them from".into(),
            };
            s.etcd = None;
        });
        stands(
            &missing,
            BlockedReason::ClusterMissing,
            &["ancel the removal"],
        );
        let replaced = under(
            phase,
            ClusterState::Replaced {
                uid: "other-uid".into(),
            },
        );
        stands(
            &replaced,
            BlockedReason::ClusterReplaced,
            &[
                "other-uid",
                "ichor.maesh.dev/adopt-cluster",
                "ancel the removal",
            ],
        );
        for s in [missing, replaced] {
            let cancelled = with(s, |s| s.machine.consent.cancel = true);
            gives(
                &cancelled,
                let_go(LetGo::Cancelled, UNWIPED.contains(&phase)),
            );
        }
    }
}

#[test]
fn an_orphaning_teardown_leaves_machines_untouched() {
    for may_finish in [true, false] {
        for phase in [Phase::Deleted, Phase::Locked, Phase::Drained] {
            gives(
                &under(phase, ClusterState::TeardownOrphan { may_finish }),
                let_go(LetGo::Orphaned, false),
            );
        }
    }
}

#[test]
fn orphaning_teardown_finishes_removals_past_the_leave() {
    let may = |phase| under(phase, ClusterState::TeardownOrphan { may_finish: true });
    gives(&may(Phase::Left), reset_call(true));
    gives(
        &with(may(Phase::LeaveSent), |s| s.etcd = three()),
        Step::LeaveConfirmed {
            boot_id: Some(BOOT.into()),
        },
    );
    gives(
        &with(may(Phase::ResetSent), |s| s.target = maintenance(Some(BOX))),
        wiped(true, false),
    );
    gives(&may(Phase::Wiped), Step::Finish);
}

#[test]
fn orphaning_teardown_releases_everything_after_its_timeout() {
    for phase in PHASES {
        let s = with(
            under(phase, ClusterState::TeardownOrphan { may_finish: false }),
            |s| {
                s.target = silent();
                s.etcd = no_list();
            },
        );
        gives(&s, let_go(LetGo::Orphaned, UNWIPED.contains(&phase)));
    }
}

#[test]
fn machine_with_an_unsettled_call_is_released_as_not_wiped() {
    let orphaned = |mut s: Snapshot| {
        s.governing = ClusterState::TeardownOrphan { may_finish: false };
        s
    };
    let intents =
        |s: Snapshot, change: fn(&mut IntentFacts)| with(s, |s| change(s.intent.as_mut().unwrap()));
    for sent in [at(Phase::LeaveSent), worker_at(Phase::ResetSent)] {
        gives(&orphaned(sent.clone()), let_go(LetGo::Orphaned, true));
        // An unsent call changed nothing, and neither did another operation's reboot.
        let never = intents(sent.clone(), |i| i.never_sent = true);
        gives(&orphaned(never), let_go(LetGo::Orphaned, false));
        let other = intents(sent, |i| i.call = IntentStep::Unknown);
        gives(&orphaned(other), let_go(LetGo::Orphaned, false));
    }
    // The reset was accepted.
    let reset = with(worker_at(Phase::Drained), |s| {
        s.machine.done.push(RemovalStep::Reset);
    });
    gives(&orphaned(reset), let_go(LetGo::Orphaned, true));
}

#[test]
fn resetting_teardown_skips_drain_leave_and_rules() {
    let turn = |phase| {
        with(
            under(phase, ClusterState::TeardownReset { turn: true }),
            |s| {
                s.machine.consent = Consent::default();
                s.checks = vec![refusal(BlockedReason::QuorumWouldBreak)];
                s.machine.hold = Some("cafe".into());
            },
        )
    };
    for phase in [Phase::Locked, Phase::Drained, Phase::Left] {
        gives(&turn(phase), reset_call(true));
    }
    gives(&turn(Phase::Deleted), Step::AcquireLock);
    gives(&turn(Phase::Wiped), Step::Finish);
    // etcd may be gone by then.
    for etcd in [None, no_list(), quorum_lost(), four()] {
        gives(
            &with(turn(Phase::Drained), |s| s.etcd = etcd.clone()),
            reset_call(true),
        );
        gives(
            &with(turn(Phase::Wiped), |s| s.etcd = etcd.clone()),
            Step::Finish,
        );
    }
}

#[test]
fn control_planes_wait_for_the_workers_without_the_lock() {
    for lock_held in [true, false] {
        let s = with(
            under(Phase::Locked, ClusterState::TeardownReset { turn: false }),
            |s| s.lock_held = lock_held,
        );
        stands(&s, BlockedReason::Yielded, &[]);
    }
}

#[test]
fn resetting_teardown_still_verifies_identity() {
    let teardown = |target| {
        with(
            under(Phase::Drained, ClusterState::TeardownReset { turn: true }),
            |s| s.target = target,
        )
    };
    stands(
        &teardown(answers(|a| a.hardware_uuid = OTHER_BOX.into())),
        BlockedReason::IdentityMismatch,
        &["spec.address"],
    );
    stands(
        &teardown(answers(|a| a.machine_type = "worker".into())),
        BlockedReason::RoleMismatch,
        &[],
    );
    stands(
        &teardown(answers(|a| a.node_id = "node-b".into())),
        BlockedReason::Rejoined,
        &["accept-rejoin"],
    );
    let accepted = with(teardown(answers(|a| a.node_id = "node-b".into())), |s| {
        s.machine.consent.accept_rejoin = true;
        s.etcd = no_list();
    });
    gives(&accepted, wiped(false, false));
}

#[test]
fn teardown_withdraws_a_leave_that_etcd_cannot_confirm() {
    let s = |settle_due| {
        with(
            under(Phase::LeaveSent, ClusterState::TeardownReset { turn: true }),
            |s| {
                s.etcd = quorum_lost();
                s.intent = Some(IntentFacts {
                    settle_due,
                    ..leave_intent()
                });
            },
        )
    };
    stands(&s(false), BlockedReason::QuorumLost, &[]);
    assert_eq!(withdraws(&s(true)), Some(true));
}

#[test]
fn teardown_releases_a_machine_that_was_never_seen() {
    let s = with(
        under(Phase::Deleted, ClusterState::TeardownReset { turn: true }),
        |s| s.machine.identity = MachineIdentity::default(),
    );
    gives(&s, let_go(LetGo::NeverSeen, false));
}

fn never_identified() -> Snapshot {
    with(at(Phase::Deleted), |s| {
        s.machine.identity = MachineIdentity {
            // The peer URL that is derived from the address.
            etcd_peer_urls: vec!["https://10.0.0.1:2380".into()],
            ..MachineIdentity::default()
        };
        s.target = silent();
        s.etcd = three();
    })
}

#[test]
fn unidentified_machine_is_released_without_calls() {
    gives(&never_identified(), let_go(LetGo::NeverSeen, false));
    let worker = with(never_identified(), |s| {
        s.machine.role = MachineRole::Worker;
        s.etcd = None;
    });
    gives(&worker, let_go(LetGo::NeverSeen, false));
}

#[test]
fn member_at_an_unidentified_machines_address_is_removed_by_id() {
    let s = with(never_identified(), |s| {
        s.etcd = three_and(joined_again());
        s.lock_held = true;
    });
    gives(&s, remove_member(NEW_ID));
    gives(&with(s.clone(), |s| s.lock_held = false), Step::AcquireLock);
    // A reachable machine's member is kept, regardless of its owner.
    let runs = with(s.clone(), |s| s.target = answers(|_| {}));
    gives(&runs, let_go(LetGo::NeverSeen, false));
    for lock_held in [true, false] {
        let refused = with(s.clone(), |s| {
            s.lock_held = lock_held;
            s.checks = vec![refusal(BlockedReason::UnknownMember)];
        });
        stands(&refused, BlockedReason::UnknownMember, &[]);
    }
}

#[test]
fn member_owned_by_another_machine_is_not_removed() {
    let s = with(never_identified(), |s| {
        s.lock_held = true;
        s.etcd = three_and(Member {
            machine: Some("cp-9".into()),
            ..joined_again()
        });
    });
    gives(&s, let_go(LetGo::NeverSeen, false));
    let of_another_cluster = with(never_identified(), |s| {
        s.lock_held = true;
        s.etcd = three_and(joined_again());
        s.owner = Some("team-a/cp-9".into());
    });
    gives(&of_another_cluster, let_go(LetGo::NeverSeen, false));
}

#[test]
fn unidentified_machine_still_needs_a_member_list_and_consent() {
    let s = with(never_identified(), |s| s.etcd = no_list());
    stands(&s, BlockedReason::EtcdUnreachable, &[]);
    // With no other machine in the cluster, a member list will never be available.
    let alone = with(never_identified(), |s| {
        s.etcd = Some(LiveEtcd::NoList {
            endpoints: Vec::new(),
            no_leader_for_long: false,
        });
    });
    gives(&alone, let_go(LetGo::NeverSeen, false));
    let s = with(never_identified(), |s| {
        s.machine.consent.allow_delete = false;
    });
    stands(&s, BlockedReason::Held, &[]);
}
