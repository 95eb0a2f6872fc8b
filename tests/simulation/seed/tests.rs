//! A seed repeats its run, and the scenarios pass on other seeds than those of `make test`.
//!
//! `make test` compares the journals of a few cases, and the shard `repeats` those of all scenarios. The shard `seeds` runs
//! the whole simulation on three random seeds, and the shards `seeds-undisturbed-*` run `undisturbed.rs` on 200.

use std::collections::BTreeSet;
use std::process::Command;

use super::{SEED, in_parallel};
use crate::cases::journal_of;

/// Together, these cases cover backups, patches, drains, a new certificate, a crash and an outage.
const SAMPLE: [&str; 3] = [
    "all-purpose/KubernetesUpgrade/start/ApiOutage",
    "dedicated/ReplaceWorker/start/LeaderCrash",
    "dedicated/KubeletPatch/start/LeaderPowerCut",
];

#[test]
fn one_seed_gives_one_journal() {
    for case in SAMPLE {
        let journals = in_parallel(&[1, 1, 2], |seed| {
            SEED.set(*seed);
            journal_of(case)
        });
        assert_eq!(journals[0], journals[1], "{case}");
        assert_ne!(journals[0], journals[2], "{case}");
    }
}

/// This program, for the tests that `make simulation` selects with `filter`.
fn simulation(filter: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().unwrap());
    // Here, that variable divides the seeds.
    command.env_remove("ICHOR_PART");
    command.args([filter, "--skip=seed::"]);
    command
}

fn assert_passes(command: &mut Command) {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let failures = text.split_once("\nfailures:").unwrap_or_default().1;
    assert!(output.status.success(), "{command:?} failed:{failures}");
    assert!(!text.contains("ok. 0 passed"), "{command:?} ran no test");
}

/// Runs the tests on `count` consecutive seeds. Each run of the shard begins at another one.
fn explore(filter: &str, count: u64) {
    let first = fastrand::u64(1000..1_000_000_000);
    for seed in ichor_test_host::parts::own(first..first + count) {
        assert_passes(simulation(filter).env("ICHOR_SEED", seed.to_string()));
    }
    println!("proof: the tests {filter:?} passed on seeds from {first} on");
}

#[test]
#[ignore = "make proof: 200 seeds"]
fn undisturbed_work_passes_on_other_seeds() {
    explore("undisturbed::", 200);
}

#[test]
#[ignore = "make proof: the whole simulation, three times"]
fn every_scenario_passes_on_other_seeds() {
    explore("", 3);
}

#[test]
#[ignore = "make proof: the whole simulation, twice"]
fn every_scenario_repeats_its_journal() {
    // The second run has more threads than cores, so its tests interrupt each other.
    let [first, second] = ["--test-threads=2", "--test-threads=16"].map(|threads| {
        let directory = tempfile::tempdir().unwrap();
        assert_passes(
            simulation("")
                .arg(threads)
                .env("ICHOR_JOURNALS", directory.path()),
        );
        let files = directory.path().read_dir().unwrap();
        files
            .map(|file| file.unwrap().file_name())
            .collect::<BTreeSet<_>>()
    });
    assert!(first.len() > 500, "only {} journals", first.len());
    let differing: Vec<_> = first.symmetric_difference(&second).collect();
    assert!(differing.is_empty(), "{differing:#?}");
}
