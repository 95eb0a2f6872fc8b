//! Talos' strategic merge, and the inverses that ownership needs.
//!
//! It differs from Talos in two ways, so that applying a patch twice changes nothing: an item that a
//! list already has is not appended, and deleting something absent is no error. It also never resets
//! a field that the patch does not name, as Talos does with the fields flagged `resets`. An unknown
//! list is replaced, because Ichor cannot tell what identifies its items.
//!
//! Talos resets a CEL expression such as `diskSelector.match`, `minSize`, `minAllocationGroupSize` and half of a
//! `clientIdentity` when a patch omits them. It can also keep parts of a URL or `maxSize` that a patch replaces,
//! whereas this merge replaces the whole value.

use std::collections::HashSet;

use serde_json::{Map, Value, json};

use crate::compare::{identity, is_zero, same};
use crate::config::keys_of;
use crate::schema::Type;

pub(crate) const DIRECTIVE: &str = "$patch";

pub(crate) fn deletion() -> Value {
    json!({DIRECTIVE: "delete"})
}

pub(crate) fn is_deletion(value: &Value) -> bool {
    value.get(DIRECTIVE).is_some()
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Rules {
    Talos,
    /// The rules of 2a6af6d, which merged interfaces with equal selectors even if they had `physical`.
    EqualSelectors,
    /// The rules of the first record format, in which zero values also replace others.
    Legacy,
    /// The rules for a kind that a release did not know yet, in which a list replaces another.
    Unknown,
}

/// Applies `patch` to `base`: first its deletions, then its values.
pub(crate) fn apply(ty: &Type, base: Option<Value>, patch: &Value, rules: Rules) -> Option<Value> {
    match (
        base.and_then(|base| delete(ty, base, patch)),
        without_deletions(patch),
    ) {
        (Some(base), Some(patch)) => Some(merge(ty, base, patch, rules)),
        (base, patch) => base.or(patch),
    }
}

fn delete(ty: &Type, mut base: Value, patch: &Value) -> Option<Value> {
    match (&mut base, patch) {
        _ if is_deletion(patch) => return None,
        (Value::Object(map), Value::Object(patch)) => {
            for (key, patch) in patch {
                if let Some(rest) = map
                    .remove(key)
                    .and_then(|value| delete(ty.child(key), value, patch))
                {
                    map.insert(key.clone(), rest);
                }
            }
        }
        (Value::Array(items), Value::Array(patch)) => {
            let selectors = patch
                .iter()
                .filter(|item| is_deletion(item))
                .filter_map(Value::as_object)
                .flatten();
            for (key, value) in selectors.filter(|(key, _)| *key != DIRECTIVE) {
                if let Some(index) = items
                    .iter()
                    .position(|item| same(ty.element().child(key), item.get(key), Some(value)))
                {
                    items.remove(index);
                }
            }
        }
        _ => {}
    }
    Some(base)
}

pub(crate) fn without_deletions(patch: &Value) -> Option<Value> {
    match patch {
        _ if is_deletion(patch) => None,
        Value::Object(map) if !map.is_empty() => {
            let rest: Map<_, _> = map
                .iter()
                .filter_map(|(key, value)| Some((key.clone(), without_deletions(value)?)))
                .collect();
            (!rest.is_empty()).then(|| rest.into())
        }
        Value::Array(items) if !items.is_empty() => {
            let rest: Vec<_> = items
                .iter()
                .filter(|item| !is_deletion(item))
                .cloned()
                .collect();
            (!rest.is_empty()).then(|| rest.into())
        }
        _ => Some(patch.clone()),
    }
}

fn merge(ty: &Type, base: Value, patch: Value, rules: Rules) -> Value {
    match (base, patch) {
        (base @ Value::Object(_), Value::Object(patch)) if patch.is_empty() => base,
        (_, patch) if ty.is_atomic() => patch,
        (_, list @ Value::Array(_)) if ty.is_unknown() || rules == Rules::Unknown => list,
        (Value::Object(mut map), Value::Object(patch)) => {
            for (key, patch) in patch {
                let value = match map.remove(&key) {
                    Some(base) => merge(ty.child(&key), base, patch, rules),
                    None => patch,
                };
                map.insert(key, value);
            }
            map.into()
        }
        (Value::Array(mut items), Value::Array(patch)) => {
            let present = identities(ty, &items);
            for item in patch {
                let key = match rules {
                    Rules::Talos | Rules::Unknown => ty.key_of(&item),
                    Rules::EqualSelectors | Rules::Legacy => ty.declared_key_of(&item),
                };
                match key.and_then(|key| position(key, &items, &item)) {
                    Some(index) if ty.is("replaceItems") => items[index] = item,
                    Some(index) => {
                        items[index] = merge(ty.element(), items[index].take(), item, rules);
                    }
                    None if present.contains(&identity(ty.element(), &item)) => {}
                    None => items.push(item),
                }
            }
            items.into()
        }
        // Talos cannot tell a zero value from an absent one.
        (base, patch @ (Value::String(_) | Value::Number(_)))
            if rules != Rules::Legacy
                && !base.is_null()
                && !ty.is("pointer")
                && is_zero(ty, &patch) =>
        {
            base
        }
        (_, patch) => patch,
    }
}

/// The index of the item with the same `key` as `item`.
fn position(key: &str, items: &[Value], item: &Value) -> Option<usize> {
    items
        .iter()
        .position(|other| other.get(key) == item.get(key))
}

pub(crate) fn find<'v>(list: &Type, items: &'v [Value], item: &Value) -> Option<&'v Value> {
    items.get(position(list.key_of(item)?, items, item)?)
}

