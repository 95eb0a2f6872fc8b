//! Converts between an entry's recorded texts and its values on a machine.

use std::cell::{OnceCell, RefCell};
use std::collections::{BTreeSet, HashMap};

use ichor_api::machine::{ConfigurationEntry, PreviousValue};
use serde_json::Value;

use super::codec::{self, ABSENT, KeyError, Layer, LongStrings};
use super::{Record, is_secret, owned_value};
use crate::config::{self, Config};
use crate::forms::{Component, image_in};
use crate::merge::{self, Rules};
use crate::risk::{self, Sensitivity};
use crate::schema::Type;
use crate::{Context, Entries, Entry, ParsedPatch, compare};

/// Stands in for the owner of a value whose patch is no longer recorded.
pub(crate) const DELETED_PATCH: &str = "(deleted)";

/// The value of an entry, with long strings shortened. Equality is by meaning.
#[derive(Clone)]
pub(crate) struct Content {
    ty: &'static Type,
    pub value: Option<Value>,
}

impl PartialEq for Content {
    fn eq(&self, other: &Self) -> bool {
        compare::same(self.ty, self.get(), other.get())
    }
}

impl Content {
    pub fn get(&self) -> Option<&Value> {
        self.value.as_ref()
    }

    /// Whether both are equal except for the order and repetition of list items.
    pub fn has_items_of(&self, other: &Self) -> bool {
        compare::same_items(self.ty, self.get(), other.get())
    }
}

/// What one plan needs in order to read and write recorded values.
pub(crate) struct Store<'a> {
    pub context: &'a Context<'a>,
    /// The configuration that the machine boots with.
    pub config: &'a Config,
    /// The patches that reach the machine, in merge order.
    pub patches: Vec<&'a ParsedPatch>,
    /// Whether the configuration is a base, which may not show the form of a setting yet.
    pub is_base: bool,
    by_name: HashMap<&'a str, &'a ParsedPatch>,
    long: RefCell<LongStrings>,
    defaults: OnceCell<Config>,
}

impl<'a> Store<'a> {
    pub fn new(
        context: &'a Context<'a>,
        config: &'a Config,
        recorded: &[ConfigurationEntry],
    ) -> Self {
        let patches = crate::wanted::reaching(context.patches, context.machine);
        let mut long = LongStrings::default();
        for entries in patches.iter().flat_map(|said| &said.entries) {
            long.0.extend(entries.long.0.clone());
        }
        for text in recorded
            .iter()
            .flat_map(|own| &own.saved)
            .flat_map(|saved| codec::open(saved, context.seal))
        {
            long.add(&text);
        }
        let peers = context.peer_configurations.iter();
        let peers = peers.filter_map(|text| Config::parse(text));
        for mut content in peers.flat_map(Config::into_contents) {
            long.shorten(&mut content);
        }
        Self {
            context,
            config,
            by_name: patches
                .iter()
                .rev()
                .map(|&said| (said.name(), said))
                .collect(),
            patches,
            is_base: false,
            long: long.into(),
            defaults: OnceCell::new(),
        }
    }

    pub fn patch(&self, name: &str) -> Option<&'a ParsedPatch> {
        self.by_name.get(name).copied()
    }

    /// The entries of each usable patch, in merge order.
    pub fn entries(&self) -> impl Iterator<Item = &Entries> {
        self.patches.iter().flat_map(|parsed| &parsed.entries)
    }

    /// Whether a patch deletes all of `entry`.
    pub fn deletes(&self, entry: &Entry) -> bool {
        self.entries().any(|entries| entries.deletes(entry))
    }

    /// Whether the patch reaches the machine and has `spec.adopt`.
    pub fn adopts(&self, name: &str) -> bool {
        self.patch(name)
            .is_some_and(|parsed| parsed.patch.spec.adopt)
    }

    /// Whether the machine had `document` before any patch.
    pub fn had_document(&self, record: &Record<'_>, document: &Entry) -> bool {
        let exists = self.config.find(&document.map, &document.key).is_some();
        record
            .get(document)
            .map_or(exists, |old| old.before.is_some())
    }

    /// The values to which adopted ones return on the machine.
    pub fn defaults(&self) -> &Config {
        self.defaults.get_or_init(|| {
            crate::defaults::of_running(self.config, self.context.machine.spec.role)
        })
    }

    pub fn slot<'s>(&'s self, entry: &'s Entry, recorded: Option<&ConfigurationEntry>) -> Slot<'s> {
        Slot {
            store: self,
            entry,
            ty: entry.ty(),
            rules: if recorded.is_some_and(|own| own.legacy_merge) {
                Rules::Legacy
            } else {
                Rules::Talos
            },
            is_secret: recorded.is_some_and(is_secret),
        }
    }

    pub fn expanded(&self, value: &Value) -> Option<Value> {
        self.long.borrow().expanded(value.clone())
    }
}

