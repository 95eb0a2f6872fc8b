//! Loads talosconfigs, kubeconfigs and machine configurations from Secrets in the TalosCluster's
//! namespace. Credentials are cached for a minute, or until a machine rejects them.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use ichor_api::{TalosCluster, TalosConfigPatch};
use ichor_k8s::DirectReader;
use ichor_lock::clock::Clock;
use ichor_rules::credentials::{Purpose, is_for};
use ichor_talos::config::{ConfigError, TalosConfig};
use ichor_text::shell::Command;
use k8s_openapi::api::core::v1::Secret;
use kube::Client;
use tokio::sync::Mutex;

use super::kubeconfig::KubeconfigError;
use crate::runtime::time;

/// How long credentials are used before their Secret is read again.
const KEPT: Duration = Duration::from_mins(1);
/// How often a failed read of a Secret is repeated.
const RETRIES: u8 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// The command that lets the agent read `secret`, given as `namespace/name`.
fn grant(secret: &str) -> Command {
    let namespace = secret.split('/').next().unwrap_or_default();
    Command::new("kubectl ichor init --only-namespace --apply").namespace(namespace)
}

/// Why credentials cannot be used. `secret` is `namespace/name`.
#[derive(Clone, Debug, thiserror::Error)]
pub enum CredentialsError {
    #[error("the machine's TalosCluster does not exist")]
    NoCluster,
    #[error(
        "failed to read Secret {secret}: {why}. If the agent lacks permission, grant it: {}", grant(.secret)
    )]
    Unreadable { secret: String, why: String },
    /// The Secret does not exist, lacks the key, or is not marked for this purpose.
    #[error("{0}")]
    Missing(String),
    #[error("cannot use Secret {secret}: {why}")]
    Talos { secret: String, why: ConfigError },
    #[error("the kubeconfig in Secret {secret} is invalid: {why}")]
    Kubeconfig {
        secret: String,
        why: KubeconfigError,
    },
}

/// Values and the time of their read, by namespace and name of the Secret.
type BySecret<T> = HashMap<(String, String), (Duration, T)>;

fn key_of(cluster: &TalosCluster, secret: &str) -> (String, String) {
    let namespace = cluster.metadata.namespace.clone().unwrap_or_default();
    (namespace, secret.to_owned())
}

/// The cached credentials of every cluster.
pub struct Credentials {
    reader: DirectReader,
    own: Client,
    clock: Arc<dyn Clock>,
    talos: Mutex<BySecret<Arc<TalosConfig>>>,
    kubernetes: Mutex<BySecret<Client>>,
}

impl Credentials {
    /// Reads Secrets through `reader`; `own` is the cluster that the agent runs in.
    pub fn new(reader: DirectReader, own: Client, clock: Arc<dyn Clock>) -> Self {
        Self {
            reader,
            own,
            clock,
            talos: Mutex::default(),
            kubernetes: Mutex::default(),
        }
    }

    /// The talosconfig of `cluster`.
    pub async fn talos(
        &self,
        cluster: &TalosCluster,
    ) -> Result<Arc<TalosConfig>, CredentialsError> {
        let key = key_of(cluster, &cluster.spec.talos.credentials_secret_ref.name);
        let mut talos = self.talos.lock().await;
        let now = self.clock.now();
        if let Some((at, value)) = talos.get(&key)
            && now.saturating_sub(*at) < KEPT
        {
            return Ok(value.clone());
        }
        let text = self
            .read(&key.0, &key.1, Purpose::Talos, &["talosconfig", "config"])
            .await?;
        let config =
            TalosConfig::parse(&text, time::now()).map_err(|why| CredentialsError::Talos {
                secret: format!("{}/{}", key.0, key.1),
                why,
            })?;
        let config = Arc::new(config);
        talos.insert(key, (now, config.clone()));
        Ok(config)
    }

    /// Drops the cached talosconfig of `cluster`, so that the next use reads it again.
    pub async fn forget_talos(&self, cluster: &TalosCluster) {
        let key = key_of(cluster, &cluster.spec.talos.credentials_secret_ref.name);
        self.talos.lock().await.remove(&key);
    }

    /// A client for the Kubernetes cluster that `cluster`'s machines belong to.
    pub async fn kubernetes(&self, cluster: &TalosCluster) -> Result<Client, CredentialsError> {
        let Some(secret) = cluster.kubeconfig_secret() else {
            return Ok(self.own.clone());
        };
        let key = key_of(cluster, &secret.name);
        let mut kubernetes = self.kubernetes.lock().await;
        let now = self.clock.now();
        if let Some((at, value)) = kubernetes.get(&key)
            && now.saturating_sub(*at) < KEPT
        {
            return Ok(value.clone());
        }
        let config = self.kubeconfig(&key.0, &key.1).await?;
        // Discard the error, which may quote the kubeconfig.
        let client =
            ichor_k8s::connect::client(config).map_err(|_| CredentialsError::Kubeconfig {
                secret: format!("{}/{}", key.0, key.1),
                why: KubeconfigError::Malformed,
            })?;
        kubernetes.insert(key, (now, client.clone()));
        Ok(client)
    }

