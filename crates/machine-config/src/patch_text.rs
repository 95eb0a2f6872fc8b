//! Checks the syntax and structure of a patch, for admission, the agent and the plugin.
//!
//! Messages name lines, keys and pointers, never values: a patch may hold a secret.

pub mod limits;

use ichor_api::common::one_line;
use ichor_text::printable;
use serde_json::{Map, Value};
use serde_saphyr::Spanned;

use self::limits::{DEPTH, Limit, VALUES};

/// The top-level fields of the Talos v1alpha1 document.
const SECTIONS: [&str; 5] = ["version", "debug", "persist", "machine", "cluster"];

/// What is wrong with a patch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatchError {
    /// The text is not valid YAML or JSON.
    #[error("line {line}: invalid YAML: {cause}")]
    NotYaml {
        /// The line number, from 1.
        line: u64,
        /// The parser's message.
        cause: String,
    },
    /// The patch is too large to process.
    #[error(transparent)]
    Exceeds(#[from] Limit),
    /// The patch contains only whitespace and comments.
    #[error("the patch is empty")]
    Empty,
    /// A document is not valid Talos configuration.
    #[error("line {line}: {problem}")]
    Document {
        /// Where the document begins, counted from 1.
        line: u64,
        /// What is wrong with it.
        problem: String,
    },
    /// One path is refused.
    #[error("{path}: {problem}")]
    Unset {
        /// The refused path.
        path: String,
        /// What to do instead.
        problem: String,
    },
    /// Several paths are refused.
    #[error("{}", list(.0))]
    Refused(Vec<PatchError>),
    /// The Secret that holds the patch cannot be read.
    #[error("{0}")]
    Secret(String),
    /// An earlier release stored the patch and promised not to apply it.
    #[error(
        "the patch is inactive because an earlier release of Ichor stored it without applying it"
    )]
    Dormant,
    /// An earlier release found the patch unusable, or read it differently.
    #[error(
        "the patch is inactive because an earlier release of Ichor rejected it or read it differently"
    )]
    RejectedEarlier,
    /// The parser panicked.
    #[error("internal error while parsing the patch. Check the agent's log")]
    Internal,
}

impl PatchError {
    pub(crate) fn at(path: &str, problem: &str) -> Self {
        Self::Unset {
            path: excerpt(path),
            problem: problem.to_owned(),
        }
    }

    /// Fails with all of `errors`, if there are any.
    pub(crate) fn all(mut errors: Vec<Self>) -> Result<(), Self> {
        match errors.len() {
            0 => Ok(()),
            1 => Err(errors.remove(0)),
            _ => Err(Self::Refused(errors)),
        }
    }
}

/// Lists refused paths, and gives each reason once.
fn list(errors: &[PatchError]) -> String {
    let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
    for error in errors {
        if let PatchError::Unset { path, problem } = error {
            match groups.iter_mut().find(|(known, _)| known == problem) {
                Some((_, paths)) => paths.push(path),
                None => groups.push((problem, vec![path])),
            }
        }
    }
    let each = groups
        .iter()
        .map(|(problem, paths)| format!("{}: {problem}", paths.join(", ")));
    each.collect::<Vec<_>>().join("; ")
}

/// Shortens and escapes text from a patch for use in a message.
pub(crate) fn excerpt(text: &str) -> String {
    one_line(&printable(text), 300)
}

/// The non-empty documents of `text`, each with its starting line number, from 1.
///
/// # Errors
/// [`PatchError::NotYaml`] if the text cannot be parsed.
pub fn documents(text: &str) -> Result<Vec<(u64, Value)>, PatchError> {
    let options = serde_saphyr::options! {
        // A snippet of the patch could reveal a secret.
        with_snippet: false,
        duplicate_keys: serde_saphyr::DuplicateKeyPolicy::Error,
        // The parser must not reject what the documented limits allow.
        budget: serde_saphyr::budget! {
            max_depth: DEPTH,
            max_documents: VALUES,
            max_merge_keys: VALUES,
            enforce_alias_anchor_ratio: false,
        },
    };
    let documents: Vec<Spanned<Value>> = serde_saphyr::from_multiple_with_options(text, options)
        .map_err(|error| PatchError::NotYaml {
            line: error.location().map_or(1, |place| place.line()),
            cause: first_line(&error.to_string()),
        })?;
    Ok(documents
        .into_iter()
        .map(|document| (document.referenced.line().max(1), document.value))
        .filter(|(_, value)| !value.is_null())
        .collect())
}

/// Validates a patch and returns its documents.
///
/// # Errors
/// The first problem found.
pub fn check(text: &str) -> Result<Vec<(u64, Value)>, PatchError> {
    limits::check(text)?;
    let said = documents(text)?;
    if said.is_empty() {
        return Err(PatchError::Empty);
    }
    for &(line, ref document) in &said {
        if let Some(problem) = problem(document) {
            return Err(PatchError::Document { line, problem });
        }
    }
    Ok(said)
}

fn first_line(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default().trim();
    // The parser quotes the number, which may be a password.
    if line.contains("finite") {
        return "an unquoted value is not a finite number. Put the value in quotes".to_owned();
    }
    // This advice is for programmers who use the parser.
    excerpt(&line.replace(", set DuplicateKeyPolicy in Options if acceptable", ""))
}

