//! Checks that the commands in the manual are valid and tested, and that its links resolve.

use std::collections::BTreeSet;
use std::path::Path;

use clap::CommandFactory as _;
use clap::error::ErrorKind;
use ichor_test_inputs::docs as pages;
use kubectl_ichor::cli::{Cli, parsed};

/// The tests that run whole sections of the docs, identified by page and heading.
const TYPING: [&str; 6] = [
    "tests/real/gitops/incident.rs",
    "tests/support/bed/src/cluster/install.rs",
    "tests/e2e/joining/base.rs",
    "tests/real/install.rs",
    "tests/real/install/published.rs",
    "tests/e2e/bed_playground.rs",
];

/// The sections that `make cluster-test` runs, by the start of their heading.
const ON_REAL_TALOS: [(&str, &str); 9] = [
    ("README.md", "Install"),
    ("docs/install.md", "Install"),
    ("docs/maintenance.md", "Stop changes"),
    ("docs/maintenance.md", "Switch to a new Talos CA"),
    ("docs/maintenance.md", "Update Secrets and Git"),
    ("docs/maintenance.md", "Revoke the previous CA"),
    ("docs/maintenance.md", "The Kubernetes CA"),
    ("docs/maintenance.md", "Resume"),
    ("docs/storage.md", "Longhorn after"),
];

/// Documented commands that no test runs verbatim, each with the reason.
const NOT_TYPED: [(&str, &str); 5] = [
    (
        "helm install ichor deploy/chart",
        "install.rs installs the chart without a registry",
    ),
    ("git tag v", "publishes a release"),
    ("cosign verify", "requires a published image"),
    (
        "kubectl apply -f https://github.com/maesh-dev/ichor/releases/latest/download/monitoring.yaml",
        "bed_playground.rs builds it",
    ),
    (
        "kubectl apply --server-side -f https://",
        "bed_playground.rs builds it",
    ),
];

fn read(path: impl AsRef<Path>) -> String {
    std::fs::read_to_string(pages::root().join(path)).unwrap()
}

#[test]
fn every_documented_command_is_tested_or_exempt() {
    let tests = TYPING.map(read).concat();
    let tests = tests.split_whitespace().collect::<Vec<_>>().join(" ");
    let makefile = read("Makefile") + &read("tests/real/cluster.mk");
    let targets: BTreeSet<&str> = makefile
        .lines()
        .filter(|line| line.starts_with(char::is_lowercase))
        .filter_map(|line| line.split_once(':'))
        .flat_map(|(names, _)| names.split(' '))
        .collect();
    let mut named: BTreeSet<&str> = BTreeSet::new();
    for page in pages::pages() {
        let name = page.strip_prefix(pages::root()).unwrap().display();
        let text = read(&page);
        for (heading, command) in pages::commands(&text) {
            let not_typed = NOT_TYPED
                .iter()
                .find(|(begin, _)| command.starts_with(begin));
            named.extend(not_typed.map(|(begin, _)| *begin));
            let arguments = command.strip_prefix("make ");
            let target = arguments.and_then(|words| words.split_whitespace().next());
            // tests/variants/manual.rs runs the commands that are shown with their output.
            let known = not_typed.is_some()
                || text.contains(&format!("$ {command}\n"))
                || ON_REAL_TALOS
                    .iter()
                    .any(|(path, under)| page.ends_with(path) && heading.starts_with(under))
                || command.starts_with("kubectl ichor")
                || target.is_some_and(|target| targets.contains(target))
                || tests.contains(&format!(r#""{name}", "{heading}""#));
            assert!(known, "{name}, {heading}: no test types {command}");
        }
    }
    assert_eq!(
        named.len(),
        NOT_TYPED.len(),
        "no page has the others: {named:?}"
    );
}

/// Checks only argument parsing. Other tests cover what the commands do.
#[test]
fn every_documented_plugin_command_parses() {
    let mut understood = 0;
    for page in pages::pages() {
        let text = read(&page);
        let prose = text.split("```").step_by(2);
        let named = prose.flat_map(|part| part.split('`').skip(1).step_by(2));
        let blocks = pages::commands(&text)
            .into_iter()
            .map(|(_, command)| command);
        for command in named.map(str::to_owned).chain(blocks) {
            let Some((_, rest)) = command.split_once("kubectl ichor ") else {
                continue;
            };
            let own = rest.split(['|', ';', '>']).next().unwrap();
            // Uppercase words are placeholders.
            let words = own.split_whitespace().map(|word| match word {
                flag if flag.starts_with('-') => flag.to_owned(),
                word => word.replace("KIND/", "tm/").to_lowercase(),
            });
            let words = std::iter::once("kubectl-ichor".to_owned()).chain(words);
            let answer = parsed(Cli::command(), words.map(Into::into).collect());
            // Prose may mention a command without its arguments.
            let wrong = answer.err().filter(|error| {
                let missing = ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand;
                ![ErrorKind::MissingRequiredArgument, missing].contains(&error.kind())
            });
            assert!(wrong.is_none(), "{}: {command}: {wrong:?}", page.display());
            understood += 1;
        }
    }
    assert!(understood > 30, "only {understood} were found");
}

/// The anchor that GitHub generates for a heading.
fn anchor(heading: &str) -> String {
    let kept = heading.to_lowercase();
    let kept = kept
        .chars()
        .filter(|c| c.is_alphanumeric() || [' ', '-', '_'].contains(c));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

#[test]
fn every_relative_link_resolves() {
    let mut followed = 0;
    for page in pages::pages() {
        for link in read(&page).split("](").skip(1) {
            let link = link.split(')').next().unwrap();
            if link.starts_with("https://") {
                continue;
            }
            let (path, to) = link.split_once('#').unwrap_or((link, ""));
            let target = match path {
                "" => page.clone(),
                path => page.parent().unwrap().join(path),
            };
            assert!(target.exists(), "{}: {link}", page.display());
            let is_there = to.is_empty()
                || read(&target).lines().any(|line| {
                    line.starts_with('#') && anchor(line.trim_start_matches('#').trim()) == to
                });
            assert!(is_there, "{}: {link}", page.display());
            followed += 1;
        }
    }
    assert!(followed > 30, "only {followed} were found");
}

#[test]
fn the_generated_references_are_checked_too() {
    assert!(pages::pages().contains(&pages::root().join("docs/reference/cli.md")));
}
