//! Table tests of the reboot decision, `next`.

use std::time::Duration;

use ichor_api::conditions::{BlockedReason, IntentStep};
use ichor_api::operation::OperationPhase;
use ichor_api::reason::Reason;
use ichor_rules::{Check, Rule};
use ichor_talos::Stage;

use super::decide::{Limits, MemberError, Seen, Snapshot, Step, next};
use crate::probe::facts::{Answer, DrainFact, IntentFacts};

const MINUTE: Duration = Duration::from_secs(60);

pub fn answers(boot_id: &str) -> Seen {
    Seen::Machine(Box::new(Answer {
        boot_id: boot_id.to_owned(),
        running: true,
        stage: "RUNNING".to_owned(),
        ..Answer::default()
    }))
}

fn at(stage: Stage) -> Seen {
    Seen::Machine(Box::new(Answer {
        boot_id: "boot-1".to_owned(),
        running: false,
        stage: stage.to_string(),
        ..Answer::default()
    }))
}

fn pause_reason(step: &Step) -> Option<Reason> {
    match step {
        Step::Pause(cause) => Some(cause.reason),
        _ => None,
    }
}

/// A healthy, drained machine, with the lock held.
pub fn ready() -> Snapshot {
    Snapshot {
        machine: "cp-1".to_owned(),
        shutdown: false,
        impossible: None,
        cancelled: false,
        paused: false,
        started: true,
        skip: None,
        gives_way: None,
        lock_held: true,
        seen: answers("boot-1"),
        node_ready: Some(true),
        member: Ok(()),
        static_pods: None,
        recovered: false,
        daemon_sets: super::decide::DaemonSetFact::Ready,
        tries: false,
        staging: None,
        storage: None,
        install: super::decide::InstallFact::Settled,
        boot: crate::engine::rollout::BootOutcome::Settled,
        checks: vec![Check::proceed(Rule::Away, None, "two are left")],
        intent: None,
        left_boot: None,
        drained: true,
        drain: DrainFact::Open,
        rival: None,
        forfeit_tried: false,
        waited: Duration::ZERO,
        away: Duration::ZERO,
        limits: Limits {
            begin: 60 * MINUTE,
            leave_boot: 10 * MINUTE,
            come_back: 15 * MINUTE,
        },
    }
}

/// The call was sent to boot 1 and may have arrived.
pub fn sent(change: impl FnOnce(&mut IntentFacts)) -> Snapshot {
    let mut intent = IntentFacts {
        call: IntentStep::Unknown,
        member_id: None,
        node_id: None,
        boot_id: Some("boot-1".to_owned()),
        never_sent: false,
        accepted: false,
        locked: false,
        seen_stopping: false,
        reboots: true,
        settle_due: false,
        sender_may_live: false,
    };
    change(&mut intent);
    Snapshot {
        intent: Some((intent, true)),
        ..ready()
    }
}

/// The call to end boot 1 took effect.
pub fn told(seen: Seen) -> Snapshot {
    Snapshot {
        left_boot: Some("boot-1".to_owned()),
        seen,
        ..ready()
    }
}

fn ends(step: &Step) -> Option<(OperationPhase, bool)> {
    match step {
        Step::End {
            phase, uncordon, ..
        } => Some((*phase, *uncordon)),
        _ => None,
    }
}

#[test]
fn only_an_unblocked_operation_takes_the_lock() {
    assert_eq!(next(&ready()), Step::Send);
    for drained in [true, false] {
        let free = Snapshot {
            lock_held: false,
            drained,
            ..ready()
        };
        assert_eq!(next(&free), Step::AcquireLock);
    }
    let refused = Snapshot {
        lock_held: false,
        checks: vec![Check::wait(
            Rule::Away,
            BlockedReason::EtcdUnhealthy,
            None,
            "no",
        )],
        ..ready()
    };
    assert!(matches!(
        next(&refused),
        Step::Blocked(BlockedReason::EtcdUnhealthy, _)
    ));
    // A request that is an hour old must not proceed unattended.
    let late = Snapshot {
        waited: 60 * MINUTE,
        ..refused
    };
    assert_eq!(pause_reason(&next(&late)), Some(Reason::EtcdUnhealthy));
}

