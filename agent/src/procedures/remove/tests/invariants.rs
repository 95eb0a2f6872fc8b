//! Property tests of invariants that hold for every snapshot.

use proptest::prelude::*;
use proptest::sample::select;

use super::*;

/// The reasons for which the check step refuses a removal.
const REFUSALS: [BlockedReason; 8] = [
    BlockedReason::EtcdUnhealthy,
    BlockedReason::LastControlPlane,
    BlockedReason::QuorumWouldBreak,
    BlockedReason::BelowDeclaredCount,
    BlockedReason::LearnerPresent,
    BlockedReason::UnknownMember,
    BlockedReason::LastWorker,
    BlockedReason::Held,
];

fn maybe<T: Clone + std::fmt::Debug + 'static>(value: T) -> impl Strategy<Value = Option<T>> {
    select(vec![None, Some(value)])
}

fn targets() -> impl Strategy<Value = TargetFact> {
    let answers = (
        select(vec![BOX, OTHER_BOX, ""]),
        select(vec![NODE_ID, "node-b"]),
        select(vec![BOOT, "boot-2"]),
        select(vec!["controlplane", "worker", "unknown"]),
        select(vec![None, Some(ID), Some(NEW_ID)]),
        any::<(bool, bool, bool, bool)>(),
        select(vec![
            ("", false),
            ("Running", false),
            ("Running", true),
            ("Waiting", false),
            ("Waiting", true),
            ("Failed", false),
            ("Finished", false),
        ]),
    )
        .prop_map(|(hardware, node, boot, kind, member_id, flags, service)| {
            let (leads, running, platform_config, partitions) = flags;
            TargetFact::Answers(Box::new(Answer {
                hardware_uuid: hardware.into(),
                node_id: node.into(),
                boot_id: boot.into(),
                machine_type: kind.into(),
                node_name: Some("cp-1".into()),
                member_id,
                leads,
                running,
                stage: if running { "RUNNING" } else { "BOOTING" }.into(),
                lacks: String::new(),
                booted_at: None,
                waiting_services: Vec::new(),
                etcd_service: service.0.into(),
                etcd_crash_loops: service.1,
                partitions: if partitions {
                    vec!["STATE".into()]
                } else {
                    vec![]
                },
                platform_config,
                version: ichor_talos::model::Version::default(),
            }))
        });
    prop_oneof![
        4 => answers,
        1 => select(vec![None, Some(BOX), Some(OTHER_BOX)]).prop_map(maintenance),
        1 => Just(silent()),
        1 => Just(TargetFact::Credentials { why: "expired".into() }),
    ]
}

fn members() -> impl Strategy<Value = Option<LiveEtcd>> {
    let member = (
        select(vec![ID, 0x12, 0x13, NEW_ID]),
        select(vec!["cp-1", "cp-2", ""]),
        1..4_u64,
        any::<(bool, bool)>(),
        select(vec![None, Some("cp-1"), Some("cp-9")]),
    )
        .prop_map(|(id, name, host, (learner, healthy), machine)| Member {
            listed: ListedMember {
                learner,
                ..listed(id, name, host)
            },
            machine: machine.map(str::to_owned),
            health: if healthy {
                Health::Healthy
            } else {
                Health::Unhealthy("its node did not answer".into())
            },
        });
    prop_oneof![
        1 => Just(None),
        1 => Just(no_list()),
        1 => Just(quorum_lost()),
        2 => Just(three()),
        2 => Just(four()),
        4 => proptest::collection::vec(member, 0..5).prop_map(|mut members| {
            // etcd member IDs are unique.
            members.sort_by_key(|m| m.listed.id);
            members.dedup_by_key(|m| m.listed.id);
            etcd(members)
        }),
    ]
}

