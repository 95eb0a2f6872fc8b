//! Checks that a Secret is labeled for the purpose that it is used for.
//!
//! Without the label, the author of a TalosCluster could make the agent use a Secret that they have
//! no permission to read.

use ichor_api::names::CREDENTIALS;
use k8s_openapi::api::core::v1::Secret;
use kube::ResourceExt as _;

use ichor_text::shell::Command;

/// The purpose of the credentials in a Secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A talosconfig.
    Talos,
    /// A kubeconfig.
    Kubernetes,
    /// The access key of a backup bucket.
    Backup,
    /// A token for a Git host.
    Git,
    /// The configurations for new machines.
    Configuration,
}

impl Purpose {
    /// Value of the label [`CREDENTIALS`].
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Talos => "talos",
            Self::Kubernetes => "kubernetes",
            Self::Backup => "backup",
            Self::Git => "git",
            Self::Configuration => "configuration",
        }
    }
}

/// Checks that `secret` is labeled for `purpose`. For Talos, a Secret that Talos' ServiceAccount
/// controller owns also qualifies.
///
/// Errors: a message with the command that adds the label.
pub fn is_for(secret: &Secret, purpose: Purpose) -> Result<(), String> {
    let label = secret.labels().get(CREDENTIALS);
    let marked = label.is_some_and(|value| value == purpose.as_str());
    if marked || (purpose == Purpose::Talos && is_of_talos(secret)) {
        return Ok(());
    }
    let namespace = secret.metadata.namespace.as_deref().unwrap_or_default();
    let name = secret.metadata.name.as_deref().unwrap_or_default();
    let purpose = purpose.as_str();
    let label = Command::new("kubectl label secret")
        .namespace(namespace)
        .arg(name)
        .arg(format_args!("{CREDENTIALS}={purpose}"))
        .words("--overwrite");
    Err(format!(
        "Secret {namespace}/{name} is not labeled as {purpose} credentials. To allow Ichor to use it: {label}"
    ))
}

fn is_of_talos(secret: &Secret) -> bool {
    secret.owner_references().iter().any(|owner| {
        owner.api_version == "talos.dev/v1alpha1"
            && owner.kind == "ServiceAccount"
            && owner.controller == Some(true)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn secret(metadata: serde_json::Value) -> Secret {
        let mut secret: Secret = serde_json::from_value(json!({"metadata": metadata})).unwrap();
        secret.metadata.namespace = Some("default".into());
        secret.metadata.name = Some("s".into());
        secret
    }

    #[test]
    fn secret_is_used_only_for_its_labeled_purpose() {
        let all = [Purpose::Talos, Purpose::Kubernetes, Purpose::Git];
        for said in all {
            let secret = secret(json!({"labels": {CREDENTIALS: said.as_str()}}));
            for wanted in all {
                assert_eq!(is_for(&secret, wanted).is_ok(), said == wanted);
            }
        }
        let refusal = is_for(&secret(json!({})), Purpose::Talos).unwrap_err();
        let label =
            "kubectl label secret -n default s ichor.maesh.dev/credentials=talos --overwrite";
        assert!(refusal.ends_with(label), "{refusal}");
    }

    #[test]
    fn talos_service_account_secret_is_recognized_by_its_owner() {
        let owned_by = |api_version: &str, controller: bool| {
            secret(json!({"ownerReferences": [{
                "apiVersion": api_version, "kind": "ServiceAccount", "name": "s", "uid": "1",
                "controller": controller,
            }]}))
        };
        let talos = owned_by("talos.dev/v1alpha1", true);
        assert!(is_for(&talos, Purpose::Talos).is_ok());
        assert!(is_for(&talos, Purpose::Kubernetes).is_err());
        assert!(is_for(&talos, Purpose::Git).is_err());
        assert!(is_for(&owned_by("talos.dev/v1alpha1", false), Purpose::Talos).is_err());
        assert!(is_for(&owned_by("v1", true), Purpose::Talos).is_err());
    }
}
