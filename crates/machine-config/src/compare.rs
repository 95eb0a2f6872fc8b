//! Compares values by meaning. `talosctl` rewrites a whole configuration: it adds and drops zero
//! values, and changes the spelling of durations, sizes and addresses.

use std::net::{IpAddr, SocketAddr};

use serde_json::Value;

use crate::config::keys_of;
use crate::schema::{Shape, Type};

/// Whether Talos reads both values alike.
pub(crate) fn same(ty: &Type, a: Option<&Value>, b: Option<&Value>) -> bool {
    a == b || canonical(ty, a, false) == canonical(ty, b, false)
}

/// Like [`same`], but ignores order and repetition in the lists that patches add to.
pub(crate) fn same_items(ty: &Type, a: Option<&Value>, b: Option<&Value>) -> bool {
    a == b || canonical(ty, a, true) == canonical(ty, b, true)
}

/// A text that is equal for two values exactly if they are the [`same`].
pub(crate) fn identity(ty: &Type, value: &Value) -> String {
    canonical(ty, Some(value), false)
        .unwrap_or_default()
        .to_string()
}

/// Whether `value` is Go's zero value for its type.
pub(crate) fn is_zero(ty: &Type, value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(value) => !value,
        Value::Number(number) => number.as_i64() == Some(0),
        Value::String(text) => {
            text.is_empty()
                || ty
                    .flag("zero")
                    .is_some_and(|zero| spelling(ty, zero) == spelling(ty, text))
        }
        Value::Array(items) => items.is_empty(),
        Value::Object(map) => map
            .iter()
            .all(|(key, value)| !ty.child(key).keeps_zero && is_zero(ty.child(key), value)),
    }
}

fn canonical(ty: &Type, value: Option<&Value>, unordered: bool) -> Option<Value> {
    let value = value.filter(|value| ty.keeps_zero || !is_zero(ty, value))?;
    let unordered = unordered && !ty.is_atomic();
    Some(match value {
        Value::Object(map) => {
            let fields = map.iter().filter_map(|(key, value)| {
                let value = canonical(ty.child(key), Some(value), unordered)?;
                Some((key.clone(), value))
            });
            Value::Object(fields.collect())
        }
        Value::Array(items) => {
            let is_merged = unordered && ty.is("keys");
            let mut items: Vec<_> = items
                .iter()
                .filter_map(|item| canonical(ty.element(), Some(item), is_merged))
                .collect();
            if unordered {
                items.sort_by_cached_key(Value::to_string);
                items.dedup();
            }
            items.into()
        }
        Value::String(text) => spelling(ty, text).into(),
        // The first record format did not read scalars by type.
        _ if ty.shape == Shape::Text => value.to_string().into(),
        _ => value.clone(),
    })
}

fn spelling(ty: &Type, text: &str) -> String {
    let normal = match ty.flag("format") {
        Some("duration") => nanoseconds(text).map(|n| n.to_string()),
        Some("bytes") => bytes(text).map(|n| n.to_string()),
        Some("address") => text.parse::<IpAddr>().ok().map(|ip| ip.to_string()),
        Some("endpoint") => text
            .parse::<SocketAddr>()
            .ok()
            .map(|address| address.to_string()),
        Some("prefix") => text
            .split_once('/')
            .and_then(|(ip, bits)| Some(format!("{}/{bits}", ip.parse::<IpAddr>().ok()?))),
        Some("mac") => Some(text.to_lowercase().replace([':', '-'], "")),
        Some("enum") => Some(text.to_lowercase()),
        Some("base64") => Some(text.replace(['\r', '\n'], "")),
        _ => None,
    };
    normal.unwrap_or_else(|| text.to_owned())
}

fn leading_number(text: &str) -> Option<(f64, &str)> {
    let rest = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
    Some((text[..text.len() - rest.len()].parse().ok()?, rest))
}

/// Parses a non-negative Go duration.
pub(crate) fn nanoseconds(text: &str) -> Option<f64> {
    const UNITS: [(&str, f64); 7] = [
        ("ns", 1.0),
        ("us", 1e3),
        ("µs", 1e3),
        ("ms", 1e6),
        ("s", 1e9),
        ("m", 6e10),
        ("h", 3.6e12),
    ];
    let (mut rest, mut total) = (if text == "0" { "0s" } else { text }, 0.0);
    loop {
        let (number, unit) = leading_number(rest)?;
        let (next, factor) = UNITS
            .iter()
            .find_map(|(name, factor)| Some((unit.strip_prefix(name)?, factor)))?;
        (rest, total) = (next, total + (number * factor).round());
        if rest.is_empty() {
            return Some(total);
        }
    }
}

fn bytes(text: &str) -> Option<f64> {
    let (number, unit) = leading_number(text)?;
    let unit = unit.trim().to_lowercase();
    let base: f64 = if unit.contains('i') { 1024.0 } else { 1000.0 };
    let (power, _) = (0..)
        .zip(["", "k", "m", "g", "t", "p"])
        .find(|(_, name)| *name == unit.trim_end_matches(['i', 'b']))?;
    Some((number * base.powi(power)).floor())
}

/// The dotted paths at or below `path` at which two values differ. A list is one path.
pub(crate) fn differing(
    ty: &Type,
    path: &str,
    a: Option<&Value>,
    b: Option<&Value>,
) -> Vec<String> {
    if same(ty, a, b) {
        return Vec::new();
    }
    let keys = keys_of(&[a, b]).into_iter();
    let below = keys.filter(|_| ty.shape != Shape::Any).flat_map(|key| {
        let [a, b] = [a, b].map(|value| value?.get(key));
        differing(ty.child(key), &format!("{path}.{key}"), a, b)
    });
    let mut paths: Vec<_> = below.collect();
    if paths.is_empty() {
        paths.push(path.to_owned());
    }
    paths
}
