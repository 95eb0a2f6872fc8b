//! Stores the cluster lock in a Kubernetes Lease. Every write is a merge patch that carries the
//! resourceVersion that was read, so a concurrent update fails with a conflict.

use std::collections::BTreeMap;
use std::future::ready;
use std::time::Duration;

use async_trait::async_trait;
use futures::{Stream, StreamExt as _};
use ichor_lock::{LeaseError, LeaseKey, LeaseRecord, LeaseStore, LeaseWrite};
use k8s_openapi::api::coordination::v1::Lease;
use kube::Client;
use kube::ResourceExt as _;
use kube::api::{Api, ApiResource, DynamicObject, ListParams, Patch};
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::watch_object;
use serde_json::{Value, json};

use super::errors::is_not_found;
use super::requests::{patch_params, post_params};
use crate::runtime::time;

/// The label by which the agent watches cluster lock Leases. Its value is the cluster's name,
/// truncated to the maximum label length.
pub const LOCK_LABEL: &str = "ichor.maesh.dev/lock";

/// A Lease, read as untyped data because a user may have written it.
#[derive(Clone)]
pub struct KubeLease {
    api: Api<DynamicObject>,
    key: LeaseKey,
    cluster: Option<String>,
}

impl KubeLease {
    /// The leader election Lease `name` in `namespace`, which locks no cluster.
    pub fn election(client: Client, namespace: &str, name: &str) -> Self {
        Self {
            api: Api::namespaced_with(client, namespace, &resource()),
            key: LeaseKey::new(namespace, name),
            cluster: None,
        }
    }

    /// Every cluster lock, with its current state.
    pub async fn locks(client: &Client) -> Result<Vec<(Self, LeaseRecord)>, LeaseError> {
        let all: Api<DynamicObject> = Api::all_with(client.clone(), &resource());
        let listed = all
            .list(&ListParams::default().labels(LOCK_LABEL))
            .await
            .map_err(lease_error)?;
        let open = |lease: &DynamicObject| {
            let cluster = lease.labels().get(LOCK_LABEL)?;
            let (namespace, name) = (lease.namespace()?, lease.name_any());
            let store = Self::new(client.clone(), &namespace, &name, cluster);
            Some((store, record(lease)))
        };
        Ok(listed.iter().filter_map(open).collect())
    }

    /// Yields whenever a watch finds the Lease without a holder.
    pub fn releases(&self) -> impl Stream<Item = ()> + use<> {
        let is_released = |lease: DynamicObject| record(&lease).held_by().is_none();
        watch_object(self.api.clone(), &self.key.name)
            .default_backoff()
            .filter_map(move |seen| {
                ready(seen.ok().flatten().is_some_and(is_released).then_some(()))
            })
    }

    /// The Lease `name` in `namespace` that locks `cluster`.
    pub fn new(client: Client, namespace: &str, name: &str, cluster: &str) -> Self {
        Self {
            api: Api::namespaced_with(client, namespace, &resource()),
            key: LeaseKey::new(namespace, name),
            cluster: Some(cluster.to_owned()),
        }
    }
}

/// `coordination.k8s.io/v1` Lease.
pub fn resource() -> ApiResource {
    ApiResource::erase::<Lease>(&())
}

/// Reads a Lease, ignoring malformed fields.
pub fn record(object: &DynamicObject) -> LeaseRecord {
    let spec = &object.data["spec"];
    let text = |field: &str| spec[field].as_str().map(str::to_owned);
    LeaseRecord {
        uid: object.metadata.uid.clone().unwrap_or_default(),
        resource_version: object.metadata.resource_version.clone().unwrap_or_default(),
        holder: text("holderIdentity"),
        duration: spec["leaseDurationSeconds"]
            .as_u64()
            .filter(|seconds| *seconds > 0)
            .map(Duration::from_secs),
        acquire_time: text("acquireTime"),
        renew_time: text("renewTime"),
        transitions: spec["leaseTransitions"].as_i64().unwrap_or_default(),
        annotations: object.metadata.annotations.clone().unwrap_or_default(),
    }
}

fn lease_error(error: kube::Error) -> LeaseError {
    match &error {
        kube::Error::Api(status) if status.is_conflict() || status.is_already_exists() => {
            LeaseError::Conflict
        }
        // A 500, a 504 or a dropped connection can occur after the write was applied.
        kube::Error::Api(status) if status.code >= 500 => {
            LeaseError::Unknown(status.message.clone())
        }
        kube::Error::Api(status) => LeaseError::Other(status.message.clone()),
        _ => LeaseError::Unknown(crate::runtime::errors::chain(&error)),
    }
}

