//! Compares the agent's cache of patches with the API server.

use std::collections::{BTreeSet, HashMap};

use ichor_api::{TalosConfigPatch, TalosMachine};
use ichor_k8s::reader::ReadError;
use ichor_machine_config::{ParsedPatch, on_record};

use crate::runtime::context::Context;

/// Whether the cached patches of `machine` match the API server. A watch can stall for minutes, and
/// omits patches that cannot be decoded.
pub async fn are_current(
    ctx: &Context,
    machine: &TalosMachine,
    watched: &[ParsedPatch],
    manages_kubernetes: bool,
) -> Result<bool, ReadError> {
    // The cache drops component images once it has seen `spec.kubernetes.version`.
    let sets_image = |said: &ParsedPatch| {
        said.reaches(machine) && said.entries.as_ref().is_ok_and(|e| !e.images().is_empty())
    };
    if manages_kubernetes && watched.iter().any(sets_image) {
        return Ok(false);
    }
    let namespace = machine.metadata.namespace.as_deref().unwrap_or_default();
    let cluster = &machine.spec.cluster_ref.name;
    let stored = ctx
        .reader
        .versions::<TalosConfigPatch>(namespace, cluster)
        .await?;
    let stored: HashMap<_, _> = stored
        .iter()
        .map(|patch| (&patch.uid, patch.generation))
        .collect();
    let known: BTreeSet<_> = watched
        .iter()
        .map(|said| &said.patch.metadata.uid)
        .collect();
    let is_read = stored.keys().all(|uid| known.contains(uid));
    let given: BTreeSet<_> = on_record(machine).iter().map(|own| &own.patch).collect();
    let is_same = |said: &ParsedPatch| {
        let old = &said.patch.metadata;
        let is_of = old.namespace == machine.metadata.namespace
            && said.patch.spec.cluster_ref == machine.spec.cluster_ref
            && (said.reaches(machine)
                || old.name.as_ref().is_some_and(|name| given.contains(name)));
        !is_of || stored.get(&old.uid) == Some(&old.generation)
    };
    Ok(is_read && watched.iter().all(is_same))
}
