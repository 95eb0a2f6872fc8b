//! Uncached reads from the API server, which every safety decision is based on.

use futures::FutureExt;
use futures::future::BoxFuture;
use kube::api::{Api, ListParams};
use kube::core::NamespaceResourceScope;
use kube::{Client, Resource};
use serde::de::DeserializeOwned;
use serde_json::Value;
use std::fmt::Debug;
use std::time::Duration;

use crate::text::printable;

/// How many objects a page of a list holds at most: a large cluster's machines come in one.
const PAGE: u32 = 1000;

/// How many machines [`DirectReader::first_workers`] reads.
const FIRST_WORKERS: u32 = 20;

/// A read that failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The API server did not answer as it should.
    #[error("failed to read {what} from the API server: {}", api_cause(.source))]
    Api {
        /// What was read.
        what: String,
        /// Why.
        #[source]
        source: Box<kube::Error>,
    },
    /// It did not answer in time.
    #[error("timed out after {deadline:?} reading {what} from the API server")]
    Timeout {
        /// What was read.
        what: String,
        /// The deadline.
        deadline: Duration,
    },
}

impl ReadError {
    /// Whether what was to be listed is not defined: its CustomResourceDefinition is gone.
    pub fn is_undefined(&self) -> bool {
        // By the code: such an answer is plain text, and has no reason.
        matches!(self, Self::Api { source, .. }
            if matches!(source.as_ref(), kube::Error::Api(status) if status.code == 404))
    }

    /// Whether the reader lacks the right.
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Self::Api { source, .. }
            if matches!(source.as_ref(), kube::Error::Api(status) if status.code == 403))
    }

    /// Why it failed, in the API server's words and without the debug form that kube
    /// prints them in.
    pub fn cause(&self) -> String {
        match self {
            Self::Timeout { deadline, .. } => format!("timed out after {deadline:?}"),
            Self::Api { source, .. } => api_cause(source),
        }
    }
}

/// The API server's message and status code, without the debug output that kube appends.
pub fn api_cause(error: &kube::Error) -> String {
    let cause = match error {
        kube::Error::Api(status) if status.reason.is_empty() => {
            format!("{} ({})", status.message.trim_end(), status.code)
        }
        kube::Error::Api(status) => format!(
            "{} ({} {})",
            status.message.trim_end(),
            status.code,
            status.reason
        ),
        other => other.to_string(),
    };
    printable(&cause).into_owned()
}

/// A kind of somebody else's, known by its names alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForeignKind {
    /// API group; empty for the core group.
    pub group: &'static str,
    /// The version to ask for first.
    pub version: &'static str,
    /// Plural name, as in paths.
    pub plural: &'static str,
    /// Kind, for texts.
    pub kind: &'static str,
}

impl ForeignKind {
    fn root(&self, version: &str) -> String {
        match self.group {
            "" => format!("/api/{version}"),
            group => format!("/apis/{group}/{version}"),
        }
    }

    fn path(&self, version: &str, namespace: &str, name: &str) -> String {
        let root = self.root(version);
        format!("{root}/namespaces/{namespace}/{}/{name}", self.plural)
    }
}

/// Whether Kubernetes takes this as a name (RFC 1123 subdomain). What it would not take
/// names nothing, and never becomes part of a path.
pub fn is_object_name(name: &str) -> bool {
    !name.is_empty()
        && name.len() <= 253
        && name.split('.').all(|part| {
            let alphanumeric = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit();
            let bytes = part.as_bytes();
            bytes.first().is_some_and(|&c| alphanumeric(c))
                && bytes.last().is_some_and(|&c| alphanumeric(c))
                && bytes.iter().all(|&c| alphanumeric(c) || c == b'-')
        })
}

/// Gets and lists straight from the API server, and can do nothing else.
///
/// A cached store cannot become one: the client is private, and every list leaves
/// `resourceVersion` unset, which the API server answers with a consistent read.
/// (Architecture, "What the types enforce".)
#[derive(Clone)]
pub struct DirectReader {
    client: Client,
    deadline: Duration,
}

