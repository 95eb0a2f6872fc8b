//! Generates `docs/reference/api.md`, and checks that the manual lists every reason and annotation.

use std::fmt::{self, Write as _};
use std::fs;

use crate::repository;
use crate::schema::{Field, current, fields, type_name};

const HEADER: &str = "\
<!-- Generated from crates/api/src. Run `UPDATE=1 cargo test -p ichor-api --test crds`. -->

# API reference

All resources are namespaced and belong to `ichor.maesh.dev/v1alpha1`. `kubectl explain` prints the
same descriptions. See also [conditions](conditions.md) and
[labels and annotations](resources.md). A required field is required only if its parent is set.

";

fn description(schema: &serde_json::Value) -> String {
    let text = schema["description"].as_str().unwrap_or_default();
    text.replace('\n', " ").replace('|', "\\|")
}

fn row(page: &mut String, path: &str, field: &Field<'_>) -> fmt::Result {
    let (schema, is_spec) = (field.schema, path.starts_with("spec."));
    let text = description(schema);
    assert!(!text.is_empty(), "{path} has no description");
    let required = if is_spec && field.required {
        "**Required.** "
    } else {
        ""
    };
    write!(
        page,
        "| `{path}` | `{}` | {required}{text}",
        type_name(schema)
    )?;
    let values: Vec<_> = field.values().collect();
    if !values.is_empty() {
        write!(page, " Values: `{}`.", values.join("`, `"))?;
    }
    if let (Some(min), Some(max)) = (schema["minimum"].as_f64(), schema["maximum"].as_f64()) {
        write!(page, " Range: {min} to {max}.")?;
    }
    if let Some(max) = schema.get("maxItems").or(schema.get("maxProperties")) {
        write!(page, " At most {max} items.")?;
    }
    if let Some(default) = schema.get("default").filter(|_| is_spec) {
        write!(
            page,
            " Default: `{}`.",
            default.to_string().trim_matches('"')
        )?;
    }
    writeln!(page, " |")
}

fn render() -> Result<String, fmt::Error> {
    let (mut page, schemas) = (HEADER.to_owned(), current());
    for kind in schemas.keys() {
        writeln!(page, "- [{kind}](#{})", kind.to_lowercase())?;
    }
    for (kind, schema) in &schemas {
        writeln!(page, "\n## {kind}\n\n{}", description(schema))?;
        let mut rows: Vec<_> = fields(schema).into_iter().collect();
        rows.sort_by_key(|(path, _)| path.replace("[]", ""));
        for (path, field) in rows {
            if path.contains('.') {
                row(&mut page, &path, &field)?;
            } else {
                writeln!(
                    page,
                    "\n### {kind} {path}\n\n{}\n",
                    description(field.schema)
                )?;
                writeln!(page, "| Field | Type | Description |\n|---|---|---|")?;
            }
        }
    }
    Ok(page)
}

#[test]
fn the_api_reference_is_current() {
    let (path, page) = (
        repository().join("docs/reference/api.md"),
        render().unwrap(),
    );
    if std::env::var_os("UPDATE").is_some() {
        fs::write(&path, &page).unwrap();
    }
    assert!(
        fs::read_to_string(path).is_ok_and(|stored| stored == page),
        "docs/reference/api.md is out of date: run `UPDATE=1 cargo test -p ichor-api --test crds`"
    );
}

#[test]
fn the_manual_lists_every_condition_and_reason() {
    let page = fs::read_to_string(repository().join("docs/reference/conditions.md")).unwrap();
    let documented: Vec<_> = page.split(|c: char| !c.is_alphanumeric()).collect();
    let lines = include_str!("../../src/conditions.rs")
        .lines()
        .map(str::trim);
    let names: Vec<_> = lines
        .filter_map(|line| line.strip_suffix(',').or_else(|| constant(line)))
        .filter(|name| name.chars().all(char::is_alphanumeric))
        .collect();
    assert!(names.contains(&"Ready") && names.contains(&"QuorumLost"));
    let missing: Vec<_> = names
        .into_iter()
        .filter(|name| !documented.contains(name))
        .collect();
    assert_eq!(missing, [""; 0]);
}

#[test]
fn the_manual_lists_every_label_annotation_and_finalizer() {
    let page = fs::read_to_string(repository().join("docs/reference/resources.md")).unwrap();
    let lines = include_str!("../../src/names.rs").lines();
    let mut names: Vec<_> = lines
        .filter_map(|line| constant(line)?.strip_prefix("ichor.maesh.dev/"))
        .collect();
    assert!(names.contains(&"allow-delete"));
    names.retain(|name| {
        !page.contains(&format!("`{name}`")) && !page.contains(&format!(".dev/{name}"))
    });
    assert_eq!(names, [""; 0]);
}

/// The value of the string constant that `line` declares.
fn constant(line: &str) -> Option<&str> {
    line.strip_prefix("pub const ")?.split('"').nth(1)
}
