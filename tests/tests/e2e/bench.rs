//! Runs every part of `make bench` at a tiny size. No test asserts a measured value.

mod cost;

use std::process::Command;

fn assert_prints(part: &str, row: &str) {
    ichor_tests::shared::reserve_slot();
    let mut bench = Command::new(env!("CARGO_BIN_EXE_bench"));
    let output = bench.args([part, "--size=tiny"]).output().unwrap();
    let (table, log) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    assert!(output.status.success(), "{log}");
    assert!(table.contains(row), "{table}");
}

#[test]
fn drain_prints_its_rows() {
    assert_prints("drain", "2 pods, one budget: wall time");
}

#[test]
fn status_prints_its_rows() {
    assert_prints("status", "status of 4 machines: time");
}

#[test]
fn propose_prints_its_rows() {
    assert_prints("propose", "a repository of 3 files");
}

#[test]
fn configuration_prints_its_rows() {
    assert_prints("configuration", "2 machines with 2 patches");
}

#[test]
fn removal_prints_its_rows() {
    assert_prints("removal", "removal among 7 machines: API calls");
}

#[test]
fn rollout_prints_its_rows() {
    assert_prints("rollout", "time relative to the ideal 0.6 s");
}

#[test]
fn idle_prints_its_rows() {
    assert_prints("idle", "resident memory");
}

#[test]
fn webhook_prints_its_rows() {
    assert_prints("webhook", "reviews per second");
}

#[test]
#[ignore = "make proof: needs age and zstd"]
fn backup_prints_its_rows() {
    assert_prints("backup", "extra agent memory");
}
