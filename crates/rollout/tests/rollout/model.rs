//! Checks every short sequence of changes and faults, in a world that knows which change broke what.
//!
//! The core makes every decision. [`world`] is the truth, and [`agent`] reports it to the core as the
//! agent would. A minute passes after each event, in which at most one machine changes.
//!
//! The search plays every sequence of three changes and faults, or four in the shard `models`, on 1, 3 and 3+3 machines
//! with `maxUnavailable: 1`. Visible damage must not spread, its undo must pass, ordinary work must pass no gate, and good
//! changes must finish. An undo that restarts something is checked only while all machines have power.

mod agent;
mod applications;
mod assessment;
mod queue;
mod repair;
mod world;

use std::collections::HashSet;

use self::agent::Correction;
use self::world::{Event, Harm, Type, World};

/// The numbers of control planes and workers.
const CLUSTERS: [(usize, usize); 3] = [(1, 0), (3, 0), (3, 3)];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Violation {
    /// A machine got a change after its damage was visible, and nobody consented.
    Spread,
    UndoBlocked,
    /// Ordinary work passed a failing check, a pause or a closed window.
    GatePassed,
    /// A good change did not finish after the faults had ended.
    Stuck,
}

type Verdict = Result<(), Violation>;
type Counterexample = (Violation, Vec<Event>);

#[derive(Default)]
struct Search {
    events: Vec<Event>,
    /// The states that were explored with this many further events.
    visited: HashSet<(u64, usize)>,
    /// The states from which all work is known to finish.
    finishing: HashSet<u64>,
}

impl Search {
    fn explore(&mut self, world: &World, left: usize) -> Result<(), Counterexample> {
        for index in 0..self.events.len() {
            let event = self.events[index];
            if !world.allows(event) {
                continue;
            }
            let (mut next, failed) = (world.clone(), |violation| (violation, vec![event]));
            next.play(event).map_err(failed)?;
            if !self.visited.insert((next.key(), left)) {
                continue;
            }
            check_undo(&next).map_err(failed)?;
            if left > 1 {
                self.explore(&next, left - 1)
                    .map_err(|(violation, rest)| (violation, [vec![event], rest].concat()))?;
            }
            self.check_finish(next).map_err(failed)?;
        }
        Ok(())
    }

    fn check_finish(&mut self, mut world: World) -> Verdict {
        world.end_faults();
        while self.finishing.insert(world.key()) {
            if !world.advance()? {
                return world.is_finished().then_some(()).ok_or(Violation::Stuck);
            }
        }
        Ok(())
    }
}

/// Undoes each change while every fault lasts. If the change's damage is visible, the undo must pass.
fn check_undo(world: &World) -> Verdict {
    for id in (0..world.changes.len()).filter(|&id| world.allows(Event::Undo(id))) {
        let mut undone = world.clone();
        undone.undo(id);
        undone.step([id])?;
    }

    let bad = || {
        world
            .changes
            .iter()
            .enumerate()
            .filter(|(_, c)| c.harm != Harm::None)
    };
    // A kubelet has no undo. Ichor cannot tell a machine without power from one that boots.
    let is_possible = |kind| {
        kind == Type::Live || (kind != Type::Kubelet && world.hosts.iter().all(|h| h.powered))
    };
    for (id, change) in bad().filter(|(_, c)| c.seen_on != 0 && is_possible(c.kind)) {
        let mut undone = world.clone();
        undone.undo(id);
        // An undo that has begun gives the pods of its last machine five minutes.
        undone.minute += 6 * i64::from(change.is_undone);
        // Where a machine shows no damage, another fault may block the undo, like any other change.
        let is_sole_fault = bad().count() == 1 && !world.backup;
        let is_everywhere = is_sole_fault && matches!(change.kind, Type::Live | Type::Talos);
        let due = |world: &World| {
            let mut due = world.targets(id);
            due.retain(|&at| {
                world.hosts[at].powered && (is_everywhere || change.seen_on & (1 << at) != 0)
            });
            due
        };
        // A user can roll back any one machine, or all of them.
        if change.kind == Type::Talos
            && due(&undone)
                .into_iter()
                .any(|at| undone.admitted(id, &[at]).is_none())
        {
            return Err(Violation::UndoBlocked);
        }
        while !due(&undone).is_empty() {
            if !undone.step([id])? {
                // The pods of the previous machine get five minutes.
                undone.minute += 5;
                undone
                    .step([id])?
                    .then_some(())
                    .ok_or(Violation::UndoBlocked)?;
            }
        }
    }
    Ok(())
}

