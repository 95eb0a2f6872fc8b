//! Adds and removes Ichor's finalizers, conditional on the resourceVersion that was read.

use ichor_k8s::Namespaced;
use kube::Client;
use serde_json::json;

use crate::runtime::errors::is_not_found;
use crate::runtime::requests::merge;

/// Adds or removes `finalizer` and returns the stored object, or `None` if it is gone. Fails with
/// 409 if the object changed since it was read.
pub async fn set<K: Namespaced>(
    client: &Client,
    object: &K,
    finalizer: &str,
    on: bool,
) -> Result<Option<K>, kube::Error> {
    let mut finalizers = object.meta().finalizers.clone().unwrap_or_default();
    finalizers.retain(|other| other != finalizer);
    finalizers.extend(on.then(|| finalizer.to_owned()));
    let patch = json!({"metadata": {"finalizers": finalizers}});
    match merge(client, object, patch).await {
        Err(error) if is_not_found(&error) => Ok(None),
        stored => stored.map(Some),
    }
}
