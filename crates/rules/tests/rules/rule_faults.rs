//! One test for each failure scenario that the rules decide alone. `tests/field-reports.md` cites
//! these tests by name.

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::cluster::AlarmKind;
use ichor_fake_kubernetes::{Failure, RequestFault};
use ichor_k8s::DirectReader;
use ichor_rules::deletion::{declared_count, quorum};
use ichor_rules::etcd::{
    Alarm, Health, ListedMember, LiveEtcd, Members, NodeReport, Target, away, live_etcd,
    member_owners,
};
use ichor_rules::owners::Contested;
use ichor_rules::transition::{may_disrupt, transitioning};
use ichor_rules::{Check, Verdict};

use crate::oracle::{Answer, Etcd, Mem, Place};
use crate::support;
use crate::support::{answer, control_plane, control_planes, count, etcd};

/// The live etcd check for removing member 1, with a declared count of 3.
fn removal(list: &[Mem], unhealthy_long: bool) -> Check {
    let live = etcd::live(&Etcd::Listed(list.to_vec()));
    live_etcd(&live, etcd::target(Some(1), unhealthy_long), 3)
}

/// `healthy` and then `dead` voters, from ID `from` on.
fn voters(from: u64, healthy: u64, dead: u64) -> Vec<Mem> {
    (0..healthy + dead)
        .map(|i| etcd::voter(from + i, i < healthy))
        .collect()
}

/// A member list of `target` followed by `others`.
fn with_target(target: Mem, others: Vec<Mem>) -> Vec<Mem> {
    [vec![target], others].concat()
}

fn says(check: &Check, words: &[&str]) {
    for word in words {
        assert!(
            check.cause.message.contains(word),
            "{word:?} is not in: {check}"
        );
    }
}

// ---- counts ----

#[test]
fn removal_waits_with_four_approved_but_three_voters() {
    // The count goes from 4 to 3, but etcd goes from 3 to 2 because the fourth never joined.
    let counted = count(&control_planes(4), "cp-1", Place::Admission);
    assert!(quorum(&counted, "cp-1").passes());
    assert!(declared_count(&counted, "cp-1", 3, false).passes());

    let check = removal(&voters(1, 3, 0), false);
    assert_eq!(answer(&check), Answer::Wait("BelowDeclaredCount"));
    insta::assert_snapshot!(check);

    // The count under the lock also detects this.
    let listed: BTreeSet<String> = (1..=3).map(|i| format!("cp-{i}")).collect();
    let counted = count(&control_planes(4), "cp-1", Place::Lock(Some(&listed)));
    assert_eq!(counted.n(), 3);
    let check = declared_count(&counted, "cp-1", 3, false);
    assert_eq!(answer(&check), Answer::Wait("BelowDeclaredCount"));
}

#[test]
fn three_to_two_waits_and_four_to_three_proceeds() {
    for (n, expected) in [
        (3, Answer::Wait("BelowDeclaredCount")),
        (4, Answer::Proceed),
    ] {
        let counted = count(&control_planes(n), "cp-2", Place::Admission);
        let check = declared_count(&counted, "cp-2", 3, false);
        assert_eq!(answer(&check), expected, "{check}");
    }
}

#[test]
fn admission_refuses_deleting_a_second_of_three_control_planes() {
    // Q9: two control planes are deleted one second apart.
    let mut all = control_planes(3);
    assert!(quorum(&count(&all, "cp-1", Place::Admission), "cp-1").passes());
    all[0].deleting = true;
    let check = quorum(&count(&all, "cp-2", Place::Admission), "cp-2");
    assert_eq!(answer(&check), Answer::Refuse("QuorumWouldBreak"));
    says(&check, &["cp-2, cp-3"]);
    insta::assert_snapshot!(check);
}

#[test]
fn deleting_the_last_control_plane_is_refused_with_its_own_reason() {
    // Q1.
    let check = quorum(&count(&control_planes(1), "cp-1", Place::Admission), "cp-1");
    assert_eq!(answer(&check), Answer::Refuse("LastControlPlane"));
    insta::assert_snapshot!(check);
}

