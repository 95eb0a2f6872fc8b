//! Catches spec fields that nothing reads. The search is by name, so it cannot tell apart two
//! fields with the same name.

use std::path::Path;

use crate::repository;
use crate::schema::{current, fields};

/// Appends the Rust code under `path`, without tests and comment lines.
fn read_code(path: &Path, code: &mut String) {
    if path.file_stem().is_some_and(|stem| stem == "tests") {
        return;
    }
    for entry in std::fs::read_dir(path).into_iter().flatten() {
        read_code(&entry.expect("an entry").path(), code);
    }
    if path.extension().is_some_and(|extension| extension == "rs") {
        let text = std::fs::read_to_string(path).expect("a source file");
        let lines = text
            .split_inclusive('\n')
            .take_while(|line| !line.starts_with("mod tests {"));
        code.extend(lines.filter(|line| !line.trim_start().starts_with("//")));
    }
}

#[test]
fn every_spec_field_is_read_or_deprecated_with_its_replacement() {
    let mut code = String::new();
    for folder in ["agent", "crates", "plugin", "webhook"] {
        read_code(&repository().join(folder), &mut code);
    }
    let code = code.replace('_', "").to_lowercase();
    let mut problems = Vec::new();
    for (kind, schema) in current() {
        let mut deprecated: Vec<String> = Vec::new();
        for (path, field) in fields(&schema["properties"]["spec"]) {
            let description = field.schema["description"].as_str().unwrap_or_default();
            let name = path.rsplit('.').next().expect("a name").to_lowercase();
            let is_right = if description.starts_with("Deprecated") {
                deprecated.push(format!("{path}."));
                description.contains('`')
            } else {
                deprecated.iter().any(|parent| path.starts_with(parent))
                    || (code.contains(&format!(".{name}"))
                        && !description.contains("Not implemented"))
            };
            problems.extend((!is_right).then(|| format!("{kind} spec.{path}")));
        }
    }
    assert_eq!(problems, [""; 0]);
}
