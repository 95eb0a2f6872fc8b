//! An upgrade of Ichor starts no work that a release left paused, waiting or blocked, and finishes
//! the work that was in flight.
//!
//! Each file in `tests/releases/*/clusters` holds a whole cluster, and the calls that the release's
//! own agent made when it continued from that file. The current agent must make the same calls. If
//! the migration holds the work, the agent makes them only after a resume.

mod capture;
mod history;
mod migration;
mod situations;

use std::path::PathBuf;

use ichor_agent::Settings;
use ichor_fake_talos::SimOptions;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use self::capture::capture;
use self::situations::Situation;
use super::is_long;
use super::steps::prints;
use crate::clock;
use crate::clock::simulate;
use crate::world::{SavedWorld, World};

/// The releases that have such files. `ICHOR_CAPTURE` writes the missing files of the last one.
const RELEASES: [&str; 4] = ["e004a3ce", "12f40bf1", "7cbdc2b2", "3baa22cc"];

#[derive(Serialize, Deserialize)]
struct Fixture {
    calls: Calls,
    cluster: Value,
}

/// The calls that changed a machine in each period, sorted.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Calls {
    untouched: Vec<String>,
    without_the_cause: Vec<String>,
    after_the_command: Vec<String>,
}

fn check(situation: Situation, name: &str, releases: &[&str]) {
    let path = |release: &&str| -> PathBuf {
        ichor_test_host::assets::workspace_root()
            .join(format!("tests/releases/{release}/clusters/{name}.json"))
    };
    let newest = path(releases.last().unwrap());
    if std::env::var_os("ICHOR_CAPTURE").is_some() && !newest.exists() {
        let cluster = capture(situation);
        let fixture = json!(Fixture {
            calls: replay(situation, &cluster).0,
            cluster
        });
        // One line for each object.
        let content = fixture
            .to_string()
            .replace(r#",{"apiVersion""#, ",\n{\"apiVersion\"");
        std::fs::write(
            newest,
            content.replacen(r#","cluster":"#, ",\n\"cluster\":", 1) + "\n",
        )
        .unwrap();
    }
    let read = |release| -> Fixture {
        serde_json::from_slice(&std::fs::read(path(release)).unwrap()).unwrap()
    };
    let count = if is_long() { releases.len() } else { 1 };
    let newest = read(releases.last().unwrap()).calls;
    for release in releases.iter().rev().take(count) {
        let fixture = read(release);
        let (calls, after_the_resume) = replay(situation, &fixture.cluster);
        let Some(after_the_resume) = after_the_resume else {
            assert_eq!(calls, fixture.calls, "{release}");
            continue;
        };
        assert!(
            RELEASES[..3].contains(release) || situation == Situation::UnknownMinorRelease,
            "{release} needs no resume"
        );
        let early = [calls.untouched, calls.without_the_cause].concat();
        let in_flight = situation.machine_in_flight();
        let is_started = |call: &String| in_flight.is_none_or(|name| !call.ends_with(name));
        assert!(!early.iter().any(is_started), "{release}: {early:?}");
        // A resumed Kubernetes upgrade takes the current steps, as that of the newest release does.
        let expected = if situation == Situation::PausedKubernetesUpgrade {
            &newest
        } else {
            &fixture.calls
        };
        assert_eq!(
            sorted([&early, &after_the_resume, &calls.after_the_command]),
            sorted([
                &expected.untouched,
                &expected.without_the_cause,
                &expected.after_the_command,
                &situation.unblocked_calls(),
            ]),
            "{release}"
        );
    }
}

fn sorted<const N: usize>(periods: [&Vec<String>; N]) -> Vec<&String> {
    let mut calls: Vec<_> = periods.into_iter().flatten().collect();
    calls.sort();
    calls
}

/// Also returns the calls after the resume, if the migration has held work.
fn replay(situation: Situation, cluster: &Value) -> (Calls, Option<Vec<String>>) {
    let (topology, workers, version) = situation.cluster();
    let change = |options: &mut SimOptions, _: &mut Settings| {
        (options.workers, options.version, options.spare) = (workers, version, false);
        options.named.clear();
    };
    simulate(async || {
        let report = super::Report(World::without_objects(topology, change).await);
        let world = &report.0;
        situation.set_fault(world, true).await;
        world.load(SavedWorld::deserialize(cluster).unwrap()).await;
        let untouched = calls_until_idle(world, async {}).await;
        assert!(world.leader().is_some());
        let without_the_cause = calls_until_idle(world, situation.end_cause(world)).await;
        let mut after_the_resume = None;
        // The resume after a restore releases both holds.
        let is_held = !world.cluster()["status"]["migrationHold"].is_null();
        if is_held && situation != Situation::RestoreHold {
            let resume = async {
                let resume = "kubectl ichor resume tcl/demo";
                prints(world, "kubectl ichor why", 4, &["IchorUpgraded", resume]).await;
                world.types(&format!("{resume} --yes")).await;
            };
            after_the_resume = Some(calls_until_idle(world, resume).await);
        }
        let after_the_command = calls_until_idle(world, situation.command(world)).await;
        if situation == Situation::EarlierChanges {
            history::assert_history_continues(world, cluster).await;
            history::undo_the_recorded_upgrade(world).await;
        }
        assert_eq!(world.violations(), []);
        let calls = Calls {
            untouched,
            without_the_cause,
            after_the_command,
        };
        assert!(
            calls.untouched.is_empty() != situation.is_in_flight()
                && !world.recorded_calls().is_empty(),
            "the work must wait unless it is in flight, and then continue: {calls:?}"
        );
        (calls, after_the_resume)
    })
}

async fn calls_until_idle(world: &World, action: impl Future<Output = ()>) -> Vec<String> {
    let earlier = world.recorded_calls().len();
    Box::pin(action).await;
    loop {
        let seen = world.recorded_calls().len();
        // Longer than the lock's Lease, and than a trial.
        clock::minutes(7).await;
        if world.recorded_calls().len() == seen {
            break;
        }
    }
    let mut calls: Vec<_> = world.recorded_calls()[earlier..]
        .iter()
        .map(|call| format!("{} of {}", call.method, call.node))
        .collect();
    calls.sort();
    calls
}
