//! Runs the manual's `console` blocks on playgrounds, and compares their output.
//! `docs/development/testing.md` describes the markup.
//!
//! Needs kubectl: a shell runs each command as a reader would.

pub mod terminal;

use std::path::{Path, PathBuf};

use ichor_test_env::manual::page::{Page, Start, Step};
use ichor_test_env::manual::{pages, sessions};

use crate::manual::terminal::Terminal;

/// Runs a page. Adds the current output of each command that it shows wrongly to `outdated`, and
/// each unexpected exit code to `failures`. Fails if the session cannot continue.
fn run<'a>(
    root: &Path,
    page: &'a Page,
    terminal: &mut Option<Terminal>,
    outdated: &mut Vec<(&'a ichor_test_env::manual::page::Shown, String)>,
    failures: &mut Vec<String>,
) -> Result<(), String> {
    let volatile =
        ichor_test_env::manual::page::Volatile::parse(ichor_test_env::manual::page::VOLATILE);
    for step in &page.steps {
        if let Step::Start(Start::Fresh(options)) = step {
            // Stop the previous playground first.
            *terminal = None;
            *terminal = Some(Terminal::open(root, options));
        }
        let terminal = terminal.as_mut().unwrap();
        match step {
            Step::Start(_) => {}
            Step::File { name, text } => terminal.write(Path::new(name), text),
            Step::Hidden(command) => {
                if !terminal.run(command).0.success() {
                    return Err(format!("{}: `{command}` failed", page.name.display()));
                }
            }
            Step::Shown(shown) => {
                let (status, output) = terminal.run(&shown.command);
                if status.code() != Some(shown.exit) {
                    let (name, command) = (page.name.display(), &shown.command);
                    failures.push(format!("{name}: `{command}` ended with {status}"));
                } else if !shown.matches(&output, &volatile) {
                    outdated.push((shown, output));
                }
            }
        }
    }
    Ok(())
}

#[test]
fn console_blocks_show_current_output() {
    ichor_bed::shared::reserve_slot();
    let root = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap()).join("..");
    let (only, update) = (std::env::var("ICHOR_PAGE"), std::env::var_os("UPDATE"));
    let pages = pages(&root);
    let mut sessions = sessions(&pages);
    if let Ok(name) = &only {
        sessions.retain(|session| session.iter().any(|page| page.name.ends_with(name)));
    }
    assert!(!sessions.is_empty(), "no session includes {only:?}");

    let mut failures = Vec::new();
    for session in sessions {
        let mut terminal = None;
        for page in session {
            let mut outdated = Vec::new();
            let result = run(&root, page, &mut terminal, &mut outdated, &mut failures);
            if update.is_none() {
                failures.extend(outdated.iter().map(|(shown, output)| {
                    let (name, command) = (page.name.display(), &shown.command);
                    format!("{name} is outdated. Rerun with UPDATE=1.\n$ {command}\n{output}")
                }));
            } else if !outdated.is_empty() {
                std::fs::write(root.join(&page.name), page.updated(&outdated)).unwrap();
            }
            if let Err(failure) = result {
                failures.push(failure);
                break;
            }
        }
    }
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