/// What is wrong with one document of a strategic merge patch.
fn problem(document: &Value) -> Option<String> {
    let Value::Object(document) = document else {
        let why = "the document must be a mapping; RFC 6902 patches are not supported. Example: machine: {sysctls: {vm.swappiness: \"10\"}}";
        return Some(why.to_owned());
    };
    let header = ["apiVersion", "kind"];
    for key in header {
        if document
            .get(key)
            .is_some_and(|value| value.as_str().is_none_or(str::is_empty))
        {
            return Some(format!("{key} must be a non-empty string"));
        }
    }
    match header.map(|key| document.contains_key(key)) {
        [true, true] => None,
        [true, false] => Some("the document has an apiVersion but no kind".to_owned()),
        [false, true] => Some("the document has a kind but no apiVersion".to_owned()),
        [false, false] => machine_config_problem(document),
    }
}

/// What is wrong with a document without a kind, which is the Talos v1alpha1 configuration.
fn machine_config_problem(document: &Map<String, Value>) -> Option<String> {
    if let Some(strange) = document
        .keys()
        .find(|key| !SECTIONS.contains(&key.as_str()))
    {
        return Some(format!(
            "unknown top-level field \"{}\". Expected one of {}, or apiVersion and kind",
            excerpt(strange),
            SECTIONS.join(", ")
        ));
    }
    if document.is_empty() {
        return Some("the document is empty".to_owned());
    }
    let section = ["machine", "cluster"].into_iter().find(|section| {
        let value = document.get(*section);
        value.is_some_and(|value| !value.is_object() && !value.is_null())
    })?;
    Some(format!("{section} must be a mapping"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(text: &str) -> String {
        crate::entries(text, &crate::Consent::default())
            .map_or_else(|error| error.to_string(), |_| "ok".to_owned())
    }

    #[test]
    fn patches_that_talosctl_accepts_are_accepted() {
        for text in [
            "machine:\n  sysctls:\n    a: \"1\"\n",
            "# one\n---\nmachine: {}\n---\napiVersion: v1alpha1\nkind: HostnameConfig\nhostname: a\n",
            "cluster:\n  network:\n    $patch: delete\n",
            "---\n---\nmachine:\n  network: {}\n---\n",
            "apiVersion: v1alpha1\nkind: KubeSpanConfig\n$patch: delete\n",
        ] {
            assert_eq!(said(text), "ok", "{text}");
        }
    }

    #[test]
    fn errors_report_their_line() {
        let cases = [
            "",
            "# only\n---\n# comments\n",
            "machine:\n  a: 1\n  a: 2\n",
            "machine:\n  a: [1\ncluster: {}\n",
            "machine: {}\n---\nhello\n",
            "hello",
            "machine: {}\n---\n- op: add\n",
            "mashine: {}\n",
            "\"\\e[2J\": {}\n",
            "machine: {}\n---\nkind: HostnameConfig\n",
            "apiVersion: v1alpha1\n",
            "apiVersion: 1\nkind: X\n",
            "machine: yes please\n",
            "{}",
            "machine:\n  type: worker\n",
        ];
        let messages = cases.map(|text| format!("{text:?}\n  {}", said(text)));
        insta::with_settings!({snapshot_path => "patch_text/snapshots"}, {
            insta::assert_snapshot!(messages.join("\n"));
        });
    }

    #[test]
    fn the_documented_number_of_aliases_is_accepted() {
        check(&format!("machine: {{a: [&a x, {}]}}", "*a, ".repeat(1000))).unwrap();
    }

    #[test]
    fn no_message_quotes_a_value() {
        for text in [
            "machine:\n  token: hunter2\n  token: hunter2\n",
            "machine:\n  token: [hunter2\n",
            "machine: hunter2\n",
            "hunter2\n",
            "machine:\n  type: hunter2\n",
            "[{\"op\": \"add\", \"path\": \"/machine/type\", \"value\": \"hunter2\"}]",
            "machine:\n  token: \"hunter2\n",
            "machine:\n\ttoken: hunter2\n",
            "machine:\n  token: *hunter2\n  key: !!int hunter2\n",
        ] {
            let said = said(text);
            assert_ne!(said, "ok", "{text}");
            assert!(
                !said.contains("hunter2\"") && !said.contains(" hunter2"),
                "{text}: {said}"
            );
        }
        let said = said("machine:\n  token: 7e12345\n");
        assert!(!said.contains("7e12345"), "{said}");
    }

    #[test]
    fn alias_bombs_and_deep_nesting_are_refused() {
        let mut bomb = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
        for n in 1..9 {
            use std::fmt::Write as _;
            let previous = format!("*a{}", n - 1);
            let list = vec![previous; 10].join(", ");
            writeln!(bomb, "a{n}: &a{n} [{list}]").expect("a string");
        }
        assert_eq!(check(&bomb), Err(Limit::Values.into()));
        assert_eq!(check(&"- ".repeat(10_000)), Err(Limit::Depth.into()));
        assert!(matches!(
            check(&"[".repeat(10_000)),
            Err(PatchError::Exceeds(Limit::Depth))
        ));
    }
}
