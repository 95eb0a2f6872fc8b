//! Keeps a machine from joining without the network settings of its role. A first configuration has
//! no trial, so the machine could stay unreachable.
//!
//! A kind of setting, such as a bond, name servers or the firewall's default action, is required if it is equal on
//! all other healthy machines of the role. With only one such machine, it is required only if that machine has it
//! from a patch that also targets the new one, or from a deleted patch that left it behind.

use std::collections::BTreeMap;

use ichor_api::TalosMachine;
use ichor_machine_config::base::{are_alike, network_settings, network_title};
use ichor_machine_config::{Edit, Entry, ParsedPatch, is_of, on_record};
use ichor_talos::config::TalosConfig;
use serde_json::Value;

use super::prepare::{Error, PEER_ATTEMPTS, running_configuration};
use crate::runtime::context::Context;

/// The settings that all `peers` share, if `text` has nothing of their kind.
pub(super) async fn missing(
    ctx: &Context,
    machine: &TalosMachine,
    peers: &[&TalosMachine],
    credentials: &TalosConfig,
    text: &str,
) -> Result<Vec<String>, Error> {
    let patches = ctx.patches().ok_or(Error::PatchesUnknown)?;
    let patches: Vec<&ParsedPatch> = patches.iter().filter(|own| own.reaches(machine)).collect();
    let own = network_settings(text);
    let is_missing = |entry: &Entry| {
        own.keys().all(|other| !are_alike(other, entry))
            && !patches
                .iter()
                .flat_map(|own| &own.entries)
                .flat_map(|entries| entries.preview(machine.spec.role, None))
                .any(|own| own.entry == *entry && own.edit != Edit::Set)
    };
    // A single machine does not show which of its settings are meant for others. Its patches do.
    let is_for_role = |entry: &Entry| match peers {
        [only] => {
            on_record(only).iter().any(|theirs| {
                is_of(theirs, entry)
                    && patches
                        .iter()
                        .any(|own| own.patch.metadata.name.as_ref() == Some(&theirs.patch))
            }) || ichor_machine_config::left_behind(only)
                .any(|left| Entry::new(&left.map, &left.key) == *entry)
        }
        _ => true,
    };
    let (mut shared, mut failures) = (None::<BTreeMap<Entry, Value>>, Vec::new());
    for peer in peers {
        match running_configuration(ctx, credentials, peer).await {
            Ok(text) => {
                let theirs = network_settings(&text);
                let shared = shared.get_or_insert_with(|| theirs.clone());
                shared.retain(|entry, value| {
                    theirs.get(entry) == Some(value) && is_missing(entry) && is_for_role(entry)
                });
                if shared.is_empty() {
                    return Ok(Vec::new());
                }
            }
            Err(error) if failures.len() + 1 == PEER_ATTEMPTS => return Err(error),
            Err(error) => failures.push(error),
        }
    }
    match failures.pop() {
        Some(error) => Err(error),
        None => Ok(shared
            .unwrap_or_default()
            .keys()
            .map(network_title)
            .collect()),
    }
}
