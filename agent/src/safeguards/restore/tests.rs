//! Tests of the restore decisions.

use std::collections::BTreeMap;

use ichor_api::common::find_condition;
use ichor_api::conditions::{RESTORED, RestoredReason};
use ichor_api::restore::{HeldWork, HeldWorkKind};
use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_rules::etcd::{ListedMember, Members};
use kube::ResourceExt as _;
use serde_json::json;

use super::decide::{Assessment, Evidence, compare, note_discarded, update};
use RestoredReason::{
    Acknowledged, AllControlPlanesRebooted, ControlPlanesUnreachable, RaftIndexDecreased,
};

const PENDING: bool = true;
const IDLE: bool = false;

/// Each character of `boots` is one control plane's boot ID; `-` is unreachable.
fn seen(boots: &str, raft_index: Option<i64>) -> Evidence {
    let boot = |(n, id): (usize, char)| (format!("cp-{n}"), (id != '-').then(|| id.to_string()));
    Evidence {
        boots: boots.chars().enumerate().map(boot).collect(),
        raft_index,
        ..Evidence::default()
    }
}

fn recorded(boots: &str) -> TalosCluster {
    let mut cluster = serde_json::from_value(json!({
        "metadata": {"name": "demo", "namespace": "default", "uid": "1"},
        "spec": {"controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": {"name": "talos"}}},
    }))
    .unwrap();
    assert_eq!(
        reconcile(&mut cluster, seen(boots, Some(100)), PENDING),
        None
    );
    cluster
}

fn reconcile(
    cluster: &mut TalosCluster,
    evidence: Evidence,
    pending: bool,
) -> Option<RestoredReason> {
    let mut status = cluster.status.clone().unwrap_or_default();
    let suspicion = compare(
        &status.restore_detection.clone().unwrap_or_default(),
        &evidence,
    );
    let work = pending.then(|| HeldWork {
        kind: HeldWorkKind::Removal,
        name: "worker-1".into(),
    });
    update(
        &mut status,
        cluster,
        &Assessment {
            evidence,
            suspicion,
        },
        work.into_iter().collect(),
    );
    let reason =
        find_condition(&status.conditions, RESTORED).and_then(|c| RestoredReason::of(c.reason));
    cluster.status = Some(status);
    assert_eq!(
        cluster.restore_hold().is_some(),
        reason.is_some_and(|r| r != Acknowledged)
    );
    reason
}

fn acknowledge(cluster: &mut TalosCluster) {
    let token = cluster.restore_hold().unwrap().to_owned();
    cluster
        .annotations_mut()
        .insert(names::RESUME.into(), token);
}

#[test]
fn each_difference_has_its_result() {
    for (boots, index, pending, expected) in [
        ("abc", Some(100), PENDING, None),
        ("xyc", Some(150), PENDING, None),
        ("a--", None, PENDING, None),
        ("xyz", Some(150), IDLE, None),
        ("---", None, IDLE, None),
        ("xyz", Some(150), PENDING, Some(AllControlPlanesRebooted)),
        ("x--", None, PENDING, Some(AllControlPlanesRebooted)),
        ("---", None, PENDING, Some(ControlPlanesUnreachable)),
        ("xyz", Some(99), IDLE, Some(RaftIndexDecreased)),
        ("abc", Some(3), IDLE, Some(RaftIndexDecreased)),
    ] {
        let result = reconcile(&mut recorded("abc"), seen(boots, index), pending);
        assert_eq!(result, expected, "{boots} {index:?} {pending}");
    }
}

#[test]
fn a_reboot_by_ichor_excuses_only_that_boot() {
    let after = |before, boots, index| {
        let evidence = Evidence {
            excused: ["a".to_owned()].into(),
            ..seen(boots, index)
        };
        reconcile(&mut recorded(before), evidence, PENDING)
    };
    assert_eq!(after("a", "x", Some(150)), None);
    assert_eq!(after("a", "-", None), None);
    assert_eq!(after("a", "x", Some(3)), Some(RaftIndexDecreased));
    assert_eq!(after("x", "y", Some(150)), Some(AllControlPlanesRebooted));
    assert_eq!(
        after("abc", "xyz", Some(150)),
        Some(AllControlPlanesRebooted)
    );
}