#[test]
fn scaling_from_two_to_one_is_refused_even_if_one_is_declared() {
    // Q8, with the count lowered from 3 to 1: no setting bypasses the quorum rule.
    let counted = count(&control_planes(2), "cp-1", Place::Admission);
    assert!(declared_count(&counted, "cp-1", 1, false).passes());
    assert_eq!(
        answer(&quorum(&counted, "cp-1")),
        Answer::Refuse("QuorumWouldBreak")
    );
}

#[test]
fn second_control_plane_with_count_one_starts_a_transition() {
    // The webhook denies this approval. If the webhook was down, disruptive operations wait until
    // the machine is removed, which is allowed as long as it has not joined.
    assert!(transitioning(2, None).is_some());
    let check = may_disrupt(2, None, false);
    assert_eq!(answer(&check), Answer::Wait("ClusterTransitioning"));

    let mut all = control_planes(2);
    all[1].not_joined = Some("NeverVoter");
    assert!(quorum(&count(&all, "cp-2", Place::Admission), "cp-2").passes());
    let check = quorum(&count(&all, "cp-1", Place::Admission), "cp-1");
    assert_eq!(answer(&check), Answer::Refuse("LastControlPlane"));
}

#[test]
fn machine_that_never_joined_is_always_removable() {
    for recorded in ["NeverVoter", "MemberGone"] {
        let mut all = control_planes(3);
        all[2].not_joined = Some(recorded);
        let counted = count(&all, "cp-3", Place::Admission);
        assert!(quorum(&counted, "cp-3").passes());
        assert!(declared_count(&counted, "cp-3", 3, false).passes());
    }
    // The live etcd rule also passes for an unlisted machine, regardless of the others' health.
    for list in [voters(2, 3, 0), voters(2, 2, 1), voters(2, 1, 2)] {
        let live = etcd::live(&Etcd::Listed(list));
        assert!(live_etcd(&live, etcd::target(None, false), 3).passes());
    }
}

#[test]
fn recorded_non_voter_that_votes_is_counted_under_the_lock() {
    let mut all = control_planes(2);
    all[0].not_joined = Some("NeverVoter");
    assert!(quorum(&count(&all, "cp-1", Place::Admission), "cp-1").passes());
    let listed: BTreeSet<String> = ["cp-1".to_owned(), "cp-2".to_owned()].into();
    let check = quorum(&count(&all, "cp-1", Place::Lock(Some(&listed))), "cp-1");
    assert_eq!(answer(&check), Answer::Refuse("QuorumWouldBreak"));
}

#[test]
fn pending_control_plane_does_not_count_as_a_replacement() {
    let mut all = control_planes(3);
    all[2].approved = false;
    all[2].finalizer = false;
    let check = quorum(&count(&all, "cp-1", Place::Admission), "cp-1");
    assert_eq!(answer(&check), Answer::Refuse("QuorumWouldBreak"));
}

#[test]
fn three_simultaneous_replacements_stop_at_the_declared_count() {
    // Six approved, three old ones deleted one after the other.
    let mut all = control_planes(6);
    for i in 0..3 {
        let target = format!("cp-{}", i + 1);
        let counted = count(&all, &target, Place::Admission);
        assert!(
            quorum(&counted, &target).passes(),
            "{target} of {}",
            counted.n()
        );
        all[i].deleting = true;
    }
    // Under the lock, each is counted after the previous one has left etcd.
    let mut listed: BTreeSet<String> = all.iter().map(|r| r.name.clone()).collect();
    for (i, n) in [(1, 6), (2, 5), (3, 4)] {
        let target = format!("cp-{i}");
        let counted = count(&all, &target, Place::Lock(Some(&listed)));
        assert_eq!(counted.n(), n);
        assert!(declared_count(&counted, &target, 3, false).passes());
        let live = etcd::live(&Etcd::Listed(voters(i, u64::try_from(n).unwrap(), 0)));
        assert!(live_etcd(&live, etcd::target(Some(i), false), 3).passes());
        listed.remove(&target);
    }
    // A fourth would be 3 to 2.
    let counted = count(&all, "cp-4", Place::Lock(Some(&listed)));
    let check = declared_count(&counted, "cp-4", 3, false);
    assert_eq!(answer(&check), Answer::Wait("BelowDeclaredCount"));
}