#[test]
fn call_is_resent_only_if_the_first_cannot_take_effect() {
    let step = next(&sent(|_| {}));
    assert!(matches!(step, Step::Wait(..)), "{step:?}");
    let left = Step::Left {
        boot_id: "boot-1".to_owned(),
    };
    assert_eq!(next(&sent(|i| i.accepted = true)), left);
    let rebooted = Snapshot {
        seen: answers("boot-2"),
        ..sent(|_| {})
    };
    assert_eq!(next(&rebooted), left);
    for withdrawn in [sent(|i| i.never_sent = true), sent(|i| i.settle_due = true)] {
        assert!(matches!(next(&withdrawn), Step::WithdrawIntent(..)));
    }
    // The machine is stopping its pods, which outlasts the call's deadline.
    let going = Snapshot {
        seen: at(Stage::Rebooting),
        ..sent(|i| i.settle_due = true)
    };
    assert_eq!(next(&going), left);
    // Another pod may still send the call.
    let step = next(&sent(|i| {
        i.settle_due = true;
        i.sender_may_live = true;
    }));
    assert!(matches!(step, Step::Wait(..)), "{step:?}");
}

#[test]
fn reboot_completes_when_node_and_member_are_healthy_in_a_new_boot() {
    let done = Some((OperationPhase::Complete, true));
    assert_eq!(ends(&next(&told(answers("boot-2")))), done);
    let not_yet = [
        told(answers("boot-1")),
        told(Seen::Silent("no route".to_owned())),
        Snapshot {
            node_ready: Some(false),
            ..told(answers("boot-2"))
        },
        Snapshot {
            member: Err(MemberError::Unhealthy("a learner".to_owned())),
            ..told(answers("boot-2"))
        },
    ];
    for mut s in not_yet {
        assert!(matches!(next(&s), Step::Wait(..)), "{s:?}");
        s.away = 15 * MINUTE;
        let step = next(&s);
        let same_boot = s.seen == answers("boot-1");
        // If the machine never rebooted, the operation fails and uncordons the Node.
        let failed = ends(&step) == Some((OperationPhase::Failed, true));
        assert_eq!(failed, same_boot, "{step:?}");
        let reason = (!same_boot).then_some(Reason::NodeUnreachable);
        assert_eq!(pause_reason(&step), reason, "{step:?}");
        // A paused operation still completes automatically.
        s.paused = true;
        s.seen = answers("boot-2");
        (s.node_ready, s.member) = (Some(true), Ok(()));
        assert_eq!(ends(&next(&s)), done);
    }
}

#[test]
fn shutdown_completes_when_the_machine_is_off_and_keeps_the_cordon() {
    let off = |node_ready| Snapshot {
        shutdown: true,
        node_ready,
        ..told(Seen::Silent("no route".to_owned()))
    };
    let step = next(&off(Some(false)));
    assert_eq!(ends(&step), Some((OperationPhase::Complete, false)));
    assert!(matches!(next(&off(Some(true))), Step::Wait(..)));
    assert!(matches!(next(&off(None)), Step::Wait(..)));
}

#[test]
fn cancellation_ends_the_operation_and_uncordons_the_node() {
    let failed = Some((OperationPhase::Failed, true));
    for s in [ready(), told(Seen::Silent("no route".to_owned()))] {
        let taken_back = Snapshot {
            cancelled: true,
            ..s.clone()
        };
        assert_eq!(ends(&next(&taken_back)), failed);
        let removed = Snapshot {
            impossible: Some("cp-1 is being removed".to_owned()),
            ..s
        };
        assert_eq!(ends(&next(&removed)), failed);
    }
    // A member that is about to stop still counts, so the lock is kept until it stops.
    for seen in [answers("boot-1"), at(Stage::Rebooting)] {
        let going = Snapshot {
            cancelled: true,
            impossible: Some("cp-1 is being removed".to_owned()),
            away: MINUTE,
            ..told(seen)
        };
        assert!(matches!(next(&going), Step::Wait(..)));
    }
    let slow = Snapshot {
        away: 20 * MINUTE,
        ..told(at(Stage::Rebooting))
    };
    insta::assert_debug_snapshot!("stuck_in_the_old_boot", next(&slow));
    // An unsettled call is resolved before the cancellation.
    let unsettled = Snapshot {
        cancelled: true,
        ..sent(|_| {})
    };
    assert!(matches!(next(&unsettled), Step::Wait(..)));
}

