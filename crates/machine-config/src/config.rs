//! Reads and writes the entries of a machine configuration, and keeps the rest of its text.

use std::collections::BTreeSet;

use ichor_yaml_edit::File;
use itertools::Itertools as _;
use serde_json::{Map, Value, json};

use crate::compare::{is_zero, same};
use crate::decode::{Decoder, Document, Mode};
use crate::entry::{Entry, moved, moved_into};
use crate::forms::{Component, Form};
use crate::merge::{self, Rules};
use crate::record::codec;
use crate::schema::{self, LEGACY};
use crate::{unknown, yaml};

#[derive(Clone, PartialEq)]
pub(crate) struct Config(Vec<Document>);

impl Config {
    pub fn parse(text: &str) -> Option<Self> {
        Self::decode(&yaml::parse(text).ok()?)
    }

    pub fn decode(nodes: &[yaml::Node]) -> Option<Self> {
        let mut decoder = Decoder::new(Mode::Machine);
        let documents = nodes
            .iter()
            .map(|node| decoder.document(schema::newest(), node));
        documents.collect::<Option<_>>().map(Self)
    }

    /// A configuration without settings.
    pub fn blank() -> Self {
        Self(vec![Document {
            kind: LEGACY.to_owned(),
            name: String::new(),
            content: json!({}),
        }])
    }

    /// The kind and name of each document.
    pub fn documents(&self) -> Vec<Entry> {
        self.iter().map(|(document, _)| document).collect()
    }

    /// A document as it is written, with the moved settings in it.
    pub fn content(&self, kind: &str, name: &str) -> Option<&Value> {
        Some(&self.0[self.find(kind, name)?].content)
    }

    /// The value at a dotted `path` of an unnamed document, or all of its content for an empty path.
    pub fn field(&self, kind: &str, path: &str) -> Option<&Value> {
        at(self.content(kind, "")?, &steps(path))
    }

    /// Sets or removes a value exactly at `path` of `document`, which is created if necessary.
    pub fn put(&mut self, document: &Entry, path: &str, value: Option<Value>) {
        match (self.find(&document.map, &document.key), value) {
            (Some(index), Some(value)) => insert(&mut self.0[index].content, &steps(path), value),
            (Some(index), None) if path.is_empty() => drop(self.0.remove(index)),
            (Some(index), None) => {
                remove(&mut self.0[index].content, &steps(path));
            }
            (None, Some(value)) => {
                let mut content = json!({});
                insert(&mut content, &steps(path), value);
                self.0.push(Document {
                    kind: document.map.clone(),
                    name: document.key.clone(),
                    content,
                });
            }
            (None, None) => {}
        }
    }

    /// Each document with its content.
    pub fn iter(&self) -> impl Iterator<Item = (Entry, &Value)> {
        self.0
            .iter()
            .map(|own| (Entry::new(&own.kind, &own.name), &own.content))
    }

    /// The configuration as new text.
    pub fn render(&self) -> String {
        let documents = self.0.iter().map(Document::whole);
        documents
            .map(|whole| yaml::render_value(&whole))
            .join("---\n")
    }

    /// The content of each document.
    pub fn into_contents(self) -> impl Iterator<Item = Value> {
        self.0.into_iter().map(|document| document.content)
    }

    pub fn find(&self, kind: &str, name: &str) -> Option<usize> {
        self.0
            .iter()
            .position(|document| document.kind == kind && document.name == name)
    }