fn identities(list: &Type, items: &[Value]) -> HashSet<String> {
    items
        .iter()
        .map(|item| identity(list.element(), item))
        .collect()
}

/// Adds the key of `item` to `rest`, which holds some of its other fields.
fn with_key(list: &Type, item: &Value, mut rest: Value) -> Value {
    if let (Some(key), Some(fields)) = (list.key_of(item), rest.as_object_mut()) {
        fields.insert(key.to_owned(), item[key].clone());
    }
    rest
}

/// Removes from `base` the values that `patch` also has.
pub(crate) fn subtract(ty: &Type, base: &Value, patch: &Value) -> Option<Value> {
    let rest: Value = match (base, patch) {
        _ if same(ty, Some(base), Some(patch)) => return None,
        _ if ty.is_atomic() => return Some(base.clone()),
        (Value::Object(map), Value::Object(patch)) => {
            let rest = map.iter().filter_map(|(key, value)| match patch.get(key) {
                Some(patch) => Some((key.clone(), subtract(ty.child(key), value, patch)?)),
                None => Some((key.clone(), value.clone())),
            });
            Value::Object(rest.collect())
        }
        (Value::Array(items), Value::Array(patch)) => {
            let named = identities(ty, patch);
            let rest = items.iter().filter_map(|item| match find(ty, patch, item) {
                Some(patch) if !ty.is("replaceItems") => {
                    Some(with_key(ty, item, subtract(ty.element(), item, patch)?))
                }
                _ => (!named.contains(&identity(ty.element(), item))).then(|| item.clone()),
            });
            rest.collect()
        }
        _ => base.clone(),
    };
    (rest == *base || !is_zero(ty, &rest)).then_some(rest)
}

/// Adds to `base` the parts of `default` that it lacks, and that `patch` sets or deletes.
pub(crate) fn refill(
    ty: &Type,
    base: Option<&Value>,
    default: &Value,
    patch: &Value,
) -> Option<Value> {
    let filled: Value = match (default, patch) {
        _ if is_deletion(patch) || ty.is_atomic() => return base.or(Some(default)).cloned(),
        (Value::Object(defaults), Value::Object(patch)) => {
            let mut fields = base.and_then(Value::as_object).cloned().unwrap_or_default();
            for (key, default) in defaults {
                let patch = patch.get(key);
                let value =
                    patch.and_then(|patch| refill(ty.child(key), fields.get(key), default, patch));
                fields.extend(value.map(|value| (key.clone(), value)));
            }
            fields.into()
        }
        (Value::Array(defaults), Value::Array(patch)) => {
            let mut items = base.and_then(Value::as_array).cloned().unwrap_or_default();
            for default in defaults.iter().rev() {
                if let Some(patch) = find(ty, patch, default) {
                    let index = ty
                        .key_of(default)
                        .and_then(|key| position(key, &items, default));
                    let own = index.map(|index| items.remove(index));
                    let index = index.unwrap_or_default();
                    let filled = refill(ty.element(), own.as_ref(), default, patch);
                    items.splice(index..index, filled);
                } else if patch.contains(default) && !items.contains(default) {
                    items.insert(0, default.clone());
                }
            }
            items.into()
        }
        _ => return base.or(Some(default)).cloned(),
    };
    let is_empty = filled == json!({}) || filled == json!([]);
    (!is_empty || base.is_some() || filled == *default).then_some(filled)
}

/// Carries the edits that turned `expected` into `actual` over to `original`, the value from which
/// patches made `expected`.
pub(crate) fn rebase(
    ty: &Type,
    original: Option<&Value>,
    expected: Option<&Value>,
    actual: Option<&Value>,
) -> Option<Value> {
    if same(ty, expected, actual) {
        return original.cloned();
    }
    if same(ty, original, expected) {
        return actual.cloned();
    }
    let rebased: Value = match (expected, actual) {
        _ if ty.is_atomic() => return original.cloned(),
        (Some(Value::Object(_)), Some(Value::Object(_))) => {
            let fields = keys_of(&[original, actual]).into_iter().filter_map(|key| {
                let [original, expected, actual] =
                    [original, expected, actual].map(|value| value?.get(key));
                let value = rebase(ty.child(key), original, expected, actual)?;
                Some((key.clone(), value))
            });
            Value::Object(fields.collect())
        }
        (Some(Value::Array(expected)), Some(Value::Array(actual))) => {
            let original = original
                .and_then(Value::as_array)
                .map_or(&[][..], Vec::as_slice);
            rebase_items(ty, original, expected, actual).into()
        }
        _ => return original.cloned(),
    };
    (original.is_some() || !is_zero(ty, &rebased)).then_some(rebased)
}

fn rebase_items(ty: &Type, original: &[Value], expected: &[Value], actual: &[Value]) -> Vec<Value> {
    let [in_original, in_expected, in_actual] =
        [original, expected, actual].map(|items| identities(ty, items));
    let by_key = |item: &Value| {
        let [original, expected, actual] =
            [original, expected, actual].map(|items| find(ty, items, item));
        let rest = rebase(ty.element(), original, expected, actual)?;
        Some(with_key(ty, item, rest))
    };
    let kept = original.iter().filter_map(|item| {
        if ty.key_of(item).is_some() {
            return by_key(item);
        }
        let id = identity(ty.element(), item);
        (in_actual.contains(&id) || !in_expected.contains(&id)).then(|| item.clone())
    });
    let added = actual
        .iter()
        .filter(|item| find(ty, original, item).is_none())
        .filter_map(|item| {
            if ty.key_of(item).is_some() {
                return by_key(item);
            }
            let id = identity(ty.element(), item);
            (!in_original.contains(&id) && !in_expected.contains(&id)).then(|| item.clone())
        });
    kept.chain(added).collect()
}