#[test]
fn other_activity_on_the_machine_is_not_interrupted() {
    let mut s = ready();
    for (stage, goes) in [
        (Stage::Resetting, false),
        (Stage::Upgrading, false),
        (Stage::Rebooting, false),
        (Stage::Booting, true),
    ] {
        s.seen = at(stage);
        assert_eq!(next(&s) == Step::Send, goes, "{stage}");
    }
    // A configuration trial is not interrupted either.
    let tries = Snapshot {
        tries: true,
        ..ready()
    };
    assert!(matches!(next(&tries), Step::Blocked(..)));
    // Nor is a call that a removal sent. This operation can still be canceled, and stays paused if
    // it was paused.
    let mut s = sent(|_| {});
    s.intent = s.intent.map(|(intent, _)| (intent, false));
    assert!(matches!(next(&s), Step::Blocked(..)));
    s.paused = true;
    assert_eq!(next(&s), Step::Paused);
    s.cancelled = true;
    assert_eq!(ends(&next(&s)), Some((OperationPhase::Failed, true)));
}

#[test]
fn permanently_blocked_drain_pauses_the_operation() {
    let mut s = Snapshot {
        drained: false,
        drain: DrainFact::Blocked {
            message: "web-0 waits for its budget".to_owned(),
        },
        ..ready()
    };
    assert_eq!(next(&s), Step::Drain);
    s.waited = 60 * MINUTE;
    assert_eq!(pause_reason(&next(&s)), Some(Reason::DrainFailed));
}

#[test]
fn blocked_drain_yields_to_its_rival() {
    let drain = DrainFact::Blocked {
        message: "budget web".to_owned(),
    };
    let waits = Some("worker-2".to_owned());
    let free = Snapshot {
        lock_held: false,
        rival: waits.clone(),
        ..ready()
    };
    let blocked = Snapshot {
        drain,
        drained: false,
        rival: waits,
        ..ready()
    };
    for snapshot in [free, blocked] {
        let Step::Blocked(reason, message) = next(&snapshot) else {
            panic!("{:?}", next(&snapshot));
        };
        assert_eq!(reason, BlockedReason::Yielded);
        assert!(message.contains("worker-2"), "{message}");
    }
}

#[test]
fn a_machine_takes_its_slot_under_the_lock_before_any_disruption() {
    for drained in [false, true] {
        let waiting = |lock_held| {
            next(&Snapshot {
                started: false,
                drained,
                lock_held,
                ..ready()
            })
        };
        assert_eq!(waiting(false), Step::AcquireLock);
        assert_eq!(waiting(true), Step::Start);
    }
    let displaced = Snapshot {
        gives_way: Some(String::new()),
        ..ready()
    };
    assert!(matches!(
        next(&displaced),
        Step::Blocked(BlockedReason::Yielded, _)
    ));
}

#[test]
fn a_machine_that_may_still_go_down_is_not_skipped() {
    let is_skipped = |s| {
        matches!(
            next(&Snapshot {
                skip: Some(String::new()),
                ..s
            }),
            Step::Skip(..)
        )
    };
    let leaving = Snapshot {
        left_boot: Some("boot-1".to_owned()),
        ..ready()
    };
    assert!(is_skipped(ready()));
    assert!(!is_skipped(sent(|_| {})));
    assert!(!is_skipped(leaving.clone()));
    assert!(is_skipped(Snapshot {
        seen: Seen::Silent(String::new()),
        ..leaving
    }));
}

#[test]
fn the_request_that_stages_the_configuration_is_a_wait_and_not_a_block() {
    let message = "staging".to_owned();
    let staging = |call| Snapshot {
        staging: Some(message.clone()),
        intent: sent(|intent| intent.call = call)
            .intent
            .map(|(intent, _)| (intent, false)),
        ..ready()
    };
    let wait = Step::AwaitStaging(message.clone());
    assert_eq!(next(&staging(IntentStep::Configure)), wait);
    assert_ne!(next(&staging(IntentStep::Reset)), wait);
}

#[test]
fn a_machine_that_recovers_during_a_pause_is_uncordoned() {
    let paused = |seen| Snapshot {
        paused: true,
        daemon_sets: super::decide::DaemonSetFact::Starting(String::new()),
        ..told(seen)
    };
    assert_eq!(next(&paused(answers("boot-2"))), Step::UncordonWhilePaused);
    assert_eq!(next(&paused(Seen::Silent(String::new()))), Step::Paused);
}
