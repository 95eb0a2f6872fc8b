//! Tests the confirmation of a wipe.

use super::*;

fn configured_again() -> Snapshot {
    with(at(Phase::ResetSent), |s| {
        s.target = answers(|a| {
            a.node_id = "node-b".into();
            a.boot_id = "boot-9".into();
            a.member_id = None;
        });
    })
}

#[test]
fn the_recorded_machine_in_maintenance_mode_is_wiped_unless_its_node_is_ready() {
    let mut s = with(at(Phase::ResetSent), |s| s.target = maintenance(Some(BOX)));
    gives(&s, wiped(true, false));
    // Its address may be changed while it resets, and anybody can repeat a hardware UUID.
    s.node = at(Phase::Left).node;
    assert!(matches!(next(&s), Step::Wait { .. }), "{:?}", next(&s));
    s.intent.as_mut().unwrap().settle_due = true;
    stands(&s, BlockedReason::IdentityMismatch, &["Node cp-1"]);
    s.machine.consent.skip_reset = true;
    gives(&s, wiped(false, true));
}

#[test]
fn another_machine_in_its_place_proves_nothing_and_holds_no_lock() {
    for target in [
        maintenance(Some(OTHER_BOX)),
        maintenance(None),
        answers(|a| a.hardware_uuid = OTHER_BOX.into()),
    ] {
        let s = with(at(Phase::ResetSent), |s| s.target = target);
        stands(&s, BlockedReason::IdentityMismatch, &[BOX, "spec.address"]);
        // Whoever knows that the machine is gone may say so.
        let s = with(s, |s| s.machine.consent.skip_reset = true);
        gives(&s, wiped(false, true));
    }
}

#[test]
fn a_machine_that_answers_with_another_node_id_was_configured_again() {
    stands(
        &configured_again(),
        BlockedReason::Rejoined,
        &[
            "node-b",
            "talosctl",
            "kubectl annotate tm cp-1 ichor.maesh.dev/accept-rejoin=true",
        ],
    );
}

#[test]
fn accept_rejoin_finishes_only_while_no_member_of_it_is_listed() {
    let accepted = with(configured_again(), |s| {
        s.machine.consent.accept_rejoin = true;
    });
    gives(&accepted, wiped(false, false));
    let listed = with(accepted.clone(), |s| s.etcd = three_and(joined_again()));
    stands(&listed, BlockedReason::Rejoined, &["member cp-1"]);
    for unknown in [None, no_list()] {
        let s = with(accepted.clone(), |s| s.etcd = unknown);
        stands(&s, BlockedReason::Rejoined, &[]);
    }
    // A worker has no member to look for.
    let worker = with(worker_at(Phase::ResetSent), |s| {
        s.target = configured_again().target;
        s.machine.consent.accept_rejoin = true;
        s.etcd = None;
    });
    gives(&worker, wiped(false, false));
}

#[test]
fn skip_reset_does_not_pass_for_accept_rejoin() {
    let s = with(configured_again(), |s| s.machine.consent.skip_reset = true);
    stands(&s, BlockedReason::Rejoined, &["skip-reset"]);
}

#[test]
fn a_silent_machine_is_waited_for_under_the_lock_for_five_minutes_and_then_without() {
    let silent_for = |time: Duration| {
        with(at(Phase::ResetSent), |s| {
            s.target = silent();
            s.waits.silent = Some(time);
        })
    };
    for time in [Duration::ZERO, Duration::from_secs(5 * 60 - 1)] {
        assert!(matches!(
            next(&silent_for(time)),
            Step::Wait {
                step: RemovalStep::Confirm,
                ..
            }
        ));
    }
    stands(
        &silent_for(5 * MINUTE),
        BlockedReason::AwaitingWipe,
        &[
            // A static address went with the configuration.
            "kubectl patch tm cp-1",
            "kubectl annotate tm cp-1 ichor.maesh.dev/skip-reset=true",
        ],
    );
    let consented = with(silent_for(5 * MINUTE), |s| {
        s.machine.consent.skip_reset = true;
    });
    gives(&consented, wiped(false, true));
}

#[test]
fn silence_is_never_gone_for_good() {
    let s = with(dead(at(Phase::ResetSent)), |s| {
        s.waits.silent = Some(30 * 24 * 60 * MINUTE);
    });
    stands(&s, BlockedReason::AwaitingWipe, &[]);
}

#[test]
fn a_machine_that_was_seen_to_reset_and_does_not_come_back_is_wiped_once_it_was_silent_for_long() {
    let gone = |reboots, seen_stopping, time: Duration| {
        with(dead(at(Phase::ResetSent)), |s| {
            s.intent = Some(IntentFacts {
                seen_stopping,
                reboots,
                ..reset_intent()
            });
            s.waits.silent = Some(time);
        })
    };
    for (reboots, after) in [(false, 5 * MINUTE), (true, 20 * MINUTE)] {
        let done = gone(reboots, true, after);
        gives(&done, wiped(false, false));
        // The lock is not held for it.
        let not_yet = gone(reboots, true, after / 2);
        stands(&not_yet, BlockedReason::AwaitingWipe, &[]);
        // Its kubelet runs: only the way to its Talos API is gone.
        let alive = with(done, |s| {
            s.node = NodeFact::Present {
                name: "cp-1".into(),
                uid: "node-uid".into(),
                ready: true,
                boot_id: String::new(),
            };
        });
        stands(&alive, BlockedReason::AwaitingWipe, &[]);
        let unseen = gone(reboots, false, after);
        stands(&unseen, BlockedReason::AwaitingWipe, &["skip-reset"]);
    }
    // One that reboots mostly comes back soon.
    assert!(matches!(next(&gone(true, true, MINUTE)), Step::Wait { .. }));
}
