//! Parses the text of a patch into entries, and writes entries as a patch.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ichor_api::MachineRole;
use ichor_api::config_patch::TalosConfigPatchSpec;
use itertools::Itertools as _;
use serde_json::{Value, json};

use crate::decode::{Decoder, Document, Mode};
use crate::entry::{Entry, is_within, moved_into};
use crate::forms::{self, Component, Form};
use crate::merge::{deletion, is_deletion, without_deletions};
use crate::network::{Check, mtu};
use crate::patch_text::limits::{ENTRIES, Limit, RENDERED};
use crate::patch_text::{self, PatchError};
use crate::record::codec::{self, LongStrings, Seal};
use crate::risk::{self, Effect, Risk, Sensitivity};
use crate::schema::{self, LEGACY};
use crate::unknown::guards::{self, Consent};
use crate::{checks, config, yaml};

/// What a patch sets.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Entries {
    /// In merge order. An entry has several parts if several documents set it.
    pub(crate) parts: Vec<Part>,
    pub(crate) long: LongStrings,
    /// Documents in which the patch sets only moved settings. They are created only if an earlier
    /// patch deleted them, or if a patch deletes the section that they replace.
    pub(crate) implied: BTreeSet<Entry>,
}

#[derive(Clone, Eq)]
pub(crate) struct Part {
    pub entry: Entry,
    /// The value as it is recorded.
    pub value: String,
    sensitivity: Sensitivity,
    sets_image: bool,
    origin: Origin,
}

impl Part {
    pub fn form(&self) -> Form {
        if self.origin.kind == LEGACY {
            Form::Field
        } else {
            Form::Document
        }
    }
}

/// Parts are equal if they set the same value, in whichever form.
impl PartialEq for Part {
    fn eq(&self, other: &Self) -> bool {
        self.entry == other.entry
            && self.value == other.value
            && self.sensitivity == other.sensitivity
            && self.sets_image == other.sets_image
    }
}

/// The document of the patch that a part was written in.
#[derive(Clone, Default, PartialEq, Eq)]
struct Origin {
    index: usize,
    kind: String,
}

/// What a patch does to an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Edit {
    /// It sets a value.
    Set,
    /// It deletes the entry.
    Delete,
    /// It deletes some fields or list items of the entry, and sets nothing.
    DeleteParts,
    /// It does not name the entry, but deletes the document that can hold it.
    DeleteWithDocument,
}

/// How one entry of a patch would be applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preview {
    /// The entry.
    pub entry: Entry,
    /// What the patch does to it.
    pub edit: Edit,
    /// The highest risk of the paths that the patch names.
    pub risk: Risk,
    /// The names that `spec.allow` needs, unless the machine already has the value.
    pub guards: Vec<String>,
    /// What no health check can tell about the change.
    pub untested: BTreeSet<&'static str>,
    /// Whether the entry sets an MTU above 1500.
    pub has_jumbo_frames: bool,
    /// The Talos version that the entry waits for.
    pub needs_talos: Option<String>,
}

impl fmt::Debug for Entries {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list()
            .entries(self.keys().map(Entry::title))
            .finish()
    }
}

impl Entries {
    /// Each entry, once.
    pub fn keys(&self) -> impl Iterator<Item = &Entry> {
        self.parts.iter().map(|part| &part.entry).unique()
    }

    /// A hash of each entry's value, by the entry's title.
    pub fn hashes(&self) -> std::collections::BTreeMap<String, u64> {
        use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
        let mut hashes = std::collections::BTreeMap::new();
        for part in &self.parts {
            let hash = hashes.entry(part.entry.title()).or_default();
            *hash = BuildHasherDefault::<DefaultHasher>::new().hash_one((*hash, &part.value));
        }
        hashes
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.keys().count()
    }

    /// Whether the patch sets nothing.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Whether the patch sets `entry` or something below it.
    pub fn contains_key(&self, entry: &Entry) -> bool {
        self.parts
            .iter()
            .any(|part| part.entry == *entry || entry.contains(&part.entry))
    }

