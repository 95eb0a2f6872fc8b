//! Gets, lists and patches Ichor's resources, skipping metadata that the plugin does not use.

use std::collections::BTreeMap;

use ichor_api::history::{TalosHistory, TalosHistoryStatus};
use ichor_api::{
    TalosCluster, TalosClusterSpec, TalosClusterStatus, TalosMachine, TalosMachineSpec,
    TalosMachineStatus, TalosOperation, names,
};
use ichor_k8s::Namespaced;
use ichor_text::shell::Command;
use itertools::Itertools as _;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Container, Pod};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::Resource;
use kube::core::ObjectMeta;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::client::percent::encode;
use crate::client::session::Session;
use crate::ui::error::{Error, Request};
use kube::api::{Api, LogParams};

pub use ichor_diagnosis::objects::{is_active_rollout, name_of, namespace_of, node_of};

/// The metadata fields that the output and the rules need. Decoding skips the rest, notably
/// `managedFields`, which is often half of an object.
#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct LightMeta {
    name: Option<String>,
    namespace: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
    generation: Option<i64>,
    creation_timestamp: Option<Time>,
    deletion_timestamp: Option<Time>,
    annotations: Option<BTreeMap<String, String>>,
    labels: Option<BTreeMap<String, String>>,
    finalizers: Option<Vec<String>>,
}

impl From<LightMeta> for ObjectMeta {
    fn from(light: LightMeta) -> Self {
        Self {
            name: light.name,
            namespace: light.namespace,
            uid: light.uid,
            generation: light.generation,
            resource_version: light.resource_version,
            creation_timestamp: light.creation_timestamp,
            deletion_timestamp: light.deletion_timestamp,
            annotations: light.annotations,
            labels: light.labels,
            finalizers: light.finalizers,
            ..Self::default()
        }
    }
}

#[derive(Deserialize)]
struct Light<S, T> {
    #[serde(default)]
    metadata: LightMeta,
    spec: S,

    status: Option<T>,
}

impl From<Light<TalosMachineSpec, TalosMachineStatus>> for TalosMachine {
    fn from(light: Light<TalosMachineSpec, TalosMachineStatus>) -> Self {
        Self {
            metadata: light.metadata.into(),
            spec: light.spec,
            status: light.status,
        }
    }
}

impl From<Light<TalosClusterSpec, TalosClusterStatus>> for TalosCluster {
    fn from(light: Light<TalosClusterSpec, TalosClusterStatus>) -> Self {
        Self {
            metadata: light.metadata.into(),
            spec: light.spec,
            status: light.status,
        }
    }
}

/// The API path of an Ichor resource, in one or all namespaces.
pub fn path(plural: &str, namespace: Option<&str>) -> String {
    let api = format!("/apis/{}/{}", names::GROUP, names::VERSION);
    path_in(&api, namespace, plural)
}

/// Like [`path`], for a resource of any `api`.
pub fn path_in(api: &str, namespace: Option<&str>, plural: &str) -> String {
    match namespace {
        Some(namespace) => format!("{api}/namespaces/{namespace}/{plural}"),
        None => format!("{api}/{plural}"),
    }
}

fn selecting(field: &str, value: Option<&str>) -> String {
    value.map_or_else(String::new, |value| {
        format!("&fieldSelector={}", encode(&format!("{field}={value}")))
    })
}

type LightCluster = Light<TalosClusterSpec, TalosClusterStatus>;
type LightMachine = Light<TalosMachineSpec, TalosMachineStatus>;

/// Lists the objects of kind `K`, each decoded as `T`.
async fn list<T: DeserializeOwned, K: From<T> + Resource<DynamicType = ()>>(
    session: &Session,
    namespace: Option<&str>,
    query: &str,
) -> Result<Vec<K>, Error> {
    let path = path(&K::plural(&()), namespace);
    session
        .select(&path, query, |item: T| Some(item.into()))
        .await
}

