//! The record of the simulation that runs on this thread.
//!
//! A journal has one line for each command, changed condition, fail point and Talos call that changes a machine, with the
//! virtual time in minutes and seconds. After a case, the journal also shows a canceled rolling reboot and the start of one
//! reboot, which check the predictions of `plan reboot`. The last line is a checksum of the time and order of all API writes
//! and Talos calls.
//!
//! `ICHOR_JOURNALS` names a directory that receives the journal of each run, as `TEST.seed-SEED.HASH`. Equal journals have
//! the same name.

use std::cell::RefCell;
use std::fmt::{Debug, Display, Write as _};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;

use crate::{clock, seed};

thread_local! {
    static TEXT: RefCell<String> = RefCell::default();
    static STEPS: RefCell<DefaultHasher> = RefCell::default();
}

/// Replaces the parts of `line` that the seed does not decide.
fn repeatable(line: &str) -> String {
    // age adds a header of random length to each backup, and cannot be seeded.
    static SIZE: LazyLock<Regex> =
        LazyLock::new(|| Regex::new(r#"size"?: \d{4}\b|\b1\.\d ?KiB"#).unwrap());
    // A temporary file gets another name if a concurrent test has drawn the same one.
    static FILE: LazyLock<Regex> = LazyLock::new(|| Regex::new(r"/\.tmp\w{6}").unwrap());
    FILE.replace_all(&SIZE.replace_all(line, "SIZE"), "/TEMPORARY")
        .into_owned()
}

/// Adds a line to the record that a failure prints.
pub fn note(line: impl Display) {
    let (seconds, line) = (clock::elapsed().as_secs(), repeatable(&line.to_string()));
    tracing::info!("{line}");
    TEXT.with_borrow_mut(|text| writeln!(text, "{:4}:{:02} {line}", seconds / 60, seconds % 60))
        .unwrap();
}

/// Adds a step to the checksum. These steps are too many to print, except with `RUST_LOG=trace`.
pub fn count(step: impl Hash + Debug) {
    tracing::trace!("{step:?}");
    STEPS.with_borrow_mut(|steps| (clock::elapsed(), step).hash(steps));
}

/// The lines so far, and a checksum of the time and order of all API writes and Talos calls.
pub fn text() -> String {
    let checksum = STEPS.with_borrow(DefaultHasher::finish);
    TEXT.with_borrow(|text| format!("{text}checksum {checksum:016x}\n"))
}

/// Writes the journal to the directory `ICHOR_JOURNALS`. Equal journals of a test get the same name.
pub fn save(test: &str) {
    let Some(directory) = std::env::var_os("ICHOR_JOURNALS").filter(|path| !path.is_empty()) else {
        return;
    };
    let (text, mut hasher) = (text(), DefaultHasher::new());
    text.hash(&mut hasher);
    let name = format!("{test}.seed-{}.{:016x}", seed::current(), hasher.finish());
    let path = Path::new(&directory).join(name);
    std::fs::create_dir_all(&directory)
        .and_then(|()| std::fs::write(&path, text))
        .unwrap_or_else(|error| panic!("cannot write the journal {}: {error}", path.display()));
}

#[test]
fn a_temporary_name_that_is_taken_does_not_change_the_journal() {
    let files = [0; 2].map(|seed| {
        fastrand::seed(seed);
        tempfile::NamedTempFile::new().unwrap()
    });
    let [first, second] = (files.each_ref()).map(|file| format!("-f {}", file.path().display()));
    assert_ne!(first, second);
    assert_eq!(repeatable(&first), repeatable(&second));
}
