//! Tests the final check of a removal.

use ichor_api::names;

use super::*;

#[test]
fn a_machine_that_is_wiped_is_finished_with_and_without_the_lock() {
    for lock_held in [true, false] {
        let s = with(at(Phase::Wiped), |s| s.lock_held = lock_held);
        gives(&s, Step::Finish);
    }
}

#[test]
fn a_member_of_the_target_listed_again_is_removed_by_id_first_under_the_lock() {
    let s = with(at(Phase::Wiped), |s| s.etcd = three_and(joined_again()));
    gives(&s, remove_member(NEW_ID));
    let unlocked = with(s, |s| s.lock_held = false);
    gives(&unlocked, Step::AcquireLock);
}

#[test]
fn a_member_that_belongs_to_another_machine_is_not_the_targets() {
    let s = with(at(Phase::Wiped), |s| {
        s.etcd = three_and(Member {
            machine: Some("cp-9".into()),
            ..joined_again()
        });
    });
    gives(&s, Step::Finish);
}

#[test]
fn an_id_alone_that_another_machine_claims_too_makes_no_member_the_targets() {
    // An annotation names cp-2's member by mistake; both claim it, so it is nobody's.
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
    // Nor does it send a machine that has left back to the checks.
    gives(&with(at(Phase::Left), claimed), reset_call(true));
    // Unless the machine says that it runs that very member.
    let runs_it = with(at(Phase::Left), |s| {
        claimed(s);
        let id = s.machine.member_id();
        if let TargetFact::Answers(answer) = &mut s.target {
            answer.member_id = id;
        }
    });
    gives(&runs_it, Step::RejoinedAs { member_id: 0x12 });
    // And it hides no member that is the target's by name and address.
    let rejoined = with(at(Phase::Left), |s| {
        claimed(s);
        if let Some(LiveEtcd::Listed(members)) = &mut s.etcd {
            members.all.push(joined_again());
        }
    });
    gives(&rejoined, Step::RejoinedAs { member_id: NEW_ID });
}

#[test]
fn no_last_look_takes_the_quorum_away() {
    // Let go un-wiped, it came back as a voter; meanwhile cp-3 was removed and cp-2 is down.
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
fn without_a_list_it_is_not_finished() {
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
fn a_machine_let_go_unwiped_is_finished_like_any_other() {
    let s = with(dead(at(Phase::Wiped)), |s| {
        s.machine.not_wiped = true;
        s.machine.confirmed = Some(false);
    });
    gives(&s, Step::Finish);
}