/// Lists the clusters in one or all namespaces, optionally filtered by name.
pub async fn clusters(
    session: &Session,
    namespace: Option<&str>,
    name: Option<&str>,
) -> Result<Vec<TalosCluster>, Error> {
    let query = selecting("metadata.name", name);
    let clusters = list::<LightCluster, TalosCluster>(session, namespace, &query).await?;
    for cluster in &clusters {
        session.check_agent(cluster)?;
    }
    Ok(clusters)
}

/// If the current namespace has no clusters, lists the namespaces that do and suggests `command`
/// for one of them. Returns `None` if there are none or they cannot be listed.
pub async fn elsewhere(session: &Session, command: &'static str) -> Option<String> {
    let all = clusters(session, None, None).await.ok()?;
    let namespaces = all.iter().map(|c| namespace_of(&c.metadata));
    let namespaces = namespaces.sorted().dedup().collect_vec();
    let first = namespaces.first()?;
    if namespaces.contains(&session.namespace.as_str()) {
        return None;
    }
    Some(format!(
        "Namespaces with TalosClusters: {}. Try:\n  {}{}",
        namespaces.join(", "),
        Command::new("kubectl ichor").words(command),
        session.given.named(first)
    ))
}

/// Returns `nothing` if there are `clusters`, because that text would otherwise be an all-clear.
pub async fn or_elsewhere(
    session: &Session,
    clusters: &[TalosCluster],
    nothing: &str,
    command: &'static str,
) -> String {
    if !clusters.is_empty() {
        return nothing.to_owned();
    }
    let hint = elsewhere(session, command)
        .await
        .map(|hint| format!(" {hint}"));
    format!("No TalosClusters found.{}", hint.unwrap_or_default())
}

/// Lists the machines in one or all namespaces, optionally filtered by cluster.
pub async fn machines(
    session: &Session,
    namespace: Option<&str>,
    cluster: Option<&str>,
) -> Result<Vec<TalosMachine>, Error> {
    let query = selecting("spec.clusterRef.name", cluster);
    list::<LightMachine, _>(session, namespace, &query).await
}

/// Lists the machines in a namespace that match a label selector, in kubectl's `-l` syntax.
pub async fn labelled(
    session: &Session,
    namespace: &str,
    labels: &str,
) -> Result<Vec<TalosMachine>, Error> {
    let query = format!("&labelSelector={}", encode(labels));
    list::<LightMachine, _>(session, Some(namespace), &query).await
}

/// The names of `machines`.
pub fn names_of<'m>(machines: impl IntoIterator<Item = &'m TalosMachine>) -> Vec<&'m str> {
    machines.into_iter().map(|m| name_of(&m.metadata)).collect()
}

/// Lists the operations in one or all namespaces.
pub async fn operations(
    session: &Session,
    namespace: Option<&str>,
) -> Result<Vec<TalosOperation>, Error> {
    list::<TalosOperation, _>(session, namespace, "").await
}

/// Lists the patches in one or all namespaces.
pub async fn patches(
    session: &Session,
    namespace: Option<&str>,
) -> Result<Vec<ichor_api::TalosConfigPatch>, Error> {
    list::<ichor_api::TalosConfigPatch, _>(session, namespace, "").await
}

/// Lists the histories in one or all namespaces, optionally filtered by cluster.
pub async fn histories(
    session: &Session,
    namespace: Option<&str>,
    cluster: Option<&str>,
) -> Result<Vec<TalosHistory>, Error> {
    list::<TalosHistory, _>(session, namespace, &selecting("metadata.name", cluster)).await
}

/// The recorded changes of a cluster. Empty if they cannot be read.
pub async fn history(session: &Session, cluster: &str) -> TalosHistoryStatus {
    let found = histories(session, Some(&session.namespace), Some(cluster)).await;
    found
        .into_iter()
        .flatten()
        .find_map(|history| history.status)
        .unwrap_or_default()
}

/// The error for a namespace without a cluster. `command` is for the hint.
pub async fn no_cluster(session: &Session, command: &'static str) -> Error {
    Error::failed(format!(
        "namespace {} has no TalosCluster",
        session.namespace
    ))
    .note(elsewhere(session, command).await.unwrap_or_default())
}

