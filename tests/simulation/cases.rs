//! Enumerates each phase of each procedure, times each second request or fault, on each topology.
//!
//! The topologies are `single`, `all-purpose` (three control planes that run the workloads) and `dedicated` (three control
//! planes and three workers). `make simulation FILTER=every_case TEST_FLAGS=--ignored` runs every case, and `ICHOR_CASES`
//! limits that run to the names that match a regular expression.

pub mod disturbances;
pub mod procedures;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;

use self::disturbances::Disturbance;
use self::procedures::Request;
use crate::clock::{self, simulate};
use crate::seed::{self, in_parallel};
use crate::world::{Intervention, Topology};

/// Shortly before the procedure is requested.
const START: &str = "start";

#[derive(Clone, Debug)]
struct Case {
    topology: Topology,
    procedure: Request,
    phase: String,
    disturbance: Option<Disturbance>,
}

#[derive(Default)]
struct Outcome {
    phases: Vec<String>,
    commands: Vec<Intervention>,
    violations: Vec<String>,
    journal: String,
}

fn choose<T: Copy>(wanted: &str, all: &[T], name: impl Fn(T) -> String) -> T {
    let names: Vec<_> = all.iter().copied().map(name).collect();
    let position = names.iter().position(|name| name == wanted);
    all[position.unwrap_or_else(|| panic!("{wanted} is not one of: {}", names.join(", ")))]
}

impl Case {
    fn name(&self) -> String {
        let disturbance = self
            .disturbance
            .map_or("None".to_owned(), Disturbance::name);
        format!(
            "{}/{:?}/{}/{disturbance}",
            self.topology.name(),
            self.procedure,
            self.phase
        )
    }

    fn parse(name: &str) -> Self {
        let [topology, procedure, phase, disturbance] = name.split('/').collect::<Vec<_>>()[..]
        else {
            panic!("{name:?} is not TOPOLOGY/PROCEDURE/PHASE/DISTURBANCE");
        };
        let disturbances = Disturbance::all();
        Self {
            topology: choose(topology, &Topology::ALL, |t| t.name().to_owned()),
            procedure: choose(procedure, &Request::ALL, |r| format!("{r:?}")),
            phase: phase.to_owned(),
            disturbance: (disturbance != "None")
                .then(|| choose(disturbance, &disturbances, Disturbance::name)),
        }
    }

    fn run(&self) -> Outcome {
        let ran = std::panic::catch_unwind(|| simulate(async || self.play().await));
        ran.unwrap_or_else(|_| Outcome {
            violations: vec!["the simulation panicked".into()],
            ..Outcome::default()
        })
    }

    async fn play(&self) -> Outcome {
        let world = self.procedure.world(self.topology).await;
        let (mut phases, mut seen) = (world.phases.subscribe(), Vec::new());
        let mut recorded = world.phases.subscribe();
        let disturb = async {
            let Some(disturbance) = self.disturbance else {
                return;
            };
            let mut subject = self.topology.first_target().to_owned();
            if self.phase != START {
                let mut others = std::collections::BTreeSet::new();
                let reached = async {
                    loop {
                        let phase = phases.recv().await.unwrap();
                        if phase.name == self.phase {
                            return phase.machine;
                        }
                        others.insert(phase.name);
                    }
                };
                let reached = tokio::time::timeout(Duration::from_mins(20), reached).await;
                subject = reached.unwrap_or_else(|_| {
                    panic!(
                        "{}the procedure never reached {}. Its phases were {others:?}",
                        world.journal(),
                        self.phase
                    )
                });
            }
            disturbance.cause(&world, &subject).await;
        };
        let request = async {
            if self.phase == START {
                clock::seconds(20).await;
            }
            self.procedure.make(&world, "first").await;
            if self.procedure.needs_person() {
                clock::minutes(2).await;
                world.run_command("kubectl ichor reboot --pending").await;
            }
        };
        tokio::join!(request, disturb);
        if self.procedure == Request::Shutdown && self.topology.has_workers() {
            procedures::remove_if_it_stays_off(&world, "first").await;
        }
        let commands = world.converge().await;
        let may_need_person = self.procedure.needs_person()
            || self
                .disturbance
                .is_some_and(|d| d.needs_person(self.procedure));
        if !may_need_person {
            world.check_transient(&commands);
        }
        world.check_secrets("");
        while let Ok(phase) = recorded.try_recv() {
            if !seen.contains(&phase.name) {
                seen.push(phase.name);
            }
        }
        if world.violations().is_empty() {
            world.check_idle_plan().await;
        }
        Outcome {
            phases: seen,
            commands,
            violations: world
                .violations()
                .iter()
                .map(|found| format!("{found:?}"))
                .collect(),
            journal: world.journal(),
        }
    }
}

