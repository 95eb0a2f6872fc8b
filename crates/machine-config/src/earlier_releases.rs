//! Keeps the meaning that an earlier release gave to a patch until its spec changes, so that
//! upgrading the agent changes no machine.

use std::collections::BTreeSet;

use ichor_api::common::{Condition, find_condition};
use ichor_api::conditions::{LEGACY_RULES, PatchReason, READY};
use ichor_api::{ConditionStatus, TalosConfigPatch};
use ichor_rules::legacy;
use serde_json::Value;

use crate::entry::moved_into;
use crate::patch_text::{self, PatchError};
use crate::{Entries, Entry, Seal, entries, read, secrets, yaml};

/// The rules by which the documents of a patch are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum DocumentRules {
    /// As Talos reads them.
    Talos,
    /// As b68d1e0 read them.
    Legacy,
}

/// The kinds without a name that b68d1e0 created from a document without fields.
const CREATED_WITHOUT_FIELDS: [&str; 10] = [
    "EnvironmentConfig",
    "EventSinkConfig",
    "FilesystemTrimConfig",
    "NetworkDefaultActionConfig",
    "OOMConfig",
    "ResolverConfig",
    "TimeSyncConfig",
    "UdevRulesConfig",
    "WatchdogTimerConfig",
    "ZswapConfig",
];

/// Why an earlier release did not apply `patch`, if its spec is unchanged since. Upgrading the agent
/// must not activate such a patch.
pub fn dormancy(patch: &TalosConfigPatch) -> Option<PatchError> {
    let ready = current_condition(patch, READY)?;
    match PatchReason::parse(&ready.reason)? {
        PatchReason::NotActedOn => Some(PatchError::Dormant),
        PatchReason::Unusable if legacy::rejected_patch(ready) => Some(PatchError::RejectedEarlier),
        _ => None,
    }
}

/// `Legacy` if an earlier release reported on the current spec of `patch`, until the agent has
/// recorded that both read it alike.
pub fn document_rules(patch: &TalosConfigPatch) -> DocumentRules {
    let is_checked = current_condition(patch, LEGACY_RULES)
        .is_some_and(|legacy| legacy.status == ConditionStatus::False);
    if is_checked || current_condition(patch, READY).is_none() {
        DocumentRules::Talos
    } else {
        DocumentRules::Legacy
    }
}

/// Whether the status of `patch` affects how its spec is read.
pub fn depends_on_status(patch: &TalosConfigPatch) -> bool {
    document_rules(patch) == DocumentRules::Legacy || dormancy(patch).is_some()
}

/// A condition, if it describes the current spec.
fn current_condition<'p>(patch: &'p TalosConfigPatch, type_: &str) -> Option<&'p Condition> {
    let found = find_condition(&patch.status.as_ref()?.conditions, type_)?;
    (found.observed_generation.is_none() || found.observed_generation == patch.metadata.generation)
        .then_some(found)
}

/// Parses `text` by `rules`. `seal` is given for a patch from a Secret.
pub fn parse(
    text: &str,
    rules: DocumentRules,
    seal: Option<&dyn Seal>,
) -> Result<Entries, PatchError> {
    let (text, legacy) = as_read(text, rules, seal.is_some());
    let found = seal.map_or_else(|| entries(&text), |seal| secrets(&text, seal))?;
    Ok(Entries { legacy, ..found })
}

/// Parses a patch from a Secret by `rules`, without encrypting its values. The result must not be stored.
pub fn preview_secret(text: &str, rules: DocumentRules) -> Result<Entries, PatchError> {
    let (text, legacy) = as_read(text, rules, true);
    let (found, refused) = read(&text)?;
    if refused.is_empty() {
        Ok(Entries { legacy, ..found })
    } else {
        Err(PatchError::Refused(refused))
    }
}

fn as_read(text: &str, rules: DocumentRules, is_secret: bool) -> (String, BTreeSet<Entry>) {
    (rules == DocumentRules::Legacy)
        .then(|| as_read_earlier(text, is_secret))
        .flatten()
        .unwrap_or_else(|| (text.to_owned(), BTreeSet::new()))
}

/// The patch as b68d1e0 understood it, and the documents in which that differs from `text`, if any.
///
/// That release ignored most documents without fields, and all but the last with one kind and name.
/// It also read values without their field's type, so that `on` became `true`, except in
/// documents with moved settings.
fn as_read_earlier(text: &str, is_secret: bool) -> Option<(String, BTreeSet<Entry>)> {
    patch_text::check(text).ok()?;
    let (mut kept, mut seen, mut different) = (Vec::new(), BTreeSet::new(), BTreeSet::new());
    for node in yaml::parse(text).ok()?.iter().rev() {
        let own = yaml::render(node);
        let (_, untyped) = patch_text::documents(&own).ok()?.pop().unwrap_or_default();
        let Some(kind) = untyped["kind"].as_str() else {
            kept.push(own);
            continue;
        };
        let entry = Entry::new(kind, untyped["name"].as_str().unwrap_or_default());
        let has_fields = untyped.as_object()?.iter().any(|(key, value)| {
            !["apiVersion", "kind"].contains(&key.as_str()) && !value.is_null()
        });
        if has_fields && moved_into(kind).next().is_some() {
            kept.push(own);
        } else if !(has_fields || CREATED_WITHOUT_FIELDS.contains(&kind))
            || !seen.insert(entry.clone())
        {
            different.insert(entry);
        } else {
            let earlier = yaml::render_value(&untyped);
            // That release would have refused the value, so the Secret was edited since.
            let is_newer = is_secret && !is_spelled_in(&untyped, &own);
            if is_newer || read(&earlier) == read(&own) {
                kept.push(own);
            } else {
                kept.push(earlier);
                different.insert(entry);
            }
        }
    }
    if kept.is_empty() {
        kept.push("machine: {}\n".to_owned());
    }
    kept.reverse();
    (!different.is_empty()).then(|| (kept.join("---\n"), different))
}

/// Whether `text` contains every number and boolean of `value`, which b68d1e0 required of Secrets.
fn is_spelled_in(value: &Value, text: &str) -> bool {
    match value {
        Value::Number(_) | Value::Bool(_) => text.contains(&value.to_string()),
        Value::Array(items) => items.iter().all(|item| is_spelled_in(item, text)),
        Value::Object(map) => map.values().all(|value| is_spelled_in(value, text)),
        _ => true,
    }
}