/// The error for an object that the namespace lacks, with the namespaces that may have it.
pub async fn not_found(session: &Session, object: String) -> Error {
    Error::not_found(object, &session.namespace).preferring(elsewhere(session, "status").await)
}

/// The TalosMachine called `name`.
pub async fn machine(session: &Session, name: &str) -> Result<TalosMachine, Error> {
    let found: LightMachine = object(session, "talosmachines", "TalosMachine", name).await?;
    Ok(found.into())
}

/// The TalosCluster called `name`.
pub async fn cluster(session: &Session, name: &str) -> Result<TalosCluster, Error> {
    let cluster = object(session, "talosclusters", "TalosCluster", name).await?;
    session.check_agent(&cluster)?;
    Ok(cluster)
}

/// Refuses an agent that is too old, for a command that needs no permission to read the cluster.
pub async fn check_agent(session: &Session, name: &str) -> Result<(), Error> {
    let read = object(session, "talosclusters", "TalosCluster", name).await;
    read.map_or(Ok(()), |cluster| session.check_agent(&cluster))
}

/// The TalosCluster `name`, or else the only one in the namespace. `command` is for the hint.
pub async fn named_or_only_cluster(
    session: &Session,
    name: Option<&str>,
    command: &'static str,
) -> Result<TalosCluster, Error> {
    if let Some(name) = name {
        return cluster(session, name).await;
    }
    let namespace = &session.namespace;
    let mut all = clusters(session, Some(namespace), None).await?;
    if all.len() > 1 {
        let names = all.iter().map(|c| name_of(&c.metadata)).join(", ");
        return Err(Error::usage(format!(
            "namespace {namespace} has several TalosClusters. Name one of them: {names}"
        )));
    }
    match all.pop() {
        Some(only) => Ok(only),
        None => Err(no_cluster(session, command).await),
    }
}

/// The TalosOperation called `name`.
pub async fn operation(session: &Session, name: &str) -> Result<TalosOperation, Error> {
    object(session, "talosoperations", "TalosOperation", name).await
}

/// Applies a JSON merge patch to `object`, but never to a recreated object with the same name.
pub async fn patch<K: Namespaced>(
    session: &Session,
    object: &K,
    mut patch: serde_json::Value,
) -> Result<K, Error> {
    patch["metadata"]["uid"] = object.meta().uid.clone().into();
    let name = name_of(object.meta());
    let patched = session.patch(&session.api(), name, &patch).await?;
    Ok(patched.unwrap_or_else(|| object.clone()))
}

/// Deletes `object`, unless it is gone.
pub async fn delete<K: Namespaced>(session: &Session, object: &K) -> Result<(), Error> {
    let (name, uid) = (name_of(object.meta()), object.meta().uid.clone());
    match session.delete(&session.api::<K>(), name, uid, None).await {
        Err(error) if !error.is_not_found() => Err(error),
        _ => Ok(()),
    }
}

/// Finds a machine by its own name, its Node's name or its address.
pub async fn find_machine(session: &Session, name: &str) -> Result<TalosMachine, Error> {
    let missing = match machine(session, name).await {
        Err(error) if error.is_missing() => error,
        other => return other,
    };
    // The caller may be allowed to get a machine but not to list them. Then nothing is suggested.
    let all = machines(session, Some(&session.namespace), None).await;
    let all = all.unwrap_or_default();
    if let Some(found) = all.iter().find(|m| node_of(m).as_deref() == Some(name)) {
        return Ok(found.clone());
    }
    let is_at = |m: &&TalosMachine| {
        m.spec.address == name || ichor_rules::owners::host(&m.spec.address) == name
    };
    match all.iter().filter(is_at).collect::<Vec<_>>()[..] {
        [] => {}
        [only] => return Ok(only.clone()),
        ref several => {
            let names = several.iter().map(|m| name_of(&m.metadata)).join(", ");
            return Err(Error::usage(format!(
                "several TalosMachines have the address {name}. Name one of them: {names}"
            )));
        }
    }
    let names = all.iter().map(|m| name_of(&m.metadata));
    let alike = names.map(|other| (strsim::jaro_winkler(name, other), other));
    let alike = alike.filter(|(likeness, _)| *likeness > 0.8);
    let nearest = alike.max_by(|a, b| a.0.total_cmp(&b.0));
    let nearest = nearest.filter(|_| missing.hints.is_empty());
    Err(missing.preferring(nearest.map(|(_, other)| format!("Did you mean {other}?"))))
}

