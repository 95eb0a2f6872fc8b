//! Shows the volumes of a plan, and warns about degraded replicated storage.

use std::time::Duration;

use ichor_api::{TalosCluster, TalosMachine};
use ichor_storage::{Answer, Assessment, Problem, Recovery};
use ichor_text::abridged;

use crate::error::Error;
use crate::resources::node_of;
use crate::session::Session;

/// The most volumes that the short plan names in one line.
const NAMED: usize = 5;
/// A shutdown on battery power must not wait for a warning.
const TIMEOUT: Duration = Duration::from_secs(3);

/// One line for all volumes with the same answer and reason.
pub(super) fn lines(volumes: &[Assessment], wide: bool) -> Vec<String> {
    let mut sorted = Vec::from_iter(volumes);
    sorted.sort_by(|a, b| (a.verdict, &a.message).cmp(&(b.verdict, &b.message)));
    let groups =
        sorted.chunk_by(|a, b| !wide && (a.verdict, &a.message) == (b.verdict, &b.message));
    let lines = groups.map(|group| {
        let word = match group[0].verdict {
            Answer::Lost => "Lost",
            Answer::NotChecked => "Not checked",
            Answer::Safe => "Safe",
        };
        let names: Vec<_> = group.iter().map(|volume| volume.name.as_str()).collect();
        format!(
            "  {word}: {} ({})",
            abridged(&names, NAMED),
            group[0].message
        )
    });
    volumes
        .first()
        .map(|_| "Volumes:".to_owned())
        .into_iter()
        .chain(lines)
        .collect()
}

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
    let mut problems = recovery.beyond(node_of(machine).as_deref());
    problems.retain(|problem| problem.harmless_with.is_none());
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
