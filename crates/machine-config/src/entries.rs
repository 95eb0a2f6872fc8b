//! Parses the text of a patch into entries, and rejects unsupported settings.

use std::collections::BTreeMap;

use ichor_api::MachineRole;
use ichor_yaml_edit::File;
use serde_json::{Map, Value};

use super::documents;
use super::settings::{Effect, SETTINGS, Setting};
use crate::patch_text::limits::{ENTRIES, Limit, RENDERED};
use crate::patch_text::{self, PatchError};

/// An entry: its map's place in [`SETTINGS`], and its key.
pub type Entry = (usize, String);

/// What a patch sets.
pub type Entries = BTreeMap<Entry, String>;

/// What a patch says that cannot be set.
fn refused(path: &str, why: &str) -> PatchError {
    PatchError::Unset {
        path: patch_text::excerpt(path),
        problem: why.to_owned(),
    }
}

/// What `patch` sets.
///
/// # Errors
/// Where it says anything else: nothing of it is done then.
pub fn entries(patch: &str) -> Result<Entries, PatchError> {
    let (found, refused) = read(patch)?;
    refused.into_iter().next().map_or(Ok(found), Err)
}

/// What of `patch` can be set, and what cannot.
///
/// # Errors
/// Where it is no patch.
pub fn read(patch: &str) -> Result<(Entries, Vec<PatchError>), PatchError> {
    read_as(patch, false)
}

/// The same; `is_secret`: it stands in a Secret.
pub(super) fn read_as(
    patch: &str,
    is_secret: bool,
) -> Result<(Entries, Vec<PatchError>), PatchError> {
    let documents = patch_text::check(patch)?;
    if documents.len() > ENTRIES {
        return Err(Limit::Entries.into());
    }
    let rendered = documents
        .iter()
        .map(|(_, document)| ichor_yaml_edit::manifest(document).len());
    if rendered.sum::<usize>() > RENDERED {
        return Err(Limit::RenderedSize.into());
    }
    let file = File::read(patch).filter(|file| file.heads().len() == documents.len());
    let file = file.ok_or_else(|| {
        refused(
            "patch",
            "unsupported YAML syntax. Use scalar keys and remove null documents",
        )
    })?;
    let mut found = Entries::new();
    let mut errors = Vec::new();
    for (at, (_, document)) in documents.into_iter().enumerate() {
        let Value::Object(mut document) = document else {
            continue;
        };
        let kind = document.remove("kind");
        let known = |setting: &Setting| {
            setting.is_document() && kind.as_ref().is_some_and(|kind| kind == setting.path)
        };
        let setting = SETTINGS.iter().position(known);
        if setting.is_some_and(|at| SETTINGS[at].is_secret()) != is_secret {
            let kind = kind.as_ref().and_then(Value::as_str);
            errors.push(refused(
                kind.unwrap_or("the v1alpha1 document"),
                if is_secret {
                    "only documents that contain secrets can come from a Secret. Move this document to spec.patch of another TalosConfigPatch"
                } else {
                    "this kind of Talos document contains secrets. Store the document in a Secret and reference the Secret in spec.patchFrom"
                },
            ));
            continue;
        }
        if let Some(setting) = setting {
            let kind = SETTINGS[setting].path;
            let is_nameless = documents::NAMELESS.contains(&kind);
            let why = match documents::content(document) {
                Some((name, _)) if name.is_empty() != is_nameless => {
                    if is_nameless {
                        "this kind of Talos document must not have a name"
                    } else {
                        "the field name is required"
                    }
                }
                Some((_, value)) if !is_secret && documents::has_login(&value) => {
                    "the document contains URL credentials or a disk passphrase, which the TalosMachine status would expose. Put registry credentials in a RegistryAuthConfig"
                }
                Some((_, value))
                    if is_secret
                        && !documents::is_as_written(
                            &value,
                            file.document(at).unwrap_or_default(),
                        ) =>
                {
                    "YAML would convert an unquoted value to a different number or to a boolean. Put the value in quotes, or write true or false"
                }
                Some((name, value)) if documents::is_plain(&value) => {
                    found.insert((setting, name), value.to_string());
                    continue;
                }
                _ => {
                    "$patch and null are not supported, and name must be a string. To remove a document, remove it from the patch that sets it"
                }
            };
            errors.push(refused(kind, why));
            continue;
        }
        if kind.is_some() {
            document.remove("apiVersion");
        }
        let mut reader = Reader {
            file: &file,
            document: at,
            kind: kind.as_ref().and_then(Value::as_str),
            above: Vec::new(),
            found: &mut found,
            refused: &mut errors,
        };
        reader.read(&document);
    }
    if found.len() > ENTRIES || errors.len() > ENTRIES {
        return Err(Limit::Entries.into());
    }
    Ok((found, errors))
}

