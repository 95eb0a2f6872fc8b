//! Model-checks the lock protocol over every interleaving of two agents, a slow API server, late
//! messages, crashes and manual edits.
//!
//! The model calls the same [`ichor_lock::protocol`] functions as the agent. A frozen process is
//! modeled as an agent that takes no step while time passes.

mod agents;
mod canon;
mod world;

use std::time::Instant;

use stateright::{Checker, HasDiscoveries, Model, Property};
use world::{Action, Setup, Sight, World};

impl Model for Setup {
    type State = World;
    type Action = Action;

    fn init_states(&self) -> Vec<World> {
        vec![World::new(self)]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Action>) {
        actions.extend(world.possible(self));
    }

    fn next_state(&self, world: &World, action: Action) -> Option<World> {
        world.after(self, action)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = vec![
            Property::always(ONE_CALL, |_, world: &World| world.calls.len() <= 1),
            Property::always(ONCE, |_, world: &World| {
                world.machines.iter().all(|machine| machine.done <= 1)
            }),
            Property::always(TAKEABLE, |_, world: &World| {
                world.takeable_by_a_fresh_process()
            }),
        ];
        // A deleted Lease is acquired without a wait. Until the old holder's next renewal, only the
        // intents prevent overlapping calls.
        if !self.meddling {
            properties.push(Property::always(HOLDER, |_, world: &World| {
                !world.sent_without_holding
            }));
            properties.push(Property::always(BELIEF, |_, world: &World| {
                world.believers() <= 1
            }));
        }
        properties
    }
}

const ONE_CALL: &str = "at most one irreversible call is under way";
const ONCE: &str = "no machine is hit twice";
const TAKEABLE: &str = "a process that watches the lock long enough gets it";
const HOLDER: &str = "whoever sends under a fresh permit holds the lock";
const BELIEF: &str = "no two believe at once that they hold the lock";

/// Checks the properties in every reachable state, and that each of `sights` occurs, so that the
/// run is not vacuous. Returns the number of states.
fn check(setup: Setup, sights: &[Sight]) -> usize {
    let start = Instant::now();
    let checker = setup.clone().checker().threads(2).spawn_bfs().join();
    println!(
        "{setup:?}: {} states in {:?}",
        checker.unique_state_count(),
        start.elapsed()
    );
    checker.assert_properties();
    for sight in sights {
        assert!(setup.has_seen(*sight), "{sight:?} never happened");
    }
    checker.unique_state_count()
}

/// The events that time and a dead or frozen agent cause without any other fault.
const ALWAYS: [Sight; 6] = [
    Sight::Expiry,
    Sight::GaveBack,
    Sight::NotHappened,
    Sight::Stale,
    Sight::Lost,
    Sight::OrphanCall,
];

/// Asserts that the model, with one rule disabled, violates the property `expected`.
fn breaks(setup: Setup, expected: &'static str) {
    let start = Instant::now();
    let checker = setup
        .clone()
        .checker()
        .threads(2)
        .finish_when(HasDiscoveries::AllOf([expected].into()))
        .spawn_bfs()
        .join();
    println!(
        "{setup:?}: {} states in {:?}",
        checker.unique_state_count(),
        start.elapsed()
    );
    let path = checker.discovery(expected);
    let path =
        path.unwrap_or_else(|| panic!("without the rule, {expected:?} still holds: {setup:?}"));
    println!("counterexample: {:?}", path.into_actions());
}

#[test]
fn two_operations_in_two_agents_never_overlap() {
    let sights = [
        &ALWAYS[..],
        &[Sight::LookedUp, Sight::LateWrite, Sight::BothDone],
    ]
    .concat();
    check(Setup::default(), &sights);
}

#[test]
fn operation_runs_once_with_two_leaders() {
    let setup = Setup {
        operations: [0, 0],
        ..Setup::default()
    };
    let sights = [
        &ALWAYS[..],
        &[
            Sight::LookedUp,
            Sight::LateWrite,
            Sight::HandedOver,
            Sight::Leftover,
        ],
    ]
    .concat();
    check(setup, &sights);
}

#[test]
fn calls_never_overlap_after_the_lease_is_deleted() {
    let setup = Setup {
        mishaps: false,
        meddling: true,
        ..Setup::default()
    };
    check(
        setup,
        &[&ALWAYS[..], &[Sight::Deleted, Sight::BothDone]].concat(),
    );
}

#[test]
#[ignore = "make proof: every pair of faults takes minutes"]
fn calls_never_overlap_with_any_two_faults() {
    let mut states = 0;
    for operations in [[0, 1], [0, 0]] {
        for meddling in [false, true] {
            let setup = Setup {
                operations,
                faults: 2,
                meddling,
                ..Setup::default()
            };
            states += check(
                setup,
                &[&ALWAYS[..], &[Sight::LookedUp, Sight::LateWrite]].concat(),
            );
        }
    }
    println!("proof: {states} states of the lock with two faults: 0 failed");
}

#[test]
fn without_compare_and_swap_calls_overlap() {
    let mut setup = Setup::default();
    setup.rules.compare_and_swap = false;
    breaks(setup, ONE_CALL);
}

#[test]
fn without_the_holder_check_calls_overlap() {
    let mut setup = Setup {
        mishaps: false,
        meddling: true,
        ..Setup::default()
    };
    setup.rules.holder_check = false;
    breaks(setup, ONE_CALL);
}

#[test]
fn without_local_clock_expiry_a_live_holder_is_replaced() {
    let mut setup = Setup::default();
    setup.rules.own_clock = false;
    breaks(setup, HOLDER);
}

#[test]
fn without_the_intent_check_under_the_lock_calls_overlap() {
    let mut setup = Setup::default();
    setup.rules.intents_after_acquisition = false;
    breaks(setup, ONE_CALL);
}

#[test]
fn without_the_time_limit_from_renewal_to_send_calls_overlap() {
    let mut setup = Setup::default();
    setup.rules.send_limit = false;
    breaks(setup, ONE_CALL);
}

#[test]
fn without_reading_back_lost_writes_two_agents_claim_the_lock() {
    let mut setup = Setup::default();
    setup.rules.lost_answers_looked_up = false;
    breaks(setup, BELIEF);
}

#[test]
fn with_the_intent_after_the_renewal_calls_overlap() {
    let mut setup = Setup {
        mishaps: false,
        meddling: true,
        ..Setup::default()
    };
    setup.rules.intent_first = false;
    breaks(setup, ONE_CALL);
}

#[test]
fn if_any_pod_may_hand_a_lock_over_two_agents_claim_it() {
    let mut setup = Setup {
        operations: [0, 0],
        ..Setup::default()
    };
    setup.rules.only_own_leftovers = false;
    breaks(setup, BELIEF);
}
