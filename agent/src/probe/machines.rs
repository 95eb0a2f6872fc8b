//! Reads machines without listing them all in full, which transfers every configuration record.
//!
//! A removal, reboot or shutdown of one machine reads that machine, the control planes and a few workers, whatever the
//! size of the cluster. These reads still grow with the cluster:
//!
//! - Rollouts, joins, replacements and the admission of a new TalosMachine list all machines. So does the last-worker
//!   rule before it refuses an operation.
//! - Each configuration change of a machine, and each update of the cluster's status, lists all machines' metadata.
//! - A rollout lists all Nodes for each machine, a drain all VolumeAttachments, and a removal all PersistentVolumes.
//!   The storage checks keep a reduced copy of each volume, each Longhorn replica and each pod that uses a claim.
//! - Before an operation, the agent probes each unidentified TalosMachine that could take precedence over the target:
//!   one that is older, or that Git manages while the target is not.

use std::sync::Arc;

use futures::future::try_join_all;
use ichor_api::TalosMachine;
use ichor_k8s::reader::{FreshMachines, ReadError};
use ichor_machine_config::{boot, on_record};
use kube::ResourceExt as _;

use crate::runtime::context::Context;

/// If the cache has an outdated copy of more machines than this, all are listed.
const SINGLE_READS: usize = 16;

/// The control planes and `target`.
pub(crate) async fn related(
    ctx: &Context,
    namespace: &str,
    cluster: &str,
    target: &str,
) -> Result<FreshMachines, ReadError> {
    ctx.reader
        .control_planes_and(namespace, cluster, &[target.to_owned()])
        .await
}

/// Like [`related`], but all machines if the boot would change the configuration of `target`: the
/// same change may have failed on any of them.
pub(crate) async fn for_reboot(
    ctx: &Context,
    namespace: &str,
    cluster: &str,
    target: &str,
) -> Result<FreshMachines, ReadError> {
    let machines = related(ctx, namespace, cluster, target).await?;
    let machine = machines.iter().find(|m| m.name_any() == target);
    if machine.is_some_and(|m| m.waits_for_boot() || !boot::in_flight(on_record(m)).is_empty()) {
        return ctx.reader.machines_of(namespace, cluster).await;
    }
    Ok(machines)
}

/// The machines of `cluster` as the API server stores them now, sorted by name. A cached copy is
/// used only if a direct read confirms its version.
pub(crate) async fn current(
    ctx: &Context,
    namespace: &str,
    cluster: &str,
) -> Result<Vec<Arc<TalosMachine>>, ReadError> {
    let reader = &ctx.reader;
    let versions = reader.versions::<TalosMachine>(namespace, cluster).await?;
    let (mut machines, mut outdated) = (Vec::new(), Vec::new());
    for version in &versions {
        match ctx.watched_machine(namespace, &version.name) {
            Some(cached) if version.is_of(&cached.metadata) => machines.push(cached),
            _ => outdated.push(&version.name),
        }
    }
    if outdated.len() > SINGLE_READS {
        let listed = reader.machines_of(namespace, cluster).await?;
        return Ok(listed.iter().cloned().map(Arc::new).collect());
    }
    let reads = outdated
        .into_iter()
        .map(|name| reader.get::<TalosMachine>(namespace, name));
    let read = try_join_all(reads).await?.into_iter().flatten();
    let members = read.filter(|machine| machine.spec.cluster_ref.name == cluster);
    machines.extend(members.map(Arc::new));
    machines.sort_unstable_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
    Ok(machines)
}