/// A patch that sets `entries`, as far as machines of that role have them; none: they have none of them.
pub fn patch(entries: &Entries, role: MachineRole) -> Option<String> {
    let mut all = Value::Null;
    let mut others = Vec::new();
    for ((setting, key), text) in entries {
        let setting = &SETTINGS[*setting];
        if !setting.is_of(role) {
            continue;
        }
        if setting.is_document() {
            others.extend(documents::whole(setting.path, key, text));
            continue;
        }
        let way = setting.path.split('.');
        let map = way.fold(&mut all, |at, part| &mut at[part]);
        match map {
            Value::Array(items) => items.push(ichor_yaml_edit::item(key)),
            _ if setting.is_list() => *map = Value::Array(vec![ichor_yaml_edit::item(key)]),
            _ => map[key] = setting.value(key, text),
        }
    }
    let first = (!all.is_null()).then_some(all);
    let all: Vec<String> = first
        .iter()
        .chain(&others)
        .map(ichor_yaml_edit::manifest)
        .collect();
    (!all.is_empty()).then(|| all.join("---\n"))
}

/// Whether a machine runs with some of `entries` only after its next boot.
pub fn wait_for_boot(entries: &Entries) -> bool {
    entries
        .keys()
        .any(|(setting, _)| SETTINGS[*setting].effect == Effect::AtBoot)
}

struct Reader<'r> {
    file: &'r File<'r>,
    document: usize,
    kind: Option<&'r str>,
    /// The way to what is read.
    above: Vec<String>,
    found: &'r mut Entries,
    refused: &'r mut Vec<PatchError>,
}

impl Reader<'_> {
    /// The map that is read, or the list.
    fn setting(&self, is_list: bool) -> Option<usize> {
        SETTINGS.iter().position(|setting| {
            setting.is_list() == is_list
                && setting.way(self.kind).is_some_and(|way| way == self.above)
        })
    }

    fn path(&self, to: &[String]) -> String {
        let parts = to.iter().map(String::as_str);
        let parts: Vec<&str> = self.kind.into_iter().chain(parts).collect();
        parts.join(".")
    }

    fn read(&mut self, map: &Map<String, Value>) {
        let here = self.setting(false);
        for (key, value) in map {
            // The patch is over the limit, and each further error would cost memory.
            if self.found.len() > ENTRIES || self.refused.len() > ENTRIES {
                return;
            }
            self.above.push(key.clone());
            let leads_on = SETTINGS.iter().any(|setting| {
                let way = setting.way(self.kind).unwrap_or_default();
                way.len() >= self.above.len() && way.iter().zip(&self.above).all(|(a, b)| a == b)
            });
            let set = match (here, value) {
                (_, Value::Object(below)) if leads_on => {
                    self.read(below);
                    Ok(())
                }
                (None, Value::Array(items)) if leads_on => self.items(items),
                (Some(setting), _) => self.entry(setting, value),
                (None, Value::Null) => Ok(()),
                (None, _) => Err(self.unknown()),
            };
            self.refused.extend(set.err());
            self.above.pop();
        }
    }

    fn unknown(&self) -> PatchError {
        let words: Vec<&str> = self.above.iter().map(String::as_str).collect();
        let is_network = matches!(words[..], ["machine", "network" | "time", ..]);
        let known = SETTINGS.iter().filter(|setting| {
            if self.kind.is_some() || is_network {
                setting.is_document()
            } else {
                // Those below the kubelet's are told of by its own.
                let (first, rest) = setting.path.split_once('.').unwrap_or_default();
                words.first() == Some(&first) && rest.matches('.').count() < 2
            }
        });
        let known: Vec<&str> = known.map(|setting| setting.path).collect();
        let known = known.join(", ");
        let why = if is_network {
            format!("unsupported field. Use the equivalent document instead: {known}")
        } else if known.is_empty() {
            "unsupported setting. Set it with talosctl patch machineconfig".to_owned()
        } else {
            format!(
                "unsupported setting. Supported settings: {known}. Set others with talosctl patch machineconfig"
            )
        };
        refused(&self.path(&self.above), &why)
    }

    fn items(&mut self, items: &[Value]) -> Result<(), PatchError> {
        let list = self.setting(true).ok_or_else(|| self.unknown())?;
        for item in items {
            let item = ichor_yaml_edit::item_text(item).unwrap_or_default();
            if let Some(why) = SETTINGS[list].refusal(&item, "") {
                return Err(refused(&self.path(&self.above), &why));
            }
            self.found.insert((list, item), String::new());
        }
        Ok(())
    }

    fn entry(&mut self, setting: usize, value: &Value) -> Result<(), PatchError> {
        let Some((key, map)) = self.above.split_last() else {
            return Ok(());
        };
        let path = format!("{}[{key}]", self.path(map));
        if key == "$patch" {
            return Err(refused(
                &path,
                "$patch is not supported. To remove an entry, remove it from the patch that sets it",
            ));
        }
        let way: Vec<&str> = self.above.iter().map(String::as_str).collect();
        // As it is written: a number's text is more than its value.
        let text = self.file.text(self.document, &way);
        let text =
            text.filter(|_| !matches!(value, Value::Null | Value::Array(_) | Value::Object(_)));
        let text = text.ok_or_else(|| {
            refused(
                &path,
                "must be a single value, such as \"1\", not a list, mapping, null or YAML alias",
            )
        })?;
        if let Some(why) = SETTINGS[setting].refusal(key, text) {
            return Err(refused(&path, &why));
        }
        self.found.insert((setting, key.clone()), text.to_owned());
        Ok(())
    }
}
