//! Model-checks a rolling reboot that competes with the removal of another control plane.
//!
//! Every decision comes from the production scheduler and the production reboot decision. The
//! runner that executes them, the stored objects and the machines are modeled. The agent crashes,
//! responses are lost, workers fail or never return, and a person pauses, skips or cancels.
//!
//! # Assumptions
//!
//! - The lock has one holder at a time; the lock and removal models check that.
//! - A call arrives before its settling time ends, or never.
//! - Nothing changes between the final check and the call.
//! - A control plane stops faster than a crashed agent's Lease expires.
//! - A failed worker is reported as unavailable at once.
//!
//! The reboot's quorum check always passes, so that only the scheduler keeps control planes apart.

mod agent;
mod environment;
mod world;

use stateright::{Checker as _, HasDiscoveries, Model as _};

use crate::explore::reachability;
use environment::SAFE;
use world::{Fault, Removal, Rollout, Safeguard, Violation, World};

/// A canary and three more workers, of which two may be unavailable.
const WORKERS: Rollout = Rollout {
    workers: 4,
    control_planes: 0,
    limit: 2,
    blocked_drain: None,
    faults: &[
        Fault::Crash,
        Fault::LostResponse,
        Fault::Worker,
        Fault::Person,
    ],
    budget: 2,
    disabled: None,
};

const MIXED: Rollout = Rollout {
    workers: 1,
    control_planes: 2,
    ..WORKERS
};

const BLOCKED: Rollout = Rollout {
    workers: 3,
    blocked_drain: Some(1),
    ..WORKERS
};

/// Returns the number of states.
fn assert_safe(model: Rollout) -> usize {
    let checker = model
        .checker()
        .threads(2)
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join();
    checker.assert_properties();
    println!("{model:?}: {} states", checker.unique_state_count());
    checker.unique_state_count()
}

fn is_removed(_: &Rollout, world: &World) -> bool {
    world.removal == Removal::Done
}

#[test]
fn workers_stay_within_the_limit_and_receive_one_call() {
    assert_safe(WORKERS);
}

#[test]
fn control_planes_restart_alone_and_receive_one_call() {
    assert_safe(MIXED);
}

/// The safety checks add that no machine starts while the removal waits.
#[test]
fn a_waiting_removal_always_gets_the_lock() {
    for model in [BLOCKED, MIXED] {
        assert_eq!(reachability(&model, is_removed).err(), None);
    }
}

#[test]
fn a_blocked_drain_that_does_not_yield_starves_the_removal() {
    let model = Rollout {
        disabled: Some(Safeguard::YieldDrain),
        budget: 0,
        ..BLOCKED
    };
    assert!(reachability(&model, is_removed).is_err());
}

#[test]
fn each_safeguard_is_needed() {
    use {Fault as F, Safeguard as S, Violation as V};
    let pair = Rollout {
        workers: 0,
        ..MIXED
    };
    let serial = Rollout {
        limit: 1,
        ..WORKERS
    };
    let cases: [(_, _, &[Fault], _); 9] = [
        (
            S::Roles,
            Rollout {
                control_planes: 3,
                ..pair
            },
            &[],
            V::ControlPlaneNotAlone,
        ),
        (S::Limit, WORKERS, &[], V::BeyondLimit),
        (S::Canary, WORKERS, &[], V::NoCanary),
        (S::Yield, WORKERS, &[], V::RemovalOvertaken),
        (S::Recheck, serial, &[F::Worker], V::BeyondLimit),
        (S::StoredIntent, pair, &[F::Crash], V::CalledTwice),
        (S::SettlingTime, pair, &[F::LostResponse], V::CalledTwice),
        (S::KeepLock, pair, &[], V::TwoControlPlanesDown),
        (
            S::KeepLockWhileStopping,
            pair,
            &[F::Person],
            V::TwoControlPlanesDown,
        ),
    ];
    for (safeguard, model, faults, expected) in cases {
        let model = Rollout {
            faults,
            disabled: Some(safeguard),
            ..model
        };
        let checker = model.checker().finish_when(HasDiscoveries::AnyFailures);
        let path = checker.spawn_bfs().join().discovery(SAFE);
        let found = path.and_then(|path| path.last_state().violation);
        assert_eq!(found, Some(expected), "without {safeguard:?}");
    }
}

#[test]
#[ignore = "make proof: large state space"]
fn proof_larger_rollouts_with_more_faults() {
    let wide = Rollout {
        workers: 5,
        limit: 3,
        budget: 1,
        ..WORKERS
    };
    let long = Rollout {
        workers: 4,
        control_planes: 3,
        ..MIXED
    };
    let states = assert_safe(wide) + assert_safe(long);
    assert_eq!(reachability(&long, is_removed).err(), None);
    println!("proof: {states} states of a rollout with a competing removal: 0 failed");
}