impl Debug for DirectReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DirectReader")
            .field("deadline", &self.deadline)
            .finish_non_exhaustive()
    }
}

impl DirectReader {
    /// Reads through `client`, each read ended after 10 s.
    pub fn new(client: Client) -> Self {
        Self::with_deadline(client, Duration::from_secs(10))
    }

    /// Reads through `client`, each read ended after `deadline`.
    pub fn with_deadline(client: Client, deadline: Duration) -> Self {
        Self { client, deadline }
    }

    async fn bounded<T>(
        deadline: Duration,
        what: String,
        read: BoxFuture<'_, Result<T, kube::Error>>,
    ) -> Result<T, ReadError> {
        match tokio::time::timeout(deadline, read).await {
            Err(_) => Err(ReadError::Timeout { what, deadline }),
            Ok(Err(source)) => Err(ReadError::Api {
                what,
                source: Box::new(source),
            }),
            Ok(Ok(value)) => Ok(value),
        }
    }

    /// An object of somebody else's kind as it stands.
    ///
    /// A 404 that does not name the object may also mean that the kind is served in
    /// another version only (an older or a newer release); then the version that the
    /// group prefers is asked, so that such an object is never taken for absent.
    ///
    /// Errors: any other answer, or none within the deadline that each read has.
    pub async fn get_foreign(
        &self,
        kind: &ForeignKind,
        namespace: &str,
        name: &str,
    ) -> Result<Foreign, ReadError> {
        if !is_object_name(namespace) || !is_object_name(name) {
            return Ok(Foreign::NoObject);
        }
        let what = format!("{} {namespace}/{name}", kind.kind);
        let path = kind.path(kind.version, namespace, name);
        match self.get_path(path, what.clone()).await? {
            Foreign::NoKind if kind.group.is_empty() => return Ok(Foreign::NoObject),
            Foreign::NoKind => {}
            told => return Ok(told),
        }
        let Some(group) = self.group(kind).await? else {
            return Ok(Foreign::NoKind);
        };
        let Some(version) = other_version(&group, kind) else {
            return Ok(Foreign::NoObject);
        };
        let path = kind.path(&version, namespace, name);
        Ok(match self.get_path(path, what).await? {
            Foreign::NoKind => Foreign::NoObject,
            told => told,
        })
    }

    /// Every object of somebody else's kind, of all namespaces; none where there is no such
    /// kind. In which version it is served is found out as [`DirectReader::get_foreign`] does.
    pub async fn list_foreign(&self, kind: &ForeignKind) -> Result<Vec<Value>, ReadError> {
        let mut root = kind.root(kind.version);
        let mut asked_version = false;
        let mut items = Vec::new();
        let mut more = String::new();
        loop {
            let path = format!("{root}/{}?limit={PAGE}{more}", kind.plural);
            match self.get_path(path, format!("all {}", kind.plural)).await? {
                Foreign::Found(mut page) => {
                    if let Some(found) = page["items"].as_array_mut() {
                        items.append(found);
                    }
                    match page["metadata"]["continue"].as_str() {
                        // A token is URL-safe base64.
                        Some(token) if !token.is_empty() => more = format!("&continue={token}"),
                        _ => return Ok(items),
                    }
                }
                _ if asked_version => return Ok(items),
                _ => {
                    let group = self.group(kind).await?;
                    match group.and_then(|group| other_version(&group, kind)) {
                        Some(version) => root = kind.root(&version),
                        None => return Ok(items),
                    }
                }
            }
            asked_version = true;
        }
    }

    /// What the API server says of the kind's group; `None` where it serves none.
    async fn group(&self, kind: &ForeignKind) -> Result<Option<Value>, ReadError> {
        if kind.group.is_empty() {
            return Ok(None);
        }
        let path = format!("/apis/{}", kind.group);
        let what = format!("the versions of API group {}", kind.group);
        Ok(match self.get_path(path, what).await? {
            Foreign::Found(group) => Some(group),
            Foreign::NoObject | Foreign::NoKind => None,
        })
    }

