//! Checks that code which bypasses the lock guard does not compile.
//!
//! Each case has a twin that differs in one word and compiles, so the case fails only for the
//! intended reason.

#![allow(clippy::unwrap_used, reason = "test helpers")]

use std::path::{Path, PathBuf};

fn cases() -> Vec<PathBuf> {
    let mut cases: Vec<_> = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/compile_fail")
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|path| path.extension().is_some_and(|end| end == "rs"))
        .filter(|path| path.with_extension("twin.rs").exists())
        .collect();
    cases.sort();
    assert!(cases.len() >= 13, "{}", cases.len());
    cases
}

/// Splits source code into words and single punctuation characters.
fn words(source: &str) -> Vec<&str> {
    source
        .split_inclusive(|sign: char| !sign.is_alphanumeric() && sign != '_')
        .flat_map(|piece| {
            let end = piece
                .trim_end_matches(|sign: char| !sign.is_alphanumeric() && sign != '_')
                .len();
            [&piece[..end], &piece[end..]]
        })
        .filter(|word| !word.trim().is_empty())
        .collect()
}

#[test]
fn lock_bypasses_fail_to_compile() {
    let build = trybuild::TestCases::new();
    for case in cases() {
        let twin = case.with_extension("twin.rs");
        let (bad, good) = (
            std::fs::read_to_string(&case).unwrap(),
            std::fs::read_to_string(&twin).unwrap(),
        );
        let (bad, good) = (words(&bad), words(&good));
        assert_eq!(bad.len(), good.len(), "{}", case.display());
        let differing = bad
            .iter()
            .zip(&good)
            .filter(|(bad, good)| bad != good)
            .count();
        assert_eq!(
            differing,
            1,
            "{} and its twin differ in one word",
            case.display()
        );
        build.pass(twin);
        build.compile_fail(case);
    }
}
