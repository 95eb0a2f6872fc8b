//! Runs the benchmarks at a tiny size. No test asserts a measured value.

#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::process::Command;

fn assert_prints(part: &str, rows: &[&str]) {
    let mut bench = Command::new(env!("CARGO_BIN_EXE_bench"));
    let output = bench.args([part, "--size=tiny"]).output().unwrap();
    let (table, log) = (
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr),
    );
    assert!(output.status.success(), "{log}");
    assert!(!table.contains("unfinished"), "{table}\n{log}");
    for row in rows {
        assert!(table.contains(row), "{row}: {table}");
    }
}

/// A benchmark fails if, for example, a drain leaves pods or a rollout reboots a worker twice.
#[test]
fn all_benchmarks_pass_their_own_checks() {
    assert_prints(
        "all",
        &[
            "2 pods, one budget: wall time",
            "status of 4 machines: time",
            "a repository of 3 files",
            "removal among 7 machines: API calls",
            "time relative to the ideal 0.6 s",
            "rolling reboot beside 5 pods",
            "agent idle with 7 machines and 2 patches: resident memory",
            "waiting for a window: CPU",
            "leadership transitions",
            "reboot --all --dry-run, in",
            "extra agent memory",
            "reviews per second",
        ],
    );
}