    /// Whether the patch deletes the fields that `document` replaces. The document is then created,
    /// even if the patch sets only values that could stay in their fields.
    pub(crate) fn replaces_fields_by(&self, document: &Entry, role: MachineRole) -> bool {
        let section = Component::of(document).map(|found| found.entry(Form::Field));
        // Without the document, the deletion would taint the control plane.
        let scheduling = forms::SCHEDULING
            .iter()
            .filter(|_| document.map == "KubeNodeConfig" && role == MachineRole::ControlPlane);
        let mut fields = scheduling
            .map(|field| Entry::new(*field, ""))
            .chain(section);
        document.applies_to(role) && fields.any(|field| self.deletes(&field))
    }

    /// Whether the patch deletes all of `entry`.
    pub(crate) fn deletes(&self, entry: &Entry) -> bool {
        let mut parts = self.parts.iter();
        parts.any(|part| part.entry == *entry && part.value == codec::ABSENT)
    }

    /// Keeps the entries that `keep` accepts.
    pub fn retain(&mut self, mut keep: impl FnMut(&Entry) -> bool) {
        self.parts.retain(|part| keep(&part.entry));
    }

    /// Whether the patch's value for `entry` holds credentials.
    pub fn sensitivity(&self, entry: &Entry) -> Sensitivity {
        let parts = self.parts.iter().filter(|part| part.entry == *entry);
        parts
            .map(|part| part.sensitivity)
            .max()
            .unwrap_or(Sensitivity::Public)
    }

    /// The paths of the Kubernetes component images that the patch sets.
    pub fn images(&self) -> Vec<String> {
        let parts = self.parts.iter().filter(|part| part.sets_image);
        parts
            .map(|part| format!("{}.image", part.entry.map.trim_end_matches(".image")))
            .collect()
    }

    /// The patch without Kubernetes component images. A patch from a Secret needs `seal`.
    #[must_use]
    pub fn without_images(&self, seal: Option<&dyn Seal>) -> Self {
        let rest = |part: &Part| {
            let mut value = codec::decode(&part.entry, &codec::open(&part.value, seal).ok()?);
            value.as_object_mut()?.remove("image")?;
            let text = (value != json!({})).then(|| codec::encode(&part.entry, &value))?;
            let value = if codec::is_sealed(&part.value) {
                codec::sealed(&text, seal?)
            } else {
                text
            };
            Some(Part {
                value,
                sets_image: false,
                ..part.clone()
            })
        };
        let parts = self.parts.iter().filter_map(|part| {
            if part.sets_image {
                rest(part)
            } else {
                Some(part.clone())
            }
        });
        Self {
            parts: parts.collect(),
            ..self.clone()
        }
    }

    /// How each entry would be applied to a machine that has none of the values.
    pub fn preview(&self, role: MachineRole, talos_version: Option<&str>) -> Vec<Preview> {
        let used = self.keys().filter(|entry| entry.applies_to(role));
        let each = used.map(|entry| {
            let parts = self.parts.iter().filter(|part| part.entry == *entry);
            let values: Vec<_> = parts
                .map(|part| codec::decode(entry, &part.value))
                .collect();
            let named: Vec<_> = values
                .iter()
                .flat_map(|value| risk::named_paths(entry.ty(), &entry.path(), value))
                .collect();
            let guards = risk::guarded_paths().filter(|guard| {
                named.iter().any(|(path, deletes)| {
                    // Talos generates none of the guarded values of a component.
                    let erases = *deletes && Component::of(entry).is_none();
                    is_within(path, guard) || (erases && is_within(guard, path))
                })
            });
            let guards = guards.map(str::to_owned).collect();
            let paths: Vec<_> = named.into_iter().map(|(path, _)| path).collect();
            let is_unknown = values.iter().any(|value| !entry.ty().knows(value));
            let risk = risk::of_paths(&paths, talos_version);
            Preview {
                entry: entry.clone(),
                edit: self.edit(entry, &values),
                risk: risk.with_unknown(is_unknown),
                guards,
                untested: values
                    .iter()
                    .flat_map(|value| risk::untested(entry, value))
                    .collect(),
                has_jumbo_frames: mtu::is_part(&entry.map) && values.iter().any(mtu::is_jumbo),
                needs_talos: values.iter().find_map(|value| {
                    risk::needs_talos(entry, &without_deletions(value)?, talos_version)
                }),
            }
        });
        each.collect()
    }

