//! Tracks the settings that Talos applies at once, and that may be read only at a boot: unknown ones,
//! and those of registries, which containerd reads only when it starts.
//!
//! Undoing such a registry change before the reboot ends the need for one, unless trusted roots were edited or
//! deleted.

use ichor_api::config_record::LoadedValue;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::Context;
use crate::Entry;
use crate::config::Config;

/// The parts of `value` that may be read only at a boot, each with its host or name.
pub(super) fn read_at_start<'v>(
    entry: &Entry,
    value: Option<&'v Value>,
) -> Vec<(String, &'v Value)> {
    if entry.is_document() {
        return Vec::from_iter(value.map(|document| (String::new(), document)));
    }
    let hosts = value.and_then(|value| value["config"].as_object());
    let hosts = hosts.into_iter().flatten();
    hosts
        .filter_map(|(host, settings)| Some((host.clone(), settings.get("auth")?)))
        .chain(crate::unknown::within(entry, value))
        .collect()
}

/// What the machine reads of `entry` if it boots with `config`.
pub(super) fn of(context: &Context<'_>, config: &Config, entry: &Entry) -> LoadedValue {
    let value = config.get(entry);
    let digest = match &read_at_start(entry, value.as_ref())[..] {
        [] => Some("none".to_owned()),
        // containerd loads the roots for its first TLS connection, which can follow a change.
        _ if entry.map == "TrustedRootsConfig" => None,
        // The key keeps readers of the status from testing guesses of a password.
        parts => context.seal.map(|key| {
            format!(
                "{:.16x}",
                Sha256::digest(key.seal(&json!(parts).to_string()))
            )
        }),
    };
    let (map, key) = (entry.map.clone(), entry.key.clone());
    LoadedValue { map, key, digest }
}

/// The recorded values, as they are stored.
pub(super) fn recorded(context: &Context<'_>) -> Vec<LoadedValue> {
    let all = context.machine.awaiting_boot();
    all.map(|all| all.entries.clone()).unwrap_or_default()
}

/// The recorded values to which `config` has not returned. A request in flight can still change `config`.
pub(super) fn outdated(context: &Context<'_>, config: &Config) -> Vec<LoadedValue> {
    let mut all = recorded(context);
    all.retain(|loaded| {
        context.machine.intent().is_some()
            || loaded.digest.is_none()
            || of(context, config, &Entry::new(&loaded.map, &loaded.key)) != *loaded
    });
    all
}
