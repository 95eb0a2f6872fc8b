//! Tests the final check of a removal.

use ichor_api::names;

use super::*;

#[test]
fn wiped_machine_finishes_with_or_without_the_lock() {
    for lock_held in [true, false] {
        let s = with(at(Phase::Wiped), |s| s.lock_held = lock_held);
        gives(&s, Step::Finish);
    }
}

#[test]
fn rejoined_member_is_removed_under_the_lock_before_finishing() {
    let s = with(at(Phase::Wiped), |s| s.etcd = three_and(joined_again()));
    gives(&s, remove_member(NEW_ID));
    let unlocked = with(s, |s| s.lock_held = false);
    gives(&unlocked, Step::AcquireLock);
}

#[test]
fn another_machines_member_does_not_block_finishing() {
    let s = with(at(Phase::Wiped), |s| {
        s.etcd = three_and(Member {
            machine: Some("cp-9".into()),
            ..joined_again()
        });
    });
    gives(&s, Step::Finish);
}

#[test]
fn contested_id_alone_does_not_identify_the_targets_member() {
    // An annotation names cp-2's member by mistake. Both machines claim it, so it has no owner.
    let claimed = |s: &mut Snapshot| {
        s.machine.identity.etcd_member_id = Some(names::format_etcd_id(0x12));
        s.etcd = etcd(
            [2, 3, 4]
                .map(|number| Member {
                    machine: (number != 2).then(|| format!("cp-{number}")),
                    ..voter(number)
                })
                .to_vec(),
        );
    };
    gives(&with(at(Phase::Wiped), claimed), Step::Finish);
    // The contested ID does not send a machine that has left back to the checks.
    gives(&with(at(Phase::Left), claimed), reset_call(true));
    // Unless the machine itself reports that member.
    let runs_it = with(at(Phase::Left), |s| {
        claimed(s);
        let id = s.machine.member_id();
        if let TargetFact::Answers(answer) = &mut s.target {
            answer.member_id = id;
        }
    });
    gives(&runs_it, Step::RejoinedAs { member_id: 0x12 });
    // The contested ID does not hide a member that matches by name and address.
    let rejoined = with(at(Phase::Left), |s| {
        claimed(s);
        if let Some(LiveEtcd::Listed(members)) = &mut s.etcd {
            members.all.push(joined_again());
        }
    });
    gives(&rejoined, Step::RejoinedAs { member_id: NEW_ID });
}

#[test]
fn final_member_removal_never_breaks_quorum() {
    // The wipe was skipped and the machine rejoined as a voter. cp-3 is removed and cp-2 is down.
    let came_back = |health: Health| {
        with(at(Phase::Wiped), |s| {
            let mut down = voter(2);
            down.health = Health::Unhealthy("its node did not answer".into());
            s.etcd = Some(LiveEtcd::Listed(Members {
                leader: Some(0x14),
                all: vec![
                    down,
                    voter(4),
                    Member {
                        health,
                        ..joined_again()
                    },
                ],
                ..Members::default()
            }));
        })
    };
    stands(
        &came_back(Health::Healthy),
        BlockedReason::EtcdUnhealthy,
        &["cp-2"],
    );
}

#[test]
fn control_plane_needs_a_member_list_to_finish() {
    for (etcd, reason) in [
        (no_list(), BlockedReason::EtcdUnreachable),
        (None, BlockedReason::EtcdUnreachable),
        (quorum_lost(), BlockedReason::QuorumLost),
    ] {
        let s = with(at(Phase::Wiped), |s| s.etcd = etcd);
        stands(&s, reason, &[]);
    }
    let worker = with(worker_at(Phase::Wiped), |s| s.etcd = None);
    gives(&worker, Step::Finish);
}

#[test]
fn unwiped_machine_finishes_normally() {
    let s = with(dead(at(Phase::Wiped)), |s| {
        s.machine.not_wiped = true;
        s.machine.confirmed = Some(false);
    });
    gives(&s, Step::Finish);
}
