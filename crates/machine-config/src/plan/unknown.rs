//! Decides which machine may receive a kind or field that Ichor does not know.
//!
//! Such a setting may act only at a boot. At most one machine per role, the canary, therefore has a
//! value with which no machine has booted.
//!
//! A deletion reaches every machine without a canary, and also needs a reboot. Commands never print unknown values,
//! and the machine's former value is recorded encrypted. When a later release knows the setting, machines keep its
//! value until the patch changes, and its name in `spec.allow` stays valid.

use ichor_api::TalosMachine;
use ichor_api::machine::{ConfigurationEntry, EntryState};
use ichor_rules::availability::is_off;
use ichor_rules::unique::is_of_one_cluster;
use itertools::Itertools as _;
use kube::ResourceExt as _;
use serde_json::Value;

use super::Context;
use super::holds::Held;
use super::step::Planner;
use crate::record::{codec, owned_value};
use crate::unknown::within;
use crate::{Entry, boot, is_of, on_record, title};

/// An unknown kind or field that a patch sets.
struct Setting {
    patch: String,
    name: String,
    value: Value,
}

/// The unknown settings in the wanted or recorded `value` of `entry`, whose last patch is `patch`.
fn settings(context: &Context<'_>, entry: &Entry, value: &str, patch: &str) -> Vec<Setting> {
    let mut found = Vec::new();
    for layer in codec::layers(value, patch) {
        let (entry, text) = (layer.entry(entry), codec::open(&layer.value, context.seal));
        let value = text.ok().map(|text| codec::decode(&entry, &text));
        let parts = within(&entry, value.as_ref()).into_iter();
        found.extend(parts.map(|(name, value)| Setting {
            patch: layer.patch.clone(),
            name,
            value: value.clone(),
        }));
    }
    found
}

/// The names of the unknown kinds and fields in a recorded value.
pub(super) fn names(context: &Context<'_>, recorded: &ConfigurationEntry) -> Vec<String> {
    let all = settings(context, &Entry::of(recorded), &recorded.value, "");
    let names = all.into_iter().map(|setting| setting.name);
    names.sorted().dedup().collect()
}

/// Whether an earlier release applied the value as an unknown one. This release may merge it differently.
pub(super) fn is_learned(context: &Context<'_>, recorded: &ConfigurationEntry) -> bool {
    recorded.state == EntryState::Applied
        && !recorded.unknown.is_empty()
        && recorded.unknown != names(context, recorded)
}

/// Whether `machine` is the canary for the unknown settings in `recorded`, and has had no healthy boot since.
pub fn is_unproven(machine: &TalosMachine, recorded: &ConfigurationEntry) -> bool {
    let is_since_boot = || {
        let mut changed = machine.since_healthy_boot().iter();
        changed.any(|boot| {
            boot.entries
                .contains_key(&title(&recorded.map, &recorded.key))
        })
    };
    recorded.canary && (recorded.is_open() || is_since_boot())
}

/// Whether the machine becomes the canary if it receives the `new` value.
pub(super) fn needs_proof(planner: &Planner<'_>, new: &ConfigurationEntry) -> bool {
    // A join receives only proven values.
    planner.boot.is_some()
        && owned_value(new).is_some()
        && !new.unknown.is_empty()
        && !is_proven(planner.store.context, &Entry::of(new), &new.value)
}

/// Checks a change of the unknown settings in `entry`.
pub(super) fn check(planner: &Planner<'_>, entry: &Entry) -> Result<(), Held> {
    let context = planner.store.context;
    let Some((value, patch)) = planner.wanted.get(entry) else {
        return Ok(());
    };
    let wanted = settings(context, entry, value, patch);
    for first in &wanted {
        let mut all = wanted.iter();
        if let Some(second) = all.find(|s| s.name == first.name && s.patch != first.patch) {
            return Err(Held::TwoOwners(first.patch.clone(), second.patch.clone()));
        }
    }
    // A join receives only proven values.
    if wanted.is_empty() || planner.boot.is_none() || is_proven(context, entry, value) {
        return Ok(());
    }
    let is_canary = |m: &TalosMachine| on_record(m).iter().any(|recorded| is_unproven(m, recorded));
    let canary = of_role(context).find(|peer| !is_off(peer) && is_canary(peer));
    match canary.filter(|_| !is_canary(context.machine)) {
        Some(canary) => Err(Held::AwaitsCanary(canary.name_any())),
        None => Ok(()),
    }
}

/// The machines of the role, including the machine itself.
fn of_role<'a>(context: &Context<'a>) -> impl Iterator<Item = &'a TalosMachine> {
    let machine = context.machine;
    let others = context.others.iter().copied().filter(move |other| {
        other.spec.role == machine.spec.role
            && other.metadata.name != machine.metadata.name
            && is_of_one_cluster(other, machine)
    });
    others.chain([machine])
}

/// Whether a healthy machine of the role has the unknown settings in `value`, and is not their canary.
fn is_proven(context: &Context<'_>, entry: &Entry, value: &str) -> bool {
    let values = |value: &str| -> Vec<_> {
        let all = settings(context, entry, value, "").into_iter();
        all.map(|setting| (setting.name, setting.value)).collect()
    };
    let wanted = values(value);
    of_role(context).filter(|m| boot::is_ready(m)).any(|peer| {
        on_record(peer).iter().any(|recorded| {
            is_of(recorded, entry)
                && recorded.state == EntryState::Applied
                && !recorded.preexisting
                && !is_unproven(peer, recorded)
                && values(&recorded.value) == wanted
        })
    })
}