#[test]
fn a_rejoined_machine_counts_again_under_the_lock() {
    let mut all = control_planes(3);
    all[0].deleting = true;
    all[0].leave_confirmed = true;
    let without: BTreeSet<String> = ["cp-2".to_owned(), "cp-3".to_owned()].into();
    assert_eq!(count(&all, "cp-2", Place::Lock(Some(&without))).n(), 2);
    let rejoined: BTreeSet<String> = (1..=3).map(|i| format!("cp-{i}")).collect();
    assert_eq!(count(&all, "cp-2", Place::Lock(Some(&rejoined))).n(), 3);
}

#[test]
fn a_finalizer_makes_an_unapproved_control_plane_count() {
    let mut machine = control_plane("cp-1");
    machine.approved = false;
    assert_eq!(count(&[machine], "cp-1", Place::Admission).n(), 1);
}

// ---- reading ----

#[test]
fn count_reads_every_page_uncached_for_one_cluster() {
    // `count` rejects a list with a resourceVersion, which a cache could serve, or
    // without a cluster selector. Each page has two machines.
    for n in [0, 1, 2, 3, 5] {
        let counted = count(&control_planes(n), "cp-1", Place::Admission);
        let expected: Vec<String> = (1..=n).map(|i| format!("cp-{i}")).collect();
        assert_eq!(counted.names(), expected);
    }
}