fn body(write: &LeaseWrite, cluster: Option<&str>, resource_version: Option<&str>) -> Value {
    let now = k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime(time::now());
    let annotations: BTreeMap<&String, Option<&String>> = write
        .annotations
        .iter()
        .filter(|(_, value)| resource_version.is_some() || value.is_some())
        .map(|(key, value)| (key, value.as_ref()))
        .collect();
    let mut metadata = json!({ "annotations": annotations });
    if let Some(cluster) = cluster {
        let label: String = cluster.chars().take(63).collect();
        metadata["labels"] = json!({ LOCK_LABEL: label.trim_end_matches(['-', '.', '_']) });
    }
    let mut spec = json!({
        "holderIdentity": write.holder,
        "leaseDurationSeconds": write.duration_seconds,
        "leaseTransitions": write.transitions,
        "renewTime": now,
    });
    if write.acquired {
        spec["acquireTime"] = json!(now);
    }
    if let Some(version) = resource_version {
        metadata["resourceVersion"] = json!(version);
    }
    json!({ "metadata": metadata, "spec": spec })
}

#[async_trait]
impl LeaseStore for KubeLease {
    fn key(&self) -> LeaseKey {
        self.key.clone()
    }

    async fn get(&self) -> Result<Option<LeaseRecord>, LeaseError> {
        let found = self
            .api
            .get_opt(&self.key.name)
            .await
            .map_err(lease_error)?;
        Ok(found.as_ref().map(record))
    }

    async fn create(&self, write: &LeaseWrite) -> Result<LeaseRecord, LeaseError> {
        let mut object = DynamicObject::new(&self.key.name, &resource());
        let body = body(write, self.cluster.as_deref(), None);
        object.metadata.annotations =
            serde_json::from_value(body["metadata"]["annotations"].clone()).unwrap_or_default();
        object.metadata.labels =
            serde_json::from_value(body["metadata"]["labels"].clone()).unwrap_or_default();
        object.data = json!({ "spec": body["spec"] });
        let made = self
            .api
            .create(&post_params(), &object)
            .await
            .map_err(lease_error)?;
        Ok(record(&made))
    }

    async fn replace(
        &self,
        resource_version: &str,
        write: &LeaseWrite,
    ) -> Result<LeaseRecord, LeaseError> {
        let patch = Patch::Merge(body(write, self.cluster.as_deref(), Some(resource_version)));
        match self
            .api
            .patch(&self.key.name, &patch_params(), &patch)
            .await
        {
            Ok(object) => Ok(record(&object)),
            // The Lease was deleted after it was read, which is a conflict.
            Err(error) if is_not_found(&error) => Err(LeaseError::Conflict),
            Err(error) => Err(lease_error(error)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lease(spec: Value) -> LeaseRecord {
        let mut object = DynamicObject::new("ichor-demo", &resource());
        object.data = json!({ "spec": spec });
        record(&object)
    }

    #[test]
    fn malformed_lease_fields_are_tolerated() {
        let odd = lease(
            json!({"holderIdentity": 5, "leaseDurationSeconds": "long", "renewTime": "yesterday"}),
        );
        assert_eq!(odd.holder, None);
        assert_eq!(odd.duration, None);
        assert_eq!(odd.renew_time.as_deref(), Some("yesterday"));
        assert_eq!(lease(json!({"leaseDurationSeconds": 0})).duration, None);
        assert_eq!(lease(Value::Null), LeaseRecord::default());
    }

    #[test]
    fn replace_sends_the_resource_version_and_clears_the_holder() {
        let write = LeaseWrite {
            holder: None,
            duration_seconds: 300,
            transitions: 3,
            acquired: false,
            annotations: BTreeMap::from([("a".into(), None), ("b".into(), Some("1".into()))]),
        };
        let body = body(&write, Some("demo"), Some("42"));
        assert_eq!(body["metadata"]["resourceVersion"], "42");
        assert_eq!(body["spec"]["holderIdentity"], Value::Null);
        assert!(
            body["metadata"]["annotations"]
                .as_object()
                .is_some_and(|a| a["a"].is_null())
        );
    }
}
