//! Takes and restores snapshots of the etcd that stores the bed's Kubernetes objects.

use std::path::Path;

use super::Bed;
use crate::error::{BedError, Result};

impl Bed {
    /// Writes an etcd snapshot to `file`.
    pub async fn snapshot_etcd(&self, file: &Path) -> Result<()> {
        self.require_shared_etcd()?;
        self.sim.snapshot_etcd(file).await
    }

    /// Restores the snapshot in `file`, which reboots every control plane and the API server.
    pub async fn restore_etcd(&self, file: &Path) -> Result<()> {
        self.require_shared_etcd()?;
        self.sim.restore_etcd(file, self.plane.stop()).await?;
        self.plane.start_components(&self.supervisor).await
    }

    fn require_shared_etcd(&self) -> Result<()> {
        if self.plane.etcd_url().is_none() {
            return Ok(());
        }
        Err(BedError::Refused(
            "the control planes' etcd holds no Kubernetes objects. Start the playground with --etcd shared".to_owned(),
        ))
    }
}
