//! A test that needs no real program belongs in the simulation, which `make test` runs.

use crate::sources;

/// Whether the module comment has a line of the form `//! Needs PROGRAM: reason.`
fn names_its_program(module: &str) -> bool {
    let mut comment = module.lines().take_while(|line| line.starts_with("//!"));
    comment.any(|line| {
        line.strip_prefix("//! Needs ")
            .and_then(|rest| rest.split_once(": "))
            .is_some_and(|(program, reason)| !program.is_empty() && reason.ends_with('.'))
    })
}

#[test]
fn each_module_of_variants_names_the_real_program_that_it_needs() {
    let mut modules = sources::below("variants");
    modules.retain(|(_, text)| text.contains("#[test]") || text.contains("#[tokio::test"));
    assert!(!modules.is_empty());
    modules.retain(|(_, text)| !names_its_program(text));
    let paths: Vec<_> = modules.iter().map(|(path, _)| path).collect();
    assert!(
        paths.is_empty(),
        "move the tests to tests/simulation, or add `//! Needs PROGRAM: reason.` to {paths:#?}"
    );
}