fn intents() -> impl Strategy<Value = Option<IntentFacts>> {
    let intent = (
        select(vec![
            IntentStep::LeaveEtcd,
            IntentStep::RemoveMember,
            IntentStep::Reset,
            IntentStep::Unknown,
        ]),
        select(vec![None, Some(ID), Some(NEW_ID)]),
        maybe(NODE_ID.to_owned()),
        maybe(BOOT.to_owned()),
        any::<[bool; 7]>(),
    )
        .prop_map(|(call, member_id, node_id, boot_id, flags)| IntentFacts {
            call,
            member_id,
            node_id,
            boot_id,
            never_sent: flags[0],
            accepted: flags[1],
            locked: flags[2],
            seen_stopping: flags[3],
            reboots: flags[4],
            settle_due: flags[5],
            sender_may_live: flags[6],
        });
    prop_oneof![2 => Just(None), 1 => intent.prop_map(Some)]
}

fn machines() -> impl Strategy<Value = MachineFacts> {
    (
        any::<[bool; 9]>(),
        select(vec![None, Some("cafe"), Some("beef")]),
        maybe("cafe".to_owned()),
        proptest::sample::subsequence(RemovalStep::ALL.to_vec(), 0..=7),
        maybe(BOOT.to_owned()),
        (maybe(BOX), maybe(NODE_ID), maybe(ID), maybe("cp-1")),
    )
        .prop_map(|(flags, token, hold, done, leave_boot_id, identity)| {
            let (hardware, node, member, name) = identity;
            MachineFacts {
                name: "cp-1".into(),
                address: "10.0.0.1".into(),
                role: if flags[0] {
                    MachineRole::ControlPlane
                } else {
                    MachineRole::Worker
                },
                identity: MachineIdentity {
                    hardware_uuid: hardware.map(str::to_owned),
                    node_id: node.map(str::to_owned),
                    etcd_member_id: member.map(format_etcd_id),
                    etcd_member_name: name.map(str::to_owned),
                    etcd_peer_urls: if flags[1] {
                        vec!["https://10.0.0.1:2380".into()]
                    } else {
                        vec![]
                    },
                    ..MachineIdentity::default()
                },
                consent: Consent {
                    allow_delete: flags[2],
                    cancel: flags[3] && flags[4],
                    skip_reset: flags[5],
                    accept_rejoin: flags[6],
                    continue_token: token.map(str::to_owned),
                },
                done,
                leave_boot_id,
                leave_by_id: flags[7],
                hold,
                not_wiped: flags[8],
                confirmed: None,
            }
        })
}

fn governings() -> impl Strategy<Value = ClusterState> {
    prop_oneof![
        6 => Just(ClusterState::Cluster),
        1 => any::<bool>().prop_map(|may_finish| ClusterState::TeardownOrphan { may_finish }),
        1 => any::<bool>().prop_map(|turn| ClusterState::TeardownReset { turn }),
        1 => Just(ClusterState::Missing),
        1 => Just(ClusterState::Replaced { uid: "u".into() }),
        1 => Just(ClusterState::NamespaceTerminating),
    ]
}

fn nodes() -> impl Strategy<Value = NodeFact> {
    prop_oneof![
        Just(NodeFact::NotAsked),
        Just(NodeFact::Missing {
            name: "cp-1".into()
        }),
        Just(NodeFact::Unknown {
            why: "Node cp-1 is another machine. Correct spec.nodeName".into()
        }),
        any::<bool>().prop_map(|ready| NodeFact::Present {
            name: "cp-1".into(),
            uid: "u".into(),
            ready,
            boot_id: String::new(),
        }),
    ]
}

fn waits() -> impl Strategy<Value = Waits> {
    let wait = || {
        select(vec![
            None,
            Some(Duration::ZERO),
            Some(6 * MINUTE),
            Some(15 * MINUTE),
            Some(120 * MINUTE),
        ])
    };
    (wait(), wait(), wait()).prop_map(|(still_running, silent, refused)| Waits {
        still_running,
        silent,
        refused,
    })
}

