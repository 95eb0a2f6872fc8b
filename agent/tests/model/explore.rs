//! Runs the model checker and the checks that it cannot express itself.

use std::collections::HashMap;
use std::hash::Hash;

use stateright::{Checker, HasDiscoveries, Model};

use super::steps::Removals;
use super::world::{Broken, World};

const SAFE: &str = "nothing that must not happen happens";

/// Asserts that every property holds in every state. Returns the number of states.
#[track_caller]
pub fn safe(model: &Removals) -> usize {
    let checker = model.checker().threads(2).spawn_bfs().join();
    println!(
        "{:?}: {} states, {} steps deep",
        model.budget,
        checker.unique_state_count(),
        checker.max_depth()
    );
    for (name, path) in checker.discoveries() {
        assert_eq!(name, "a removal comes to its end", "{:#?}", trace(path));
    }
    checker.assert_properties();
    checker.unique_state_count()
}

/// Asserts that the model, with one safeguard disabled, violates the invariant `broken`.
#[track_caller]
pub fn violated(model: &Removals, broken: Broken) {
    let checker = model
        .checker()
        .threads(2)
        .finish_when(HasDiscoveries::AnyOf([SAFE].into()))
        .spawn_bfs()
        .join();
    let Some(path) = checker.discovery(SAFE) else {
        panic!("the sentence that was left out is not needed, says the model");
    };
    assert_eq!(path.last_state().broken, Some(broken));
    println!(
        "{} states; {:#?}",
        checker.unique_state_count(),
        trace(path)
    );
}

/// Formats a counterexample as a list of states and actions.
fn trace(path: stateright::Path<World, super::steps::Action>) -> Vec<String> {
    path.into_vec()
        .iter()
        .map(|(world, action)| {
            let action = action
                .map(|action| format!("{action:?}"))
                .unwrap_or_default();
            format!("{world} {action}")
        })
        .collect()
}

/// Asserts that every reachable state can reach `goal` (`AG EF goal`, which the checker's
/// `eventually` cannot express). Returns the number of states.
#[track_caller]
pub fn every_state_reaches(model: &Removals, goal: fn(&Removals, &World) -> bool) -> usize {
    reachability(model, goal).unwrap_or_else(|stuck| panic!("no way out of {stuck:#?}"))
}

/// Returns the number of states, or a state from which `goal` cannot be reached.
pub fn reachability<M: Model<State: Clone + Eq + Hash>>(
    model: &M,
    goal: fn(&M, &M::State) -> bool,
) -> Result<usize, M::State> {
    let mut numbers: HashMap<M::State, usize> = HashMap::new();
    let mut states: Vec<M::State> = Vec::new();
    let mut before: Vec<Vec<usize>> = Vec::new();
    for state in model.init_states() {
        numbers.insert(state.clone(), states.len());
        states.push(state);
        before.push(Vec::new());
    }
    let mut looked_at = 0;
    while looked_at < states.len() {
        for state in model.next_states(&states[looked_at].clone()) {
            let number = *numbers.entry(state.clone()).or_insert_with(|| {
                states.push(state);
                before.push(Vec::new());
                states.len() - 1
            });
            before[number].push(looked_at);
        }
        looked_at += 1;
    }
    let mut reaches: Vec<bool> = states.iter().map(|state| goal(model, state)).collect();
    let mut queue: Vec<usize> = (0..states.len()).filter(|n| reaches[*n]).collect();
    println!("{} states, {} of them at rest", states.len(), queue.len());
    while let Some(number) = queue.pop() {
        for &earlier in &before[number] {
            if !reaches[earlier] {
                reaches[earlier] = true;
                queue.push(earlier);
            }
        }
    }
    if let Some(stuck) = reaches.iter().position(|reaches| !reaches) {
        return Err(states.swap_remove(stuck));
    }
    Ok(states.len())
}
