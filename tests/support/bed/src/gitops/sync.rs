//! Simulates one sync: applies the manifests in Git, prunes, and updates the status.

use std::collections::BTreeSet;
use std::time::Duration;

use kube::api::{ApiResource, DeleteParams, DynamicObject, Patch, PatchParams};
use kube::core::GroupVersionKind;
use kube::{Api, Client};
use serde_json::{Value, json};

use super::{API_VERSION, Applied, BRANCH, GitOps, Manager, NAME, argocd, documents, flux};
use crate::bed::objects::NAMESPACE;
use crate::error::{BedError, Result};
use crate::wait::until;

impl GitOps {
    /// Applies the objects in Git, prunes removed ones, and writes the controller's status. Returns
    /// one line per object. Waits for the webhook if it is not serving yet.
    ///
    /// Errors: a document is invalid, or an object is rejected. Objects that were already applied
    /// are not rolled back.
    pub async fn sync(&self) -> Result<Vec<String>> {
        let client = self.controller().await?;
        let (documents, revision) = self.host().repository(|repository| {
            let revision = repository.head(BRANCH);
            documents::deployed(repository).map(|all| (all, revision.unwrap_or_default()))
        })?;
        let mut told = Vec::new();
        let mut now = BTreeSet::new();
        for document in documents {
            let object = identity(&document)?;
            self.apply(&client, &object, document).await?;
            told.push(format!("{} {}/{} applied", object.0, object.1, object.2));
            now.insert(object);
        }
        let gone: Vec<Applied> = self.applied().difference(&now).cloned().collect();
        // Keep tracking each object until it is pruned, so that a later sync can retry.
        self.applied().extend(now.iter().cloned());
        for object in gone {
            prune(&client, &object).await?;
            told.push(format!("{} {}/{} pruned", object.0, object.1, object.2));
            self.applied().remove(&object);
        }
        let all: Vec<Applied> = now.into_iter().collect();
        self.report(&client, &revision, &all).await?;
        Ok(told)
    }

    async fn apply(&self, client: &Client, object: &Applied, mut document: Value) -> Result<()> {
        let mark = match self.manager {
            Manager::None => json!({}),
            Manager::ArgoCd => argocd::mark(object),
            Manager::Flux => flux::mark(),
        };
        for (key, marks) in mark.as_object().into_iter().flatten() {
            for (name, value) in marks.as_object().into_iter().flatten() {
                document["metadata"][key][name] = value.clone();
            }
        }
        let api = api_of(client, object);
        let params = PatchParams::apply(self.manager.field_manager()).force();
        let what = format!("the sync of {} {}/{}", object.0, object.1, object.2);
        until(Duration::from_mins(1), &what, async || {
            match api
                .patch(&object.2, &params, &Patch::Apply(&document))
                .await
            {
                Ok(_) => Ok(Ok(())),
                Err(kube::Error::Api(status))
                    if status.message.contains("failed calling webhook") =>
                {
                    Err(status.message)
                }
                Err(error) => Ok(Err(error)),
            }
        })
        .await?
        .map_err(|e| failure(format!("{what} failed"), e))
    }

    async fn report(&self, client: &Client, revision: &str, all: &[Applied]) -> Result<()> {
        let now = jiff::Timestamp::now().to_string();
        let namespace = self.manager.namespace();
        let write =
            async |group: &str, version: &str, kind: &str, subresource: bool, patch: Value| {
                let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, kind));
                let api: Api<DynamicObject> =
                    Api::namespaced_with(client.clone(), namespace, &resource);
                let (params, patch) = (PatchParams::default(), Patch::Merge(&patch));
                let answer = if subresource {
                    api.patch_status(NAME, &params, &patch).await
                } else {
                    api.patch(NAME, &params, &patch).await
                };
                answer.map(drop).map_err(|e| {
                    BedError::api(format!("failed to write the status of {kind} {NAME}"), e)
                })
            };
        match self.manager {
            Manager::None => Ok(()),
            Manager::ArgoCd => {
                let status = argocd::status(&self.repository_url(), revision, &now, all);
                // Argo CD's CRD has no status subresource.
                write("argoproj.io", "v1alpha1", "Application", false, status).await
            }
            Manager::Flux => {
                let fetched = flux::fetched(revision, &now);
                write(
                    "source.toolkit.fluxcd.io",
                    "v1",
                    "GitRepository",
                    true,
                    fetched,
                )
                .await?;
                let status = flux::status(revision, &now, all);
                write(
                    "kustomize.toolkit.fluxcd.io",
                    "v1",
                    "Kustomization",
                    true,
                    status,
                )
                .await
            }
        }
    }
}

/// Reports a rejection by its message, because `kube::Error` also prints the whole response.
pub(crate) fn failure(what: String, error: kube::Error) -> BedError {
    match error {
        kube::Error::Api(status) => BedError::Refused(format!("{what}: {}", status.message)),
        error => BedError::api(what, error),
    }
}

/// Kind, namespace and name of a document, which is one of Ichor's resources. The namespace
/// defaults to the cluster's, which is also where the plugin looks for such a manifest.
fn identity(document: &Value) -> Result<Applied> {
    let text = |pointer: &str| {
        let found = document.pointer(pointer).and_then(Value::as_str);
        found.map(str::to_owned).ok_or_else(|| {
            BedError::Refused(format!(
                "a manifest in Git is missing {pointer}: {document}"
            ))
        })
    };
    if text("/apiVersion")? != API_VERSION {
        return Err(BedError::Refused(format!(
            "the simulated sync supports only Ichor resources, but found {} {}",
            text("/apiVersion")?,
            text("/kind")?
        )));
    }
    Ok((
        text("/kind")?,
        text("/metadata/namespace").unwrap_or_else(|_| NAMESPACE.to_owned()),
        text("/metadata/name")?,
    ))
}

fn api_of(client: &Client, (kind, namespace, _): &Applied) -> Api<DynamicObject> {
    let resource =
        ApiResource::from_gvk(&GroupVersionKind::gvk("ichor.maesh.dev", "v1alpha1", kind));
    Api::namespaced_with(client.clone(), namespace, &resource)
}

async fn prune(client: &Client, object: &Applied) -> Result<()> {
    let api = api_of(client, object);
    match api.delete(&object.2, &DeleteParams::default()).await {
        Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
        Err(error) => Err(failure(
            format!("failed to prune {} {}", object.0, object.2),
            error,
        )),
        Ok(_) => Ok(()),
    }
}
