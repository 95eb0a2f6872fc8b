//! Runs the manual's `console` blocks on playgrounds, and compares their output.
//! `docs/development/testing.md` describes the markup.

mod page;

use ichor_bed::docs;
use ichor_test_env::manual::{pages, sessions};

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