    /// `values` are those of the parts of `entry`.
    fn edit(&self, entry: &Entry, values: &[Value]) -> Edit {
        let is_implied = |part: &Part| {
            self.parts.iter().any(|document| {
                document.entry.is_document()
                    && document.entry != *entry
                    && document.origin == part.origin
                    && document.value == codec::ABSENT
            })
        };
        let mut parts = self.parts.iter().filter(|part| part.entry == *entry);
        if parts.all(is_implied) {
            Edit::DeleteWithDocument
        } else if values.last().is_some_and(is_deletion) {
            Edit::Delete
        } else if values
            .iter()
            .all(|value| without_deletions(value).is_none())
        {
            Edit::DeleteParts
        } else {
            Edit::Set
        }
    }

    fn exposed_secrets(&self) -> impl Iterator<Item = PatchError> {
        let secret = self
            .keys()
            .filter(|entry| self.sensitivity(entry) == Sensitivity::Secret);
        secret.map(|entry| {
            let cause = if entry.ty().is_unknown() {
                ", to judge by the names of its keys"
            } else {
                ""
            };
            PatchError::at(&entry.title(), &format!("the value contains secrets{cause}. Store the patch in a Secret and reference the Secret in spec.patchFrom"))
        })
    }
}

/// Parses the patch in `spec.patch`. The error lists every refused path.
pub fn entries(patch: &str, consent: &Consent) -> Result<Entries, PatchError> {
    let (found, mut refused) = read_with(patch, consent)?;
    refused.extend(found.exposed_secrets());
    PatchError::all(refused).map(|()| found)
}

/// Parses a patch from a Secret without encrypting its values. The result must not be stored.
pub fn preview_secret(patch: &str, consent: &Consent) -> Result<Entries, PatchError> {
    let (found, refused) = read_with(patch, consent)?;
    PatchError::all(refused).map(|()| found)
}

/// Parses a patch from a Secret, and encrypts its values.
pub fn secrets(patch: &str, consent: &Consent, seal: &dyn Seal) -> Result<Entries, PatchError> {
    let mut found = preview_secret(patch, consent)?;
    for part in found
        .parts
        .iter_mut()
        .filter(|part| part.value != codec::ABSENT)
    {
        part.value = codec::sealed(&part.value, seal);
    }
    Ok(found)
}

/// Checks a TalosConfigPatch for admission. `manages_kubernetes` is whether its TalosCluster sets
/// `spec.kubernetes.version`.
pub fn admit(spec: &TalosConfigPatchSpec, manages_kubernetes: bool) -> Result<(), PatchError> {
    let (found, mut refused) = if spec.patch_from.is_none() {
        read_with(&spec.patch, &Consent::of(spec))?
    } else {
        Default::default()
    };
    refused.extend(found.exposed_secrets());
    if manages_kubernetes {
        let problem = "spec.kubernetes.version of the TalosCluster manages this image. Remove it from the patch";
        for path in found.images() {
            refused.push(PatchError::at(&path, problem));
        }
    }
    let names = || risk::guarded_paths().chain(Check::ALL.map(Check::name));
    for name in spec
        .allow
        .iter()
        .filter(|name| !names().any(|known| known == *name))
    {
        // A name that was unknown stays valid when a later release knows it.
        let is_used = name.split('.').all(|key| spec.patch.contains(key));
        let mut hint = schema::suggest(name, names());
        if is_kind_or_field(name) && (is_used || hint.is_empty()) {
            continue;
        }
        if hint.is_empty() {
            hint = format!(", or one of {}", Check::ALL.map(Check::name).join(", "));
        }
        let problem = format!("not a guarded path{hint}");
        refused.push(PatchError::at(&format!("spec.allow[{name}]"), &problem));
    }
    PatchError::all(refused)
}

