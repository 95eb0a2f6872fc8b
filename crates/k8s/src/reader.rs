//! Uncached reads from the API server, which every safety decision is based on.

mod listed;
mod scan;

use futures::FutureExt;
use futures::future::BoxFuture;
use ichor_api::{TalosCluster, TalosOperation};
use k8s_openapi::ClusterResourceScope;
use k8s_openapi::api::core::v1::Pod;
use kube::Client;
use kube::api::{Api, ListParams};
use serde_json::Value;
use std::fmt::Debug;
use std::time::Duration;

use ichor_text::printable;

use self::listed::ListedMachine;
pub use self::scan::SMALL_PAGE;
use crate::{Namespaced, Object};

/// The page size for lists, large enough for the machines of a large cluster.
const PAGE: u32 = 1000;

/// How many machines [`DirectReader::first_workers`] reads.
const FIRST_WORKERS: u32 = 20;

/// A read that failed.
#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    /// The request failed.
    #[error("failed to read {what} from the API server: {}", api_cause(.source))]
    Api {
        /// What was read.
        what: String,
        /// The cause.
        #[source]
        source: Box<kube::Error>,
    },
    /// The API server did not respond in time.
    #[error("timed out after {deadline:?} reading {what} from the API server")]
    Timeout {
        /// What was read.
        what: String,
        /// The deadline.
        deadline: Duration,
    },
}

impl ReadError {
    /// Whether the listed resource does not exist, because its CustomResourceDefinition is gone.
    pub fn is_undefined(&self) -> bool {
        // Match the code, because this response is plain text without a reason.
        matches!(self, Self::Api { source, .. }
            if matches!(source.as_ref(), kube::Error::Api(status) if status.code == 404))
    }

    /// Whether the reader lacks permission.
    pub fn is_forbidden(&self) -> bool {
        matches!(self, Self::Api { source, .. }
            if matches!(source.as_ref(), kube::Error::Api(status) if status.code == 403))
    }

    /// The cause as the API server reported it, without kube's debug output.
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

/// A kind that Ichor does not define and knows only by name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ForeignKind {
    /// API group; empty for the core group.
    pub group: &'static str,
    /// The version to request first.
    pub version: &'static str,
    /// Plural name, as in paths.
    pub plural: &'static str,
    /// The kind, for messages.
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

/// Whether `name` is a valid object name (RFC 1123 subdomain). An invalid name matches no object
/// and is never put in a request path.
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

/// A read-only client that always reads from the API server.
///
/// It cannot be built from a cache: the client is private, and every list leaves `resourceVersion`
/// unset, which requests a consistent read.
#[derive(Clone)]
pub struct DirectReader {
    client: Client,
    deadline: Duration,
    /// The page size for lists whose length other people control.
    scan_page: u32,
}

impl Debug for DirectReader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("DirectReader")
            .field("deadline", &self.deadline)
            .finish_non_exhaustive()
    }
}

impl DirectReader {
    /// Reads through `client`, with a timeout of 10 s per read.
    pub fn new(client: Client) -> Self {
        Self::with_deadline(client, Duration::from_secs(10))
    }

    /// Reads through `client`, with a timeout of `deadline` per read.
    pub fn with_deadline(client: Client, deadline: Duration) -> Self {
        Self {
            client,
            deadline,
            scan_page: SMALL_PAGE,
        }
    }

    /// Scans in pages of `scan_page` objects. Larger pages cost memory, and save round trips.
    #[must_use]
    pub fn with_pages_of(self, scan_page: u32) -> Self {
        Self { scan_page, ..self }
    }

    async fn bounded<T>(
        &self,
        what: String,
        read: BoxFuture<'_, Result<T, kube::Error>>,
    ) -> Result<T, ReadError> {
        let deadline = self.deadline;
        match tokio::time::timeout(deadline, read).await {
            Err(_) => Err(ReadError::Timeout { what, deadline }),
            Ok(Err(source)) => Err(ReadError::Api {
                what,
                source: Box::new(source),
            }),
            Ok(Ok(value)) => Ok(value),
        }
    }