/// One entry of a [`Store`].
#[derive(Clone, Copy)]
pub(crate) struct Slot<'s> {
    pub store: &'s Store<'s>,
    pub entry: &'s Entry,
    pub ty: &'static Type,
    pub rules: Rules,
    /// Whether every value is encrypted, because it may include one from a Secret.
    pub is_secret: bool,
}

impl Slot<'_> {
    pub fn content(&self, value: Option<Value>) -> Content {
        Content {
            ty: self.ty,
            value: value.and_then(|value| config::without_empty(self.entry, value)),
        }
    }

    pub fn shortened(&self, mut value: Option<Value>) -> Content {
        if let Some(value) = &mut value {
            self.store.long.borrow_mut().shorten(value);
        }
        self.content(value)
    }

    pub fn actual(&self) -> Content {
        self.shortened(self.store.config.get(self.entry))
    }

    /// Reads a value that [`close`](Self::close) wrote.
    pub fn open(&self, text: Option<&str>) -> Result<Content, KeyError> {
        let Some(text) = text.filter(|text| *text != ABSENT) else {
            return Ok(self.content(None));
        };
        let text = codec::open(text, self.store.context.seal)?;
        Ok(self.content(Some(codec::decode(self.entry, &text))))
    }

    /// Writes a value that was found on the machine, encrypted if it may be secret.
    pub fn close(&self, content: &Content) -> Result<Option<String>, KeyError> {
        let Some(value) = content.get() else {
            return Ok(None);
        };
        let text = codec::encode(self.entry, value);
        if self.is_secret
            || !codec::hashes(Some(value)).is_empty()
            || risk::sensitivity(self.entry, value) != Sensitivity::Public
        {
            return self.seal(&text).map(Some);
        }
        Ok(Some(text))
    }

    pub fn seal(&self, text: &str) -> Result<String, KeyError> {
        let seal = self.store.context.seal.ok_or(KeyError::Unavailable)?;
        Ok(codec::sealed(text, seal))
    }

    /// Encrypted copies of the long strings of `needed` that are missing from one of `present`.
    pub fn save(&self, needed: &[&Content], present: &[&Content]) -> Result<Vec<String>, KeyError> {
        let mut hashes: BTreeSet<_> = needed
            .iter()
            .flat_map(|content| codec::hashes(content.get()))
            .collect();
        hashes.retain(|hash| {
            present
                .iter()
                .any(|content| !codec::hashes(content.get()).contains(hash))
        });
        let long = self.store.long.borrow();
        hashes
            .into_iter()
            .filter_map(|hash| long.0.get(hash))
            .map(|text| self.seal(text))
            .collect()
    }

    /// The patch value of `layer`, relative to this entry.
    fn patch(&self, layer: &Layer) -> Result<Value, KeyError> {
        let below = layer.entry(self.entry);
        let value = codec::decode(&below, &codec::open(&layer.value, self.store.context.seal)?);
        let (steps, depth) = (below.steps(), self.entry.steps().len());
        let mut patch = Value::Null;
        config::insert(&mut patch, steps.get(depth..).unwrap_or_default(), value);
        Ok(patch)
    }

    pub fn apply<'l>(
        &self,
        base: &Content,
        layers: impl IntoIterator<Item = &'l Layer>,
    ) -> Result<Content, KeyError> {
        let mut value = base.value.clone();
        for layer in layers {
            // In the first format, a document from a Secret replaced the machine's.
            let replaces = self.rules == Rules::Legacy
                && self.entry.is_document()
                && codec::is_sealed(&layer.value);
            let below = value.filter(|_| !replaces);
            value = merge::apply(self.ty, below, &self.patch(layer)?, self.rules);
        }
        Ok(self.content(value))
    }

    /// Removes from `base` what the readable `layers` set.
    pub fn subtract<'l>(
        &self,
        base: &Content,
        layers: impl IntoIterator<Item = &'l Layer>,
    ) -> Content {
        let patches = layers
            .into_iter()
            .filter_map(|layer| merge::without_deletions(&self.patch(layer).ok()?));
        let mut rest = base.value.clone();
        for patch in patches {
            rest = rest.and_then(|rest| merge::subtract(self.ty, &rest, &patch));
        }
        self.content(rest)
    }

    /// Adds to `base` the parts of `default` that `layers` hide.
    pub fn refill<'l>(
        &self,
        base: &Content,
        default: Option<&Value>,
        layers: impl IntoIterator<Item = &'l Layer>,
    ) -> Content {
        let mut content = base.clone();
        for layer in layers {
            let Some((default, Ok(patch))) = default.map(|default| (default, self.patch(layer)))
            else {
                continue;
            };
            let filled = self.content(merge::refill(self.ty, content.get(), default, &patch));
            // A zero value, for example, hides nothing.
            if let [Ok(before), Ok(after)] =
                [&content, &filled].map(|base| self.apply(base, [layer]))
                && before.has_items_of(&after)
            {
                content = filled;
            }
        }
        content
    }

    /// The machine's value if patches set `value`, or nothing, on top of `original`.
    pub fn merged(&self, original: &Content, value: Option<&str>) -> Result<Content, KeyError> {
        self.apply(original, &codec::layers_of(value))
    }

    /// The former value of `own`. If its key is lost, this is `actual` without the recorded value.
    pub fn original(
        &self,
        own: &ConfigurationEntry,
        actual: &Content,
    ) -> Result<Content, KeyError> {
        match self.open(own.before.as_deref()) {
            Err(KeyError::Lost) => Ok(self.subtract(actual, &codec::layers(&own.value, ""))),
            result => result,
        }
    }

    /// Whether `actual` is what `own` asks for.
    pub fn fulfills(&self, own: &ConfigurationEntry, actual: &Content) -> bool {
        let expected = self
            .original(own, actual)
            .and_then(|original| self.merged(&original, owned_value(own)));
        expected.is_ok_and(|mut expected| {
            // The image may have been carried over from the component's other form.
            if Component::of_whole(self.entry).is_some()
                && let Some(value) = expected.value.as_mut().filter(|v| image_in(v).is_none())
                && let Some(image) = actual.get().and_then(image_in)
            {
                config::insert(value, &["image"], image.clone());
            }
            let is_replaced = || {
                own.replaces
                    .iter()
                    .flat_map(|text| self.open(Some(text)))
                    .any(|old| old == *actual)
            };
            expected == *actual || (expected.has_items_of(actual) && !is_replaced())
        })
    }

    /// A patch value that results in `content`, whatever lies below it.
    pub fn exactly(&self, content: &Content, patch: &str) -> Result<String, KeyError> {
        Ok(match self.close(content)? {
            None => ABSENT.to_owned(),
            Some(text) if codec::overrides(self.entry, &text) => text,
            Some(text) => codec::join(vec![Layer::new(patch, ABSENT), Layer::new(patch, &text)]).0,
        })
    }

    /// The value `running`, as something to revert to. `known` is the recorded patch value.
    pub fn previous(
        &self,
        original: &Content,
        running: &Content,
        known: Option<&str>,
        patch: &str,
    ) -> Result<PreviousValue, KeyError> {
        let patch = if patch.is_empty() {
            DELETED_PATCH
        } else {
            patch
        };
        let value = if self
            .merged(original, known)
            .is_ok_and(|merged| merged == *running)
        {
            known.map(str::to_owned)
        } else {
            (original != running)
                .then(|| self.exactly(running, patch))
                .transpose()?
        };
        let patch = if value.is_some() { patch } else { "" };
        Ok(PreviousValue {
            value,
            patch: patch.to_owned(),
            superseded: false,
        })
    }

    /// Whether two values are equal except for line breaks at the end of strings. The first record
    /// format added one to a block scalar at the very end of a patch.
    pub fn same_lines(&self, a: &Content, b: &Content) -> bool {
        let text = |content: &Content| {
            let value = self.store.expanded(content.get()?)?;
            Some(value.to_string().replace("\\n\"", "\""))
        };
        text(a).is_some_and(|a| Some(a) == text(b))
    }

    /// The paths at which two values differ.
    pub fn differing(&self, a: &Content, b: &Content) -> Vec<String> {
        compare::differing(self.ty, &self.entry.path(), a.get(), b.get())
    }
}
