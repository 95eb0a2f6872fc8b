//! Checks that a join Secret is usable and, in a migrated cluster, agrees with the patches.

use std::collections::BTreeSet;

use ichor_api::names::CREDENTIALS;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_import::BaseAudit;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;
use serde_json::Value;

use crate::error::Request;
use crate::resources::{self, name_of, namespace_of};
use crate::session::Session;
use crate::view::doctor::JoinSecret;

/// Returns `None` without an adopting patch, because the settings in such a cluster's Secret are deliberate.
pub async fn audit(
    session: &Session,
    cluster: &TalosCluster,
    machines: &[&TalosMachine],
) -> Option<JoinSecret> {
    let (name, namespace) = (
        &cluster.spec.talos.config_secret_ref.as_ref()?.name,
        namespace_of(&cluster.metadata),
    );
    let mut patches = resources::patches(session, Some(namespace)).await.ok()?;
    patches.retain(|patch| patch.spec.cluster_ref.name == name_of(&cluster.metadata));
    patches.iter().find(|patch| patch.spec.adopt)?;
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
        BaseAudit::of_secret(name, &secrets, patches, machines).map_err(|error| error.to_string())
    };
    Some(JoinSecret {
        namespace: namespace.to_owned(),
        name: name.clone(),
        audit: audit.await,
    })
}

/// Why the join Secret could not rebuild one of `machines`. `None` also if the caller cannot read it.
pub async fn unusable(
    session: &Session,
    cluster: &TalosCluster,
    machines: &[&TalosMachine],
) -> Option<String> {
    let name = &cluster.spec.talos.config_secret_ref.as_ref()?.name;
    let secret: Option<Secret> = session
        .reader()
        .get(namespace_of(&cluster.metadata), name)
        .await
        .ok()?;
    let Some(secret) = secret else {
        return Some(format!("Secret {name} does not exist"));
    };
    if secret
        .labels()
        .get(CREDENTIALS)
        .is_none_or(|purpose| purpose != "configuration")
    {
        return Some(format!(
            "Secret {name} lacks the label {CREDENTIALS}=configuration"
        ));
    }
    let data = secret.data.unwrap_or_default();
    let lacking = machines.iter().find(|m| {
        m.join_secret_keys()
            .iter()
            .all(|key| !data.contains_key(key))
    })?;
    Some(format!(
        "Secret {name} has no configuration for {}",
        name_of(&lacking.metadata)
    ))
}
