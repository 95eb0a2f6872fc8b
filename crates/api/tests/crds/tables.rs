//! Generates the manual's tables of reasons, labels, annotations, finalizers and alerts from their comments.

use std::fs;
use std::time::Duration;

use ichor_api::reason::Reason;

use crate::repository;

const REASONS: [&str; 3] = [
    include_str!("../../src/conditions.rs"),
    include_str!("../../src/installation.rs"),
    include_str!("../../src/kubernetes.rs"),
];

/// Each documented line of `source`, with the first paragraph of its comment.
fn documented(source: &str) -> Vec<(&str, String)> {
    let (mut items, mut comment) = (Vec::new(), Vec::new());
    for line in source.lines().map(str::trim) {
        if let Some(text) = line.strip_prefix("///") {
            comment.push(text.trim());
        } else if !comment.is_empty() {
            let paragraph: Vec<_> = comment
                .drain(..)
                .take_while(|text| !text.is_empty())
                .collect();
            items.push((line, paragraph.join(" ")));
        }
    }
    items
}

fn when_action_is_needed(name: &str) -> String {
    let reason = Reason::named(name);
    assert!(!matches!(reason, Reason::Other(_)), "{name} has no class");
    let is_due = |age| reason.needs_action(age) || reason.bound() == Some(age);
    match (0..=24 * 60).find(|minutes| is_due(Duration::from_mins(*minutes))) {
        None => "No".to_owned(),
        Some(0) => "Yes".to_owned(),
        Some(minutes) => format!("After {minutes} min"),
    }
}

fn reasons(name: &str) -> String {
    let start = format!("\n    {name} {{\n");
    let body = REASONS
        .iter()
        .find_map(|source| source.split_once(&start)?.1.split("\n    }").next());
    let rows = documented(body.expect(name))
        .into_iter()
        .map(|(line, text)| {
            let reason = line.trim_end_matches(',');
            format!(
                "| `{reason}` | {text} | {} |",
                when_action_is_needed(reason)
            )
        });
    format!(
        "| Reason | Meaning | Needs action |\n|---|---|---|\n{}",
        rows.collect::<Vec<_>>().join("\n")
    )
}

/// Reads comments such as "Label on a Secret: declares its purpose."
fn names(source: &str) -> String {
    let kind = source.split(' ').nth(1).expect("each KIND in names.rs");
    let rows = documented(include_str!("../../src/names.rs"))
        .into_iter()
        .filter_map(|(line, text)| {
            let (object, effect) = text
                .strip_prefix(&format!("{kind} on a "))?
                .split_once(": ")?;
            let name = line.split(['/', '"']).nth(2)?;
            let (first, rest) = effect.split_at(1);
            Some(format!(
                "| `{name}` | {object} | {}{rest} |",
                first.to_uppercase()
            ))
        });
    let mut rows: Vec<_> = rows.collect();
    rows.sort();
    format!(
        "| {kind} | Object | Effect |\n|---|---|---|\n{}",
        rows.join("\n")
    )
}

fn alerts(file: &str) -> String {
    let rules = fs::read_to_string(repository().join(file)).expect(file);
    let parts: Vec<_> = rules.split("- alert: ").collect();
    let mut rows = vec!["| Alert | Severity | Fires when |\n|---|---|---|".to_owned()];
    for pair in parts.windows(2) {
        let mut lines = pair[1].lines().map(str::trim);
        let name = lines.next().expect("an alert has a name");
        let severity = lines
            .find_map(|line| line.strip_prefix("severity: "))
            .expect(name);
        let comment = pair[0]
            .trim_end()
            .lines()
            .last()
            .and_then(|line| line.trim().strip_prefix("# "))
            .expect(name);
        rows.push(format!("| `{name}` | {severity} | {comment} |"));
    }
    rows.join("\n")
}

/// Compares the paragraph after each marker with the table that the marker names.
fn check(page: &str, table: fn(&str) -> String) {
    let path = repository().join(page);
    let stored = fs::read_to_string(&path).expect(page);
    let mut source = None;
    let paragraphs = stored.trim_end().split("\n\n").map(|paragraph| {
        let text = source.map_or_else(|| paragraph.to_owned(), table);
        source = paragraph
            .strip_prefix("<!-- Generated from ")
            .and_then(|rest| rest.split(" by ").next());
        text
    });
    let generated = paragraphs.collect::<Vec<_>>().join("\n\n") + "\n";
    if std::env::var_os("UPDATE").is_some() {
        fs::write(path, generated).expect(page);
    } else {
        assert!(
            stored == generated,
            "{page} is out of date. Run: make generate"
        );
    }
}

#[test]
fn the_reason_reference_is_current() {
    check("docs/reference/conditions.md", reasons);
}

#[test]
fn the_name_reference_is_current() {
    check("docs/reference/resources.md", names);
}

#[test]
fn the_alert_reference_is_current() {
    check("docs/monitoring.md", alerts);
}
