//! Step 4: leaving etcd.

use super::*;

#[test]
fn running_target_leaves_etcd_itself() {
    gives(&at(Phase::Drained), leave_etcd());
}

#[test]
fn etcd_leader_forfeits_once_before_leaving() {
    let leads = |tried| {
        with(at(Phase::Drained), |s| {
            s.target = answers(|a| a.leads = true);
            s.forfeit_tried = tried;
        })
    };
    gives(&leads(false), Step::Forfeit);
    // The leave proceeds even if the forfeit failed, because etcd elects a new leader.
    gives(&leads(true), leave_etcd());
}

#[test]
fn dead_target_is_removed_by_its_recorded_id() {
    gives(&dead(at(Phase::Drained)), remove_member(ID));
}

#[test]
fn target_with_stopped_etcd_is_removed_by_its_recorded_id() {
    let s = with(at(Phase::Drained), |s| {
        s.target = answers(|a| {
            a.member_id = None;
            a.etcd_service = "Waiting".into();
        });
    });
    gives(&s, remove_member(ID));
    // A machine in maintenance mode runs no etcd.
    let s = with(at(Phase::Drained), |s| {
        s.target = maintenance(Some(BOX));
        s.node = NodeFact::NotAsked;
    });
    gives(&s, remove_member(ID));
}

#[test]
fn removal_by_id_requires_a_matching_name_or_address() {
    let foreign = with(dead(at(Phase::Drained)), |s| {
        let mut members: Vec<Member> = (2..=4).map(voter).collect();
        members.push(Member {
            listed: listed(ID, "somebody", 77),
            machine: Some("cp-1".into()),
            health: Health::Healthy,
        });
        s.etcd = etcd(members);
    });
    stands(
        &foreign,
        BlockedReason::IdentityMismatch,
        &["somebody", "cp-1"],
    );
    // Either the name or the address is enough.
    for (name, host) in [("cp-1", 77), ("renamed", 1)] {
        let s = with(dead(at(Phase::Drained)), |s| {
            s.etcd = three_and(Member {
                listed: listed(ID, name, host),
                machine: Some("cp-1".into()),
                health: Health::Healthy,
            });
        });
        gives(&s, remove_member(ID));
    }
}

#[test]
fn unreachable_talos_api_on_a_live_node_blocks_with_remedies() {
    let s = with(at(Phase::Drained), |s| s.target = silent());
    stands(
        &s,
        BlockedReason::NodeUnreachable,
        &["connection refused", "5 minutes", "ancel the removal"],
    );
}

#[test]
fn leave_is_retried_only_as_a_removal_by_id() {
    let s = with(at(Phase::Drained), |s| s.machine.leave_by_id = true);
    gives(&s, remove_member(ID));
}

#[test]
fn nothing_is_sent_without_a_member_list() {
    for (etcd, reason) in [
        (no_list(), BlockedReason::EtcdUnreachable),
        (quorum_lost(), BlockedReason::QuorumLost),
        (None, BlockedReason::EtcdUnreachable),
    ] {
        let s = with(at(Phase::Drained), |s| s.etcd = etcd);
        stands(&s, reason, &[]);
    }
}

#[test]
fn a_machine_without_a_listed_member_has_left_already() {
    let s = with(at(Phase::Drained), |s| s.etcd = three());
    gives(
        &s,
        Step::LeaveConfirmed {
            boot_id: Some(BOOT.into()),
        },
    );
    // An etcd that was never bootstrapped has no members.
    let s = with(at(Phase::Drained), |s| {
        s.etcd = Some(LiveEtcd::Listed(Members::default()));
    });
    gives(
        &s,
        Step::LeaveConfirmed {
            boot_id: Some(BOOT.into()),
        },
    );
}

#[test]
fn targets_member_with_a_new_id_is_a_rejoin() {
    for member_id in [Some(NEW_ID), None] {
        let s = with(at(Phase::Drained), |s| {
            s.etcd = three_and(joined_again());
            s.target = answers(|a| a.member_id = member_id);
        });
        gives(&s, Step::RejoinedAs { member_id: NEW_ID });
    }
}

#[test]
fn same_named_member_of_uncertain_ownership_is_never_removed() {
    for target in [
        silent(),
        answers(|a| a.member_id = Some(0x77)),
        maintenance(None),
    ] {
        let s = with(dead(at(Phase::Drained)), |s| {
            s.etcd = three_and(joined_again());
            s.target = target;
        });
        stands(&s, BlockedReason::IdentityMismatch, &[]);
    }
    // The member's ID belongs to another machine.
    for member_id in [None, Some(NEW_ID)] {
        let s = with(at(Phase::Drained), |s| {
            s.etcd = three_and(Member {
                machine: Some("cp-9".into()),
                ..joined_again()
            });
            s.target = answers(|a| a.member_id = member_id);
        });
        stands(
            &s,
            BlockedReason::IdentityMismatch,
            &["cp-9", "ichor.maesh.dev/etcd-member-id"],
        );
    }
}

#[test]
fn workers_skip_the_leave() {
    gives(&worker_at(Phase::Drained), reset_call(true));
}

#[test]
fn unhealthy_voter_must_be_removed_before_a_healthy_target() {
    let s = with(at(Phase::Drained), |s| {
        let mut members: Vec<Member> = (1..=4).map(voter).collect();
        members[3].health = Health::Unhealthy("its node did not answer".into());
        s.etcd = etcd(members);
        s.checks = s.etcd.iter().map(|e| live(e, false, 3)).collect();
    });
    stands(&s, BlockedReason::EtcdUnhealthy, &["cp-4"]);
    let s = with(dead(at(Phase::Drained)), |s| {
        let mut members: Vec<Member> = (1..=3).map(voter).collect();
        members[0].health = Health::Unhealthy("its node did not answer".into());
        s.etcd = etcd(members);
        s.checks = s.etcd.iter().map(|e| live(e, true, 3)).collect();
    });
    gives(&s, remove_member(ID));
}
