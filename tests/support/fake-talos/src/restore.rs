//! Takes and restores etcd snapshots, following Talos' disaster recovery procedure.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ichor_talos::recovery::ETCD_DIRECTORY;
use ichor_test_host::assets::build_script;
use ichor_test_host::error::{BedError, Result};

use super::etcd_service::State;
use super::{Node, SimCluster};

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
    pub async fn restore_etcd(
        &self,
        file: &Path,
        on_outage: impl Future<Output = Result<()>>,
    ) -> Result<()> {
        let mut nodes = self.nodes().to_vec();
        nodes.retain(|node| node.is_control_plane() && node.is_configured());
        let first = nodes.first().ok_or_else(|| {
            BedError::Refused("cannot restore etcd: no control plane is configured".to_owned())
        })?;
        let data = &first.etcd.data;
        let restored = data.with_extension("restored");
        let _ = std::fs::remove_dir_all(&restored);
        // Talos does not bump the revision. The simulated kubelets need it to renew their watches.
        let bump = jiff::Timestamp::now().as_millisecond().to_string();
        first
            .run_etcdutl(
                file,
                &restored,
                &["--mark-compacted", "--bump-revision", &bump],
            )
            .await?;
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

impl Node {
    /// Deletes etcd's data and reboots. The machine then waits for a cluster to join.
    pub async fn lose_etcd_data(self: &Arc<Self>) {
        self.power_off().await;
        self.etcd.wipe();
        self.power_on().await;
    }

    /// Fails the etcd service until the next boot, as Talos does after trying to join for 30 minutes.
    pub async fn give_up_joining_etcd(&self) {
        self.etcd.stop(false, State::Failed).await;
    }

    /// While set, the machine accepts a Bootstrap with `recover_etcd` but does not restore yet.
    pub fn hold_etcd_recovery(&self, hold: bool) {
        self.etcd.recovery_held.send_replace(hold);
    }

    /// Where the simulator keeps a path under the machine's `/var`.
    pub fn host_path(&self, path: &str) -> Option<PathBuf> {
        let path = Some(Path::new(path)).filter(|_| !path.contains(".."))?;
        Some(match path.strip_prefix(ETCD_DIRECTORY) {
            Ok(rest) => self.etcd.data.join(rest),
            Err(_) => self.var().join(path.strip_prefix("/var").ok()?),
        })
    }

    /// The files on EPHEMERAL, other than etcd's.
    pub(super) fn var(&self) -> PathBuf {
        self.etcd.data.with_file_name("var")
    }

    /// Restores the uploaded snapshot. A failure can leave files in the data directory.
    pub(super) async fn recover_etcd(&self) -> Result<()> {
        let _ = self
            .etcd
            .recovery_held
            .subscribe()
            .wait_for(|held| !held)
            .await;
        let file = self.etcd.uploaded_snapshot();
        self.run_etcdutl(&file, &self.etcd.data, &[]).await?;
        std::fs::remove_file(&file).map_err(|error| BedError::file(file, error))
    }

    async fn run_etcdutl(&self, file: &Path, data: &Path, flags: &[&str]) -> Result<()> {
        let etcdutl = build_script("etcdutl", |line| tracing::warn!("{line}")).await?;
        let (name, peer) = (self.host_name(), self.peer_url());
        let output = tokio::process::Command::new(etcdutl)
            .args(["snapshot", "restore", "--name", &name])
            .args(["--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster", &format!("{name}={peer}")])
            .args(flags)
            .arg("--data-dir")
            .args([data, file])
            .kill_on_drop(true)
            .output()
            .await
            .map_err(|error| BedError::io("failed to run etcdutl", error))?;
        if output.status.success() {
            return Ok(());
        }
        let log = String::from_utf8_lossy(&output.stderr);
        let cause = log.lines().last().unwrap_or_default();
        Err(BedError::Refused(format!(
            "cannot restore {}: {cause}",
            file.display()
        )))
    }
}
