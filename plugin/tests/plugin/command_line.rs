//! Tests the help, the completion of names, and the errors of the command line.

use ichor_fake_kubernetes::objects::object;
use ichor_fake_kubernetes::resources::NAMESPACE;
use serde_json::json;

use crate::reference::{commands, help_words};
use crate::support::{Cluster, ichor_env};

fn help(words: &str) -> String {
    let ran = ichor_env(&[], words, None);
    assert_eq!(ran.code, 0, "{words}: {ran:?}");
    ran.out
}

#[test]
fn the_help_lists_every_command_once_under_a_task() {
    let text = help("--help");
    let (listing, _) = text.split_once("\nOptions:").unwrap();
    assert!(
        listing.contains("\nAdd and remove machines:\n  add "),
        "{text}"
    );
    for (path, command) in commands().iter().filter(|(path, _)| !path.contains(' ')) {
        let about = command.get_about().unwrap();
        let listed = listing.matches(&format!("\n  {path:<12}{about}\n")).count();
        assert_eq!(
            listed,
            usize::from(!command.is_hide_set()),
            "{path}: {text}"
        );
    }
}

#[test]
fn help_fits_80_columns_and_shows_examples_before_flags() {
    let visible = commands().into_iter().filter(|(_, c)| !c.is_hide_set());
    for path in visible.map(|(path, _)| path).chain([String::new()]) {
        for flag in ["-h", "--help"] {
            let text = help(&help_words(&path, flag));
            let wide = text.lines().find(|line| line.chars().count() > 80);
            assert_eq!(wide, None, "{path} {flag}");
            if let Some((before, rest)) = text.split_once("Examples:\n") {
                assert!(before.lines().count() < 14, "{text}");
                // A wrapped example cannot be pasted.
                let mut examples = rest.lines().take_while(|line| !line.is_empty());
                assert!(
                    examples.all(|line| line.starts_with("  kubectl ichor ")),
                    "{text}"
                );
            }
        }
    }
}

#[test]
fn every_example_parses() {
    for (_, command) in commands() {
        let examples = command.get_after_help().map(ToString::to_string);
        for line in examples.unwrap_or_default().lines().skip(1) {
            let words = line.split(" > ").next().unwrap().split_whitespace().skip(1);
            let command = kubectl_ichor::cli::help::command();
            let parsed = kubectl_ichor::cli::parsed(command, words.map(Into::into).collect());
            assert!(parsed.is_ok(), "{line}: {parsed:?}");
        }
    }
}

#[test]
fn backup_restore_names_the_command_that_restores() {
    let ran = ichor_env(&[], "backup restore", None);
    assert_eq!(ran.code, 2, "{ran:?}");
    assert!(
        ran.err.contains("kubectl ichor restore") && !ran.err.contains("remove"),
        "{ran:?}"
    );
}

#[test]
fn an_unknown_type_lists_all_valid_ones() {
    let ran = ichor_env(&[], "status pod/x", None);
    for kind in ["(tcl)", "(tm)", "(no)", "(top)", "(tcp)"] {
        assert!(ran.err.contains(kind), "{ran:?}");
    }
}

#[test]
fn status_shows_an_operation() {
    let cluster = Cluster::start();
    cluster.pause_a_reboot();
    let ran = cluster.exits(0, "status top/paused");
    assert!(
        ran.out.contains("w-2") && ran.out.contains("timed out"),
        "{ran:?}"
    );
    cluster.exits(1, "status top/absent");
}

#[test]
fn both_spellings_of_an_override_do_the_same() {
    for (first, second) in [
        (
            "config delete-patch p1 --override",
            "override delete-patch p1",
        ),
        ("reboot w-1 --allow-downtime", "reboot w-1 --override"),
    ] {
        let [first, second] = [first, second].map(|words| {
            let cluster = Cluster::start();
            let out = cluster.exits(0, words).out;
            (out, cluster.writes(), cluster.created()["spec"].take())
        });
        assert!(!first.0.is_empty());
        assert_eq!(first, second);
    }
}

#[test]
fn names_are_completed_for_every_type_and_flag() {
    let cluster = Cluster::start();
    cluster.roll(json!({}));
    cluster.api.put(object(NAMESPACE, "default", json!({})));
    for (typed, expected) in [
        ("why tcp/", "tcp/p1"),
        ("why top/", "top/rolling"),
        ("why tcl/", "tcl/demo"),
        ("status tcl/", "tcl/demo"),
        ("status node/w", "node/w-1 node/w-2"),
        ("status w-1", "w-1"),
        ("resume r", "rolling"),
        ("upgrade d", "demo"),
        ("plan upgrade d", "demo"),
        ("add x --of d", "demo"),
        ("config update-patch p", "p1"),
        ("-n d", "default"),
        ("--context o", "one"),
        ("--context=o", "one"),
        ("--context one -n d", "default"),
        ("-n other why tcp/", ""),
        ("--context absent why tcp/", ""),
    ] {
        let ran = cluster.exits(0, &format!("__complete {typed}"));
        let offered = ran.out.lines().filter_map(|line| line.split('\t').next());
        let offered: Vec<_> = offered.filter(|word| *word != ":4").collect();
        assert_eq!(offered.join(" "), expected, "{typed}");
    }
}
