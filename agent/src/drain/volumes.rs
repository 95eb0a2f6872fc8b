//! Finds the volumes that are still attached to a drained Node.

use std::collections::BTreeSet;

use ichor_api::common::DrainOptions;
use ichor_rules::drain::{Disposition, DrainContext, DrainPolicy, SkipReason, claims_of, classify};
use itertools::Itertools as _;
use k8s_openapi::api::core::v1::{PersistentVolumeClaim, Pod};
use k8s_openapi::api::storage::v1::VolumeAttachment;
use kube::Client;
use kube::api::{Api, ListParams};

use super::calls::{bounded, list, pods_on};
use super::{DrainError, DrainLimits};

/// The names of the VolumeAttachments that should still detach from a drained Node. Volumes of pods
/// that the drain skips (DaemonSet, mirror, `skipSelector`) stay attached and are excluded.
pub async fn volume_attachments(
    client: &Client,
    node: &str,
    options: &DrainOptions,
    limits: &DrainLimits,
) -> Result<Vec<String>, DrainError> {
    let policy = DrainPolicy::new(options)?;
    let (here, _) = list::<VolumeAttachment>(
        &Api::all(client.clone()),
        "VolumeAttachments",
        ListParams::default(),
        limits.read,
        &mut |attachment| (attachment.spec.node_name == node).then_some(attachment),
    )
    .await?;
    if here.is_empty() {
        return Ok(Vec::new());
    }
    let kept = kept_volumes(client, node, &policy, limits).await?;
    let detaching = here.into_iter().filter(|attachment| {
        let volume = attachment.spec.source.persistent_volume_name.as_ref();
        volume.is_none_or(|volume| !kept.contains(volume))
    });
    Ok(detaching.filter_map(|a| a.metadata.name).sorted().collect())
}

/// The PersistentVolumes of pods that the drain skips.
async fn kept_volumes(
    client: &Client,
    node: &str,
    policy: &DrainPolicy,
    limits: &DrainLimits,
) -> Result<BTreeSet<String>, DrainError> {
    let (pods, _) = pods_on(client, node, limits.read).await?;
    let mut kept = BTreeSet::new();
    for (namespace, claim) in pods
        .iter()
        .filter(|pod| stays(pod, policy))
        .flat_map(|pod| {
            let namespace = pod.metadata.namespace.clone().unwrap_or_default();
            claims_of(pod).map(move |claim| (namespace.clone(), claim))
        })
        .collect::<BTreeSet<_>>()
    {
        let claims: Api<PersistentVolumeClaim> = Api::namespaced(client.clone(), &namespace);
        let what = || format!("read PersistentVolumeClaim {namespace}/{claim}");
        let found = bounded(what, limits.read, claims.get_opt(&claim)).await?;
        kept.extend(found.and_then(|c| c.spec).and_then(|s| s.volume_name));
    }
    Ok(kept)
}

/// Excludes finished pods, which also stay but no longer use their volumes.
fn stays(pod: &Pod, policy: &DrainPolicy) -> bool {
    matches!(
        classify(pod, policy, DrainContext::default()),
        Disposition::Skip(SkipReason::Selector | SkipReason::DaemonSet | SkipReason::Mirror)
    )
}
