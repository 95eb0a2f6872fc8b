//! Implements `--output`: JSON and YAML documents, and resource names.

use std::fmt::Write as _;

use clap::ValueEnum;
use ichor_api::names::GROUP;
use ichor_diagnosis::objects::name_of;
use ichor_rules::Verdict;
use ichor_text::is_unprintable;
use kube::Resource;
use serde::Serialize;
use serde_json::{Value, json};

use crate::ui::error::{Error, Kind, exit};
use crate::ui::format::Output;
use crate::ui::io::Io;

/// The formats of a command that reports something.
pub const DOCUMENTS: [Output; 2] = [Output::Json, Output::Yaml];
/// The formats of a report with a table.
pub const TABLES: [Output; 3] = [Output::Json, Output::Yaml, Output::Wide];
/// The formats of a command that changes an object.
pub const CHANGES: [Output; 3] = [Output::Json, Output::Yaml, Output::Name];
/// Every format.
pub const ALL: [Output; 4] = [Output::Json, Output::Yaml, Output::Name, Output::Wide];

/// The error for a result that could not be serialized.
fn unserializable(cause: impl std::fmt::Display) -> Error {
    Error::failed(format!("failed to serialize the output: {cause}"))
        .note("This is a bug in the plugin. Please report it.")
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
    let _ = io.document(&result);
}

/// Serializes `value` without loss, and without characters that a terminal would act on.
pub(crate) fn serialize(output: Output, value: &impl Serialize) -> Result<String, Error> {
    let needs_escape = |c: char| is_unprintable(c) && !matches!(c, '\n' | '\t');
    if output == Output::Yaml {
        let yaml = serde_saphyr::to_string(value).map_err(unserializable)?;
        if !yaml.contains(needs_escape) {
            return Ok(yaml);
        }
        // Only double-quoted scalars have escapes. JSON is YAML that uses no other kind.
    }
    let json = serde_json::to_string_pretty(value).map_err(unserializable)?;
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

impl Io<'_> {
    /// Reserves stdout for documents, and also for names if the command `writes`.
    pub fn select_format(&mut self, output: Option<Output>, writes: bool) {
        self.output = output;
        self.lines_to_stderr = self.is_document() || (writes && output == Some(Output::Name));
    }

    /// Rejects a format that `command` does not support.
    pub fn require_format(&self, allowed: &[Output], command: &str) -> Result<(), Error> {
        let Some(output) = self.output.filter(|output| !allowed.contains(output)) else {
            return Ok(());
        };
        let names = |formats: &[Output]| {
            let values = formats.iter().filter_map(ValueEnum::to_possible_value);
            let names: Vec<_> = values.map(|value| value.get_name().to_owned()).collect();
            names.join(", ")
        };
        Err(Error::usage(if allowed.is_empty() {
            format!("{command:?} does not support --output")
        } else {
            format!(
                "{command:?} does not support --output {}; allowed formats: {}",
                names(&[output]),
                names(allowed)
            )
        }))
    }

    /// Runs the `steps` of a command with text output, so that the command prints only one result.
    pub async fn in_steps<T>(&mut self, steps: impl AsyncFnOnce(&mut Self) -> T) -> T {
        let output = self.output.take();
        let result = steps(self).await;
        self.output = output;
        result
    }

    /// Whether stdout gets JSON or YAML.
    pub fn is_document(&self) -> bool {
        self.document_format().is_some()
    }

    /// Prints `objects` as a List for `-o json`, and returns whether that is the format.
    pub fn json_list(&mut self, objects: &[Value]) -> Result<bool, Error> {
        let list = || json!({"apiVersion": "v1", "kind": "List", "items": objects});
        Ok(self.output == Some(Output::Json) && self.document(&list())?)
    }

    /// Prints `manifest` as YAML, unless JSON is requested.
    pub fn manifest(&mut self, manifest: &impl Serialize) -> Result<(), Error> {
        let output = self.document_format().unwrap_or(Output::Yaml);
        print_serialized(self, output, &serialize(output, manifest)?);
        Ok(())
    }

    /// Whether `-o wide` requests more columns.
    pub fn is_wide(&self) -> bool {
        self.output == Some(Output::Wide)
    }

    /// Whether a person reads stdout, and not a program that expects documents or names.
    pub fn is_text(&self) -> bool {
        self.output.is_none() || self.is_wide()
    }

    /// Drops a `read` that only text needs, unless the format is text.
    pub fn for_text<T>(&self, read: T) -> Option<T> {
        self.is_text().then_some(read)
    }

    /// Prints `value` if the format is JSON or YAML, and returns whether that is so.
    pub fn document(&mut self, value: &impl Serialize) -> Result<bool, Error> {
        if self.is_document() {
            self.manifest(value)?;
        }
        Ok(self.is_document())
    }

    /// Prints `value` as a document, or else `lines`.
    pub fn show(&mut self, value: &impl Serialize, lines: Vec<String>) -> Result<(), Error> {
        if !self.document(value)? {
            self.out_lines(lines);
        }
        Ok(())
    }

    /// Prints the names of `objects` for `-o name`, and returns whether that is the format.
    pub fn names<'o, K: Resource<DynamicType = ()> + 'o>(
        &mut self,
        objects: impl IntoIterator<Item = &'o K>,
    ) -> bool {
        objects.into_iter().for_each(|object| {
            self.name(&K::kind(&()), name_of(object.meta()));
        });
        self.output == Some(Output::Name)
    }

    /// Like [`Self::names`], for the object of Ichor with this `kind` and `name`.
    pub fn name(&mut self, kind: &str, name: &str) -> bool {
        self.reference(&format!("{}.{GROUP}/{name}", kind.to_lowercase()))
    }

    /// Like [`Self::names`], for a `reference` in the form `KIND.GROUP/NAME`.
    pub fn reference(&mut self, reference: &str) -> bool {
        let is_requested = self.output == Some(Output::Name);
        if is_requested {
            self.out(&format!("{reference}\n"));
        }
        is_requested
    }

    /// Prints what `report` returns as a document, or else the names of `objects`. Only a document
    /// awaits `report`, because an audit record costs a request. Returns false for text.
    pub async fn result<'o, K: Resource<DynamicType = ()> + 'o>(
        &mut self,
        report: impl Future<Output = impl Serialize>,
        objects: impl IntoIterator<Item = &'o K>,
    ) -> Result<bool, Error> {
        match self.document_format() {
            Some(_) => self.document(&report.await),
            None => Ok(self.names(objects)),
        }
    }
}

#[cfg(test)]
mod tests {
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