    async fn get_path(&self, path: String, what: String) -> Result<Foreign, ReadError> {
        let name = path.rsplit('/').next().unwrap_or_default().to_owned();
        let read = async {
            let request = http::Request::get(path)
                .body(Vec::new())
                .map_err(kube::Error::HttpError)?;
            match self.client.request::<Value>(request).await {
                Ok(value) => Ok(Foreign::Found(value)),
                Err(kube::Error::Api(status)) if status.code == 404 => {
                    let of = status.details.as_ref().map(|d| d.name.as_str());
                    Ok(if of == Some(name.as_str()) {
                        Foreign::NoObject
                    } else {
                        Foreign::NoKind
                    })
                }
                Err(error) => Err(error),
            }
        };
        Self::bounded(self.deadline, what, read.boxed()).await
    }

    /// The object, or `None` where there is none.
    pub async fn get<K>(&self, namespace: &str, name: &str) -> Result<Option<K>, ReadError>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + DeserializeOwned
            + Debug
            + Send
            + 'static,
    {
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        let what = format!("{} {namespace}/{name}", K::kind(&()));
        Self::bounded(self.deadline, what, api.get_opt(name).boxed()).await
    }

    /// The cluster-scoped object, or `None` where there is none.
    pub async fn get_cluster<K>(&self, name: &str) -> Result<Option<K>, ReadError>
    where
        K: Resource<Scope = kube::core::ClusterResourceScope, DynamicType = ()>
            + Clone
            + DeserializeOwned
            + Debug
            + Send
            + 'static,
    {
        let api: Api<K> = Api::all(self.client.clone());
        let what = format!("{} {name}", K::kind(&()));
        Self::bounded(self.deadline, what, api.get_opt(name).boxed()).await
    }

    /// Every object of the namespace that `selector` (a field selector) matches.
    pub async fn list<K>(
        &self,
        namespace: &str,
        selector: Option<&str>,
    ) -> Result<Vec<K>, ReadError>
    where
        K: Resource<Scope = NamespaceResourceScope, DynamicType = ()>
            + Clone
            + DeserializeOwned
            + Debug
            + Send
            + 'static,
    {
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        self.pages(&api, format!("{} in {namespace}", K::plural(&())), selector)
            .await
    }

    /// Every object of all namespaces.
    pub async fn list_all<K>(&self) -> Result<Vec<K>, ReadError>
    where
        K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + 'static,
    {
        let api: Api<K> = Api::all(self.client.clone());
        self.pages(&api, format!("all {}", K::plural(&())), None)
            .await
    }

    /// The machines of every cluster and namespace that have recorded something of `seen`: its
    /// hardware UUID, Talos node ID, Node or etcd member. One list for each that is given; the
    /// API server answers with the few that match.
    pub async fn machines_recorded_as(
        &self,
        seen: &ichor_api::machine::MachineIdentity,
    ) -> Result<Vec<ichor_api::TalosMachine>, ReadError> {
        let api = &Api::<ichor_api::TalosMachine>::all(self.client.clone());
        let lists = [
            ("hardwareUUID", &seen.hardware_uuid),
            ("nodeID", &seen.node_id),
            ("nodeUID", &seen.node_uid),
            ("etcdMemberID", &seen.etcd_member_id),
        ]
        .into_iter()
        .filter_map(|(field, value)| {
            let selector = format!("status.identity.{field}={}", value.as_ref()?);
            let what = format!("the TalosMachines with {selector}");
            Some(async move { self.pages(api, what, Some(&selector)).await })
        });
        let found = futures::future::try_join_all(lists).await?;
        Ok(found.into_iter().flatten().collect())
    }

    async fn pages<K>(
        &self,
        api: &Api<K>,
        what: String,
        selector: Option<&str>,
    ) -> Result<Vec<K>, ReadError>
    where
        K: Clone + DeserializeOwned + Debug + Send + 'static,
    {
        let mut params = ListParams::default().limit(PAGE);
        if let Some(selector) = selector {
            params = params.fields(selector);
        }
        let mut items = Vec::new();
        loop {
            let page =
                Self::bounded(self.deadline, what.clone(), api.list(&params).boxed()).await?;
            items.extend(page.items);
            match page.metadata.continue_.filter(|token| !token.is_empty()) {
                Some(token) => params.continue_token = Some(token),
                None => return Ok(items),
            }
        }
    }

