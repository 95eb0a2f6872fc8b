//! Runs the manual's `console` blocks on playgrounds, and compares their output.
//! `docs/development/testing.md` describes the markup.

mod page;
mod terminal;

use std::path::{Path, PathBuf};

use ichor_tests::docs;

use page::{Page, Start, Step};
use terminal::Terminal;

/// The pages that have a `playground` comment, with paths relative to `root`.
fn pages(root: &Path) -> Vec<Page> {
    let read = |path: PathBuf| {
        let name = path.strip_prefix(root).unwrap().to_owned();
        Page::parse(name, &std::fs::read_to_string(&path).unwrap())
    };
    let mut pages: Vec<_> = docs::pages_in(root).into_iter().map(read).collect();
    pages.retain(|page| !page.steps.is_empty());
    pages.sort_by(|a, b| a.name.cmp(&b.name));
    pages
}

/// The sequences of pages that share a playground.
fn sessions(pages: &[Page]) -> Vec<Vec<&Page>> {
    let next = |page: &&Page| {
        let start = Start::After(page.file_name().to_owned());
        pages.iter().find(|other| other.start() == Some(&start))
    };
    pages
        .iter()
        .filter(|page| matches!(page.start(), Some(Start::Fresh(_))))
        .map(|first| std::iter::successors(Some(first), next).collect())
        .collect()
}

/// Runs a page. Adds the current output of each command that it shows wrongly to `outdated`, and
/// each unexpected exit code to `failures`. Fails if the session cannot continue.
fn run<'a>(
    root: &Path,
    page: &'a Page,
    terminal: &mut Option<Terminal>,
    outdated: &mut Vec<(&'a page::Shown, String)>,
    failures: &mut Vec<String>,
) -> Result<(), String> {
    let volatile = std::fs::read_to_string(root.join("tests/tests/e2e/manual/volatile.txt"));
    let volatile = page::Volatile::parse(&volatile.unwrap());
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
#[ignore = "make proof: starts a playground for each session of the manual"]
fn console_blocks_show_current_output() {
    ichor_tests::shared::reserve_slot();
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

#[test]
fn every_console_block_belongs_to_a_session() {
    let pages = pages(docs::root());
    let sessions = sessions(&pages).concat();
    assert!(sessions.len() > 10, "only {} pages run", sessions.len());
    for page in &pages {
        let runs = sessions.iter().any(|other| other.name == page.name);
        assert!(runs, "no playground runs {}", page.name.display());
    }
}
