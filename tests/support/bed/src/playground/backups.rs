//! `playground up --backups`.

use std::path::PathBuf;

use ichor_text::shell::Command;
use serde::Serialize;
use serde_json::json;

use super::Playground;
use crate::agents::write_private;
use crate::backups::Backups;
use crate::error::Result;
use crate::s3::{ACCESS_KEY_ID, BUCKET, SECRET_ACCESS_KEY};

/// What an administrator keeps outside the cluster.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupAccess {
    /// The URL of the S3 server.
    pub endpoint: String,
    /// The name of the bucket.
    pub bucket: &'static str,
    /// The directory that contains the bucket's objects.
    pub directory: PathBuf,
    /// The age private key.
    pub identity_file: PathBuf,
    /// An administrator's talosconfig.
    pub talosconfig: PathBuf,
    /// A shell script that exports the endpoint, the credentials and the paths of both files.
    pub env_file: PathBuf,
}

impl Playground {
    /// Starts an S3 server and sets `spec.backup`.
    pub async fn enable_backups(&mut self) -> Result<()> {
        let backups = self.backups.insert(Backups::prepare(&self.bed).await?);
        let mut settings = backups.settings();
        settings["schedule"] = json!("0 */6 * * *");
        match self.bed.gitops() {
            // A direct change would be recorded as an override.
            Ok(gitops) => {
                gitops
                    .edit_cluster(|spec| spec["backup"] = settings)
                    .await?;
            }
            Err(_) => backups.patch(settings).await?,
        }
        let access = BackupAccess {
            endpoint: backups.s3.endpoint.clone(),
            bucket: BUCKET,
            directory: backups.s3.path(""),
            identity_file: backups.identity_file.clone(),
            talosconfig: backups.identity_file.with_file_name("talosconfig"),
            env_file: backups.identity_file.with_file_name("env"),
        };
        write_private(&access.talosconfig, &self.bed.sim().talosconfig()?)?;
        let export = Command::new("export").args([
            format!("AWS_ENDPOINT_URL={}", access.endpoint),
            format!("AWS_ACCESS_KEY_ID={ACCESS_KEY_ID}"),
            format!("AWS_SECRET_ACCESS_KEY={SECRET_ACCESS_KEY}"),
            format!("ICHOR_AGE_IDENTITY={}", access.identity_file.display()),
            format!("TALOSCONFIG={}", access.talosconfig.display()),
        ]);
        write_private(&access.env_file, &format!("{export}\n"))?;
        self.ready.backups = Some(access);
        Ok(())
    }
}
