//! Step 5: the wipe.

use super::*;

#[test]
fn reset_names_the_partitions_and_reboots() {
    gives(&at(Phase::Left), reset_call(true));
}

#[test]
fn platform_configured_machine_is_powered_off() {
    let s = with(at(Phase::Left), |s| {
        s.target = answers(|a| a.platform_config = true);
    });
    gives(&s, reset_call(false));
}

#[test]
fn reset_is_never_sent_without_partitions() {
    for s in [at(Phase::Left), worker_at(Phase::Drained)] {
        let s = with(s, |s| {
            if let TargetFact::Answers(answer) = &mut s.target {
                answer.partitions.clear();
            }
        });
        let let_go = String::from("set the annotation ichor.maesh.dev/skip-reset=true");
        let words = ["get volumestatus", "5 minutes", let_go.as_str()];
        stands(&s, BlockedReason::NoPartitions, &words);
    }
}

#[test]
fn local_data_blocks_the_wipe_even_after_the_drain() {
    let kept = Check::wait(
        ichor_rules::Rule::LocalData,
        BlockedReason::LocalData,
        Some((1, 0)),
        "it keeps the only copy of work/db",
    );
    for s in [at(Phase::Left), worker_at(Phase::Drained)] {
        let s = with(s, |s| s.checks.push(kept.clone()));
        stands(&s, BlockedReason::LocalData, &["work/db"]);
    }
}

#[test]
fn listed_member_returns_any_role_to_the_checks() {
    for (mut s, id) in [
        (at(Phase::Left), NEW_ID),
        (at(Phase::Left), ID),
        (worker_at(Phase::Drained), NEW_ID),
    ] {
        s.machine.identity.etcd_member_name = Some("cp-1".into());
        s.etcd = three_and(Member {
            listed: listed(id, "cp-1", 1),
            ..joined_again()
        });
        gives(&s, Step::RejoinedAs { member_id: id });
    }
}

#[test]
fn same_named_member_of_another_machine_blocks_the_reset() {
    let s = with(at(Phase::Left), |s| {
        s.etcd = three_and(Member {
            machine: Some("cp-9".into()),
            ..joined_again()
        });
    });
    stands(&s, BlockedReason::IdentityMismatch, &["cp-9"]);
    // The same applies if the target has also recorded that member's ID.
    let s = with(s, |s| {
        s.machine.identity.etcd_member_id = Some(format_etcd_id(NEW_ID));
    });
    stands(&s, BlockedReason::IdentityMismatch, &["cp-9"]);
    // The machine itself reports a different member.
    let s = with(at(Phase::Left), |s| {
        s.etcd = three_and(joined_again());
        s.target = answers(|a| a.member_id = Some(0x77));
    });
    stands(&s, BlockedReason::IdentityMismatch, &[]);
    // A dead machine cannot confirm that the member is its own.
    let s = with(dead(at(Phase::Left)), |s| {
        s.etcd = three_and(joined_again());
    });
    stands(
        &s,
        BlockedReason::IdentityMismatch,
        &["ichor.maesh.dev/etcd-member-id"],
    );
    // The annotation assigns the member to the target.
    let s = with(s, |s| {
        s.machine.identity.etcd_member_id = Some(format_etcd_id(NEW_ID));
    });
    gives(&s, Step::RejoinedAs { member_id: NEW_ID });
}

#[test]
fn reboot_after_the_leave_blocks_as_rejoining() {
    let booted = |service: &str| {
        with(at(Phase::Left), |s| {
            s.target = answers(|a| {
                a.boot_id = "boot-2".into();
                a.member_id = None;
                a.etcd_service = service.into();
            });
        })
    };
    for service in ["", "Preparing", "Starting", "Running"] {
        stands(&booted(service), BlockedReason::Rejoining, &[]);
    }
    // The removal waits without the lock.
    let s = with(booted("Preparing"), |s| s.lock_held = false);
    stands(&s, BlockedReason::Rejoining, &[]);
    // Once the member is listed, the machine must leave again.
    let s = with(booted("Running"), |s| s.etcd = three_and(joined_again()));
    gives(&s, Step::RejoinedAs { member_id: NEW_ID });
    // In these states, etcd cannot start.
    gives(&booted("Failed"), reset_call(true));
    gives(&booted("Finished"), reset_call(true));
}

#[test]
fn machine_with_crash_looping_etcd_is_wiped() {
    // The member was removed by ID but its data remains: etcd exits as "permanently removed", and
    // Talos restarts it forever.
    let booted = |service: &str, crash_loops: bool| {
        with(at(Phase::Left), |s| {
            s.target = answers(|a| {
                a.boot_id = "boot-2".into();
                a.member_id = None;
                a.etcd_service = service.into();
                a.etcd_crash_loops = crash_loops;
            });
        })
    };
    for service in ["Waiting", "Running"] {
        gives(&booted(service, true), reset_call(true));
        // etcd is waiting for its dependencies, or has just started.
        stands(&booted(service, false), BlockedReason::Rejoining, &[]);
        // A listed member counts, regardless of the state of its process.
        let listed = with(booted(service, true), |s| {
            s.etcd = three_and(joined_again());
        });
        gives(&listed, Step::RejoinedAs { member_id: NEW_ID });
    }
}

