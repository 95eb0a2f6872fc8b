//! Determines whether an admitted write was stored. Another webhook or a conflict can still
//! reject a write after this webhook has admitted it.

use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::jiff::SignedDuration;
use kube::api::{Api, DynamicObject, WatchEvent, WatchParams};
use serde_json::Value;
use tokio::time::{Instant, timeout};

use super::store::{OUTAGE, is_transient};
use super::uid_of;
use crate::judge::Judge;
use crate::objects::{self, Kind};
use crate::review::{Operation, Request};

/// The tolerated lag of the API server's clock.
const CLOCKS: SignedDuration = SignedDuration::from_secs(30);

/// Waits for the write, and returns the UID of its object. `None` means that it was not stored.
pub(super) async fn persisted(
    judge: &Judge,
    kind: Kind,
    request: &Request,
) -> Result<Option<String>, kube::Error> {
    if request.name().is_empty() {
        return Ok(None);
    }
    let api: Api<DynamicObject> = Api::namespaced_with(
        judge.client.clone(),
        &request.namespace,
        &kind.api_resource(),
    );
    let limit = judge.limits.persisted_within;
    if request.operation == Operation::Update
        && let Ok(Some(stored)) = timeout(limit / 3, is_next_version(&api, request)).await
    {
        return Ok(stored.then(|| uid_of(request)));
    }
    timeout(OUTAGE, poll(judge, &api, request))
        .await
        .unwrap_or(Ok(None))
}

/// Whether the version that follows the reviewed one contains the update.
///
/// Unlike polling, this sees an update that a controller undoes at once. It also rejects an
/// attempt that lost a conflict, which the API server sends for review again. `None` means that
/// the watch failed, usually because the reviewed version is no longer in the watch cache.
async fn is_next_version(api: &Api<DynamicObject>, request: &Request) -> Option<bool> {
    let old = request.old_object.as_ref()?;
    let params = WatchParams::default()
        .fields(&format!("metadata.name={}", request.name()))
        .disable_bookmarks();
    let version = objects::text(old, "/metadata/resourceVersion");
    let mut events = api.watch(&params, version).await.ok()?.boxed();
    match events.next().await?.ok()? {
        WatchEvent::Modified(object) => {
            Some(has_changes(&serde_json::to_value(object).ok()?, request))
        }
        // Removing the last finalizer deletes the object.
        WatchEvent::Deleted(_) => Some(objects::is_being_deleted(old)),
        _ => None,
    }
}

/// Reads the object until it reflects the write, and returns its UID. Only a response can show that
/// the write was not stored.
async fn poll(
    judge: &Judge,
    api: &Api<DynamicObject>,
    request: &Request,
) -> Result<Option<String>, kube::Error> {
    let uid = uid_of(request);
    let is_deletion = request.operation == Operation::Delete;
    let may_vanish = is_deletion
        || request
            .old_object
            .as_ref()
            .is_some_and(objects::is_being_deleted);
    // Anyone who can reach the webhook could otherwise claim an earlier deletion.
    let earliest = ichor_clock::now() - CLOCKS;
    let is_written = |object: &DynamicObject| {
        if is_deletion {
            let deleted = object.metadata.deletion_timestamp.as_ref();
            deleted.is_some_and(|time| time.0 >= earliest)
        } else {
            has_changes(&serde_json::to_value(object).unwrap_or_default(), request)
        }
    };
    let last_chance = Instant::now() + judge.limits.persisted_within;
    let mut pause = Duration::from_millis(50);
    loop {
        match timeout(judge.limits.lookup, api.get_opt(request.name())).await {
            // With another UID, it is another object of the same name.
            Ok(Ok(found)) => {
                match found.filter(|o| uid.is_empty() || o.metadata.uid.as_ref() == Some(&uid)) {
                    Some(object) if is_written(&object) => {
                        return Ok(Some(object.metadata.uid.unwrap_or_default()));
                    }
                    None if may_vanish => return Ok(Some(uid)),
                    _ if Instant::now() >= last_chance => return Ok(None),
                    _ => {}
                }
            }
            Ok(Err(error)) if !is_transient(&error) => return Err(error),
            _ => {}
        }
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(Duration::from_secs(2));
    }
}

fn has_changes(stored: &Value, request: &Request) -> bool {
    // The API server drops empty lists.
    fn field<'v>(object: &'v Value, pointer: &str) -> Option<&'v Value> {
        let value = object.pointer(pointer);
        value.filter(|value| value.as_array().is_none_or(|list| !list.is_empty()))
    }
    let wanted = request.object.as_ref().unwrap_or(&Value::Null);
    let is_stored = |pointer: &String| field(stored, pointer) == field(wanted, pointer);
    request.changes().iter().all(is_stored)
}
