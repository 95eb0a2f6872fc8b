//! Reads one YAML or JSON file. No error quotes a value, because a file may contain Secrets.

use std::fmt::Display;
use std::io::Read as _;
use std::path::Path;

use ichor_text::{decode, printable};
use ichor_yaml_edit::limits;
use serde_json::Value;

use crate::ui::error::Error;
use crate::ui::io::Io;

const MAX_BYTES: u64 = limits::SIZE as u64;
/// Enough for the machines of any cluster in one file.
const MAX_DOCUMENTS: usize = 20_000;

/// Why a file has no documents.
#[derive(Debug, thiserror::Error)]
pub enum Unreadable {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("the file must be smaller than {} MiB", MAX_BYTES >> 20)]
    TooLarge,
    #[error("the file is not UTF-8 or UTF-16 text")]
    Binary,
    #[error("the file {0}")]
    Limit(limits::Error),
    #[error("invalid YAML{}{}", .0.map(|line| format!(" at line {line}")).unwrap_or_default(), .1)]
    Syntax(Option<u64>, &'static str),
}

impl From<serde_saphyr::Error> for Unreadable {
    /// Names only the common causes, because the parser's message can quote a value.
    fn from(error: serde_saphyr::Error) -> Self {
        let (line, error) = (
            error.location().map(|at| at.line()),
            error.without_snippet(),
        );
        let cause = match error {
            serde_saphyr::Error::DuplicateMappingKey { .. } => ": a key is repeated",
            other if other.to_string().contains("tab") => ": a tab is used for indentation",
            _ => "",
        };
        Self::Syntax(line, cause)
    }
}

pub fn unreadable(path: &Path, cause: impl Display) -> Error {
    Error::failed(printable(&format!("failed to read {}: {cause}", path.display())).into_owned())
}

/// A YAML or JSON file.
pub struct Documents {
    pub text: String,
    /// The Kubernetes objects, including the items of Lists.
    pub objects: Vec<Value>,
    /// Whether the file has other documents, such as a Talos patch.
    pub has_others: bool,
}

impl Documents {
    pub fn parse(text: String) -> Result<Self, Unreadable> {
        let options = serde_saphyr::options! {
            budget: serde_saphyr::budget! { max_documents: MAX_DOCUMENTS },
            // Kubernetes reads YAML 1.1.
            legacy_octal_numbers: true,
        };
        let documents: Vec<Value> = serde_saphyr::from_multiple_with_options(&text, options)
            .map_err(|error| match limits::check(&text) {
                Ok(()) | Err(limits::Error::Syntax) => error.into(),
                Err(limit) => Unreadable::Limit(limit),
            })?;
        let (objects, others): (Vec<_>, Vec<_>) = documents
            .into_iter()
            .flat_map(|document| {
                let items = document["items"].as_array().cloned();
                items.unwrap_or_else(|| vec![document])
            })
            .filter(|document| !document.is_null())
            .partition(|document| {
                let version = document["apiVersion"].as_str();
                version.is_some_and(|version| version != "v1alpha1")
                    || ichor_manifests::is_ichor(document)
            });
        Ok(Self {
            text,
            objects,
            has_others: !others.is_empty(),
        })
    }
}

/// Reads a file, or standard input for `-`.
pub fn read(path: &Path, io: &mut Io<'_>) -> Result<Documents, Error> {
    let text = if path == Path::new("-") {
        io.read_all(MAX_BYTES)
            .map_err(Unreadable::from)
            .and_then(|bytes| decoded(&bytes))
    } else {
        text(path)
    };
    text.and_then(Documents::parse)
        .map_err(|cause| unreadable(path, cause))
}

/// Reads the text of a file.
pub fn text(path: &Path) -> Result<String, Unreadable> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?
        .take(MAX_BYTES)
        .read_to_end(&mut bytes)?;
    decoded(&bytes)
}

fn decoded(bytes: &[u8]) -> Result<String, Unreadable> {
    if bytes.len() as u64 >= MAX_BYTES {
        return Err(Unreadable::TooLarge);
    }
    decode(bytes).ok_or(Unreadable::Binary)
}
