//! Generates `docs/reference/api.md` and `api-status.md`, and checks that the manual lists every reason and annotation.

use std::fmt::{self, Write as _};
use std::fs;

use crate::repository;
use crate::schema::{Field, current, fields, type_name};

const SPEC_HEADER: &str = "\
<!-- Generated from crates/api/src by `make generate`. -->

# Spec fields

All resources are namespaced and belong to `ichor.maesh.dev/v1alpha1`. `kubectl explain` prints the
same descriptions. A required field is required only if its parent is set. See also the
[status fields](api-status.md), and [labels and annotations](resources.md).

";

const STATUS_HEADER: &str = "\
<!-- Generated from crates/api/src by `make generate`. -->

# Status fields

The agent writes these fields. See also [conditions](conditions.md) and the [spec fields](api.md).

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

/// The page for `part`, which is `spec` or `status`.
fn render(header: &str, part: &str) -> Result<String, fmt::Error> {
    let (mut page, schemas) = (header.to_owned(), current());
    for kind in schemas.keys() {
        writeln!(page, "- [{kind}](#{}-{part})", kind.to_lowercase())?;
    }
    for (kind, schema) in &schemas {
        let (about, all) = (description(schema), fields(schema));
        let about_part = description(all[part].schema);
        writeln!(page, "\n## {kind} {part}\n\n{about} {about_part}\n")?;
        writeln!(page, "| Field | Type | Description |\n|---|---|---|")?;
        let prefix = format!("{part}.");
        let mut rows: Vec<_> = all.into_iter().collect();
        rows.retain(|(path, _)| path.starts_with(&prefix));
        rows.sort_by_key(|(path, _)| path.replace("[]", ""));
        // Nobody may set the parts of a deprecated field, so only the field has a row.
        let mut deprecated = Vec::new();
        for (path, field) in rows {
            if !deprecated.iter().any(|parent| path.starts_with(parent)) {
                row(&mut page, &path, &field)?;
            }
            if description(field.schema).starts_with("Deprecated:") {
                deprecated.push(format!("{path}."));
            }
        }
    }
    Ok(page)
}

#[test]
fn the_api_reference_is_current() {
    for (name, header, part) in [
        ("docs/reference/api.md", SPEC_HEADER, "spec"),
        ("docs/reference/api-status.md", STATUS_HEADER, "status"),
    ] {
        let (path, page) = (repository().join(name), render(header, part).unwrap());
        if std::env::var_os("UPDATE").is_some() {
            fs::write(&path, &page).unwrap();
        }
        assert!(
            fs::read_to_string(path).is_ok_and(|stored| stored == page),
            "{name} is out of date. Run: make generate"
        );
    }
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