prop_compose! {
    fn snapshots()(
        machine in machines(),
        governing in governings(),
        target in targets(),
        etcd in members(),
        intent in intents(),
        node in nodes(),
        waits in waits(),
        flags in any::<[bool; 3]>(),
        shared in select(vec![None, None, None, Some("cp-9")]),
        check in select(vec![None, Some(BlockedReason::QuorumWouldBreak), Some(BlockedReason::LastWorker)]),
        drain in select(vec![
            DrainFact::Open,
            DrainFact::Blocked { message: "pod web-1: blocked by budget web".into() },
            DrainFact::TimedOut { message: "the drain timed out (spec.drain.timeout): pod web-1 is blocked by budget web".into() },
        ]),
        urgent in maybe("the removal of cp-3".to_owned()),
    ) -> Snapshot {
        Snapshot {
            machine,
            governing,
            lock_held: flags[0],
            node,
            // Only an unreachable machine can be dead.
            dead: flags[1] && matches!(target, TargetFact::Silent { .. }),
            target,
            owner: shared.map(str::to_owned),
            etcd,
            checks: check.map(refusal).into_iter().collect(),
            intent,
            drain,
            urgent_waiter: urgent,
            forfeit_tried: flags[2],
            waits,
            ..at(Phase::Deleted)
        }
    }
}

/// Whether a member that may belong to the target is listed. An ID that another machine also claims
/// and that the target does not report is ignored, because the annotation is mistaken.
fn target_listed(s: &Snapshot) -> bool {
    let Some(LiveEtcd::Listed(members)) = &s.etcd else {
        return false;
    };
    let identity = &s.machine.identity;
    let said = match &s.target {
        TargetFact::Answers(answer) => answer.member_id,
        _ => None,
    };
    members.all.iter().any(|m| {
        let alone = m.machine.as_deref() == Some(s.machine.name.as_str());
        (Some(m.listed.id) == s.machine.member_id() && (alone || said == Some(m.listed.id)))
            || (m.listed.started() && identity.etcd_member_name.as_deref() == Some(&m.listed.name))
            || m.listed
                .peer_urls
                .iter()
                .any(|url| identity.etcd_peer_urls.contains(url))
    })
}

