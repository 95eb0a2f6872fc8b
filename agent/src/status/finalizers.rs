//! Adds and removes Ichor's finalizers, conditional on the resourceVersion that was read.

use ichor_api::names;
use ichor_k8s::Namespaced;
use kube::Client;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

use crate::runtime::errors::is_not_found;

/// Adds or removes `finalizer` and returns the stored object, or `None` if it is gone. Fails with
/// 409 if the object changed since it was read.
pub async fn set<K: Namespaced>(
    client: &Client,
    object: &K,
    finalizer: &str,
    on: bool,
) -> Result<Option<K>, kube::Error> {
    let meta = object.meta();
    let mut finalizers = meta.finalizers.clone().unwrap_or_default();
    finalizers.retain(|other| other != finalizer);
    finalizers.extend(on.then(|| finalizer.to_owned()));
    let api: Api<K> = Api::namespaced(
        client.clone(),
        meta.namespace.as_deref().unwrap_or_default(),
    );
    let patch = Patch::Merge(json!({"metadata": {
        "resourceVersion": meta.resource_version,
        "finalizers": finalizers,
    }}));
    let params = PatchParams {
        field_manager: Some(names::FIELD_MANAGER.into()),
        ..PatchParams::default()
    };
    let name = meta.name.as_deref().unwrap_or_default();
    match api.patch(name, &params, &patch).await {
        Err(error) if is_not_found(&error) => Ok(None),
        stored => stored.map(Some),
    }
}