    /// The documents that may hold a field, each with the keys that lead to it. The first one wins.
    fn places<'e>(
        &self,
        entry: &'e Entry,
    ) -> impl DoubleEndedIterator<Item = (usize, Vec<&'e str>)> + use<'e> {
        let steps = entry.steps();
        let moved = moved(&entry.map).and_then(|(path, kind, field)| {
            Some((
                self.find(kind, "")?,
                [&[*field], &steps[path.split('.').count()..]].concat(),
            ))
        });
        moved
            .into_iter()
            .chain(self.find(LEGACY, "").map(|index| (index, steps)))
    }

    /// The values of a field, in the order of their precedence.
    pub fn values(&self, entry: &Entry) -> impl DoubleEndedIterator<Item = &Value> {
        self.places(entry)
            .filter_map(|(index, steps)| at(&self.0[index].content, &steps))
    }

    pub fn get(&self, entry: &Entry) -> Option<Value> {
        if entry.is_document() {
            let mut content = self.0[self.find(&entry.map, &entry.key)?].content.clone();
            for (field, _) in moved_into(&entry.map) {
                remove(&mut content, &[field]);
            }
            Some(content)
        } else if entry.is_container() {
            let mut all: Map<_, _> = self
                .values(entry)
                .rev()
                .filter_map(Value::as_object)
                .flat_map(Map::clone)
                .collect();
            if let Some(component) = section_of(entry) {
                all.remove("image");
                for (key, setting) in moved_from(component) {
                    all.extend(self.get(&setting).map(|value| (key, value)));
                }
            }
            without_empty(entry, all.into())
        } else {
            self.values(entry).next().cloned()
        }
    }

    /// Sets or removes an entry. The caller must read it back, because its document may be missing.
    pub fn set(&mut self, entry: &Entry, value: Option<Value>) {
        if entry.is_document() {
            return self.set_document(entry, value);
        }
        match section_of(entry) {
            Some(component) => self.set_section(component, value),
            None => self.set_field(entry, value),
        }
    }

    /// Merges `patch`, one unencrypted layer of a recorded value, into `entry` as Talos does.
    pub fn merge(&mut self, entry: &Entry, patch: &str) {
        let decoded = codec::decode(entry, patch);
        let value = merge::apply(entry.ty(), self.get(entry), &decoded, Rules::Talos);
        let empty = (entry.is_document() && patch != codec::ABSENT).then(|| json!({}));
        self.set(entry, value.or(empty));
    }

    /// Replaces the settings of a component's section wherever the machine keeps them, except its image.
    fn set_section(&mut self, component: Component, mut value: Option<Value>) {
        let image = component
            .image_entry()
            .map(|image| (self.get(&image), image));
        let moved = moved_from(component).map(|(key, setting)| {
            let fields = value.as_mut().and_then(Value::as_object_mut);
            (fields.and_then(|fields| fields.remove(&key)), setting)
        });
        let parts: Vec<_> = moved.chain(image).collect();
        let rest = value.filter(|rest| *rest != json!({}));
        self.set_field(&component.entry(Form::Field), rest);
        for (value, setting) in parts {
            self.set_field(&setting, value);
        }
    }

    fn set_field(&mut self, entry: &Entry, value: Option<Value>) {
        let mut places: Vec<_> = self.places(entry).collect();
        places.sort_by_key(|(index, steps)| at(&self.0[*index].content, steps).is_none());
        if value.is_none() || entry.is_container() {
            for (index, steps) in &places {
                remove(&mut self.0[*index].content, steps);
            }
        }
        if let (Some(value), Some((index, steps))) = (value, places.first()) {
            insert(&mut self.0[*index].content, steps, value);
        }
    }

    fn set_document(&mut self, entry: &Entry, content: Option<Value>) {
        // Moved settings are entries of their own. Talos rejects their old form next to the document.
        let moved: Vec<_> = moved_into(&entry.map)
            .filter_map(|(_, setting)| Some((self.get(&setting)?, setting)))
            .collect();
        for (_, setting) in &moved {
            self.set(setting, None);
        }
        self.put(entry, "", content);
        for (value, setting) in moved {
            self.set(&setting, Some(value));
        }
    }

    /// Whether Talos reads both configurations alike.
    pub fn is_equivalent(&self, other: &Self) -> bool {
        let content = |document: &Document| match document.kind.as_str() {
            LEGACY => without_empty(&Entry::new("", ""), document.content.clone()),
            _ => Some(document.content.clone()),
        };
        self.0.len() == other.0.len()
            && self.0.iter().all(|own| {
                other.find(&own.kind, &own.name).is_some_and(|index| {
                    same(
                        schema::newest().child(&own.kind),
                        content(own).as_ref(),
                        content(&other.0[index]).as_ref(),
                    )
                })
            })
    }

    /// Edits `text`, from which `old` was parsed, so that it holds this configuration. Returns `None`
    /// if that would change anything else, such as an alias of an edited value, or the spelling of an unknown value.
    pub fn write(&self, old: &Self, original: &str) -> Option<String> {
        self.write_with(old, original, yaml::render_value)
            .or_else(|| self.write_with(old, original, yaml::render_quoted))
    }

    fn write_with(
        &self,
        old: &Self,
        original: &str,
        render: fn(&Value) -> String,
    ) -> Option<String> {
        let mut text = original.to_owned();
        for (index, old) in old.0.iter().enumerate().rev() {
            // Ichor cannot tell what identifies the documents of an unknown kind.
            if self.0.contains(old) {
                continue;
            }
            let file = File::read(&text)?;
            text = match self.find(&old.kind, &old.name) {
                Some(at) => file.rewritten(index, &old.whole(), &self.0[at].whole(), render)?,
                None => file.without(index)?,
            };
        }
        for new in &self.0 {
            if old.find(&new.kind, &new.name).is_none() {
                let end = if text.ends_with('\n') { "" } else { "\n" };
                text.extend([end, "---\n", &render(&new.whole())]);
            }
        }
        let written = Self::parse(&text)?;
        let is_right = written == *self || written.is_equivalent(self);
        (is_right && unknown::keeps_spelling(original, &text)).then_some(text)
    }
}

