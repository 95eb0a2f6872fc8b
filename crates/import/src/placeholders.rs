//! Finds text that another program was meant to replace before Talos reads it.
//!
//! A secret manager's reference or an encrypted value (`op://`, `ref+vault://`, `ENC[`) cannot be imported, except in
//! text of several lines, where it only causes a warning. A template fails if it passes such a reference to a
//! function that would disguise it, such as `b64enc`. With `--partial`, only the setting or document that has the
//! value is omitted. With `--env-file`, a placeholder must be replaced, or escaped as its format allows.

use ichor_machine_config::patch_text::PatchError;
use ichor_machine_config::yaml;

use crate::problem::Problem;
use crate::project::{Project, Source};
use crate::tree::Node;

/// The URL schemes with which secret managers refer to a value.
const SCHEMES: [&str; 14] = [
    "ak",
    "akeyless",
    "awssecrets",
    "azurekeyvault",
    "bitwarden",
    "bw",
    "bws",
    "doppler",
    "gcpsecrets",
    "infisical",
    "op",
    "pass",
    "sops",
    "vault",
];

/// What happens to a placeholder that is still in a patch.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Unreplaced {
    #[default]
    Warn,
    /// Variables were substituted, so a remaining `${` was escaped on purpose.
    FailTemplates,
    Fail,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Placeholder {
    Variable,
    Template,
    Reference,
    /// A reference within a file or manifest, whose reader may resolve it.
    EmbeddedReference,
}

/// Whether `text` contains one of `marks`.
pub fn contains_any(text: &str, marks: &[&str]) -> bool {
    marks.iter().any(|mark| text.contains(mark))
}

/// Whether `text` refers to a secret store, as in `ref+vault://path`.
pub fn has_vals_reference(text: &str) -> bool {
    text.split("ref+").skip(1).any(|rest| {
        rest.trim_start_matches(char::is_alphanumeric)
            .starts_with("://")
    })
}

/// Whether `text` is encrypted or refers to a secret manager.
pub fn has_reference(text: &str) -> bool {
    let has_scheme = text.match_indices("://").any(|(at, _)| {
        let mut words = text[..at].rsplit(|c: char| !c.is_ascii_alphanumeric());
        words.next().is_some_and(|word| SCHEMES.contains(&word))
    });
    has_scheme
        || has_vals_reference(text)
        || contains_any(text, &["ENC[", "<path:", "$ANSIBLE_VAULT;"])
}

fn classify(text: &str) -> impl Iterator<Item = Placeholder> {
    let reference = if text.trim().contains('\n') {
        Placeholder::EmbeddedReference
    } else {
        Placeholder::Reference
    };
    let is_template = contains_any(text, &["{{", "{%", "%{ ", "%{~"]);
    [
        has_reference(text).then_some(reference),
        is_template.then_some(Placeholder::Template),
        text.contains("${").then_some(Placeholder::Variable),
    ]
    .into_iter()
    .flatten()
}

/// Collects the placeholders in keys and values, each with its path.
fn find(node: &Node, path: &str, found: &mut Vec<(String, Placeholder)>) {
    found.extend(classify(node.string()).map(|kind| (path.to_owned(), kind)));
    for item in node.elements() {
        find(item, path, found);
    }
    for (key, value) in node.members() {
        found.extend(classify(key).map(|kind| (path.to_owned(), kind)));
        let path = format!("{path}.{key}");
        find(value, path.trim_start_matches('.'), found);
    }
}

fn find_all(documents: &[Node]) -> Vec<(String, Placeholder)> {
    let mut found = Vec::new();
    for document in documents {
        find(document, document.at("kind").string(), &mut found);
    }
    found
}

/// The path of the first value that is encrypted or refers to a secret manager.
pub fn first_reference(documents: &[Node]) -> Option<String> {
    find_all(documents)
        .into_iter()
        .find_map(|(path, kind)| (kind == Placeholder::Reference).then_some(path))
}

/// Reports the placeholders in `documents`, which set the entry `title`. Returns whether it can be imported.
pub fn check(project: &mut Project, source: &Source, title: &str, documents: &[Node]) -> bool {
    let mut is_usable = true;
    for (path, placeholder) in find_all(documents) {
        let place = format!("{}: {path}", source.origin);
        let verdict = match (placeholder, source.unreplaced) {
            (Placeholder::Reference, _) => Err(Problem::Reference),
            (Placeholder::Template, Unreplaced::Fail | Unreplaced::FailTemplates)
            | (Placeholder::Variable, Unreplaced::Fail) => Err(Problem::Placeholder),
            (Placeholder::EmbeddedReference, _) => Ok(
                "contains an encrypted value or a secret manager's reference, which is kept literally.",
            ),
            (Placeholder::Template, _) => Ok(
                "contains a template expression, which is kept literally. If it is a placeholder, render the configurations and import them with --rendered.",
            ),
            (Placeholder::Variable, _) => Ok(
                "contains ${, which is kept literally. To substitute variables in a talosctl patch, add --env-file.",
            ),
        };
        match verdict {
            Ok(warning) => {
                project.warnings.insert(format!("{place} {warning}"));
            }
            Err(problem) => {
                if path == title {
                    project.omit(place, problem);
                } else {
                    project.omit(format!("{}: {title} (at {path})", source.origin), problem);
                }
                is_usable = false;
            }
        }
    }
    is_usable
}

/// Parses a file, and recognizes a template that is not YAML until it is rendered.
pub fn parse(text: &str) -> Result<Vec<Node>, Problem> {
    yaml::parse(text).map_err(|error| {
        let PatchError::NotYaml { line, .. } = error else {
            return error.into();
        };
        let has_variable = (1..)
            .zip(text.lines())
            .any(|(number, text)| number == line && text.contains("${"));
        if has_variable || contains_any(text, &["{{", "{%", "{#", "%{"]) {
            Problem::Unrendered(line)
        } else {
            error.into()
        }
    })
}