fn check(
    cluster: (usize, usize),
    length: usize,
    disabled: Option<Correction>,
) -> Result<usize, Counterexample> {
    let mut search = Search {
        events: Event::all(),
        ..Search::default()
    };
    search.explore(&World::new(cluster, disabled), length)?;
    Ok(search.visited.len())
}

#[test]
fn every_sequence_keeps_the_properties() {
    let length = 3 + usize::from(std::env::var_os("ICHOR_LONG").is_some());
    let results = std::thread::scope(|scope| {
        let searches = CLUSTERS.map(|cluster| scope.spawn(move || check(cluster, length, None)));
        searches.map(|search| search.join().unwrap())
    });
    println!("proof: states after up to {length} events on 1, 3 and 3+3 machines: {results:?}");
    assert!(results.iter().all(Result::is_ok), "{results:?}");
}

#[test]
fn a_start_finishes_one_change_and_no_other() {
    for cluster in CLUSTERS {
        for obstacle in [Event::Pause, Event::ClosedWindow, Event::Backup] {
            for kind in [Type::Kubelet, Type::Restart, Type::Boot] {
                let mut world = World::new(cluster, None);
                let [waiting, started] =
                    [Type::Talos, kind].map(|kind| Event::Change(kind, Harm::None));
                for event in [obstacle, waiting, started, Event::Start, Event::Wait] {
                    world.play(event).unwrap();
                }
                assert_eq!(
                    [0, 1].map(|id| world.targets(id).len()),
                    [world.hosts.len(), 0],
                    "{obstacle:?} {kind:?}"
                );
            }
        }
    }
}

#[test]
fn disabling_any_correction_produces_a_counterexample() {
    use Violation::{GatePassed, Spread, Stuck, UndoBlocked};
    for (correction, cluster, expected) in [
        (Correction::CanaryForEachRole, (1, 2), Spread),
        (Correction::FailedPodIsLost, (3, 0), Spread),
        (Correction::DamageOutlastsPowerLoss, (3, 0), Spread),
        (Correction::DamageOutlastsApproval, (3, 0), Spread),
        (Correction::NoProofWhileDown, (1, 0), UndoBlocked),
        (Correction::UnprovenChangeIsKept, (1, 0), Stuck),
        (Correction::UnrelatedEntriesStayOut, (1, 0), GatePassed),
        (Correction::UpgradeRecordsTarget, (3, 0), UndoBlocked),
        (Correction::LateCheckBlocksRelease, (1, 0), GatePassed),
        (Correction::RollbackPausesUpgrade, (3, 0), Spread),
        (Correction::RollbackPassesLosses, (1, 2), UndoBlocked),
        (Correction::RollbackPassesAwaitedPods, (1, 2), UndoBlocked),
    ] {
        let found = (1..=3).find_map(|length| check(cluster, length, Some(correction)).err());
        let (violation, events) = found.unwrap_or_else(|| panic!("{correction:?} is not needed"));
        println!("without {correction:?}: {violation:?} after {events:?}");
        assert_eq!(violation, expected, "{correction:?}: {events:?}");
        // The missing correction is the only cause.
        let mut world = World::new(cluster, None);
        assert_eq!(
            events.iter().try_for_each(|event| world.play(*event)),
            Ok(())
        );
        assert_eq!(check_undo(&world), Ok(()));
        assert_eq!(Search::default().check_finish(world), Ok(()));
    }
}