pub fn journal_of(case: &str) -> String {
    let outcome = Case::parse(case).run();
    assert_eq!(outcome.violations, [""; 0], "{}", outcome.journal);
    outcome.journal
}

/// Runs each procedure undisturbed to find its phases, and returns all cases.
fn enumerate() -> Vec<Case> {
    let mut plain = Vec::new();
    for topology in Topology::ALL {
        for procedure in Request::ALL.into_iter().filter(|p| p.fits(topology)) {
            plain.push(Case {
                topology,
                procedure,
                phase: START.to_owned(),
                disturbance: None,
            });
        }
    }
    let phases = in_parallel(&plain, |case| case.run().phases);
    let mut cases = plain.clone();
    for (case, mut phases) in plain.iter().zip(phases) {
        // A machine stages and verifies a boot-time change meanwhile, so timing decides whether these
        // waits show. Only a sole control plane always stages during its reboot.
        if matches!(
            case.procedure,
            Request::BootPatch | Request::ManualBootPatch
        ) {
            let is_single = case.topology == Topology::Single;
            phases
                .retain(|phase| phase != "AwaitingDaemonSets" && (phase != "Staging" || is_single));
        }
        for phase in [START.to_owned()].into_iter().chain(phases) {
            let fitting = Disturbance::all()
                .into_iter()
                .filter(|d| d.fits(case.topology, case.procedure) && d.fits_phase(&phase));
            cases.extend(fitting.map(|d| Case {
                phase: phase.clone(),
                disturbance: Some(d),
                ..case.clone()
            }));
        }
    }
    cases
}

/// Runs the cases, prints a summary, and fails if any of them violates an invariant.
fn check(cases: &[Case]) {
    let outcomes = in_parallel(cases, |case| {
        let outcome = case.run();
        if let Some(violation) = outcome.violations.first() {
            let (name, seed) = (case.name(), seed::current());
            println!(
                "{name}: {violation}\nTo repeat this run: make simulation ICHOR_SEED={seed} CASE={name}"
            );
        }
        if cases.len() == 1 {
            println!("{}", outcome.journal);
        }
        (!outcome.commands.is_empty(), outcome.violations)
    });
    let mut causes = BTreeMap::<String, usize>::new();
    for (case, _) in cases
        .iter()
        .zip(&outcomes)
        .filter(|(_, (has_commands, _))| *has_commands)
    {
        let lasting = case
            .disturbance
            .filter(|d| d.needs_person(case.procedure) || !case.procedure.needs_person());
        *causes
            .entry(lasting.map_or_else(|| format!("{:?}", case.procedure), Disturbance::name))
            .or_default() += 1;
    }
    let needed_person: usize = causes.values().sum();
    // The test harness captures `println!`, and the summary is wanted after a success too.
    let mut stderr = std::io::stderr();
    writeln!(
        stderr,
        "simulation: {} cases, of which {needed_person} needed a command from a person: {causes:?}",
        cases.len()
    )
    .unwrap();
    let mut failures = BTreeMap::<&str, Vec<String>>::new();
    for (case, (_, violations)) in cases.iter().zip(&outcomes) {
        if let Some(violation) = violations.first() {
            failures.entry(violation).or_default().push(case.name());
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}

/// Runs the cases that `ICHOR_CASE` names, or else those in `sample.txt`.
#[test]
fn sample_keeps_the_invariants() {
    let named = std::env::var("ICHOR_CASE")
        .ok()
        .filter(|names| !names.is_empty());
    let lines = named
        .as_deref()
        .unwrap_or(include_str!("cases/sample.txt"))
        .lines();
    let names = lines
        .filter(|line| !line.starts_with('#'))
        .flat_map(str::split_whitespace);
    check(&names.map(Case::parse).collect::<Vec<_>>());
}

/// `ICHOR_CASES` is a regular expression that selects cases by name.
#[test]
#[ignore = "make proof: thousands of cases"]
fn every_case_keeps_the_invariants() {
    let selected = regex::Regex::new(&std::env::var("ICHOR_CASES").unwrap_or_default()).unwrap();
    let mut cases = enumerate();
    assert!(cases.len() >= 3000, "only {} cases", cases.len());
    cases.retain(|case| selected.is_match(&case.name()));
    assert!(!cases.is_empty(), "no case matches {selected}");
    // Each part, and a run that is stopped early, then covers every procedure.
    cases.shuffle(&mut StdRng::seed_from_u64(0));
    check(&ichor_test_host::parts::own(cases));
}