    /// Reads an object of a foreign kind.
    ///
    /// A 404 that does not name the object may mean that the kind is served only in another
    /// version. The group's preferred version is then tried, so that the object is not mistaken for
    /// absent.
    ///
    /// Errors: any other failure, or a timeout.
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

    /// Lists a foreign kind in all namespaces. The list is empty if the kind is not served. The
    /// version is discovered as in [`DirectReader::get_foreign`].
    /// `trim` removes the unneeded parts of each object before the next page is read.
    pub async fn list_foreign(
        &self,
        kind: &ForeignKind,
        trim: fn(&mut Value),
    ) -> Result<Vec<Value>, ReadError> {
        let mut root = kind.root(kind.version);
        let mut asked_version = false;
        let mut items = Vec::new();
        let mut more = String::new();
        loop {
            let path = format!("{root}/{}?limit={}{more}", kind.plural, self.scan_page);
            match self.get_path(path, format!("all {}", kind.plural)).await? {
                Foreign::Found(mut page) => {
                    if let Some(found) = page["items"].as_array_mut() {
                        found.iter_mut().for_each(trim);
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

    /// Whether the kind's API group is installed. Unlike a list, this needs no permission.
    pub async fn serves_group(&self, kind: &ForeignKind) -> Result<bool, ReadError> {
        Ok(self.group(kind).await?.is_some())
    }

    /// The discovery document of the kind's API group, or `None` if the group is not served.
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
        self.bounded(what, read.boxed()).await
    }

    /// The object, or `None` if it does not exist.
    pub async fn get<K: Namespaced>(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<K>, ReadError> {
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        let what = format!("{} {namespace}/{name}", K::kind(&()));
        self.bounded(what, api.get_opt(name).boxed()).await
    }

    /// The TalosCluster of `operation`, or `None` if it does not exist.
    pub async fn cluster_of(
        &self,
        operation: &TalosOperation,
    ) -> Result<Option<TalosCluster>, ReadError> {
        let namespace = operation.metadata.namespace.as_deref().unwrap_or_default();
        self.get(namespace, &operation.spec.cluster_ref.name).await
    }

    /// The cluster-scoped object, or `None` if it does not exist.
    pub async fn get_cluster<K: Object<Scope = ClusterResourceScope>>(
        &self,
        name: &str,
    ) -> Result<Option<K>, ReadError> {
        let api: Api<K> = Api::all(self.client.clone());
        let what = format!("{} {name}", K::kind(&()));
        self.bounded(what, api.get_opt(name).boxed()).await
    }

    /// Every object of the namespace that `selector` (a field selector) matches.
    pub async fn list<K: Namespaced>(
        &self,
        namespace: &str,
        selector: Option<&str>,
    ) -> Result<Vec<K>, ReadError> {
        let api: Api<K> = Api::namespaced(self.client.clone(), namespace);
        self.pages(&api, format!("{} in {namespace}", K::plural(&())), selector)
            .await
    }

    /// The versions of the objects whose `spec.clusterRef` names `cluster`, without their content.
    pub async fn versions<K: Namespaced>(
        &self,
        namespace: &str,
        cluster: &str,
    ) -> Result<Vec<Version>, ReadError> {
        #[derive(serde::Deserialize)]
        struct Item {
            metadata: Version,
        }
        #[derive(serde::Deserialize)]
        struct List {
            items: Option<Vec<Item>>,
        }
        let params = ListParams::default().fields(&format!("spec.clusterRef.name={cluster}"));
        let request = kube::core::Request::new(K::url_path(&(), Some(namespace)));
        let what = format!("{} in {namespace}", K::plural(&()));
        let read = async {
            let request = request
                .list_metadata(&params)
                .map_err(kube::Error::BuildRequest)?;
            self.client.request::<List>(request).await
        };
        let list = self.bounded(what, read.boxed()).await?;
        let items = list.items.into_iter().flatten();
        Ok(items.map(|item| item.metadata).collect())
    }

    /// Every object of all namespaces.
    pub async fn list_all<K: Object>(&self) -> Result<Vec<K>, ReadError> {
        let api: Api<K> = Api::all(self.client.clone());
        self.pages(&api, format!("all {}", K::plural(&())), None)
            .await
    }

    /// The pods that are bound to `node`.
    pub async fn pods_on(&self, node: &str) -> Result<Vec<Pod>, ReadError> {
        let (api, selector) = (
            Api::all(self.client.clone()),
            format!("spec.nodeName={node}"),
        );
        self.pages(&api, format!("the pods on {node}"), Some(&selector))
            .await
    }

    /// The machines in any cluster or namespace that share a hardware UUID, Talos node ID, Node or
    /// etcd member with `seen`. Makes one list request, filtered on the server, per field that is
    /// set.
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

    async fn pages<K: Object>(
        &self,
        api: &Api<K>,
        what: String,
        selector: Option<&str>,
    ) -> Result<Vec<K>, ReadError> {
        let mut params = ListParams::default().limit(PAGE);
        if let Some(selector) = selector {
            params = params.fields(selector);
        }
        let mut items = Vec::new();
        loop {
            let page = self
                .bounded(what.clone(), api.list(&params).boxed())
                .await?;
            if items.is_empty() {
                // Most lists have one page, which need not be copied.
                items = page.items;
            } else {
                items.extend(page.items);
            }
            match page.metadata.continue_.filter(|token| !token.is_empty()) {
                Some(token) => params.continue_token = Some(token),
                None => return Ok(items),
            }
        }
    }

    /// The machines of `cluster`, sorted by name. A field selector filters them on the server.
    pub async fn machines_of(
        &self,
        namespace: &str,
        cluster: &str,
    ) -> Result<FreshMachines, ReadError> {
        self.fresh(namespace, format!("spec.clusterRef.name={cluster}"))
            .await
    }

    /// The machines of `cluster` that have `role`, sorted by name. This avoids reading a thousand
    /// workers to find a few control planes.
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
        let page = self.bounded(what, api.list(&params).boxed()).await?;
        Ok(FreshMachines(page.items))
    }

    async fn fresh(&self, namespace: &str, fields: String) -> Result<FreshMachines, ReadError> {
        let listed = self.list::<ListedMachine>(namespace, Some(&fields)).await?;
        let mut machines: Vec<_> = listed.into_iter().map(|listed| listed.0).collect();
        machines.sort_unstable_by(|a, b| a.metadata.name.cmp(&b.metadata.name));
        Ok(FreshMachines(machines))
    }
}

/// The group's preferred version, if `kind.version` is not served.
fn other_version(group: &Value, kind: &ForeignKind) -> Option<String> {
    let versions = group["versions"].as_array();
    let served = versions.is_some_and(|all| all.iter().any(|v| v["version"] == kind.version));
    group["preferredVersion"]["version"]
        .as_str()
        .filter(|preferred| !served && is_object_name(preferred))
        .map(str::to_owned)
}

/// The metadata that identifies one version of an object. Unlike `ObjectMeta`, it skips the large
/// `managedFields`.
#[derive(Debug, serde::Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Version {
    /// The object's name.
    pub name: String,
    /// The object's UID.
    pub uid: Option<String>,
    /// Changes with the spec.
    pub generation: Option<i64>,
    /// Changes with every write.
    pub resource_version: Option<String>,
}

impl Version {
    /// Whether `metadata` belongs to exactly this version.
    pub fn is_of(&self, metadata: &kube::core::ObjectMeta) -> bool {
        self.uid == metadata.uid && self.resource_version == metadata.resource_version
    }
}

/// The result of reading an object of a foreign kind.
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
/// Only a [`DirectReader`] creates this type, so the quorum rules never count from a cache.
#[derive(Debug, derive_more::Deref)]
#[deref(forward)]
pub struct FreshMachines(Vec<ichor_api::TalosMachine>);
