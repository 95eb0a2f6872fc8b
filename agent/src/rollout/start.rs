//! Checks the marker of `kubectl ichor start` against the current objects, and removes it once it is void.
//!
//! The marker survives a restart of the agent. It is void when it expires, the operation or the cluster is paused, or
//! work is held after a possible etcd restore. For an automatic change, it is also void after an edit of the cluster, a
//! patch, a patch's Secret, or a machine's labels or approval, and after the retry of a failed patch.
//!
//! Only the named patch skips the settle time. Starting a patch that waits only for its automatic reboot starts that
//! reboot, with all staged settings. `--ignore-checks` also applies to a requested rollback or rolling reboot.

use std::collections::BTreeMap;

use ichor_api::start::{Inputs, Start};
use ichor_api::{TalosCluster, TalosConfigPatch};
use ichor_diagnosis::objects::is_active_rollout;
use ichor_fleet::requests;
use ichor_k8s::Namespaced;
use ichor_k8s::reader::ReadError;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use kube::api::ObjectMeta;

use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::requests::merge;
use crate::runtime::time;

/// The marker of `object` with the versions of the Secrets, unless an input has changed.
pub async fn verified(
    ctx: &Context,
    object: &ObjectMeta,
    cluster: &TalosCluster,
) -> Result<Option<Start>, ReadError> {
    let mut start = match Start::of(object, cluster, time::now()) {
        Some(start) if start.inputs.is_some() => start,
        other => return Ok(other),
    };
    // The caches may not have the edit yet that the user has just made and started.
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    if let Some(upgrade) = &start.operation {
        let upgrade: Option<ichor_api::TalosOperation> =
            ctx.reader.get(&namespace, upgrade).await?;
        if !upgrade.is_some_and(|o| {
            o.phase() == ichor_api::operation::OperationPhase::Complete
                || (is_active_rollout(&o) && requests::pause(&o, None, time::now()).is_none())
        }) {
            return Ok(None);
        }
    }
    let of_cluster = format!("spec.clusterRef.name={name}");
    let patches: Vec<TalosConfigPatch> = ctx.reader.list(&namespace, Some(&of_cluster)).await?;
    let machines = crate::probe::machines::current(ctx, &namespace, &name).await?;
    let mut secrets = BTreeMap::new();
    for source in patches.iter().flat_map(|patch| &patch.spec.patch_from) {
        let name = &source.secret_key_ref.name;
        let secret: Option<Secret> = ctx.reader.get(&namespace, name).await?;
        // The Secret may have changed before the agent first saw the marker.
        let mut writes = secret
            .iter()
            .flat_map(Secret::managed_fields)
            .filter_map(|write| write.time.as_ref());
        if writes.any(|at| *at > start.issued) {
            return Ok(None);
        }
        let version = secret.and_then(|secret| secret.resource_version());
        secrets.insert(name.clone(), version.unwrap_or_default());
    }
    if start.secrets.is_empty() {
        start.secrets.clone_from(&secrets);
    }
    let versions = patches
        .into_iter()
        .map(|patch| (patch.metadata.uid, patch.metadata.generation));
    let inputs = Inputs::new(cluster, versions, machines.iter().map(AsRef::as_ref));
    Ok((start.inputs == Some(inputs) && start.secrets == secrets).then_some(start))
}

/// Completes or removes the marker of `object`, so that undoing an edit or a pause cannot revive it.
/// Returns the stored object if it has changed.
pub async fn refresh<K: Namespaced>(
    ctx: &Context,
    object: &K,
    cluster: &TalosCluster,
    is_paused: bool,
) -> Result<Option<K>, PassError> {
    let Some(stored) = Start::stored(object.meta()) else {
        return Ok(None);
    };
    let current = verified(ctx, object.meta(), cluster)
        .await?
        .filter(|_| !is_paused);
    if current == Some(stored) {
        return Ok(None);
    }
    // The cluster's own marker can depend on this one.
    let namespace = cluster.namespace().unwrap_or_default();
    ctx.wake_cluster(&namespace, &cluster.name_any());
    let patch = Start::patch(current.as_ref());
    Ok(Some(merge(&ctx.client, object, patch).await?))
}
