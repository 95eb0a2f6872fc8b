//! The settings and status of etcd backups.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{SecretReference, TalosCluster};

/// How many backups the status lists.
pub const LISTED: usize = 50;
/// The name of the agent's emptyDir volume, which holds nothing that a drain could lose.
pub const SPOOL_VOLUME: &str = "ichor-backup-spool";

/// Settings for verified, encrypted etcd backups.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupSpec {
    /// When to take backups, in the syntax of a CronJob, such as `0 */6 * * *` or `@daily`. Without it, backups are taken only on request and before upgrades.
    /// Backups ignore maintenance windows, pauses and holds. After several missed times, the agent takes one backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 128))]
    pub schedule: Option<String>,
    /// The IANA time zone of the schedule. Defaults to `UTC`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 64))]
    pub time_zone: Option<String>,
    /// The bucket that stores the backups. Changing it outside Git requires the RBAC verb `override`.
    pub s3: S3Bucket,
    /// The age public keys to encrypt to. Each matching private key can decrypt a backup. Changing them outside Git requires the RBAC verb `override`.
    /// Use either X25519 keys or post-quantum keys, not both. SSH keys and age plugins are not supported.
    #[schemars(length(min = 1, max = 16), inner(length(max = 2048)))]
    pub recipients: Vec<String>,
    /// How many backups to keep. Scheduled backups, upgrade backups and each user's manual backups are counted separately. With `0`, none is deleted.
    /// Manual backups without a recorded user are counted together.
    #[serde(default = "default_keep")]
    #[schemars(range(min = 0, max = 1000))]
    pub keep: i32,
}

fn default_keep() -> i32 {
    30
}

/// A bucket in an S3-compatible store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct S3Bucket {
    /// The URL of the store, without the bucket. Defaults to the AWS endpoint of the region.
    /// The agent honors the environment variables `HTTPS_PROXY` and `NO_PROXY`, which the chart value `extraEnv` can set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 512))]
    pub endpoint: Option<String>,
    /// The region of the bucket. Defaults to `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 63))]
    pub region: Option<String>,
    /// The name of the bucket, which must exist.
    #[schemars(length(min = 1, max = 255))]
    pub bucket: String,
    /// The directory in the bucket. Defaults to the name of the TalosCluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 255))]
    pub prefix: Option<String>,
    /// Addresses the bucket as a subdomain of the endpoint instead of as a path.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub virtual_hosted_style: bool,
    /// The PEM certificates to trust for the endpoint, instead of the public certificate authorities. Give either a private
    /// CA, or the store's own certificate, such as a self-signed one. The store's own certificate is then accepted whatever
    /// its names and dates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String", length(min = 1, max = 16384))]
    pub ca: Option<String>,
    /// A Secret with the keys `accessKeyID` and `secretAccessKey`. Requires the label `ichor.maesh.dev/credentials: backup`.
    /// The agent never takes credentials from its environment or from instance metadata.
    pub credentials_secret_ref: SecretReference,
}

/// Why a backup was taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum BackupTrigger {
    /// By `spec.backup.schedule`.
    Scheduled,
    /// At a user's request.
    Manual,
    /// Before a step of an upgrade.
    Upgrade,
    /// A value of a newer release.
    #[serde(other)]
    #[schemars(skip)]
    Unknown,
}

/// A verified backup.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupRecord {
    /// The key of the object in the bucket.
    pub key: String,
    /// When the snapshot started.
    pub taken_at: Time,
    /// Why the backup was taken.
    pub trigger: BackupTrigger,
    /// The size of the object, in bytes.
    pub size: i64,
    /// The size of the etcd database, in bytes.
    pub database_size: i64,
    /// The etcd revision of the snapshot.
    pub revision: i64,
    /// The TalosMachine that supplied the snapshot.
    pub machine: String,
}

/// The backups that the agent last found in the bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct BackupStatus {
    /// The endpoint, bucket and prefix that this status describes.
    #[serde(default)]
    pub location: String,
    /// A hash of the recipients, by which the agent detects and reports a change.
    #[serde(default)]
    pub recipients_hash: String,
    /// When the next scheduled backup is due. Stays in the past until a backup succeeds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub due_at: Option<Time>,
    /// The last 50 verified backups, newest first.
    /// The agent refreshes the list from the bucket after each backup, and once an hour.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub verified: Vec<BackupRecord>,
}

impl BackupStatus {
    /// Whether a scheduled backup is more than an hour late.
    pub fn is_overdue(&self, now: Timestamp) -> bool {
        let due = self.due_at.as_ref();
        due.is_some_and(|due| now.duration_since(due.0) > SignedDuration::from_hours(1))
    }
}

impl TalosCluster {
    /// The status of the backups, if they are configured.
    pub fn backup_status(&self) -> Option<&BackupStatus> {
        self.spec.backup.as_ref()?;
        self.status.as_ref()?.backup.as_ref()
    }

    /// The newest verified backup.
    pub fn last_backup(&self) -> Option<&BackupRecord> {
        self.backup_status()?.verified.first()
    }

    /// The endpoint, bucket and prefix of the backups, if they are configured.
    pub fn backup_location(&self) -> Option<String> {
        let s3 = &self.spec.backup.as_ref()?.s3;
        let endpoint = s3.endpoint.as_deref();
        let store = endpoint.map_or("s3:/", |url| url.trim_end_matches('/'));
        Some(format!("{store}/{}/{}", s3.bucket, self.backup_prefix()))
    }

    /// The directory of the backups in their bucket, without surrounding slashes.
    pub fn backup_prefix(&self) -> String {
        let backup = self.spec.backup.as_ref();
        let prefix = backup.and_then(|backup| backup.s3.prefix.as_deref());
        let prefix = prefix.or(self.metadata.name.as_deref()).unwrap_or_default();
        prefix.trim_matches('/').to_owned()
    }
}
