//! Runs every command in the clap tree with each output format.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use crate::reference::commands;
use crate::support::{Cluster, Ran, ichor};

/// Commands whose output is help, shell code, completion candidates or that of another program.
const NOT_REPORTS: [&str; 6] = [
    "restore",
    "defrag",
    "rotate-ca",
    "options",
    "completion",
    "__complete",
];

/// Each command, the argument lists to run it with, and whether it prints an AuditRecord.
/// `FILE` is a Talos patch, `cp-new` is being deleted, and `gone` has been removed.
pub const CASES: &[(&str, &[&str], bool)] = &[
    ("init", &["", "--apply"], false),
    ("export", &["", "demo --only machines"], false),
    ("doctor", &["--timeout=0"], false),
    (
        "status",
        &[
            "",
            "demo",
            "w-1",
            "gone",
            "tcp/p1",
            "top/paused",
            "cp-new -w",
        ],
        false,
    ),
    ("why", &["", "tcp/p1", "w-1"], false),
    ("plan remove", &["w-1"], false),
    ("plan replace", &["w-1", "w-1 --with w-new"], false),
    ("plan reboot", &["w-1", "--all"], false),
    ("plan upgrade", &["--talos v1.14.2"], false),
    (
        "upgrade",
        &[
            "--talos v1.14.2 --queue",
            "demo --kubernetes 1.37.0 --queue --dry-run=server",
        ],
        true,
    ),
    ("override upgrade", &["--talos v1.14.2 --queue"], true),
    ("plan shutdown", &["w-1"], false),
    (
        "remove",
        &[
            "w-1 -y",
            "w-1 -y -w",
            "w-1 --dry-run",
            "w-1 --dry-run=server",
            "cp-new -y",
            "cp-new -y --override",
        ],
        true,
    ),
    ("replace", &["w-1 -y", "w-1 --with w-new -y"], true),
    (
        "reboot",
        &[
            "w-1",
            "w-1 -w",
            "w-2",
            "--role worker",
            "--all --dry-run",
            "w-1 --dry-run=server",
            "w-2 --dry-run",
        ],
        true,
    ),
    (
        "add",
        &[
            "w-3 --address 192.0.2.30 --role worker -y",
            "w-3 --address 192.0.2.30 --role worker --dry-run=server",
        ],
        true,
    ),
    ("reset", &["w-1 -y", "w-1 -y -w", "w-1 --dry-run"], true),
    (
        "rollback",
        &["w-1 -y", "--all -w -y", "w-1 --dry-run=server"],
        true,
    ),
    ("undo", &["o -y", "o -w -y", "o --dry-run"], true),
    ("report", &["--file FILE.report"], false),
    (
        "config add-patch",
        &[
            "api-server-shutdown -y",
            "api-server-shutdown --dry-run=server",
        ],
        true,
    ),
    ("config update-patch", &["p1 -f FILE"], true),
    ("config delete-patch", &["p1"], true),
    ("extensions list", &["", "--available --factory URL"], false),
    (
        "extensions add",
        &["zfs --machine w-1 --queue --factory URL -y"],
        true,
    ),
    (
        "extensions remove",
        &["zfs --machine w-1 --factory URL -y"],
        true,
    ),
    ("shutdown", &["w-1", "w-1 --dry-run"], true),
    ("start", &["tcp/p1 -y", "tcp/p1 --dry-run"], true),
    ("cancel", &["rolling", "rolling --dry-run", "cp-new"], true),
    ("pause", &["rolling", "tcl/demo"], true),
    ("resume", &["w-2", "tcl/demo --yes", "--skip w-1"], true),
    ("approve", &["w-new -y"], true),
    ("reject", &["w-new"], true),
    ("config diff", &["", "cp-1"], false),
    ("config plan", &["-f FILE"], false),
    ("check", &["../deploy/examples/patches"], false),
    ("config apply", &["w-1"], true),
    ("config import", &["FILE --of demo"], false),
    (
        "config render",
        &["-f tests/plugin/render/cluster.yaml --base tests/plugin/render --output-dir FILE.d"],
        false,
    ),
    (
        "config clean-base",
        &["tests/plugin/render --output-dir FILE.clean"],
        false,
    ),
    ("override approve", &["w-new -y"], true),
    ("override reject", &["w-new"], true),
    ("override update-patch", &["p1 -f FILE"], true),
    ("override delete-patch", &["p1"], true),
    ("override remove", &["w-1 -y"], true),
    ("override check", &["", "w-1"], false),
    ("override list", &[""], false),
    ("where", &["w-1"], false),
    ("drain", &["w-1", "cp-new -w"], false),
    ("drain status", &["w-1"], false),
    ("backup create", &["", "demo -w"], true),
    ("backup list", &[""], false),
    ("history", &[""], false),
    ("version", &["", "--client"], false),
];

/// Whether the command waits for the agent. The scenario `output_formats` runs those cases.
fn needs_agent(command: &str, arguments: &str) -> bool {
    let follows = ["add", "replace"].contains(&command) || arguments.split(' ').any(|a| a == "-w");
    follows && !arguments.contains("--dry-run")
}

