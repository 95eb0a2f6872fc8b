//! Walks every command, and checks that all share one grammar.

use clap::{Arg, Command};
use ichor_fake_kubernetes::objects::condition;
use kubectl_ichor::cli::{help, parsed};
use serde_json::json;

use crate::output_formats::CASES;
use crate::reference::commands;
use crate::support::{Cluster, ichor, ichor_env};

/// Commands that write, but have no `--dry-run`.
const NO_DRY_RUN: [(&str, &str); 6] = [
    ("init", "only prints the objects unless --apply is set"),
    ("config import", "only creates new local files"),
    ("config render", "only creates new local files"),
    ("config clean-base", "only creates new local files"),
    ("report", "only creates a new local file"),
    ("completion", "only writes its own local script"),
];

/// Commands that write, but have no `-w`.
const NO_WATCH: [(&str, &str); 4] = [
    ("reject", "changes no machine"),
    ("override reject", "changes no machine"),
    ("pause", "stops work"),
    ("cancel", "stops work"),
];

/// Commands whose bare `--dry-run` is a server dry run.
const ON_SERVER: [&str; 5] = [
    "approve",
    "reject",
    "update-patch",
    "delete-patch",
    "upgrade",
];

/// Arguments that accept fewer spellings than others with their value name.
const NARROWER: [(&str, &str); 2] = [
    (
        "config import: machine",
        "has no cluster in which to find a Node",
    ),
    (": request_timeout", "is kubectl's flag, which has no days"),
];

fn flag<'a>(command: &'a Command, long: &str) -> Option<&'a Arg> {
    command
        .get_arguments()
        .find(|flag| flag.get_long() == Some(long))
}

fn mode(line: &str) -> String {
    let words = ["x"]
        .into_iter()
        .chain(line.split_whitespace())
        .map(Into::into);
    format!(
        "{:?}",
        parsed(help::command(), words.collect())
            .expect(line)
            .dry_run
            .unwrap()
    )
}

#[test]
fn every_command_that_writes_has_the_shared_flags() {
    for (path, command) in commands() {
        let case = CASES
            .iter()
            .find(|(name, _, changes)| *name == path && *changes);
        assert_eq!(
            flag(&command, "dry-run").is_some(),
            case.is_some(),
            "{path}"
        );
        let Some((_, arguments, _)) = case else {
            continue;
        };
        assert!(NO_DRY_RUN.iter().all(|(name, _)| *name != path));
        assert_eq!(
            flag(&command, "yes").and_then(Arg::get_short),
            Some('y'),
            "{path}"
        );
        let follows = NO_WATCH.iter().all(|(name, _)| *name != path);
        assert_eq!(
            flag(&command, "watch").and_then(Arg::get_short),
            follows.then_some('w'),
            "{path}"
        );
        let bare = if ON_SERVER.contains(&command.get_name()) {
            "Server"
        } else {
            "Client"
        };
        for (value, expected) in [
            ("", bare),
            ("=client", "Client"),
            ("=server", "Server"),
            ("=none", "None"),
        ] {
            assert_eq!(
                mode(&format!("{path} --dry-run{value} {}", arguments[0])),
                expected,
                "{path}"
            );
        }
    }
}

#[test]
fn a_word_after_dry_run_is_a_name() {
    assert_eq!(mode("approve --dry-run none"), "Server");
    for command in ["reboot", "start", "remove approve"] {
        assert_eq!(mode(&format!("{command} --dry-run none")), "Client");
    }
    let cluster = Cluster::start();
    cluster.add_worker("server");
    let ran = cluster.exits(0, "reboot --dry-run server");
    assert!(
        ran.out.contains("reboot of server") && ran.err.contains("use --dry-run=server"),
        "{ran:?}"
    );
}

#[test]
fn clusters_machines_and_durations_are_spelled_alike() {
    for (path, command) in commands() {
        for argument in command.get_arguments() {
            let kind = argument
                .get_value_names()
                .map_or("", |names| names[0].as_str());
            let spellings: &[_] = match kind {
                "CLUSTER" => &["demo", "tcl/demo"],
                "MACHINE" | "NODE|MACHINE" => &["a", "tm/a", "node/a", "192.0.2.1"],
                "TIME" => &["90", "90s", "1h30m", "2d"],
                _ => continue,
            };
            let title = format!("{path}: {}", argument.get_id());
            let probe = Command::new("x")
                .arg(Arg::new("x").value_parser(argument.get_value_parser().clone()));
            let accepts = |text: &&str| probe.clone().try_get_matches_from(["x", text]).is_ok();
            let is_narrower = NARROWER.iter().any(|(name, _)| title.ends_with(name));
            assert_eq!(spellings.iter().all(accepts), !is_narrower, "{title}");
            assert!(
                kind != "CLUSTER" || flag(&command, "of").is_some(),
                "{title}"
            );
        }
        assert!(
            flag(&command, "selector").is_none() || flag(&command, "of").is_some(),
            "{path}"
        );
    }
}

#[test]
fn help_has_the_examples_and_flags_in_45_lines() {
    let mut long = Vec::new();
    for (path, command) in commands().into_iter().filter(|(_, c)| !c.is_hide_set()) {
        let text = ichor_env(&[], &crate::reference::help_words(&path, "--help"), None).out;
        assert!(
            command.has_subcommands() || text.contains("Examples:"),
            "{text}"
        );
        for (flag, name) in command
            .get_arguments()
            .filter_map(|flag| Some((flag, flag.get_long()?)))
        {
            let is_listed = text
                .replace(['[', '\n'], " ")
                .contains(&format!(" --{name} "));
            assert_eq!(
                is_listed,
                !flag.is_global_set() && !flag.is_hide_set(),
                "{name}: {text}"
            );
        }
        long.extend((text.lines().count() > 45).then_some(path));
    }
    assert_eq!(long, [""; 0]);
    let options = ichor_env(&[], "options", None).out;
    assert!(
        ["--kubeconfig", "--namespace", "--output"]
            .iter()
            .all(|flag| options.contains(flag))
    );
}

#[test]
fn only_writes_need_the_agent_of_the_previous_minor_version() {
    for (version, code) in [(None, 3), (Some("v0.2.0"), 3), (Some("v0.3.0"), 0)] {
        let start = || {
            let cluster = Cluster::start();
            let conditions = [condition("Ready", "True", "AllHealthy")];
            let status = json!({"agentVersion": version, "conditions": conditions});
            cluster.patch_status("talosclusters/demo", status);
            cluster
        };
        for line in [
            "reboot w-1 --wait-for-storage",
            "config delete-patch p1 --override --start",
            "start tcp/p1 -y",
            "pause tcl/demo",
        ] {
            let cluster = start();
            let ran = cluster.exits(code, line);
            assert_eq!(ran.err.contains("could ignore"), code == 3, "{ran:?}");
            assert_eq!(cluster.writes().is_empty(), code == 3);
        }
        let accepted = ichor(&start(), "resume w-1 --accept-loss");
        assert_eq!(accepted.err.contains("could ignore"), code == 3);
        start().exits(0, "status");
    }
}
