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
fn maintenance_mode_confirms_the_wipe_unless_the_node_is_ready() {
    let mut s = with(at(Phase::ResetSent), |s| s.target = maintenance(Some(BOX)));
    gives(&s, wiped(true, false));
    // The address can be edited during the reset, and any machine can claim a hardware UUID.
    s.node = at(Phase::Left).node;
    assert!(matches!(next(&s), Step::Wait { .. }), "{:?}", next(&s));
    s.intent.as_mut().unwrap().settle_due = true;
    stands(&s, BlockedReason::IdentityMismatch, &["Node cp-1"]);
    s.machine.consent.skip_reset = true;
    gives(&s, wiped(false, true));
}

#[test]
fn different_machine_at_the_address_does_not_confirm_the_wipe() {
    for target in [
        maintenance(Some(OTHER_BOX)),
        maintenance(None),
        answers(|a| a.hardware_uuid = OTHER_BOX.into()),
    ] {
        let s = with(at(Phase::ResetSent), |s| s.target = target);
        stands(&s, BlockedReason::IdentityMismatch, &[BOX, "spec.address"]);
        // A user who knows that the machine is gone can skip the reset.
        let s = with(s, |s| s.machine.consent.skip_reset = true);
        gives(&s, wiped(false, true));
    }
}

#[test]
fn new_node_id_is_reported_as_a_rejoin() {
    stands(
        &configured_again(),
        BlockedReason::Rejoined,
        &[
            "node-b",
            "talosctl",
            "set the annotation ichor.maesh.dev/accept-rejoin=true",
        ],
    );
}

#[test]
fn accept_rejoin_finishes_only_if_no_member_is_listed() {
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
fn skip_reset_does_not_imply_accept_rejoin() {
    let s = with(configured_again(), |s| s.machine.consent.skip_reset = true);
    stands(&s, BlockedReason::Rejoined, &["skip-reset"]);
}

#[test]
fn unreachable_machine_holds_the_lock_for_five_minutes() {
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
            // The reset erases a static address along with the configuration.
            "correct spec.address",
            "set the annotation ichor.maesh.dev/skip-reset=true",
        ],
    );
    let consented = with(silent_for(5 * MINUTE), |s| {
        s.machine.consent.skip_reset = true;
    });
    gives(&consented, wiped(false, true));
}

#[test]
fn unreachability_alone_never_confirms_the_wipe() {
    let s = with(dead(at(Phase::ResetSent)), |s| {
        s.waits.silent = Some(30 * 24 * 60 * MINUTE);
    });
    stands(&s, BlockedReason::AwaitingWipe, &[]);
}

#[test]
fn observed_reset_counts_as_wiped_after_a_long_absence() {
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
        // The lock is not held during this wait.
        let not_yet = gone(reboots, true, after / 2);
        stands(&not_yet, BlockedReason::AwaitingWipe, &[]);
        // The kubelet is running, so only the Talos API is unreachable.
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
    // A rebooting machine usually comes back soon.
    assert!(matches!(next(&gone(true, true, MINUTE)), Step::Wait { .. }));
}