#[test]
fn rebooted_worker_is_wiped() {
    let s = with(worker_at(Phase::Drained), |s| {
        s.target = answers(|a| {
            a.machine_type = "worker".into();
            a.member_id = None;
            a.boot_id = "boot-2".into();
        });
    });
    gives(&s, reset_call(true));
}

#[test]
fn control_plane_is_not_wiped_without_a_member_list() {
    for (etcd, reason) in [
        (None, BlockedReason::EtcdUnreachable),
        (no_list(), BlockedReason::EtcdUnreachable),
        (quorum_lost(), BlockedReason::QuorumLost),
    ] {
        let s = with(at(Phase::Left), |s| s.etcd = etcd);
        stands(&s, reason, &[]);
    }
}

#[test]
fn recorded_machine_already_in_maintenance_needs_no_reset() {
    for s in [at(Phase::Left), worker_at(Phase::Drained)] {
        let mut s = with(s, |s| s.target = maintenance(Some(BOX)));
        // Any machine can claim a hardware UUID.
        stands(&s, BlockedReason::IdentityMismatch, &["Node cp-1"]);
        s.node = NodeFact::NotAsked;
        gives(&s, wiped(true, false));
        s.machine.identity.address = Some(format!("{}:50000", s.machine.address));
        gives(&s, wiped(true, false));
        s.machine.identity.address = Some("10.0.0.9".to_owned());
        let words = ["ran at 10.0.0.9", "ichor.maesh.dev/skip-reset=true"];
        stands(&s, BlockedReason::IdentityMismatch, &words);
        s.machine.consent.skip_reset = true;
        gives(&s, wiped(false, true));
    }
}

#[test]
fn another_machine_at_the_address_is_not_wiped() {
    for target in [
        answers(|a| a.hardware_uuid = OTHER_BOX.into()),
        maintenance(Some(OTHER_BOX)),
        maintenance(None),
    ] {
        let s = with(at(Phase::Left), |s| s.target = target);
        stands(&s, BlockedReason::IdentityMismatch, &[BOX, "spec.address"]);
    }
}

#[test]
fn machine_reconfigured_before_its_reset_is_not_wiped() {
    let s = with(at(Phase::Left), |s| {
        s.target = answers(|a| {
            a.node_id = "node-b".into();
            a.boot_id = "boot-2".into();
            a.member_id = None;
        });
    });
    stands(
        &s,
        BlockedReason::Rejoined,
        &[
            "node-b",
            "set the annotation ichor.maesh.dev/accept-rejoin=true",
        ],
    );
    let accepted = with(s, |s| s.machine.consent.accept_rejoin = true);
    gives(&accepted, wiped(false, false));
    // `accept-rejoin` has no effect while the machine's member is listed.
    let listed = with(accepted, |s| s.etcd = three_and(joined_again()));
    stands(&listed, BlockedReason::Rejoined, &["cp-1"]);
}

#[test]
fn unreachable_machine_that_is_not_dead_blocks_the_reset() {
    let s = with(at(Phase::Left), |s| {
        s.target = silent();
        s.machine.consent.skip_reset = true;
    });
    stands(&s, BlockedReason::NodeUnreachable, &["connection refused"]);
}

#[test]
fn the_reset_of_a_dead_machine_is_skipped_only_by_consent() {
    for s in [at(Phase::Left), worker_at(Phase::Drained)] {
        let s = dead(s);
        stands(
            &s,
            BlockedReason::SkipResetNeeded,
            &[&String::from(
                "set the annotation ichor.maesh.dev/skip-reset=true",
            )],
        );
        // The removal does not take the lock while it waits for a user.
        let unlocked = with(s.clone(), |s| s.lock_held = false);
        stands(&unlocked, BlockedReason::SkipResetNeeded, &[]);
        let consented = with(s, |s| s.machine.consent.skip_reset = true);
        gives(&consented, wiped(false, true));
    }
}

#[test]
fn skip_reset_is_ignored_while_the_machine_is_reachable() {
    let s = with(at(Phase::Left), |s| s.machine.consent.skip_reset = true);
    gives(&s, reset_call(true));
    let waiting = with(at(Phase::ResetSent), |s| {
        s.machine.consent.skip_reset = true;
    });
    match next(&waiting) {
        Step::Wait { message, .. } => {
            assert!(message.contains("skip-reset"), "it is said so: {message}");
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn refusals_and_holds_are_ignored_after_the_leave() {
    for phase in [
        Phase::LeaveSent,
        Phase::Left,
        Phase::ResetSent,
        Phase::Wiped,
    ] {
        let s = with(at(phase), |s| {
            s.checks = vec![refusal(BlockedReason::EtcdUnhealthy)];
            s.machine.hold = Some("cafe".into());
            s.waits.refused = Some(120 * MINUTE);
        });
        assert_eq!(next(&s), next(&at(phase)), "{phase:?}");
    }
}

#[test]
fn lock_is_reacquired_before_the_reset() {
    let s = with(at(Phase::Left), |s| s.lock_held = false);
    gives(&s, Step::AcquireLock);
}