/// Whether `name` has the form of a kind or of a field's path. The text of a Secret is unknown at admission.
fn is_kind_or_field(name: &str) -> bool {
    let first = name.split('.').next().unwrap_or_default();
    first.starts_with(char::is_uppercase) || schema::newest().child(LEGACY).field(first).is_some()
}

/// Parses a patch into the accepted entries and the refused paths. Secrets are accepted.
pub fn read(patch: &str) -> Result<(Entries, Vec<PatchError>), PatchError> {
    read_with(patch, &Consent::default())
}

fn read_with(patch: &str, consent: &Consent) -> Result<(Entries, Vec<PatchError>), PatchError> {
    if patch_text::check(patch)?.len() > ENTRIES {
        return Err(Limit::Entries.into());
    }
    let nodes = yaml::parse(patch)?;
    let sizes = nodes.iter().map(|node| yaml::render(node).len());
    if sizes.sum::<usize>() > RENDERED {
        return Err(Limit::RenderedSize.into());
    }
    let mut decoder = Decoder::new(Mode::Patch);
    decoder.allowed = &consent.allow;
    let mut reader = Reader {
        consent,
        found: Entries::default(),
        refused: Vec::new(),
        origin: Origin::default(),
    };
    for node in &nodes {
        let (parts, errors) = (reader.found.parts.len(), decoder.errors.len());
        if let Some(document) = decoder.document(schema::newest(), node) {
            reader.document(document);
        }
        // The rest of a document could mean something else, such as a firewall rule without its exception.
        if decoder.errors.len() > errors && node.get("kind").is_some() {
            reader.found.parts.truncate(parts);
        }
    }
    reader.refused.extend(decoder.errors);
    if reader.is_full() {
        return Err(Limit::Entries.into());
    }
    // Documents keep their order. A deleted section sorts before the entries below it.
    reader.found.parts.sort_by_cached_key(|Part { entry, .. }| {
        let field = (!entry.is_document()).then(|| entry.clone());
        (entry.is_document(), field)
    });
    Ok((reader.found, reader.refused))
}

struct Reader<'c> {
    consent: &'c Consent,
    found: Entries,
    refused: Vec<PatchError>,
    origin: Origin,
}

