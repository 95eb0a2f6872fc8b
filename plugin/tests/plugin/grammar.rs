//! Walks every command, and checks that all share one grammar.

use clap::{Arg, Command};
use ichor_fake_kubernetes::objects::object;
use ichor_fake_kubernetes::resources::HISTORY;
use kubectl_ichor::cli::{help, parsed};
use serde_json::json;

use crate::output_formats::CASES;
use crate::reference::commands;
use crate::support::{Cluster, ichor_env};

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

/// Commands whose bare `--dry-run` was released as a server dry run.
const ON_SERVER: [&str; 5] = [
    "approve",
    "reject",
    "update-patch",
    "delete-patch",
    "upgrade",
];

/// Arguments that accept fewer spellings than others with their value name.
const NARROWER: [(&str, &str); 3] = [
    (
        "config import: machine",
        "has no cluster in which to find a Node",
    ),
    ("removal status: machine", "is an older spelling of status"),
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
fn a_separate_word_keeps_its_released_meaning() {
    for command in [
        "approve",
        "reject",
        "update-patch",
        "config delete-patch",
        "override approve",
        "-n reboot approve --yes=true",
    ] {
        assert_eq!(mode(&format!("{command} --dry-run none x")), "None");
        assert_eq!(mode(&format!("{command} x --dry-run none")), "None");
        assert_eq!(mode(&format!("{command} --dry-run server x")), "Server");
    }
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
fn a_request_that_the_agent_would_ignore_is_refused() {
    for (version, line) in [
        ("v0.1.0", "reboot w-1 --wait-for-storage"),
        ("v0.1.0", "resume w-1 --accept-loss"),
        ("v0.1.0", "delete-patch p1 --override --now"),
        ("v0.2.0", "delete-patch p1 --override --start"),
        ("v0.2.0", "start tcp/p1 -y"),
    ] {
        let cluster = Cluster::start();
        cluster.patch_status("talosclusters/demo", json!({"agentVersion": version}));
        assert!(cluster.exits(3, line).err.contains("too old"));
        assert_eq!(cluster.writes(), [""; 0]);
        if version == "v0.2.0" {
            cluster
                .api
                .put(object(HISTORY, "demo", json!({"spec": {}})));
            cluster.exits(0, line);
        }
    }
}