    /// The machines of `cluster`, by name. The spec's selectable field keeps other
    /// clusters' machines on the server.
    pub async fn machines_of(
        &self,
        namespace: &str,
        cluster: &str,
    ) -> Result<FreshMachines, ReadError> {
        self.fresh(namespace, format!("spec.clusterRef.name={cluster}"))
            .await
    }

    /// The machines of `cluster` that have `role`, by name: a few control planes among a
    /// thousand workers need not be read with them.
    pub async fn machines_with_role(
        &self,
        namespace: &str,
        cluster: &str,
        role: ichor_api::machine::MachineRole,
    ) -> Result<FreshMachines, ReadError> {
        let fields = format!("spec.clusterRef.name={cluster},spec.role={}", role.as_str());
        self.fresh(namespace, fields).await
    }

    /// The control planes of `cluster`, and those of `names` that are machines of it.
    pub async fn control_planes_and(
        &self,
        namespace: &str,
        cluster: &str,
        names: &[String],
    ) -> Result<FreshMachines, ReadError> {
        let role = ichor_api::MachineRole::ControlPlane;
        let FreshMachines(mut machines) = self.machines_with_role(namespace, cluster, role).await?;
        for name in names.iter().filter(|name| is_object_name(name)) {
            if machines
                .iter()
                .all(|m| m.metadata.name.as_ref() != Some(name))
            {
                let machine: Option<ichor_api::TalosMachine> = self.get(namespace, name).await?;
                machines.extend(machine.filter(|m| m.spec.cluster_ref.name == cluster));
            }
        }
        machines.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
        Ok(FreshMachines(machines))
    }

    /// One short page of the workers of `cluster`. It cannot show that a worker is absent.
    pub async fn first_workers(
        &self,
        namespace: &str,
        cluster: &str,
    ) -> Result<FreshMachines, ReadError> {
        let api = Api::<ichor_api::TalosMachine>::namespaced(self.client.clone(), namespace);
        let role = ichor_api::MachineRole::Worker.as_str();
        let params = ListParams::default()
            .fields(&format!("spec.clusterRef.name={cluster},spec.role={role}"))
            .limit(FIRST_WORKERS);
        let what = format!("talosmachines in {namespace}");
        let page = Self::bounded(self.deadline, what, api.list(&params).boxed()).await?;
        Ok(FreshMachines(page.items))
    }

    async fn fresh(&self, namespace: &str, fields: String) -> Result<FreshMachines, ReadError> {
        let mut machines = self
            .list::<ichor_api::TalosMachine>(namespace, Some(&fields))
            .await?;
        machines.sort_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
        Ok(FreshMachines(machines))
    }
}

/// The version that the kind's group prefers, where the one to ask for first is not served.
fn other_version(group: &Value, kind: &ForeignKind) -> Option<String> {
    let versions = group["versions"].as_array();
    let served = versions.is_some_and(|all| all.iter().any(|v| v["version"] == kind.version));
    group["preferredVersion"]["version"]
        .as_str()
        .filter(|preferred| !served && is_object_name(preferred))
        .map(str::to_owned)
}

/// What was read of somebody else's kind.
#[derive(Clone, Debug, PartialEq)]
pub enum Foreign {
    /// The object.
    Found(Value),
    /// The kind is served; there is no object of that name.
    NoObject,
    /// The kind is not served here.
    NoKind,
}

/// Machines of one cluster, sorted by name.
///
/// Only a [`DirectReader`] creates this type, so [`crate::count::count`] never counts from a cache.
#[derive(Debug)]
pub struct FreshMachines(Vec<ichor_api::TalosMachine>);

impl std::ops::Deref for FreshMachines {
    type Target = [ichor_api::TalosMachine];

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

#[cfg(test)]
impl FreshMachines {
    /// For unit tests of this crate only.
    pub(crate) fn of(machines: &[ichor_api::TalosMachine]) -> Self {
        Self(machines.to_vec())
    }
}