impl Reader<'_> {
    fn is_full(&self) -> bool {
        self.found.parts.len() > ENTRIES || self.refused.len() > ENTRIES
    }

    fn document(&mut self, document: Document) {
        let (kind, mut content) = (document.kind, document.content);
        self.origin.index += 1;
        self.origin.kind.clone_from(&kind);
        if kind == LEGACY {
            return self.add(Entry::new("", ""), content);
        }
        let entry = Entry::new(&kind, document.name);
        let mut has_moved = false;
        for (field, setting) in moved_into(&kind) {
            if is_deletion(&content) {
                self.add(setting, deletion());
            } else if let Some(value) = content
                .as_object_mut()
                .and_then(|fields| fields.remove(field))
            {
                has_moved = true;
                self.add(setting, value);
            }
        }
        if !has_moved || content != json!({}) || self.found.contains_key(&entry) {
            self.add(entry, content);
        } else {
            self.found.implied.insert(entry);
        }
    }

    fn add(&mut self, entry: Entry, value: Value) {
        let deletes = is_deletion(&value);
        let problem = match value {
            _ if self.is_full() => return,
            _ if entry.map == "version" && value == LEGACY => return,
            _ if entry.map == "version" => "must be v1alpha1",
            _ if entry.map.is_empty() && deletes => "the v1alpha1 document cannot be deleted",
            _ if entry.is_container()
                && deletes
                && self.found.keys().any(|known| *known == entry) =>
            {
                return;
            }
            value if !entry.is_container() || deletes => return self.add_part(entry, value),
            Value::Object(fields) if fields.contains_key("") => "keys must not be empty",
            Value::Object(fields) => {
                return fields
                    .into_iter()
                    .for_each(|(key, value)| self.add(entry.child(&key), value));
            }
            Value::Null => return,
            _ => "must be a mapping",
        };
        self.refused.push(PatchError::at(&entry.title(), problem));
    }

    fn add_part(&mut self, entry: Entry, value: Value) {
        let mut value = checks::coerce(&entry, value);
        let (path, deletes) = (entry.path(), is_deletion(&value));
        let problem = risk::refusal(&path, deletes).map(str::to_owned);
        if let Some(problem) =
            problem.or_else(|| checks::problem(&entry, &value).filter(|_| !deletes))
        {
            return self.refused.push(PatchError::at(&entry.title(), &problem));
        }
        // A partial import keeps the valid names.
        if let Some(problem) = checks::remove_invalid_names(&entry, &mut value) {
            self.refused.push(PatchError::at(&entry.title(), &problem));
            if value.get(0).is_none() {
                return;
            }
        }
        let named = risk::named_paths(entry.ty(), &path, &value);
        let refused: Vec<_> = named
            .iter()
            .filter_map(|(path, deletes)| {
                Some(PatchError::at(path, risk::refusal(path, *deletes)?))
            })
            .chain(guards::refusals(&entry, &value, self.consent))
            .collect();
        if !refused.is_empty() {
            return self.refused.extend(refused);
        }
        let sensitivity = risk::sensitivity(&entry, &value);
        let sets_image =
            risk::image_steps(&entry).is_some_and(|steps| config::at(&value, steps).is_some());
        self.found.long.shorten(&mut value);
        self.found.parts.push(Part {
            value: codec::encode(&entry, &value),
            entry,
            sensitivity,
            sets_image,
            origin: self.origin.clone(),
        });
    }
}

/// A patch that sets those of `entries` that machines of `role` use, if there are any. Each setting
/// stays in its document, because Talos rejects some fields beside the documents that replace them.
pub fn patch(entries: &Entries, role: MachineRole) -> Option<String> {
    let used = entries
        .parts
        .iter()
        .filter(|part| part.entry.applies_to(role));
    let (wholes, fields): (Vec<_>, Vec<_>) = used.partition(|part| part.entry.is_document());
    let mut documents = BTreeMap::new();
    for part in wholes.into_iter().chain(fields) {
        let (entry, origin) = (&part.entry, &part.origin);
        let content = entries.long.expanded(codec::decode(entry, &part.value))?;
        let document = documents.entry(origin.index).or_insert_with(|| Document {
            kind: origin.kind.clone(),
            name: String::new(),
            content: json!({}),
        });
        if entry.is_document() {
            document.name.clone_from(&entry.key);
            document.content = content;
        } else if !is_deletion(&document.content) {
            let mut steps = entry.steps();
            if let Some((field, setting)) =
                moved_into(&origin.kind).find(|(_, setting)| is_within(&entry.map, &setting.map))
            {
                steps.drain(..setting.steps().len());
                steps.insert(0, field);
            }
            config::insert(&mut document.content, &steps, content);
        }
    }
    let mut texts = documents
        .values()
        .map(|document| yaml::render_value(&document.whole()));
    (!documents.is_empty()).then(|| texts.join("---\n"))
}

/// Whether some of `entries` may take effect only at a machine's next boot.
pub fn wait_for_boot(entries: &Entries) -> bool {
    entries
        .preview(MachineRole::ControlPlane, None)
        .iter()
        .any(|preview| preview.risk.class.effect() == Effect::AtBoot || preview.risk.awaits_boot)
}