#[tokio::test]
async fn failed_or_partial_list_fails_the_count() {
    // C1, C2: a failed read is an error, never a partial or stale count.
    for good_pages in [0, 1, 2] {
        let (api, mut pages) = (support::server(&control_planes(5)), 0);
        api.intercept(move |_| {
            pages += 1;
            (pages > good_pages).then(|| Failure::expired().into())
        });
        let reader = DirectReader::new(api.client());
        let error = reader.machines_of("default", "demo").await.unwrap_err();
        assert!(error.to_string().contains("too old"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn count_times_out_if_the_api_server_hangs() {
    let api = support::server(&[]);
    api.fail("/talosmachines", RequestFault::Hang);
    let reader = DirectReader::new(api.client());
    let error = reader.machines_of("default", "demo").await.unwrap_err();
    assert!(
        matches!(error, ichor_k8s::reader::ReadError::Timeout { .. }),
        "{error}"
    );
}

// ---- etcd ----

#[test]
fn missing_member_list_reports_each_endpoints_error() {
    let said = |endpoints: &[(&str, &str)]| {
        let endpoints = endpoints
            .iter()
            .map(|(endpoint, said)| ((*endpoint).to_owned(), (*said).to_owned()));
        let silent = LiveEtcd::NoList {
            endpoints: endpoints.collect(),
            no_leader_for_long: false,
        };
        live_etcd(&silent, etcd::target(Some(1), false), 3)
    };
    let check = said(&[("a:50000", "refused"), ("b:50000", "late")]);
    assert_eq!(answer(&check), Answer::Wait("EtcdUnreachable"));
    says(&check, &["a:50000: refused; b:50000: late"]);
    insta::assert_snapshot!(said(&[]));
}

#[test]
fn dead_voter_is_named_and_must_be_removed_first() {
    // Four voters, one dead: etcd itself would allow removing a healthy one.
    let check = removal(&with_target(etcd::voter(1, true), voters(2, 2, 1)), false);
    assert_eq!(answer(&check), Answer::Wait("EtcdUnhealthy"));
    insta::assert_snapshot!(check);
    // The dead voter can be removed.
    let check = removal(&with_target(etcd::voter(1, false), voters(2, 3, 0)), true);
    assert!(check.passes(), "{check}");
}

#[test]
fn voter_dead_for_five_minutes_is_removable_below_the_declared_count() {
    // Q5: three voters, one dead; etcd admits no replacement before it is gone.
    let list = with_target(etcd::voter(1, false), voters(2, 2, 0));
    let check = removal(&list, true);
    assert!(check.passes(), "{check}");
    let counted = count(&control_planes(3), "cp-1", Place::Lock(None));
    assert!(declared_count(&counted, "cp-1", 3, true).passes());
    assert!(quorum(&counted, "cp-1").passes());
    // Before five minutes, the node may only be restarting.
    assert_eq!(
        answer(&removal(&list, false)),
        Answer::Wait("BelowDeclaredCount")
    );
}

#[test]
fn recovered_voter_loses_the_unhealthy_exemption() {
    let list = with_target(etcd::voter(1, true), voters(2, 2, 0));
    assert_eq!(
        answer(&removal(&list, true)),
        Answer::Wait("BelowDeclaredCount")
    );
}

#[test]
fn with_four_voters_and_two_dead_none_is_removed() {
    for target in [etcd::voter(1, true), etcd::voter(1, false)] {
        let healthy = 2 - u64::from(target.healthy);
        let list = with_target(target, voters(2, healthy, 3 - healthy));
        for long in [false, true] {
            let check = removal(&list, long);
            assert_eq!(answer(&check), Answer::Wait("EtcdUnhealthy"));
            says(&check, &["2 of 4"]);
            insta::assert_snapshot!(check);
        }
    }
}

#[test]
fn with_two_voters_and_one_dead_neither_is_removed_or_rebooted() {
    for (target, other) in [(true, false), (false, true)] {
        let list = [etcd::voter(1, target), etcd::voter(2, other)];
        let check = removal(&list, true);
        assert_eq!(answer(&check), Answer::Wait("EtcdUnhealthy"));
        says(&check, &["1 of 2"]);
        insta::assert_snapshot!(check);
        let reboot = away(
            &etcd::live(&Etcd::Listed(list.to_vec())),
            etcd::target(Some(1), true),
            false,
        );
        assert_eq!(answer(&reboot), Answer::Wait("EtcdUnhealthy"));
    }
}

#[test]
fn with_five_voters_and_two_dead_only_a_dead_one_is_removable() {
    // Q2. Both messages include the counts.
    let dead = removal(&with_target(etcd::voter(1, false), voters(2, 3, 1)), true);
    assert!(dead.passes(), "{dead}");
    insta::assert_snapshot!(dead);
    let live = removal(&with_target(etcd::voter(1, true), voters(2, 2, 2)), false);
    assert_eq!(answer(&live), Answer::Wait("EtcdUnhealthy"));
    says(&live, &["3 of 5"]);
    insta::assert_snapshot!(live);
}

#[test]
fn learner_blocks_voter_removal_and_sets_transitioning() {
    // Q10: two voters and the replacement, still a learner.
    let list = vec![etcd::voter(1, true), etcd::voter(2, true), etcd::learner(3)];
    for declared in [1, 3] {
        let live = etcd::live(&Etcd::Listed(list.clone()));
        let check = live_etcd(&live, etcd::target(Some(1), false), declared);
        assert_eq!(answer(&check), Answer::Wait("LearnerPresent"));
        insta::assert_snapshot!(check);
    }
    let odd = [voters(1, 3, 0), vec![etcd::learner(4)]].concat();
    let (reason, message) = transitioning(3, Some(&etcd::members(&odd))).unwrap();
    assert_eq!(reason.as_str(), "LearnerPresent");
    assert!(message.contains("cp-4"), "{message}");
    // A learner is not a voter, so it can be removed.
    let list = [vec![etcd::learner(1)], voters(2, 3, 0)].concat();
    assert!(removal(&list, false).passes());
}

#[test]
fn an_unstarted_member_counts_as_a_voter_and_not_as_a_healthy_one() {
    // Q18: a second member was added but never started, so the quorum of 2 is lost.
    let check = removal(&[etcd::voter(1, true), etcd::unstarted(2)], false);
    assert_eq!(answer(&check), Answer::Wait("EtcdUnhealthy"));
    says(&check, &["1 of 2", "unstarted"]);
    let (reason, _) = transitioning(
        1,
        Some(&etcd::members(&[etcd::voter(1, true), etcd::unstarted(2)])),
    )
    .unwrap();
    assert_eq!(reason.as_str(), "EvenVoterCount");
    // Even with a majority, the unstarted member must be removed before any healthy voter.
    let list = [voters(1, 4, 0), vec![etcd::unstarted(5)]].concat();
    let check = removal(&list, false);
    assert_eq!(answer(&check), Answer::Wait("LearnerPresent"));
    says(
        &check,
        &["0000000000000005 (unstarted, https://192.0.2.5:2380)"],
    );
    // The unstarted member can be removed even below the declared count, because it never voted.
    let list = [vec![etcd::unstarted(1)], voters(2, 2, 0)].concat();
    assert!(removal(&list, false).passes());
}

#[test]
fn with_two_control_planes_neither_is_rebooted() {
    // Q19.
    let live = etcd::live(&Etcd::Listed(voters(1, 2, 0)));
    let check = away(&live, etcd::target(Some(1), false), false);
    assert_eq!(answer(&check), Answer::Wait("EtcdUnhealthy"));
    insta::assert_snapshot!(check);
    let check = may_disrupt(2, Some(&etcd::members(&voters(1, 2, 0))), false);
    assert_eq!(answer(&check), Answer::Wait("ClusterTransitioning"));
    insta::assert_snapshot!(check);
}

#[test]
fn rebooting_the_only_control_plane_requires_override() {
    // C8.
    let live = etcd::live(&Etcd::Listed(voters(1, 1, 0)));
    let check = away(&live, etcd::target(Some(1), false), false);
    assert_eq!(answer(&check), Answer::Wait("EtcdUnhealthy"));
    insta::assert_snapshot!(check);
    assert!(away(&live, etcd::target(Some(1), false), true).passes());
}

#[test]
fn only_voter_is_refused_as_the_last_control_plane() {
    let check = removal(&voters(1, 1, 0), false);
    assert_eq!(answer(&check), Answer::Refuse("LastControlPlane"));
    says(&check, &["1 now, 0 after"]);
}

#[test]
fn five_minutes_without_a_leader_suggests_a_restore() {
    let lost = etcd::live(&Etcd::Silent {
        no_leader_for_five_minutes: true,
    });
    let check = live_etcd(&lost, etcd::target(Some(1), true), 3);
    assert_eq!(answer(&check), Answer::Refuse("QuorumLost"));
    says(&check, &["192.0.2.1:50000"]);
    insta::assert_snapshot!(check);
}

fn raised(by: &[u64], kind: AlarmKind) -> BTreeMap<u64, Vec<Alarm>> {
    let alarms: Vec<Alarm> = by
        .iter()
        .map(|id| Alarm {
            member_id: *id,
            kind,
        })
        .collect();
    // Each member reports the alarms of all members.
    (1..=3).map(|id| (id, alarms.clone())).collect()
}

fn with_alarms(by: &[u64], kind: AlarmKind) -> LiveEtcd {
    let mut reports = reports(&[1, 2, 3]);
    for (id, alarms) in raised(by, kind) {
        let report = reports.get_mut(&format!("cp-{id}")).unwrap();
        report.as_mut().unwrap().alarms = alarms;
    }
    let list = vec![listed(1), listed(2), listed(3)];
    LiveEtcd::Listed(Members::assess(&list, &owners(&[1, 2, 3]), &reports))
}

#[test]
fn full_database_suggests_defragmenting_not_restoring() {
    let full = with_alarms(&[1, 2, 3], AlarmKind::NoSpace);
    let check = live_etcd(&full, target("cp-1", 1), 3);
    assert_eq!(answer(&check), Answer::Wait("EtcdUnhealthy"));
    says(&check, &["alarm NOSPACE", "until it is defragmented"]);
    assert!(!check.cause.message.contains("restore"), "{check}");
}

#[test]
fn corrupt_member_is_named_and_removable() {
    let corrupt = with_alarms(&[2], AlarmKind::Corrupt);
    let check = live_etcd(&corrupt, target("cp-1", 1), 1);
    assert_eq!(answer(&check), Answer::Wait("EtcdUnhealthy"));
    says(&check, &["talosctl -n 192.0.2.1 etcd alarm disarm"]);
    insta::assert_snapshot!(check);
    assert!(live_etcd(&corrupt, target("cp-2", 2), 1).passes());
}

#[test]
fn voter_without_a_machine_is_unknown_not_unhealthy() {
    // cp-3 votes but has no TalosMachine. cp-2 is dead, and etcd still accepts writes.
    let list = vec![listed(1), listed(2), listed(3)];
    let mut reports = reports(&[1, 2]);
    reports.insert("cp-2".to_owned(), Err("it does not answer".to_owned()));
    let members = Members::assess(&list, &owners(&[1, 2]), &reports);
    assert_eq!(members.leader, Some(3), "cp-1 follows it");
    assert!(members.by_id(1).unwrap().healthy_voter());
    assert_eq!(members.by_id(3).unwrap().health, Health::Unknown);
    let live = LiveEtcd::Listed(members);
    let dead = Target {
        unhealthy_long: true,
        ..target("cp-2", 2)
    };
    let check = live_etcd(&live, dead, 3);
    says(&check, &["1 of 3"]);
    insta::assert_snapshot!(check);
    assert!(!check.cause.message.contains("restore"), "{check}");
    // An unknown member alone gets a different reason and remedy than an unhealthy one.
    reports.insert("cp-2".to_owned(), Ok(report_of(2)));
    let members = Members::assess(&list, &owners(&[1, 2]), &reports);
    let check = live_etcd(&LiveEtcd::Listed(members), target("cp-1", 1), 1);
    assert_eq!(answer(&check), Answer::Wait("UnknownMember"));
    insta::assert_snapshot!(check);
}

// ---- member ownership ----

fn listed(id: u64) -> ListedMember {
    ListedMember {
        id,
        name: format!("cp-{id}"),
        peer_urls: vec![format!("https://192.0.2.{id}:2380")],
        learner: false,
    }
}

fn owners(ids: &[u64]) -> BTreeMap<u64, String> {
    ids.iter().map(|id| (*id, format!("cp-{id}"))).collect()
}

fn report_of(id: u64) -> NodeReport {
    NodeReport {
        member_id: id,
        leader: 3,
        term: 2,
        applied_index: 100,
        ..NodeReport::default()
    }
}

fn reports(ids: &[u64]) -> BTreeMap<String, Result<NodeReport, String>> {
    ids.iter()
        .map(|id| (format!("cp-{id}"), Ok(report_of(*id))))
        .collect()
}

#[test]
fn members_with_the_same_name_are_matched_by_recorded_id() {
    // Q12: a second "cp-1" that no machine has recorded.
    let stranger = ListedMember { id: 9, ..listed(1) };
    let list = vec![listed(1), listed(2), listed(3), stranger];
    let members = Members::assess(&list, &owners(&[1, 2, 3]), &reports(&[1, 2, 3]));
    assert_eq!(members.by_id(9).unwrap().machine, None);
    assert_eq!(members.voting_machines().len(), 3);
    let check = member_owners(&members, target("cp-1", 1), &[]);
    assert_eq!(answer(&check), Answer::Wait("UnknownMember"));
    says(
        &check,
        &[
            "0000000000000009",
            "cp-1",
            "192.0.2.1",
            "ichor.maesh.dev/etcd-member-id",
        ],
    );
}

/// Member 2, which belongs to cp-2.
fn claimed_twice(other: &str) -> Contested {
    Contested {
        member_id: 2,
        claimed_by: vec!["cp-2".to_owned(), other.to_owned()],
    }
}

#[test]
fn contested_member_blocks_removing_healthy_machines() {
    let list = vec![listed(1), listed(2), listed(3)];
    let members = Members::assess(&list, &owners(&[1, 2, 3]), &reports(&[1, 2, 3]));
    assert!(member_owners(&members, target("cp-1", 1), &[]).passes());
    let twice = [claimed_twice("cp-8")];
    let check = member_owners(&members, target("cp-1", 1), &twice);
    assert_eq!(answer(&check), Answer::Wait("UnknownMember"));
    says(&check, &["cp-2 and cp-8"]);
}

#[test]
fn contested_member_blocks_removing_either_claimant() {
    // cp-9 is dead and was annotated with member 2's ID by mistake, so no report about member 2 is
    // trusted.
    let list = vec![listed(1), listed(2), listed(3)];
    let members = Members::assess(&list, &owners(&[1, 3]), &reports(&[1, 2, 3]));
    let twice = [claimed_twice("cp-9")];
    for machine in ["cp-2", "cp-9"] {
        let target = Target {
            machine,
            member_id: Some(2),
            unhealthy_long: true,
        };
        let check = member_owners(&members, target, &twice);
        assert_eq!(answer(&check), Answer::Wait("UnknownMember"), "{machine}");
        says(&check, &["cp-2 and cp-9"]);
        insta::assert_snapshot!(check);
        // The member belongs to a healthy machine, so the message must not suggest removing it.
        assert!(!check.to_string().contains("remove-member"), "{check}");
    }
}

#[test]
fn unknown_member_blocks_removing_a_machine_without_a_member_id() {
    // cp-1 votes as member 1, but that is not recorded. The live etcd rule sees no member, and the
    // health timer sees a long-unhealthy machine. Only the owners rule stops this healthy voter
    // from bypassing the other checks.
    let list = vec![listed(1), listed(2), listed(3)];
    let members = Members::assess(&list, &owners(&[2, 3]), &reports(&[1, 2, 3]));
    for unhealthy_long in [false, true] {
        let target = Target {
            machine: "cp-1",
            member_id: None,
            unhealthy_long,
        };
        let check = member_owners(&members, target, &[]);
        assert_eq!(answer(&check), Answer::Wait("UnknownMember"));
    }
}

#[test]
fn member_is_unhealthy_if_its_address_reports_another_member() {
    // DHCP gave cp-1's address to cp-2, so member 2 responds for both machines.
    let list = vec![listed(1), listed(2), listed(3)];
    let mut reports = reports(&[1, 2, 3]);
    let two = reports["cp-2"].clone();
    reports.insert("cp-1".to_owned(), two);
    let members = Members::assess(&list, &owners(&[1, 2, 3]), &reports);
    let Health::Unhealthy(why) = &members.by_id(1).unwrap().health else {
        panic!("member 1 is taken for healthy by member 2's word");
    };
    assert!(why.contains("0000000000000002"), "{why}");
    assert!(members.by_id(2).unwrap().healthy_voter());
}

fn target(machine: &str, id: u64) -> Target<'_> {
    Target {
        machine,
        member_id: Some(id),
        unhealthy_long: false,
    }
}

/// Introduces a defect into a healthy report.
type Spoil = fn(&mut NodeReport);

#[test]
fn lagging_or_diverging_member_is_not_a_healthy_voter() {
    let list = vec![listed(1), listed(2), listed(3)];
    let spoil: [(&str, Spoil); 4] = [
        ("entries behind", |r| r.applied_index = 0),
        ("follows", |r| (r.leader, r.term) = (2, 1)),
        ("sees no leader", |r| r.leader = 0),
        ("is a learner", |r| r.learner = true),
    ];
    let mut messages = Vec::new();
    for (why, spoil) in spoil {
        let mut reports = reports(&[1, 2, 3]);
        for report in reports.values_mut().flatten() {
            report.applied_index = 1_000_000;
        }
        spoil(reports.get_mut("cp-1").unwrap().as_mut().unwrap());
        let members = Members::assess(&list, &owners(&[1, 2, 3]), &reports);
        let healthy = members.all.iter().filter(|m| m.healthy_voter()).count();
        assert_eq!(healthy, 2, "{why}");
        let check = live_etcd(&LiveEtcd::Listed(members), target("cp-2", 2), 1);
        assert_ne!(check.verdict, Verdict::Proceed);
        says(&check, &["cp-1 (0000000000000001)"]);
        messages.push(check.cause.message);
    }
    insta::assert_snapshot!(messages.join("\n"));
}

#[test]
fn a_lagging_member_is_unhealthy_even_when_the_leader_is_unreachable() {
    let mut reports = reports(&[1]);
    let ahead = NodeReport {
        applied_index: 50_000,
        ..report_of(2)
    };
    reports.insert("cp-2".to_owned(), Ok(ahead));
    let members = Members::assess(&[1, 2, 3].map(listed), &owners(&[1, 2, 3]), &reports);
    assert!(members.by_id(2).unwrap().healthy_voter());
    assert!(!members.by_id(1).unwrap().healthy_voter());
    let reboot = away(
        &LiveEtcd::Listed(members),
        etcd::target(Some(3), false),
        false,
    );
    assert_eq!(answer(&reboot), Answer::Wait("EtcdUnhealthy"));
}
