//! Waits between two drain passes.
//!
//! One metadata-only watch of the Node's pods reports deletions immediately. Polling would either
//! cost many requests or delay every drain.

use std::collections::HashSet;
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{Api, WatchEvent, WatchParams};
use kube::core::PartialObjectMeta;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::{DrainLimits, DrainOutcome, DrainPass};

/// How long to wait for more deletions after a pod is gone, since others usually follow.
const LINGER: Duration = Duration::from_millis(300);

/// Waits until the next pass is due: all terminating pods are gone, some are gone and the rest are
/// slow, or `pass.again` has elapsed. If all remaining pods are terminating, the limit is
/// `limits.retry` instead, because the watch reports everything that a poll would find.
pub async fn settle(client: &Client, node: &str, pass: &DrainPass, limits: &DrainLimits) {
    let only_leaving = pass.outcome == DrainOutcome::Progressing
        && i32::try_from(pass.leaving.len()).is_ok_and(|n| n == pass.status.remaining);
    let until = Instant::now()
        + if only_leaving {
            limits.retry
        } else {
            pass.again
        };
    let Some(version) = pass
        .resource_version
        .as_deref()
        .filter(|_| !pass.leaving.is_empty())
    else {
        sleep_until(until).await;
        return;
    };
    match timeout_at(until, gone(client, node, pass, version)).await {
        Err(_) | Ok(true) => {}
        // The watch failed, so fall back to polling.
        Ok(false) => sleep(limits.poll).await,
    }
}

/// Waits for the pods in `pass.leaving` to be deleted. Returns `false` if the watch fails or ends.
async fn gone(client: &Client, node: &str, pass: &DrainPass, version: &str) -> bool {
    let pods: Api<PartialObjectMeta<Pod>> = Api::all(client.clone());
    let params = WatchParams::default().fields(&format!("spec.nodeName={node}"));
    let Ok(events) = pods.watch(&params, version).await else {
        return false;
    };
    let mut events = std::pin::pin!(events);
    let mut waited: HashSet<&str> = pass.leaving.iter().map(String::as_str).collect();
    let mut some_gone = false;
    while !waited.is_empty() {
        let event = if some_gone {
            match tokio::time::timeout(LINGER, events.next()).await {
                Ok(event) => event,
                Err(_) => return true,
            }
        } else {
            events.next().await
        };
        match event {
            Some(Ok(WatchEvent::Deleted(pod))) => {
                if let Some(uid) = pod.metadata.uid.as_deref() {
                    some_gone |= waited.remove(uid);
                }
            }
            Some(Ok(WatchEvent::Error(_)) | Err(_)) | None => return some_gone,
            Some(Ok(_)) => {}
        }
    }
    true
}
