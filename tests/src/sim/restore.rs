//! Takes and restores etcd snapshots, following Talos' disaster recovery procedure.

use std::path::Path;
use std::time::Duration;

use super::SimCluster;
use crate::assets::build_script;
use crate::error::{BedError, Result};

impl SimCluster {
    /// Writes a snapshot of the most up-to-date member to `file`.
    pub async fn snapshot_etcd(&self, file: &Path) -> Result<()> {
        let failed = |cause| BedError::Refused(format!("failed to take an etcd snapshot: {cause}"));
        let statuses = self.etcd_statuses().await;
        let newest = statuses
            .iter()
            .max_by_key(|(_, status)| status.raft_applied_index);
        let (name, _) = newest.ok_or_else(|| failed("no member is running".to_owned()))?;
        let snapshot = self
            .shared
            .etcd
            .snapshot(&self.node(name)?.client_url())
            .await;
        let snapshot = snapshot.map_err(|error| failed(error.to_string()))?;
        std::fs::write(file, snapshot).map_err(|error| BedError::file(file, error))
    }

    /// Wipes etcd on every control plane and reboots them. The first starts from the snapshot in
    /// `file`, and the others join it. `on_outage` runs once the snapshot is known to be valid.
    pub(crate) async fn restore_etcd(
        &self,
        file: &Path,
        on_outage: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let mut nodes = self.nodes().to_vec();
        nodes.retain(|node| node.is_control_plane() && node.is_configured());
        let first = nodes.first().ok_or_else(|| {
            BedError::Refused("cannot restore etcd: no control plane is configured".to_owned())
        })?;
        let (data, peer) = (&first.etcd.data, first.peer_url());
        let restored = data.with_extension("restored");
        let _ = std::fs::remove_dir_all(&restored);
        let etcdutl = build_script("etcdutl", |line| tracing::warn!("{line}")).await?;
        // Talos does not bump the revision. The simulated kubelets need it to renew their watches.
        let bump = jiff::Timestamp::now().as_millisecond().to_string();
        let output = tokio::process::Command::new(etcdutl)
            .args([
                "snapshot",
                "restore",
                "--mark-compacted",
                "--bump-revision",
                &bump,
            ])
            .args([
                "--name",
                &first.host_name(),
                "--initial-advertise-peer-urls",
                &peer,
            ])
            .args([
                "--initial-cluster",
                &format!("{}={peer}", first.host_name()),
            ])
            .args(["--initial-cluster-token", &self.shared.token, "--data-dir"])
            .args([&restored, file])
            .output()
            .await
            .map_err(|error| BedError::io("failed to run etcdutl", error))?;
        if !output.status.success() {
            let log = String::from_utf8_lossy(&output.stderr);
            let cause = log.lines().last().unwrap_or_default();
            return Err(BedError::Refused(format!(
                "cannot restore {}: {cause}",
                file.display()
            )));
        }
        on_outage.await?;
        for node in &nodes {
            node.power_off().await;
            node.etcd.wipe();
        }
        std::fs::rename(&restored, data).map_err(|error| BedError::file(data, error))?;
        for node in &nodes {
            node.power_on().await;
        }
        self.until_settled(Duration::from_mins(2)).await
    }
}