    /// The address and credentials of `cluster`, unless it is the agent's own.
    pub async fn kubernetes_config(
        &self,
        cluster: &TalosCluster,
    ) -> Result<Option<kube::Config>, CredentialsError> {
        let Some(secret) = cluster.kubeconfig_secret() else {
            return Ok(None);
        };
        let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
        self.kubeconfig(namespace, &secret.name).await.map(Some)
    }

    async fn kubeconfig(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<kube::Config, CredentialsError> {
        let keys = ["kubeconfig", "value"];
        let text = self
            .read(namespace, name, Purpose::Kubernetes, &keys)
            .await?;
        let secret = format!("{namespace}/{name}");
        super::kubeconfig::parse(&text).map_err(|why| CredentialsError::Kubeconfig { secret, why })
    }

    /// Reads the first of `keys` that exists in the machine configuration Secret. It is not cached.
    pub async fn configuration(
        &self,
        cluster: &TalosCluster,
        keys: &[String],
    ) -> Result<String, CredentialsError> {
        let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
        let Some(secret) = &cluster.spec.talos.config_secret_ref else {
            let name = cluster.metadata.name.as_deref().unwrap_or_default();
            return Err(CredentialsError::Missing(format!(
                "TalosCluster {name} has no spec.talos.configSecretRef. Set it to a Secret that contains the machine configurations"
            )));
        };
        let keys: Vec<&str> = keys.iter().map(String::as_str).collect();
        let purpose = Purpose::Configuration;
        self.read(namespace, &secret.name, purpose, &keys).await
    }

    /// The text of `patch`, from its spec or its Secret, and the Secret's version. It is not cached.
    pub async fn patch(
        &self,
        patch: &TalosConfigPatch,
    ) -> Result<(String, Option<String>), CredentialsError> {
        let Some(source) = &patch.spec.patch_from else {
            return Ok((patch.spec.patch.clone(), None));
        };
        let namespace = patch.metadata.namespace.as_deref().unwrap_or_default();
        let from = &source.secret_key_ref;
        self.read_versioned(namespace, &from.name, Purpose::Configuration, &[&from.key])
            .await
    }

    /// The access key ID and the secret access key of a backup bucket. They are not cached.
    pub async fn bucket(
        &self,
        namespace: &str,
        secret: &str,
    ) -> Result<(String, String), CredentialsError> {
        let id = self
            .read(namespace, secret, Purpose::Backup, &["accessKeyID"])
            .await?;
        let key = self
            .read(namespace, secret, Purpose::Backup, &["secretAccessKey"])
            .await?;
        Ok((id, key))
    }

    async fn read(
        &self,
        namespace: &str,
        name: &str,
        purpose: Purpose,
        keys: &[&str],
    ) -> Result<String, CredentialsError> {
        Ok(self.read_versioned(namespace, name, purpose, keys).await?.0)
    }

    async fn read_versioned(
        &self,
        namespace: &str,
        name: &str,
        purpose: Purpose,
        keys: &[&str],
    ) -> Result<(String, Option<String>), CredentialsError> {
        let get = || self.reader.get::<Secret>(namespace, name);
        let mut result = get().await;
        // One API server that restarts or hangs says nothing about the credentials.
        for _ in 0..RETRIES {
            if result.as_ref().is_err_and(|error| !error.is_forbidden()) {
                tokio::time::sleep(RETRY_DELAY).await;
                result = get().await;
            }
        }
        let secret = result
            .map_err(|e| CredentialsError::Unreadable {
                secret: format!("{namespace}/{name}"),
                why: e.cause(),
            })?
            .ok_or_else(|| {
                if purpose == Purpose::Talos {
                    // A Secret created by hand would block a Talos ServiceAccount of that name.
                    return CredentialsError::Missing(format!(
                        "the talosconfig Secret {namespace}/{name} does not exist"
                    ));
                }
                CredentialsError::Missing(format!(
                    "Secret {namespace}/{name} does not exist. Create it with the key {} and the label {}={}",
                    ichor_text::printable(if purpose == Purpose::Backup { "accessKeyID, the key secretAccessKey" } else { keys[0] }),
                    ichor_api::names::CREDENTIALS,
                    purpose.as_str()
                ))
            })?;
        is_for(&secret, purpose).map_err(CredentialsError::Missing)?;
        let data = secret.data.unwrap_or_default();
        let bytes = keys.iter().find_map(|key| data.get(*key)).ok_or_else(|| {
            CredentialsError::Missing(format!(
                "Secret {namespace}/{name} has no key {}",
                ichor_text::printable(&keys.join(" or "))
            ))
        })?;
        let text = ichor_text::decode(&bytes.0).ok_or_else(|| {
            CredentialsError::Missing(format!(
                "the value in Secret {namespace}/{name} is not valid UTF-8 or UTF-16"
            ))
        })?;
        Ok((text, secret.metadata.resource_version))
    }
}
