//! Suggested commands and printed text keep untrusted input as data.

#![allow(clippy::unwrap_used, reason = "test helpers")]

use ichor_text::shell::Command;
use ichor_text::{count, is_unprintable, printable};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use serde_json::json;

/// Shell syntax, control characters and arbitrary Unicode. No argument can contain NUL.
const WORD: &str = r#"([ -/:-@\[-`{-~]|['"\\a0]|\$\(echo x\)|`echo x`|\$PATH|\{a,b\}|[\x01-\x1f\x7f-\x9f\u{202e}\u{2028}]|\PC){0,8}"#;

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn bash_parses_a_command_into_its_exact_arguments(
        mut words in prop::collection::vec(WORD, 1..60),
    ) {
        let patch = json!({"key": words[0]});
        let command = Command::new(r"printf '%s\0'").args(&words).merge_patch(&patch).to_string();
        prop_assert!(!command.contains(is_unprintable), "{command:?}");

        // Restricted mode forbids redirections, in case the quoting is broken.
        let ran = std::process::Command::new("bash").args(["-r", "-c", &command]).output().unwrap();
        prop_assert!(ran.status.success() && ran.stderr.is_empty(), "{ran:?}");
        let parsed = String::from_utf8(ran.stdout).unwrap();
        words.extend(["--type", "merge", "-p", &patch.to_string()].map(str::to_owned));
        prop_assert_eq!(parsed.split_terminator('\0').collect::<Vec<_>>(), words);
    }

    #[test]
    fn printable_text_has_no_control_characters_and_is_not_escaped_twice(text in WORD) {
        let once = printable(&text);
        prop_assert!(!once.contains(is_unprintable));
        prop_assert_eq!(&printable(&once), &once);
    }
}

#[test]
fn a_name_is_never_read_as_a_flag() {
    let command = Command::new("kubectl get").object("pdb", "--all-namespaces");
    assert_eq!(command.to_string(), "kubectl get pdb/--all-namespaces");
}

#[test]
fn nouns_agree_with_their_number() {
    assert_eq!(count(1, "pod"), "1 pod");
    assert_eq!(
        ["pod", "patch", "entry", "key"].map(|noun| count(2, noun)),
        ["2 pods", "2 patches", "2 entries", "2 keys"]
    );
}
