//! Maintains `status.leftBehind`.
//!
//! The agent stores this list before the entries of the same plan. An item therefore appears as soon
//! as its release is planned, and disappears only when the stored record no longer has its value.

use ichor_api::config_record::LeftBehind;

use super::adoption::without;
use super::ownership::Ownership;
use crate::record::codec::{self, KeyError, Layer};
use crate::record::slot::{Content, Slot, Store};
use crate::record::{Record, owned_value};
use crate::{Entry, remembered};

fn entry_of(left: &LeftBehind) -> Entry {
    Entry::new(&left.map, &left.key)
}

/// The stored values of an entry.
pub(super) fn layers(slot: Slot<'_>) -> Vec<Layer> {
    let all = remembered(slot.store.context.machine).iter();
    all.filter_map(|left| {
        let is_own = left.map == slot.entry.map && left.key == slot.entry.key;
        (is_own || (slot.entry.is_container() && slot.entry.contains(&entry_of(left)))).then(|| {
            Layer {
                at: (!is_own).then(|| (left.map.clone(), left.key.clone())),
                ..Layer::new(&left.patch, &left.value)
            }
        })
    })
    .collect()
}

/// The item for `layer`, unless `original` lacks its values or they are Talos' defaults. `value` is
/// what patches set on top.
pub(super) fn item(
    slot: Slot<'_>,
    layer: &Layer,
    original: &Content,
    value: Option<&str>,
) -> Option<LeftBehind> {
    let rest = without(slot, original, std::slice::from_ref(layer));
    (rest != *original).then(|| {
        let (mut left, Entry { map, key }) = (LeftBehind::default(), layer.entry(slot.entry));
        (left.map, left.key) = (map, key);
        left.value.clone_from(&layer.value);
        left.patch.clone_from(&layer.patch);
        let (new, actual) = (slot.merged(&rest, value), slot.actual());
        // A list also keeps the order that the patch gave it.
        let is_reordered = new
            .as_ref()
            .is_ok_and(|new| *new != actual && new.has_items_of(&actual));
        left.masked = new == slot.merged(original, value) && !is_reordered;
        left
    })
}

/// The items for the values that `ownership` releases.
pub(super) fn released(ownership: &Ownership<'_>, value: Option<&str>) -> Vec<LeftBehind> {
    let layers = ownership.released.iter();
    layers
        .filter_map(|layer| item(ownership.slot, layer, &ownership.original, value))
        .collect()
}

/// The new list: the `released` items, and the stored ones that the machine still has.
pub(super) fn update(
    store: &Store<'_>,
    record: &Record<'_>,
    mut released: Vec<LeftBehind>,
) -> Vec<LeftBehind> {
    for left in remembered(store.context.machine) {
        let entry = entry_of(left);
        let (owner, old) = record
            .get_key_value(&entry)
            .or_else(|| record.iter().find(|(section, _)| section.contains(&entry)))
            .map_or((&entry, None), |(owner, old)| (owner, Some(*old)));
        let slot = store.slot(owner, old);
        let layer = Layer {
            at: (*owner != entry).then(|| (left.map.clone(), left.key.clone())),
            ..Layer::new(&left.patch, &left.value)
        };
        let check = || -> Result<_, KeyError> {
            codec::open(&left.value, store.context.seal)?;
            let actual = slot.actual();
            let original = old.map_or(Ok(actual.clone()), |old| slot.original(old, &actual))?;
            Ok(item(slot, &layer, &original, old.and_then(owned_value)))
        };
        released.extend(check().unwrap_or_else(|error| {
            let is_managed = old.is_some_and(|old| store.adopts(&old.patch));
            (error == KeyError::Unavailable || !is_managed).then(|| left.clone())
        }));
    }
    let identity = |left: &LeftBehind| (entry_of(left), left.patch.clone(), left.value.clone());
    released.sort_by_cached_key(identity);
    released.dedup_by_key(|left| identity(left));
    released
}