fn steps(path: &str) -> Vec<&str> {
    path.split_terminator('.').collect()
}

/// The component whose whole section is the container `entry`.
fn section_of(entry: &Entry) -> Option<Component> {
    let (component, form) = Component::of_whole(entry)?;
    (form == Form::Field && component.is_divided()).then_some(component)
}

/// The moved settings of a component, each with its key in the section.
fn moved_from(component: Component) -> impl Iterator<Item = (String, Entry)> {
    moved_into(component.kind).map(|(_, setting)| {
        let key = setting.map.rsplit('.').next().unwrap_or_default();
        (key.to_owned(), setting)
    })
}

/// Removes empty sections and maps, which mean the same as absent ones.
pub(crate) fn without_empty(entry: &Entry, value: Value) -> Option<Value> {
    match value {
        Value::Object(map) if entry.is_container() => {
            let fields = map.into_iter().filter_map(|(key, value)| {
                without_empty(&entry.child(&key), value).map(|value| (key, value))
            });
            Some(Value::Object(fields.collect())).filter(|rest| !is_zero(entry.ty(), rest))
        }
        value => Some(value),
    }
}

pub(crate) fn at<'v>(root: &'v Value, steps: &[&str]) -> Option<&'v Value> {
    steps.iter().try_fold(root, |value, step| value.get(step))
}

/// The keys of those `values` that are mappings.
pub(crate) fn keys_of<'v>(values: &[Option<&'v Value>]) -> BTreeSet<&'v String> {
    let maps = values.iter().filter_map(|&value| value?.as_object());
    maps.flat_map(Map::keys).collect()
}

/// The strings, numbers and booleans in `value`.
pub(crate) fn leaves(value: &Value) -> Vec<&Value> {
    match value {
        Value::Array(list) => list.iter().flat_map(leaves).collect(),
        Value::Object(fields) => fields.values().flat_map(leaves).collect(),
        scalar => vec![scalar],
    }
}

/// Sets the value at `steps`, unless something other than a mapping is in the way.
pub(crate) fn insert(root: &mut Value, steps: &[&str], value: Value) {
    let slot = steps.iter().try_fold(root, |parent, step| {
        (parent.is_object() || parent.is_null()).then(|| &mut parent[*step])
    });
    if let Some(slot) = slot {
        *slot = value;
    }
}

/// Removes the value at `steps`, and each mapping that this leaves empty. Returns whether it existed.
pub(crate) fn remove(root: &mut Value, steps: &[&str]) -> bool {
    let (Some(map), [first, rest @ ..]) = (root.as_object_mut(), steps) else {
        return false;
    };
    let existed = map
        .get_mut(*first)
        .is_some_and(|child| rest.is_empty() || remove(child, rest));
    if existed && (rest.is_empty() || map[*first] == json!({})) {
        map.remove(*first);
    }
    existed
}