/// Whether a message tells the user what to do, or that no action is needed.
fn names_a_next_step(message: &str) -> bool {
    [
        "ancel the removal",
        "talosctl ",
        "ichor.maesh.dev/",
        "waiting for",
        "continue",
        "retries",
        "finishes when",
        "spec.",
        // Used by rule messages that name a prerequisite.
        " first",
        "restore etcd",
    ]
    .iter()
    .any(|mark| message.contains(mark))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 2048, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn decision_is_deterministic(s in snapshots()) {
        prop_assert_eq!(next(&s), next(&s.clone()));
    }

    #[test]
    fn removal_is_never_refused_or_canceled_after_a_confirmed_leave(s in snapshots()) {
        let mut s = s;
        s.governing = ClusterState::Cluster;
        s.machine.identity.hardware_uuid = Some(BOX.into());
        s.machine.identity.node_id = Some(NODE_ID.into());
        s.machine.done.push(RemovalStep::LeaveEtcd);
        if target_listed(&s) {
            s.etcd = three();
        }
        match next(&s) {
            Step::Blocked { reason, message, .. } => {
                prop_assert!(!REFUSALS.contains(&reason), "{}: {}", reason, message);
            }
            step => prop_assert!(
                !matches!(step, Step::LetGo { .. } | Step::BeginHold),
                "{:?}", step
            ),
        }
    }

    #[test]
    fn sending_requires_the_lock_and_no_unsettled_call(s in snapshots()) {
        if let Step::Send(call) = next(&s) {
            prop_assert!(s.lock_held, "{:?}", call);
            prop_assert!(s.intent.is_none(), "{:?}", call);
        }
    }

    #[test]
    fn nothing_is_sent_without_the_machines_own_cluster(s in snapshots()) {
        if matches!(
            s.governing,
            ClusterState::Missing | ClusterState::Replaced { .. } | ClusterState::NamespaceTerminating
        ) {
            let step = next(&s);
            let untouched = matches!(step, Step::Blocked { .. } | Step::LetGo { .. });
            prop_assert!(untouched, "{:?}", step);
        }
    }

    #[test]
    fn nothing_is_sent_to_a_duplicate_or_without_a_hardware_uuid(s in snapshots()) {
        let unidentified = s.machine.identity.node_id.is_some() && s.machine.identity.hardware_uuid.is_none();
        if s.owner.is_some() || unidentified {
            prop_assert!(!matches!(next(&s), Step::Send(_) | Step::Drain | Step::Forfeit));
        }
    }

    #[test]
    fn reset_requires_the_recorded_machine_and_no_listed_member(s in snapshots()) {
        if let Step::Send(Call::Reset { wipe, .. }) = next(&s) {
            prop_assert!(!wipe.is_empty());
            let TargetFact::Answers(answer) = &s.target else {
                return Err(TestCaseError::fail("a reset to a machine that does not answer"));
            };
            prop_assert_eq!(Some(&answer.hardware_uuid), s.machine.identity.hardware_uuid.as_ref());
            if let Some(node_id) = &s.machine.identity.node_id {
                prop_assert_eq!(node_id, &answer.node_id);
            }
            // A teardown destroys the whole cluster, including its members.
            if !matches!(s.governing, ClusterState::TeardownReset { .. }) {
                prop_assert!(!target_listed(&s));
                prop_assert!(
                    s.machine.role == MachineRole::Worker
                        || matches!(s.etcd, Some(LiveEtcd::Listed(_)))
                );
            }
        }
    }

    #[test]
    fn only_a_listed_member_without_another_owner_is_removed(s in snapshots()) {
        let Step::Send(
            Call::RemoveMember { member_id: id } | Call::LeaveEtcd { member_id: id },
        ) = next(&s)
        else {
            return Ok(());
        };
        let Some(LiveEtcd::Listed(members)) = &s.etcd else {
            return Err(TestCaseError::fail("a member is removed without a list"));
        };
        prop_assert!(members.by_id(id).is_some());
        if Some(id) != s.machine.member_id() {
            let own = members
                .all
                .iter()
                .filter(|m| m.listed.id == id)
                .any(|m| m.machine.as_deref().is_none_or(|name| name == "cp-1"));
            prop_assert!(own);
        }
    }

    #[test]
    fn every_blocked_message_names_a_next_step(s in snapshots()) {
        if let Step::Blocked { reason, message, .. } = next(&s) {
            prop_assert!(names_a_next_step(&message), "{}: {}", reason, message);
        }
    }

    #[test]
    fn finishing_requires_the_confirm_step(s in snapshots()) {
        if next(&s) == Step::Finish {
            prop_assert!(s.machine.did(RemovalStep::Confirm));
            prop_assert!(s.intent.is_none());
        }
    }

    #[test]
    fn skipping_the_wipe_requires_consent_and_an_unreachable_machine(s in snapshots()) {
        if let Step::Wiped { not_wiped: true, confirmed } = next(&s) {
            prop_assert!(!confirmed);
            prop_assert!(s.machine.consent.skip_reset);
            if let TargetFact::Answers(answer) = &s.target {
                prop_assert_ne!(Some(&answer.hardware_uuid), s.machine.identity.hardware_uuid.as_ref());
            }
        }
    }

    #[test]
    fn confirmed_wipe_requires_the_recorded_machine_in_maintenance(s in snapshots()) {
        if let Step::Wiped { confirmed: true, .. } = next(&s) {
            prop_assert_eq!(&s.target, &maintenance(s.machine.identity.hardware_uuid.as_deref()));
        }
    }
}
