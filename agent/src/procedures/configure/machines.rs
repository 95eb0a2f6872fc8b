//! Reads the machines that a configuration step compares its own machine with.
//!
//! A full list contains every machine's record, which is too large to read on each step.

use std::sync::Arc;

use futures::future::try_join_all;
use ichor_api::TalosMachine;
use ichor_k8s::reader::ReadError;

use crate::cluster::key::Key;
use crate::runtime::context::Context;

/// If the cache has an outdated copy of more machines than this, all are listed.
const SINGLE_READS: usize = 16;

/// The other machines of the cluster, from the cache.
pub(super) fn cached(ctx: &Context, key: &Key) -> Vec<Arc<TalosMachine>> {
    let mut machines = ctx.watched_of(&key.namespace, &key.cluster);
    machines.retain(|machine| machine.metadata.name.as_ref() != Some(&key.name));
    machines
}

/// The other machines of the cluster as the API server stores them now. A cached copy is used only
/// if a direct read confirms its version.
pub(super) async fn current(ctx: &Context, key: &Key) -> Result<Vec<Arc<TalosMachine>>, ReadError> {
    let (reader, namespace) = (&ctx.reader, &key.namespace);
    let versions = reader
        .versions::<TalosMachine>(namespace, &key.cluster)
        .await?;
    let (mut machines, mut outdated) = (Vec::new(), Vec::new());
    for version in versions.iter().filter(|version| version.name != key.name) {
        match ctx.watched_machine(namespace, &version.name) {
            Some(cached) if version.is_of(&cached.metadata) => machines.push(cached),
            _ => outdated.push(&version.name),
        }
    }
    if outdated.len() > SINGLE_READS {
        let listed = reader.machines_of(namespace, &key.cluster).await?;
        let others = listed
            .iter()
            .filter(|machine| machine.metadata.name.as_ref() != Some(&key.name));
        return Ok(others.cloned().map(Arc::new).collect());
    }
    let reads = outdated
        .into_iter()
        .map(|name| reader.get::<TalosMachine>(namespace, name));
    let read = try_join_all(reads).await?.into_iter().flatten();
    let members = read.filter(|machine| machine.spec.cluster_ref.name == key.cluster);
    machines.extend(members.map(Arc::new));
    Ok(machines)
}

/// `machine` and `others`, sorted by name.
pub(super) fn sorted<'m>(
    machine: &'m TalosMachine,
    others: &'m [Arc<TalosMachine>],
) -> Vec<&'m TalosMachine> {
    let mut all: Vec<_> = others.iter().map(Arc::as_ref).chain([machine]).collect();
    all.sort_by_key(|&machine| &machine.metadata.name);
    all
}