/// Gets an Ichor object as stored, with its full metadata.
pub async fn object<T: DeserializeOwned>(
    session: &Session,
    plural: &str,
    kind: &str,
    name: &str,
) -> Result<T, Error> {
    let collection = path(plural, Some(&session.namespace));
    let encoded = name.replace('[', "%5B").replace(']', "%5D");
    match session.get(&format!("{collection}/{encoded}")).await {
        Err(error) if is_object_missing(&error, name) => {
            Err(not_found(session, format!("{kind} {name}")).await)
        }
        found => found,
    }
}

/// Whether a 404 refers to the object, as opposed to a resource type that is not served.
fn is_object_missing(error: &Error, name: &str) -> bool {
    let status = error.status().filter(|status| status.code == 404);
    let details = status.and_then(|status| status.details.as_ref());
    details.is_some_and(|details| details.name == name)
}

/// The agent's Deployment.
pub async fn agent(session: &Session) -> Result<Deployment, Error> {
    let (namespace, name) = (names::AGENT_NAMESPACE, names::AGENT_APP);
    let path = format!("/apis/apps/v1/namespaces/{namespace}/deployments/{name}");
    session.get(&path).await
}

/// The log of one of the agent's pods.
pub async fn agent_log(session: &Session, pod: &str, params: &LogParams) -> Result<String, Error> {
    let api: Api<Pod> = Api::namespaced(session.client(), names::AGENT_NAMESPACE);
    let request = Request::one("get", "pods/log", names::AGENT_NAMESPACE, pod);
    session.bounded(request, api.logs(pod, params)).await
}

/// The container that the agent runs in.
pub fn agent_container(agent: &Deployment) -> Option<&Container> {
    let pod = agent.spec.as_ref()?.template.spec.as_ref()?;
    pod.containers.first()
}

/// Since when no agent has been the leader. Without permission to read the Lease, that is unknown.
pub async fn leaderless_since(session: &Session) -> Option<Time> {
    let lease = session
        .reader()
        .get(names::AGENT_NAMESPACE, names::AGENT_APP)
        .await
        .ok()??;
    ichor_diagnosis::election::vacant_since(&lease, session.clock())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn light_decoding_keeps_the_fields_that_rules_need() {
        let object = serde_json::json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
            "metadata": {
                "name": "cp-1", "namespace": "default", "uid": "u", "resourceVersion": "7",
                "creationTimestamp": "2026-01-01T00:00:00Z", "deletionTimestamp": "2026-01-02T00:00:00Z",
                "annotations": {"ichor.maesh.dev/allow-delete": "true"},
                "finalizers": ["ichor.maesh.dev/machine-removal"],
                "managedFields": [{"manager": "x", "fieldsV1": {"f:a": {}}}],
            },
            "spec": {"clusterRef": {"name": "demo"}, "role": "controlplane", "approved": true, "address": "192.0.2.1"},
        });
        let full: TalosMachine = serde_json::from_value(object.clone()).unwrap();
        let light: Light<TalosMachineSpec, TalosMachineStatus> =
            serde_json::from_value(object).unwrap();
        let mut expected = full;
        expected.metadata.managed_fields = None;
        let machine = TalosMachine::from(light);
        assert_eq!(machine.metadata, expected.metadata);
        assert_eq!(machine.spec, expected.spec);
        assert!(machine.has_finalizer() && machine.is_being_deleted());
    }
}
