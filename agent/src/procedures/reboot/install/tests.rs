//! Table tests of the reboot decision during an installation.

use ichor_api::conditions::{BlockedReason, IntentStep};
use ichor_api::obstacle::Obstacle;
use ichor_rules::{Check, Rule};

use super::decide::{Evidence, InstallFact, InstallStep};
use crate::procedures::reboot::decide::{Snapshot, Step, next};
use crate::procedures::reboot::tests::{answers, ready, sent, told};

fn refusal() -> Obstacle {
    Obstacle::new(ichor_api::reason::Reason::InstallFailed, String::new())
}

#[test]
fn the_pull_precedes_the_lock_and_the_drain_precedes_the_installer() {
    for (install, lock_held, drained, expected) in [
        (
            InstallFact::Blocked(refusal()),
            false,
            false,
            Step::Install(InstallStep::Block(refusal())),
        ),
        (
            InstallFact::NeedsPull,
            false,
            false,
            Step::Install(InstallStep::Pull),
        ),
        (InstallFact::NeedsPins, false, false, Step::AcquireLock),
        (
            InstallFact::NeedsPins,
            true,
            false,
            Step::Install(InstallStep::Pin),
        ),
        (InstallFact::NeedsInstall, true, false, Step::Drain),
        (InstallFact::NeedsInstall, false, true, Step::AcquireLock),
        (
            InstallFact::NeedsInstall,
            true,
            true,
            Step::Install(InstallStep::Install),
        ),
        (InstallFact::Settled, true, true, Step::Send),
    ] {
        assert_eq!(
            next(&Snapshot {
                lock_held,
                install,
                drained,
                ..ready()
            }),
            expected
        );
    }
}

#[test]
fn nothing_is_installed_on_a_machine_that_may_not_reboot() {
    let checks = vec![Check::wait(
        Rule::Away,
        BlockedReason::EtcdUnhealthy,
        None,
        "one member is down",
    )];
    let step = next(&Snapshot {
        install: InstallFact::NeedsInstall,
        checks,
        ..ready()
    });
    assert!(matches!(step, Step::Blocked(..)), "{step:?}");
}

#[test]
fn a_lost_response_is_settled_only_by_evidence() {
    use Evidence::{Exited, Inconclusive, NotStarted};
    use InstallStep::{Await, Settle};
    for (install, settle_due, sender_may_live, expected) in [
        (
            InstallFact::Sent(Exited(0)),
            false,
            false,
            Settle(Exited(0)),
        ),
        (InstallFact::Sent(NotStarted), false, false, Await),
        (InstallFact::Sent(NotStarted), true, true, Await),
        (
            InstallFact::Sent(NotStarted),
            true,
            false,
            Settle(NotStarted),
        ),
        (
            InstallFact::Sent(Inconclusive),
            true,
            false,
            Settle(Inconclusive),
        ),
        (InstallFact::Blocked(refusal()), false, false, Await),
        (InstallFact::Settled, true, false, Settle(Inconclusive)),
    ] {
        let lost = sent(|intent| {
            (intent.call, intent.settle_due, intent.sender_may_live) =
                (IntentStep::Install, settle_due, sender_may_live);
        });
        assert_eq!(
            next(&Snapshot {
                install,
                cancelled: true,
                ..lost
            }),
            Step::Install(expected)
        );
    }
}

#[test]
fn a_healthy_machine_is_not_complete_until_its_image_is_verified() {
    for (install, paused, expected) in [
        (
            InstallFact::Failed(refusal()),
            false,
            Step::Install(InstallStep::Pause(refusal())),
        ),
        // Talos can fall back long after the operation has paused for the slow boot.
        (
            InstallFact::Failed(refusal()),
            true,
            Step::Install(InstallStep::Pause(refusal())),
        ),
        (InstallFact::FellBack, true, Step::Paused),
        (
            InstallFact::Blocked(refusal()),
            false,
            Step::Wait(String::new()),
        ),
    ] {
        assert_eq!(
            next(&Snapshot {
                paused,
                install,
                ..told(answers("boot-2"))
            }),
            expected
        );
    }
}
