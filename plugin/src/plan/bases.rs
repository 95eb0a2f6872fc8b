//! Checks that a join Secret is usable and, in a migrated cluster, agrees with the patches.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use ichor_api::names::CREDENTIALS;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_import::BaseAudit;
use ichor_machine_config::yaml::{self, Node};
use ichor_rules::credentials::{Purpose, is_for};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use serde_json::Value;

use crate::client::resources::{self, name_of, namespace_of};
use crate::client::session::Session;

/// A join Secret, compared with the patches of its cluster.
#[derive(Debug)]
pub struct JoinSecret {
    /// The Secret's namespace.
    pub namespace: String,
    /// The Secret's name.
    pub name: String,
    /// The findings, or why there are none.
    pub audit: Result<BaseAudit, String>,
}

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
            let path = format!("/api/v1/namespaces/{namespace}/secrets/{name}");
            let secret = session.get(&path).await;
            secrets.push(secret.map_err(|error| error.to_string())?);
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
    let (reader, namespace) = (session.reader(), namespace_of(&cluster.metadata));
    let Some(secret) = reader.get::<Secret>(namespace, name).await.ok()? else {
        return Some(format!("Secret {name} does not exist"));
    };
    if is_for(&secret, Purpose::Configuration).is_err() {
        return Some(format!(
            "Secret {name} lacks the label {CREDENTIALS}=configuration"
        ));
    }
    let data = secret.data.unwrap_or_default();
    let trusted = trusted_authorities(session, cluster).await;
    machines.iter().find_map(|machine| {
let keys = machine.join_secret_keys();
let Some((key, file)) = keys.iter().find_map(|key| data.get_key_value(key)) else {
return Some(format!("Secret {name} has no configuration for {}", name_of(&machine.metadata)));
};
let own = documents(file).iter().find_map(|document| pem(document.get("machine")?.get("ca")?.get("crt")?))?;
(!trusted.as_ref()?.contains(&own)).then(|| format!("{key} in Secret {name} has another Talos CA (machine.ca) than the agent's talosconfig"))
})
}

/// The CA certificates in the agent's talosconfig, if the caller can read that Secret.
async fn trusted_authorities(session: &Session, cluster: &TalosCluster) -> Option<String> {
    let name = &cluster.spec.talos.credentials_secret_ref.name;
    let (reader, namespace) = (session.reader(), namespace_of(&cluster.metadata));
    let data = reader.get::<Secret>(namespace, name).await.ok()??.data?;
    let config = documents(data.get("talosconfig").or(data.get("config"))?).pop()?;
    let context = config.get("context")?.text()?;
    pem(config.get("contexts")?.get(context)?.get("ca")?)
}

fn documents(file: &ByteString) -> Vec<Node> {
    yaml::parse(&String::from_utf8_lossy(&file.0)).unwrap_or_default()
}

/// Decodes certificates, and drops their line breaks.
fn pem(encoded: &Node) -> Option<String> {
    let text = String::from_utf8(STANDARD.decode(encoded.text()?).ok()?).ok()?;
    text.contains("BEGIN CERTIFICATE")
        .then(|| text.split_whitespace().collect())
}
