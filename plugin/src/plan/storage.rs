//! Reads replicated storage, and warns if it is degraded.

use std::time::Duration;

use ichor_api::{TalosCluster, TalosMachine};
use ichor_storage::{Problem, Recovery};

use crate::client::resources::node_of;
use crate::client::session::Session;
use crate::ui::error::Error;

/// A shutdown on battery power must not wait for a warning.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The warning for a reboot or shutdown of `machine` alone, if the caller can read the storage.
pub async fn warning(session: &Session, machine: &TalosMachine) -> Option<String> {
    let reader = session.reader();
    let read = async {
        let cluster = reader
            .get::<TalosCluster>(&session.namespace, &machine.spec.cluster_ref.name)
            .await;
        cluster.ok()?.filter(TalosCluster::is_local)?;
        Recovery::read(&reader).await.ok()
    };
    let recovery = tokio::time::timeout(TIMEOUT, Box::pin(read)).await.ok()??;
    let problems = recovery.beyond(node_of(machine).as_deref());
    (!problems.is_empty()).then(|| {
        format!("Warning: volumes may go offline, because {}. A reboot or shutdown of one machine waits for storage only with --wait-for-storage.", Problem::list(&problems))
    })
}

/// The storage of `cluster`, before any waiver.
pub async fn read(session: &Session, cluster: &TalosCluster) -> Result<Recovery, Unchecked> {
    if !cluster.is_local() {
        return Err(Unchecked::Remote);
    }
    let read = Box::pin(Recovery::for_plan(&session.reader())).await;
    read.map_err(|error| Unchecked::Read(Box::new(error.into())))
}

/// Why a plan lacks the state of the storage.
#[derive(Debug, thiserror::Error)]
pub enum Unchecked {
    /// The plugin has no credentials for that cluster.
    #[error("replicated storage, which is in the remote cluster")]
    Remote,
    /// A list has failed.
    #[error("replicated storage: {0}")]
    Read(Box<Error>),
}

/// One line for each risk that no wait covers.
pub fn warnings(recovery: &Recovery) -> impl Iterator<Item = String> {
    recovery
        .warnings
        .iter()
        .map(|warning| format!("Warning: {warning}."))
}
