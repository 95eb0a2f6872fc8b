//! Configures backups for a test cluster: an S3 server, an age key, a Secret and `spec.backup`.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use age::secrecy::ExposeSecret as _;
use ichor_api::backup::BackupRecord;
use ichor_api::{TalosCluster, TalosOperation, TalosOperationStatus, names};
use k8s_openapi::api::core::v1::Secret;
use kube::api::{DeleteParams, Patch, PatchParams};
use kube::{Api, Client};
use serde_json::{Value, json};

use crate::agents::write_private;
use crate::bed::Bed;
use crate::bed::objects::{CLUSTER, NAMESPACE};
use crate::error::{BedError, Result};
use crate::s3::{ACCESS_KEY_ID, BUCKET, S3Server, SECRET_ACCESS_KEY};
use crate::wait::until;

/// The name of the Secret with the bucket's credentials.
pub const SECRET: &str = "backup-credentials";
const LIMIT: Duration = Duration::from_mins(3);

/// The backups of one cluster. They have no schedule until [`Backups::patch`] sets one.
pub struct Backups {
    /// The server that stores them.
    pub s3: S3Server,
    /// The age private key.
    pub identity_file: PathBuf,
    /// The age public key.
    pub recipient: String,
    cluster: String,
    clusters: Api<TalosCluster>,
    operations: Api<TalosOperation>,
    secrets: Api<Secret>,
}

impl Backups {
    /// Configures backups to an empty bucket for the bed's cluster.
    pub async fn enable(bed: &Bed) -> Result<Self> {
        let backups = Self::prepare(bed).await?;
        backups.patch(backups.settings()).await?;
        Ok(backups)
    }

    /// Creates an empty bucket and its Secret, but does not set `spec.backup`.
    pub(crate) async fn prepare(bed: &Bed) -> Result<Self> {
        let directory = bed.state().join("backups");
        let _ = std::fs::remove_dir_all(&directory);
        let (client, ip) = (bed.client("admin").await?, Ipv4Addr::LOCALHOST.into());
        Self::create(client, NAMESPACE, CLUSTER, &directory, ip).await
    }

    /// Configures backups for any cluster whose agent can reach `ip`.
    pub async fn start(
        client: Client,
        namespace: &str,
        cluster: &str,
        directory: &Path,
        ip: IpAddr,
    ) -> Result<Self> {
        let backups = Self::create(client, namespace, cluster, directory, ip).await?;
        backups.patch(backups.settings()).await?;
        Ok(backups)
    }

    async fn create(
        client: Client,
        namespace: &str,
        cluster: &str,
        directory: &Path,
        ip: IpAddr,
    ) -> Result<Self> {
        #[allow(
            deprecated,
            reason = "most installed versions of age support only X25519 keys"
        )]
        let identity = age::x25519::Identity::generate();
        let backups = Self {
            s3: S3Server::start(&directory.join("s3"), ip).await?,
            identity_file: directory.join("age.key"),
            recipient: identity.to_public().to_string(),
            cluster: cluster.to_owned(),
            clusters: Api::namespaced(client.clone(), namespace),
            operations: Api::namespaced(client.clone(), namespace),
            secrets: Api::namespaced(client, namespace),
        };
        write_private(
            &backups.identity_file,
            &format!("{}\n", identity.to_string().expose_secret()),
        )?;
        backups
            .set_credentials(ACCESS_KEY_ID, SECRET_ACCESS_KEY)
            .await?;
        Ok(backups)
    }

    /// The value of `spec.backup`.
    pub(crate) fn settings(&self) -> Value {
        let s3 = json!({"endpoint": self.s3.endpoint, "bucket": BUCKET, "credentialsSecretRef": {"name": SECRET}});
        json!({"s3": s3, "recipients": [self.recipient]})
    }

    /// Creates or updates the Secret.
    pub async fn set_credentials(&self, id: &str, key: &str) -> Result<()> {
        let secret = Patch::Apply(json!({
            "apiVersion": "v1", "kind": "Secret",
            "metadata": {"name": SECRET, "labels": {names::CREDENTIALS: "backup"}},
            "stringData": {"accessKeyID": id, "secretAccessKey": key},
        }));
        let result = self
            .secrets
            .patch(SECRET, &PatchParams::apply("bed").force(), &secret)
            .await;
        result
            .map(drop)
            .map_err(|error| BedError::api("failed to store the bucket's credentials", error))
    }

    /// Merges `settings` into `spec.backup`.
    pub async fn patch(&self, settings: Value) -> Result<()> {
        let patch = Patch::Merge(json!({"spec": {"backup": settings}}));
        let result = self
            .clusters
            .patch(&self.cluster, &PatchParams::default(), &patch)
            .await;
        result
            .map(drop)
            .map_err(|error| BedError::api("failed to set spec.backup", error))
    }

    /// Takes a manual backup.
    pub async fn take(&self) -> Result<BackupRecord> {
        let status = self.run(json!({"etcdSnapshot": {}})).await?;
        status.backup.ok_or(BedError::Refused(status.message))
    }

    /// Creates an operation, waits until it ends, and deletes it.
    pub async fn run(&self, mut spec: Value) -> Result<TalosOperationStatus> {
        let failed = |error| BedError::api("failed to run the backup operation", error);
        let name = format!("backup-{:08x}", rand::random::<u32>());
        spec["clusterRef"] = json!({"name": self.cluster});
        let operation = json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosOperation", "metadata": {"name": name}, "spec": spec});
        self.operations
            .patch(&name, &PatchParams::apply("bed"), &Patch::Apply(operation))
            .await
            .map_err(failed)?;
        let status = until(LIMIT, "the backup to end", || async {
            let operation = self
                .operations
                .get(&name)
                .await
                .map_err(|e| e.to_string())?;
            let (is_over, status) = (
                operation.phase().is_over(),
                operation.status.unwrap_or_default(),
            );
            if is_over {
                Ok(status)
            } else {
                Err(status.message)
            }
        })
        .await?;
        self.operations
            .delete(&name, &DeleteParams::default())
            .await
            .map_err(failed)?;
        Ok(status)
    }

    /// Removes `spec.backup`, and waits until the agent has removed the status.
    pub async fn disable(&self) -> Result<()> {
        self.patch(Value::Null).await?;
        until(LIMIT, "status.backup to be removed", || async {
            let cluster = self
                .clusters
                .get(&self.cluster)
                .await
                .map_err(|e| e.to_string())?;
            cluster
                .status
                .and_then(|status| status.backup)
                .map_or(Ok(()), |status| Err(status.location))
        })
        .await
    }
}
