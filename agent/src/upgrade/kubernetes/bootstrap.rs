//! Applies the bootstrap manifests that Talos generates. Talos itself only creates missing objects.
//!
//! Nothing is ever deleted, and objects that another tool manages are only reported.
//!
//! Like `talosctl upgrade-k8s`, the agent uses server-side apply as the field manager `talos`.

mod object;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ichor_api::TalosCluster;
use ichor_api::kubernetes::{UnappliedManifest, UnappliedReason};
use ichor_talos::{CallError, TalosClient};
use ichor_text::printable;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::discovery::{ApiGroup, ApiResource, Scope};
use kube::{Api, Client, ResourceExt as _};

use self::object::{Id, foreign_manager, rollout};
use crate::runtime::context::Context;
use crate::runtime::credentials::CredentialsError;
use crate::runtime::errors::{chain, is_conflict, is_not_found};
use crate::runtime::kubeconfig::{self, KubeconfigError};

/// The ConfigMap in which Talos lists the objects that it has created.
const INVENTORY: &str = "talos-bootstrap-manifests-inventory";
const OWNING_INVENTORY: &str = "config.k8s.io/owning-inventory";
const FIELD_MANAGER: &str = "talos";

#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    #[error("{}", printable(&.0.to_string()))]
    Talos(#[from] CallError),
    #[error(transparent)]
    Credentials(#[from] CredentialsError),
    #[error("the kubeconfig that Talos issued is invalid: {0}")]
    Kubeconfig(#[from] KubeconfigError),
    #[error("Talos reports no bootstrap manifests")]
    Empty,
    #[error("manifest {} is not a list of objects that this cluster supports", printable(.0))]
    Invalid(String),
    #[error("the request for {} failed: {}", printable(.0), printable(&chain(.1)))]
    Api(String, Box<kube::Error>),
}

fn failed(what: impl ToString) -> impl FnOnce(kube::Error) -> ManifestError {
    move |error| ManifestError::Api(what.to_string(), Box::new(error))
}

/// A cluster administrator's client, with credentials that exist only in memory.
pub struct Admin {
    client: Client,
    inventory: BTreeSet<Id>,
    groups: BTreeMap<String, ApiGroup>,
}

/// The result of applying the manifests.
#[derive(Default)]
pub struct Applied {
    pub unapplied: Vec<UnappliedManifest>,
    /// The remaining manifests wait for the rollouts of the applied ones.
    pub is_partial: bool,
    workloads: Vec<(Api<DynamicObject>, Id)>,
}

impl Admin {
    /// Gets credentials from a control plane. The server that they name may be unreachable from a
    /// pod, and a machine must not choose it, so the agent keeps its known address and authority.
    pub async fn connect(
        ctx: &Context,
        cluster: &TalosCluster,
        talos: &TalosClient,
    ) -> Result<Self, ManifestError> {
        let remote = ctx.credentials.kubernetes_config(cluster).await?;
        let mut config = remote.unwrap_or_else(|| ctx.api.as_ref().clone());
        config.auth_info = kubeconfig::parse(&talos.admin_kubeconfig().await?)?.auth_info;
        config.read_timeout = Some(Duration::from_secs(30));
        let client = (ctx.connect)(config).map_err(|_| KubeconfigError::Malformed)?;
        let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "kube-system");
        let inventory = maps.get_opt(INVENTORY).await.map_err(failed(INVENTORY))?;
        let inventory = inventory.and_then(|map| map.data).unwrap_or_default();
        Ok(Self {
            client,
            inventory: inventory.keys().filter_map(|key| Id::parse(key)).collect(),
            groups: BTreeMap::new(),
        })
    }

    /// Whether the cluster serves `resource`, given as `group/version/plural`, and has such objects.
    pub async fn has_objects(&self, resource: &str) -> Result<bool, ManifestError> {
        let request = http::Request::get(format!("/apis/{resource}?limit=1")).body(Vec::new());
        let request = request
            .map_err(kube::Error::HttpError)
            .map_err(failed(resource))?;
        match self.client.request::<serde_json::Value>(request).await {
            Ok(list) => Ok(list["items"].get(0).is_some()),
            Err(error) if is_not_found(&error) => Ok(false),
            Err(error) => Err(failed(resource)(error)),
        }
    }

    /// Applies the manifests of the control plane `talos`. Safe to repeat.
    ///
    /// `defers_dns` stops before CoreDNS while the network's pods restart. A Node without kube-proxy
    /// would keep sending queries to the old CoreDNS pods.
    pub async fn apply(
        mut self,
        talos: &TalosClient,
        defers_dns: bool,
    ) -> Result<Applied, ManifestError> {
        let mut manifests = talos.manifests().await?;
        if !manifests.iter().any(|manifest| manifest.is_builtin) {
            return Err(ManifestError::Empty);
        }
        // A user's manifest may redefine one of Talos' objects, which is then the user's.
        manifests.sort_by_key(|manifest| manifest.is_builtin);
        let (mut applied, mut seen) = (Applied::default(), BTreeSet::new());
        let mut is_complete = true;
        for manifest in manifests {
            if defers_dns && manifest.id == "11-core-dns" && applied.unfinished().await?.is_some() {
                applied.is_partial = true;
                return Ok(applied);
            }
            let parsed = serde_saphyr::from_str::<Vec<serde_json::Value>>(&manifest.objects).ok();
            let parsed = parsed
                .and_then(|list| serde_json::from_value::<Vec<DynamicObject>>(list.into()).ok());
            let mut is_valid = parsed.is_some();
            let mut objects = parsed.unwrap_or_default();
            // Restarted pods must find their new configuration and permissions.
            objects.sort_by_key(object::is_workload);
            for object in objects {
                let Some((api, id)) = self.locate(&object).await? else {
                    is_valid = false;
                    continue;
                };
                if !seen.insert(id.clone()) {
                    continue;
                }
                let is_awaited = manifest.is_builtin && object::is_workload(&object);
                let result = self
                    .apply_object(&api, &id, object, manifest.is_builtin)
                    .await;
                match result.map_err(failed(&id))? {
                    Some(reason) => applied.report(id, reason),
                    None if is_awaited => applied.workloads.push((api, id)),
                    None => {}
                }
            }
            if !is_valid && manifest.is_builtin {
                return Err(ManifestError::Invalid(manifest.id));
            } else if !is_valid {
                is_complete = false;
                let name = format!("Manifest {}", manifest.id);
                applied.report(name, UnappliedReason::UserManifest);
            }
        }
        if is_complete {
            for id in self.inventory.difference(&seen) {
                let manager = self.manager_of(id).await.map_err(failed(id))?;
                applied.report(id, manager.unwrap_or(UnappliedReason::Obsolete));
            }
        }
        Ok(applied)
    }

    /// The tool that has taken over an object that Talos no longer generates.
    async fn manager_of(&self, id: &Id) -> kube::Result<Option<UnappliedReason>> {
        let group = match kube::discovery::group(&self.client, &id.group).await {
            Err(kube::Error::Discovery(_)) => return Ok(None),
            group => group?,
        };
        let Some((resource, capabilities)) = group.recommended_kind(&id.kind) else {
            return Ok(None);
        };
        let api = self.api(&resource, id, capabilities.scope);
        let unlabeled = DynamicObject::new(&id.name, &resource);
        let live = api.get_opt(&id.name).await?;
        Ok(live.and_then(|live| foreign_manager(&live, &unlabeled)))
    }

    /// The object's API and identity, unless the cluster does not serve its kind.
    async fn locate(
        &mut self,
        object: &DynamicObject,
    ) -> Result<Option<(Api<DynamicObject>, Id)>, ManifestError> {
        let kind = object
            .types
            .as_ref()
            .and_then(|types| GroupVersionKind::try_from(types).ok());
        let (Some(kind), Some(name)) = (kind, object.metadata.name.clone()) else {
            return Ok(None);
        };
        let key = kind.api_version();
        if !self.groups.contains_key(&key) {
            let version = kube::core::GroupVersion::gv(&kind.group, &kind.version);
            match kube::discovery::pinned_group(&self.client, &version).await {
                Ok(group) => self.groups.insert(key.clone(), group),
                Err(error) if is_not_found(&error) => return Ok(None),
                Err(error) => return Err(failed(key)(error)),
            };
        }
        let Some((resource, capabilities)) = self.groups[&key].recommended_kind(&kind.kind) else {
            return Ok(None);
        };
        let namespace = match capabilities.scope {
            Scope::Namespaced => object.namespace().unwrap_or_else(|| "default".to_owned()),
            Scope::Cluster => String::new(),
        };
        let id = Id {
            namespace,
            name,
            group: kind.group,
            kind: kind.kind,
        };
        Ok(Some((self.api(&resource, &id, capabilities.scope), id)))
    }

    fn api(&self, resource: &ApiResource, id: &Id, scope: Scope) -> Api<DynamicObject> {
        match scope {
            Scope::Namespaced => Api::namespaced_with(self.client.clone(), &id.namespace, resource),
            Scope::Cluster => Api::all_with(self.client.clone(), resource),
        }
    }

    /// Applies one object, or returns the reason to report.
    async fn apply_object(
        &self,
        api: &Api<DynamicObject>,
        id: &Id,
        mut object: DynamicObject,
        is_builtin: bool,
    ) -> kube::Result<Option<UnappliedReason>> {
        let params = PatchParams::apply(FIELD_MANAGER).force();
        object
            .annotations_mut()
            .insert(OWNING_INVENTORY.to_owned(), INVENTORY.to_owned());
        let mut conflicts = 0;
        loop {
            let live = api.get_opt(&id.name).await?;
            match &live {
                Some(live) if let Some(reason) = foreign_manager(live, &object) => {
                    return Ok(Some(reason));
                }
                None if self.inventory.contains(id) => return Ok(Some(UnappliedReason::Deleted)),
                _ => {}
            }
            if !is_builtin {
                let result = api
                    .patch(&id.name, &params.dry_run(), &Patch::Apply(&object))
                    .await;
                let is_same = live
                    .zip(result.ok())
                    .is_some_and(|(live, new)| object::has_same_content(live, new));
                return Ok((!is_same).then_some(UnappliedReason::UserManifest));
            }
            // The write fails if a GitOps controller has adopted the object since the read.
            object.metadata.resource_version = live.and_then(|live| live.metadata.resource_version);
            match api.patch(&id.name, &params, &Patch::Apply(&object)).await {
                Err(error) if is_conflict(&error) && conflicts < 3 => conflicts += 1,
                result => return result.map(|_| None),
            }
        }
    }
}

impl Applied {
    fn report(&mut self, object: impl ToString, reason: UnappliedReason) {
        self.unapplied.push(UnappliedManifest {
            object: printable(&object.to_string()).into_owned(),
            reason,
        });
    }

    /// The progress of the first applied workload that has not finished its rollout.
    pub async fn unfinished(&self) -> Result<Option<String>, ManifestError> {
        for (api, id) in &self.workloads {
            let live = api.get(&id.name).await.map_err(failed(id))?;
            if let Some(progress) = rollout(&live) {
                return Ok(Some(format!("{} ({progress})", printable(&id.to_string()))));
            }
        }
        Ok(None)
    }
}