/// Runs each case on a new cluster, and reports all that `is_right` rejects.
fn check_all(flags: &str, is_right: impl Fn(&Ran, bool, &Cluster) -> bool) {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("patch.yaml");
    std::fs::write(&file, "machine: {sysctls: {vm.swappiness: \"20\"}}\n").unwrap();
    let at = "2026-01-02T00:00:00Z";
    let mut failures = Vec::new();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let factory = runtime
        .block_on(ichor_image_factory::Factory::default().serve())
        .unwrap();
    for (command, variants, changes) in CASES {
        let is_dry = flags.contains("--dry-run");
        let applies = |arguments: &&&str| {
            if is_dry {
                *changes && !arguments.contains("--dry-run")
            } else {
                !needs_agent(command, arguments)
            }
        };
        for arguments in variants.iter().filter(applies) {
            let cluster = Cluster::start();
            cluster.pause_a_reboot();
            crate::backup::configure(&cluster);
            if matches!(*command, "cancel" | "pause" | "resume" | "status" | "why") {
                cluster.roll(json!({}));
            }
            if command.starts_with("extensions") {
                let repository =
                    format!("factory.test/installer/{}", ichor_upgrade::EMPTY_SCHEMATIC);
                let installers = ["controlplane", "worker"]
                    .map(|role| json!({"target": {"role": role}, "repository": repository}));
                cluster.patch_spec("talosclusters/demo", json!({"talos": {"version": "v1.14.1"}, "upgrades": {"installers": installers}}));
            }
            if matches!(*command, "rollback" | "undo") {
                crate::lifecycle::upgraded(&cluster, "w-1", "v1.14.1");
            }
            cluster.patch(
                "talosmachines/cp-new",
                json!({"metadata": {"deletionTimestamp": at, "finalizers": ["example.com/keep"]}}),
            );
            let removal = json!({"machine": "gone", "uid": "u", "requestedAt": at, "finishedAt": at, "outcome": "Wiped"});
            let hold = (*command == "resume").then(|| json!({"hold": "t2"}));
            cluster.patch_status(
                "talosclusters/demo",
                json!({"removals": [removal], "restoreDetection": hold}),
            );
            let arguments = arguments
                .replace("URL", &factory.url)
                .replace("FILE", file.to_str().unwrap());
            let words = format!("{command} {arguments} {flags}");
            let ran = ichor(&cluster, &words);
            if !is_right(&ran, *changes, &cluster) {
                failures.push(format!("{words}: {ran:?}"));
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn is_result(document: &Value, ran: &Ran, changes: bool) -> bool {
    if changes {
        ran.code == 0 && document["actor"] == "alice" && document["object"]["name"].is_string()
    } else {
        matches!(ran.code, 0 | 4) && (document.is_object() || document.is_array())
    }
}

#[test]
fn every_command_has_a_case() {
    let runnable = commands()
        .into_iter()
        .filter(|(_, command)| !command.is_subcommand_required_set());
    let runnable: BTreeSet<String> = runnable.map(|(path, _)| path).collect();
    let covered = CASES.iter().map(|case| case.0).chain(NOT_REPORTS);
    assert_eq!(runnable, covered.map(str::to_owned).collect());
    Cluster::start().exits(2, "completion bash -o json");
}

#[test]
fn every_command_prints_one_json_document() {
    check_all("-o json", |ran, changes, _| {
        serde_json::from_str(&ran.out).is_ok_and(|document| is_result(&document, ran, changes))
    });
}

#[test]
fn every_command_prints_yaml() {
    check_all("-o yaml", |ran, changes, _| {
        let documents: Vec<Value> = serde_saphyr::from_multiple(&ran.out).unwrap_or_default();
        !documents.is_empty()
            && !ran.out.starts_with('{')
            && documents.iter().all(|d| is_result(d, ran, changes))
    });
}

#[test]
fn every_command_prints_names_or_rejects_the_format() {
    check_all("-o name", |ran, changes, cluster| {
        if ran.code == 2 {
            return !changes && ran.out.is_empty() && cluster.writes().is_empty();
        }
        let is_name = |line: &str| line.contains('/') && !line.contains(' ');
        matches!(ran.code, 0 | 4) && !ran.out.is_empty() && ran.out.lines().all(is_name)
    });
}

#[test]
fn several_objects_are_separate_yaml_documents() {
    for words in ["remove w-new cp-new -y", "reject w-new cp-new"] {
        let ran = Cluster::start().exits(0, &format!("{words} -o yaml"));
        let records: Vec<Value> = serde_saphyr::from_multiple(&ran.out).unwrap();
        let names: Vec<_> = records
            .iter()
            .map(|record| &record["object"]["name"])
            .collect();
        assert_eq!(names, ["w-new", "cp-new"]);
    }
}

#[test]
fn no_dry_run_writes_and_only_a_server_dry_run_sends_the_change() {
    check_all("--dry-run=client", |ran, _, cluster| {
        ran.code == 0 && cluster.writes().is_empty()
    });
    check_all("-o json --dry-run=server", |ran, _, cluster| {
        let mut writes = cluster.sent("^(POST|PUT|PATCH|DELETE) ");
        writes.retain(|write| !write.uri().path().ends_with("reviews"));
        ran.code == 0
            && writes.iter().all(|write| {
                write.uri().to_string().contains("dryRun=All")
                    || write.body()["dryRun"] == json!(["All"])
            })
    });
}
