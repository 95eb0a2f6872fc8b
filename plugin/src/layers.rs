//! Checks that `error` and `cli`, which all commands use, import neither `view` nor `commands`.

use std::path::Path;

/// Whether `line` has one of these modules in a path or in a group such as `crate::{io, view}`.
fn imports_upward(line: &str) -> bool {
    let code = line.replace(' ', "");
    let is_import = line.contains("use ");
    let names = |module: &str| {
        code.contains(&format!("::{module}"))
            || code.contains(&format!("{module}::"))
            || (is_import && code.split(['{', ',', '}']).any(|item| item == module))
    };
    !code.starts_with("//") && (names("view") || names("commands"))
}

#[test]
fn error_and_cli_do_not_import_views_or_commands() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut paths = ["error.rs", "cli.rs", "cli"]
        .map(|name| root.join(name))
        .to_vec();
    while let Some(path) = paths.pop() {
        if path.is_dir() {
            paths.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let source = std::fs::read_to_string(&path).unwrap();
            let found = source.lines().find(|line| imports_upward(line));
            assert_eq!(found, None, "{}", path.display());
        }
    }
}

#[test]
fn upward_imports_are_detected() {
    for (line, expected) in [
        ("use crate::commands;", true),
        ("use crate::{io, view};", true),
        ("super::view::advice::pending(machine)", true),
        ("use crate::resources;", false),
        ("/// See [`crate::view`].", false),
    ] {
        assert_eq!(imports_upward(line), expected, "{line}");
    }
}
