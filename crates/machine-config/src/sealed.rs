//! Encrypts the documents that contain secrets, so that plans and records never hold them in plain
//! text. The encryption is deterministic, which lets the planner compare encrypted values.

use ichor_api::machine::ConfigurationEntry;
use ichor_yaml_edit::File;
use serde_json::{Value, json};

use super::documents::{content, whole};
use super::entries::{Entries, read_as};
use super::settings::SETTINGS;
use super::{Wanted, read_record};
use crate::patch_text::{self, PatchError};

/// What all that such a document says stands under.
const SEALED: &str = "sealed";

/// Seals texts, and opens them.
pub trait Seal {
    /// The same text gives the same.
    fn seal(&self, text: &str) -> String;
    /// None: another key has sealed it.
    fn open(&self, sealed: &str) -> Option<String>;
}

/// Whether an entry's value is a document that is sealed.
pub fn is_sealed(value: &str) -> bool {
    value.starts_with(&format!("{{\"{SEALED}\":"))
}

/// Whether `entry` records a document that is stored encrypted.
pub fn is_secret(entry: &ConfigurationEntry) -> bool {
    SETTINGS
        .iter()
        .any(|setting| setting.is_secret() && setting.path == entry.map)
}

/// The entries whose next value was encrypted with a lost key, and can therefore never be applied.
pub fn undecryptable<'r>(
    recorded: &'r [ConfigurationEntry],
    wanted: &Wanted,
    seal: &dyn Seal,
) -> Vec<&'r ConfigurationEntry> {
    let lost = read_record(recorded)
        .into_iter()
        .filter_map(|(entry, own)| {
            let next = match wanted.get(&entry) {
                _ if !is_secret(own) => None,
                Some((value, _)) => own.is_on_its_way().then_some(value),
                None => own.before.as_ref(),
            };
            let next: Value = serde_json::from_str(next?).ok()?;
            seal.open(next[SEALED].as_str()?).is_none().then_some(own)
        });
    lost.collect()
}

fn sealed(value: &str, seal: &dyn Seal) -> Value {
    json!({SEALED: seal.seal(value)})
}

/// What a patch sets that stands in a Secret.
///
/// # Errors
/// Where it says anything but documents that hold secrets.
pub fn secrets(patch: &str, seal: &dyn Seal) -> Result<Entries, PatchError> {
    let (mut found, refused) = read_as(patch, true)?;
    for value in found.values_mut() {
        *value = sealed(value, seal).to_string();
    }
    refused.into_iter().next().map_or(Ok(found), Err)
}

/// Kind, name and content of a document that may hold secrets.
fn secret(text: &str) -> Option<(&'static str, String, Value)> {
    let (_, document) = patch_text::documents(text).ok()?.pop()?;
    let is_it = |kind: &&str| document["kind"] == **kind;
    let mut kinds = SETTINGS.iter().filter(|setting| setting.is_secret());
    let kind = kinds.find_map(|setting| Some(setting.path).filter(is_it))?;
    let Value::Object(document) = document else {
        return None;
    };
    let (name, value) = content(document)?;
    Some((kind, name, value))
}

/// `text` with each document replaced for which `by` has another.
fn replaced(text: &str, by: impl Fn(&str) -> Option<String>) -> Option<String> {
    let count = File::read(text)?.heads().len();
    let mut text = text.to_owned();
    // From the last one on: the places of those before it stay.
    for at in (0..count).rev() {
        let file = File::read(&text)?;
        if let Some(new) = file.document(at).and_then(&by) {
            text = file.with_text(at, &new);
        }
    }
    Some(text)
}

/// A machine's configuration with its secret documents sealed.
pub fn hidden(text: &str, seal: &dyn Seal) -> Option<String> {
    replaced(text, |document| {
        let (kind, name, value) = secret(document)?;
        let value = sealed(&value.to_string(), seal).to_string();
        // Without its line's end: a comment that stands behind the document stays.
        let new = ichor_yaml_edit::manifest(&whole(kind, &name, &value)?);
        Some(new.trim_end().to_owned())
    })
}

/// The same with them open again: those that `before` has, as they are written there.
pub fn revealed(text: &str, before: &str, seal: &dyn Seal) -> Option<String> {
    let old = File::read(before)?;
    let can_open = std::cell::Cell::new(true);
    let text = replaced(text, |document| {
        let (kind, name, value) = secret(document)?;
        let sealed = value[SEALED].as_str()?;
        let stands = old.named(kind, &name).and_then(|at| old.document(at));
        let same = |stands: &&str| {
            secret(stands).is_some_and(|(.., value)| seal.seal(&value.to_string()) == sealed)
        };
        let new = stands.filter(same).map(str::to_owned).or_else(|| {
            let value = seal.open(sealed)?;
            Some(ichor_yaml_edit::manifest(&whole(kind, &name, &value)?))
        });
        can_open.set(can_open.get() && new.is_some());
        new
    })?;
    can_open.get().then_some(text)
}
