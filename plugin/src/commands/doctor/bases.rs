//! Compares the join Secret of a migrated cluster with its patches.

use std::collections::BTreeSet;

use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine};
use ichor_import::BaseAudit;
use serde_json::Value;

use crate::error::Request;
use crate::resources::{self, PATCHES, name_of, namespace_of};
use crate::session::Session;
use crate::view::doctor::{JoinSecret, Seen};

/// Returns `None` without an adopting patch, because the settings in such a cluster's Secret are deliberate.
pub(super) async fn audit(
    session: &Session,
    cluster: &TalosCluster,
    machines: &Seen<Vec<TalosMachine>>,
) -> Option<JoinSecret> {
    let (name, namespace) = (
        &cluster.spec.talos.config_secret_ref.as_ref()?.name,
        namespace_of(&cluster.metadata),
    );
    let (request, path) = (
        Request::many("list", PATCHES, Some(namespace)),
        resources::path("talosconfigpatches", Some(namespace)),
    );
    let mut patches: Vec<TalosConfigPatch> = session
        .list::<TalosConfigPatch, _>(request, &path, "")
        .await
        .ok()?;
    patches.retain(|patch| patch.spec.cluster_ref.name == name_of(&cluster.metadata));
    patches.iter().find(|patch| patch.spec.adopt)?;
    let mut machines: Vec<_> = machines.iter().flatten().flatten().collect();
    machines.retain(|own| {
        own.spec.approved
            && namespace_of(&own.metadata) == namespace
            && own.spec.cluster_ref.name == name_of(&cluster.metadata)
    });
    let sources = patches.iter().flat_map(|patch| &patch.spec.patch_from);
    let names: BTreeSet<_> = sources
        .map(|source| &source.secret_key_ref.name)
        .chain([name])
        .cloned()
        .collect();
    let audit = async {
        let mut secrets: Vec<Value> = Vec::new();
        for name in &names {
            let (request, path) = (
                Request::one("get", "secrets", namespace, name),
                format!("/api/v1/namespaces/{namespace}/secrets/{name}"),
            );
            secrets.push(
                session
                    .get(request, &path)
                    .await
                    .map_err(|error| error.to_string())?,
            );
        }
        BaseAudit::of_secret(name, &secrets, patches, &machines).map_err(|error| error.to_string())
    };
    Some(JoinSecret {
        namespace: namespace.to_owned(),
        name: name.clone(),
        audit: audit.await,
    })
}
