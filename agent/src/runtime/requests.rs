//! Builds the requests for an object that the agent has already read.

use ichor_api::names::FIELD_MANAGER;
use ichor_k8s::reader::ReadError;
use ichor_k8s::{DirectReader, Namespaced};
use kube::api::{Api, Patch, PatchParams, PostParams};
use kube::{Client, ResourceExt as _};
use serde_json::Value;

pub fn post_params() -> PostParams {
    PostParams {
        field_manager: Some(FIELD_MANAGER.into()),
        ..PostParams::default()
    }
}

pub fn patch_params() -> PatchParams {
    PatchParams {
        field_manager: Some(FIELD_MANAGER.into()),
        ..PatchParams::default()
    }
}

/// The API of the kind and the namespace of `object`.
pub fn api_of<K: Namespaced>(client: &Client, object: &K) -> Api<K> {
    Api::namespaced(client.clone(), &object.namespace().unwrap_or_default())
}

/// The current version of `object`, unless the object was deleted or recreated.
pub async fn reread<K: Namespaced>(
    reader: &DirectReader,
    object: &K,
) -> Result<Option<K>, ReadError> {
    let namespace = object.namespace().unwrap_or_default();
    let current = reader.get::<K>(&namespace, &object.name_any()).await?;
    Ok(current.filter(|current| current.uid() == object.uid()))
}

/// Applies a merge patch. Fails with 409 if `object` changed since it was read.
pub async fn merge<K: Namespaced>(
    client: &Client,
    object: &K,
    mut patch: Value,
) -> kube::Result<K> {
    patch["metadata"]["resourceVersion"] = object.resource_version().into();
    let (api, name) = (api_of(client, object), object.name_any());
    api.patch(&name, &patch_params(), &Patch::Merge(patch))
        .await
}
