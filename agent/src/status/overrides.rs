//! Marks an entry of `status.overrides` as settled once its object matches Git again.

use std::collections::BTreeMap;

use futures::future::join_all;
use ichor_api::cluster::{OverrideRecord, TalosClusterStatus};
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, TalosOperation};
use ichor_gitops::forecast::{agrees, look_up};
use ichor_gitops::tracking::{Subject, track};
use ichor_k8s::reader::ReadError;
use jiff::Timestamp;

use crate::runtime::context::Context;

/// Kind and name of an object that was written under override.
type Written = (String, String);

fn written(record: &OverrideRecord) -> Written {
    (record.kind.clone(), record.name.clone())
}

/// The overridden objects of `cluster` that their GitOps controller has since found in sync.
pub async fn settled(ctx: &Context, cluster: &TalosCluster) -> Vec<Written> {
    let records = cluster.status.iter().flat_map(|s| &s.overrides);
    // The list is in chronological order, so the last record of an object wins.
    let open: BTreeMap<Written, Timestamp> = records
        .filter(|record| !record.settled)
        .map(|record| (written(record), record.time.0))
        .collect();
    let asked = open.into_iter().map(async |(written, at)| {
        let settled = is_settled(ctx, cluster, &written, at).await;
        settled.unwrap_or(false).then_some(written)
    });
    join_all(asked).await.into_iter().flatten().collect()
}

/// Marks the override records of `objects` as settled.
pub fn note(status: &mut TalosClusterStatus, objects: &[Written]) {
    for record in &mut status.overrides {
        record.settled |= objects.contains(&written(record));
    }
}

async fn is_settled(
    ctx: &Context,
    cluster: &TalosCluster,
    (kind, name): &Written,
    at: Timestamp,
) -> Result<bool, ReadError> {
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    let reader = &ctx.reader;
    let subject = match kind.as_str() {
        "TalosMachine" => {
            let found = reader.get::<TalosMachine>(namespace, name).await?;
            found.as_ref().map(Subject::of)
        }
        "TalosConfigPatch" => {
            let found = reader.get::<TalosConfigPatch>(namespace, name).await?;
            found.as_ref().map(Subject::of)
        }
        "TalosOperation" => {
            let found = reader.get::<TalosOperation>(namespace, name).await?;
            found.as_ref().map(Subject::of)
        }
        _ => Some(Subject::of(cluster)),
    };
    // The object is gone, and so are the labels and annotations that identify its manager.
    let Some(subject) = subject else {
        return Ok(true);
    };
    let argocd = &ctx.instance.argocd_namespace;
    let tracking = track(reader, &subject, argocd).await;
    let owner = look_up(reader, &tracking, argocd).await;
    Ok(agrees(&subject, &owner, at))
}