#[test]
fn a_restore_is_held_until_its_own_token_is_acknowledged() {
    let cluster = &mut recorded("abc");
    reconcile(cluster, seen("xyz", Some(3)), PENDING);
    assert_eq!(
        reconcile(cluster, seen("xyz", Some(200)), IDLE),
        Some(RaftIndexDecreased)
    );
    acknowledge(cluster);
    assert_eq!(
        reconcile(cluster, seen("xyz", Some(50)), PENDING),
        Some(Acknowledged)
    );
    assert_eq!(
        reconcile(cluster, seen("xyz", Some(60)), PENDING),
        Some(Acknowledged)
    );
    assert_eq!(
        reconcile(cluster, seen("uvw", Some(3)), PENDING),
        Some(RaftIndexDecreased)
    );
}

#[test]
fn acknowledging_a_power_failure_does_not_acknowledge_a_restore() {
    let cluster = &mut recorded("abc");
    reconcile(cluster, seen("xyz", None), PENDING);
    acknowledge(cluster);
    assert_eq!(
        reconcile(cluster, seen("xyz", Some(3)), PENDING),
        Some(RaftIndexDecreased)
    );
}

#[test]
fn a_suspicion_ends_when_its_cause_or_the_work_is_gone() {
    let cluster = &mut recorded("abc");
    reconcile(cluster, seen("---", None), PENDING);
    assert_eq!(reconcile(cluster, seen("abc", Some(110)), PENDING), None);
    reconcile(cluster, seen("xyz", Some(120)), PENDING);
    assert_eq!(reconcile(cluster, seen("xyz", Some(130)), IDLE), None);
    assert_eq!(reconcile(cluster, seen("xyz", Some(140)), PENDING), None);
}

#[test]
fn members_count_as_discarded_only_after_an_acknowledged_restore() {
    let machine = |id: u64| {
        let machine = json!({
            "metadata": {"name": format!("cp-{id}")},
            "spec": {"clusterRef": {"name": "demo"}, "role": "controlplane", "address": "192.0.2.1"},
            "status": {"identity": {"etcdMemberID": names::format_etcd_id(id)}},
        });
        serde_json::from_value::<TalosMachine>(machine).unwrap()
    };
    let discarded_with = |cluster: &mut TalosCluster, id| {
        let list = [ListedMember {
            id,
            name: String::new(),
            peer_urls: Vec::new(),
            learner: false,
        }];
        let reports = BTreeMap::<_, Result<_, String>>::new();
        let members = Members::assess(&list, &BTreeMap::new(), &reports);
        let status = cluster.status.as_mut().unwrap();
        note_discarded(status, &[1, 2, 3].map(machine), Some(&members), None);
        let ids = cluster.discarded_members().iter();
        ids.filter_map(|id| names::parse_etcd_id(id))
            .collect::<Vec<_>>()
    };
    let cluster = &mut recorded("abc");
    assert_eq!(discarded_with(cluster, 1), [0; 0], "removed, not discarded");
    reconcile(cluster, seen("x--", Some(3)), IDLE);
    assert_eq!(discarded_with(cluster, 1), [0; 0], "not acknowledged");
    // The old cluster returns while the restored one is unreachable.
    let old = [1, 2, 3].map(|id| ichor_rules::etcd::ListedMember {
        id,
        name: id.to_string(),
        peer_urls: Vec::new(),
        learner: false,
    });
    let reports = BTreeMap::<_, Result<_, String>>::new();
    let old = Members::assess(&old, &BTreeMap::new(), &reports);
    note_discarded(
        cluster.status.as_mut().unwrap(),
        &[1, 2, 3].map(machine),
        Some(&old),
        None,
    );
    assert!(super::is_left_behind(
        cluster.restore_detection().unwrap(),
        &old
    ));
    acknowledge(cluster);
    reconcile(cluster, seen("x--", Some(4)), IDLE);
    assert_eq!(discarded_with(cluster, 1), [2, 3]);
    reconcile(cluster, seen("uvw", Some(5)), PENDING);
    assert_eq!(discarded_with(cluster, 1), [2, 3], "after a power failure");
    assert_eq!(discarded_with(cluster, 2), [3], "listed again");
}

#[test]
fn an_outage_does_not_erase_the_record() {
    let cluster = &mut recorded("abc");
    let record = cluster.restore_detection().cloned();
    reconcile(cluster, seen("---", None), IDLE);
    assert_eq!(cluster.restore_detection(), record.as_ref());
}

#[test]
fn an_acknowledged_outage_keeps_the_recorded_index() {
    let cluster = &mut recorded("abc");
    reconcile(cluster, seen("---", None), PENDING);
    acknowledge(cluster);
    for _ in 0..2 {
        assert_eq!(
            reconcile(cluster, seen("---", None), PENDING),
            Some(Acknowledged)
        );
    }
    assert_eq!(
        reconcile(cluster, seen("xyz", Some(3)), IDLE),
        Some(RaftIndexDecreased)
    );
}
