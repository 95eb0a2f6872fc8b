//! Follows the entries of `status.overrides` until a sync has kept or reverted them.

use std::collections::BTreeMap;

use futures::future::join_all;
use ichor_api::TalosCluster;
use ichor_api::cluster::OverrideRecord;
use ichor_api::overrides::OverrideState;
use ichor_gitops::overrides::{Live, is_followed};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::events;
use crate::runtime::context::Context;
use crate::runtime::time;

/// The records of `cluster` as they should be stored. A failed read changes no record.
pub async fn follow(ctx: &Context, cluster: &TalosCluster) -> Vec<OverrideRecord> {
    let Some(status) = &cluster.status else {
        return Vec::new();
    };
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    let now = time::now();
    // The list is in chronological order, so the last record of an object wins.
    let open: BTreeMap<_, _> = status
        .overrides
        .iter()
        .filter(|record| !record.settled || is_followed(record, now))
        .map(|record| ((&record.kind, &record.name), record))
        .collect();
    let reads: Vec<_> = open
        .values()
        .map(|last| Live::read(&ctx.reader, namespace, last, &ctx.instance.argocd_namespace))
        .collect();
    let results = join_all(reads).await;
    let mut records = status.overrides.clone();
    for ((object, last), live) in open.into_iter().zip(results) {
        let Ok(live) = live else { continue };
        for (index, record) in records.iter_mut().enumerate() {
            if (&record.kind, &record.name) == object {
                record.settled |= live.is_settled(last) && live.is_settled(record);
                record.state = live.state(status, index, now);
                let since = record.reverted_at.take().unwrap_or(Time(now));
                record.reverted_at = (record.state == OverrideState::Reverted).then_some(since);
            }
        }
    }
    records
}

/// Emits an Event for each override that `written` is the first to record as reverted.
pub async fn announce(ctx: &Context, before: &TalosCluster, written: &TalosCluster) {
    let (Some(old), Some(new)) = (&before.status, &written.status) else {
        return;
    };
    for (old, new) in old.overrides.iter().zip(&new.overrides) {
        if new.state == OverrideState::Reverted && old.state != new.state {
            let note = ichor_diagnosis::findings::reverted_override(new);
            events::override_reverted(ctx, written, &note).await;
        }
    }
}
