//! Implements `--output`: JSON and YAML documents, and resource names.

use std::fmt::Write as _;

use ichor_diagnosis::objects::name_of;
use ichor_rules::Verdict;
use ichor_text::is_unprintable;
use kube::Resource;
use serde::Serialize;

use crate::ui::error::{Error, Kind, exit};
use crate::ui::format::Output;
use crate::ui::io::Io;

/// The formats of a command that reports something.
pub const DOCUMENTS: [Output; 2] = [Output::Json, Output::Yaml];
/// The formats of a report with a table.
pub const TABLES: [Output; 3] = [Output::Json, Output::Yaml, Output::Wide];
/// The formats of a command that changes an object.
pub const CHANGES: [Output; 3] = [Output::Json, Output::Yaml, Output::Name];

/// A result could not be serialized.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("failed to serialize the output: {0}")]
pub struct Unserializable(String);

impl From<Unserializable> for Error {
    fn from(error: Unserializable) -> Self {
        Self::failed(error.to_string()).note("This is a bug in the plugin. Please report it.")
    }
}

/// Prints `value` as one JSON or YAML document.
pub fn document<T: Serialize>(io: &mut Io<'_>, output: Output, value: &T) -> Result<(), Error> {
    print_serialized(io, output, &serialize(output, value)?);
    Ok(())
}

/// The result of a command that was blocked or refused.
#[derive(Serialize)]
struct Blocked<'a> {
    verdict: Verdict,
    reasons: Vec<&'static str>,
    /// The admission rule that denied the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    rule: Option<&'a str>,
    message: String,
}

/// With `-o json` or `-o yaml`, prints a document if a rule or the state of the cluster stopped
/// the request. Other errors print none: a missing permission to watch does not stop the work.
pub fn blocked(io: &mut Io<'_>, error: &Error) {
    let (verdict, reasons) = match &error.kind {
        Kind::Blocked(reasons) => (Verdict::Wait, &reasons[..]),
        Kind::Refused(reasons) => (Verdict::Refuse, &reasons[..]),
        _ if error.rule().is_some() && error.exit_code() == exit::REFUSED => {
            (Verdict::Refuse, &[][..])
        }
        _ => return,
    };
    let result = Blocked {
        verdict,
        reasons: reasons.iter().map(|reason| reason.as_str()).collect(),
        rule: error.rule(),
        message: error.text(&io.here),
    };
    if let Some(form) = io.output.filter(|form| DOCUMENTS.contains(form))
        && let Ok(text) = serialize(form, &result)
    {
        print_serialized(io, form, &text);
    }
}

/// Serializes `value` without loss, and without characters that a terminal would act on.
pub(crate) fn serialize(output: Output, value: &impl Serialize) -> Result<String, Unserializable> {
    let needs_escape = |c: char| is_unprintable(c) && !matches!(c, '\n' | '\t');
    if output == Output::Yaml {
        let yaml = serde_saphyr::to_string(value).map_err(|e| Unserializable(e.to_string()))?;
        if !yaml.contains(needs_escape) {
            return Ok(yaml);
        }
        // Only double-quoted scalars have escapes. JSON is YAML that uses no other kind.
    }
    let json = serde_json::to_string_pretty(value).map_err(|e| Unserializable(e.to_string()))?;
    let mut text = String::with_capacity(json.len());
    for character in json.chars() {
        if needs_escape(character) {
            for unit in character.encode_utf16(&mut [0; 2]) {
                let _ = write!(text, "\\u{unit:04x}");
            }
        } else {
            text.push(character);
        }
    }
    Ok(text)
}

/// Prints a serialized document, separated from any earlier one.
pub(crate) fn print_serialized(io: &mut Io<'_>, output: Output, text: &str) {
    if std::mem::replace(&mut io.printed_document, true) && output == Output::Yaml {
        io.out("---\n");
    }
    io.out(text);
    if !text.ends_with('\n') {
        io.out("\n");
    }
}

/// Prints the name of `object` as `kubectl get -o name` does.
pub fn name<K: Resource<DynamicType = ()>>(io: &mut Io<'_>, object: &K) {
    let (kind, group) = (K::kind(&()).to_lowercase(), K::group(&()));
    io.out(&format!("{kind}.{group}/{}\n", name_of(object.meta())));
}

/// Rejects a format that `command` does not support.
pub fn only(output: Option<Output>, allowed: &[Output], command: &str) -> Result<(), Error> {
    let Some(output) = output.filter(|output| !allowed.contains(output)) else {
        return Ok(());
    };
    let formats: Vec<_> = allowed.iter().map(|form| form.as_str()).collect();
    Err(Error::usage(if formats.is_empty() {
        format!("{command:?} does not support --output")
    } else {
        format!(
            "{command:?} does not support --output {}; allowed formats: {}",
            output.as_str(),
            formats.join(", ")
        )
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn documents_escape_control_characters_and_keep_their_value() {
        for text in [
            "\x1b[2J",
            "a\u{9b}2J",
            "a\u{202e}b",
            "a\n\x7f\n",
            "a\u{2028}b",
        ] {
            let value = json!({"message": text});
            for form in DOCUMENTS {
                let printed = serialize(form, &value).unwrap();
                assert!(
                    !printed.replace('\n', "").contains(is_unprintable),
                    "{printed:?}"
                );
                assert_eq!(serde_saphyr::from_str::<Value>(&printed).unwrap(), value);
            }
        }
    }
}
