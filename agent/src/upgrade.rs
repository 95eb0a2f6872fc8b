//! Talos and Kubernetes upgrades: the planner, the checks and backups before the first machine, the
//! steps of a Kubernetes upgrade, and the history. The procedures change the machines.

mod backup;
mod history;
mod kubernetes;
mod patches;
pub mod planner;
mod prefetch;
mod preflight;
mod stages;

use ichor_api::{TalosCluster, TalosOperation, TalosOperationSpec, names};
use kube::ResourceExt as _;
use kube::api::PostParams;
use sha2::{Digest as _, Sha256};

pub(crate) use self::history::hold;
pub use self::stages::UpgradeStages;
use crate::runtime::context::Context;
use crate::runtime::requests::api_of;

/// An operation with the agent's mark. Its name depends on the UIDs of its `predecessors`, so a
/// lost response or a second leader creates no duplicate.
pub(crate) fn marked(
    cluster: &TalosCluster,
    prefix: &str,
    mark: &str,
    mut predecessors: Vec<String>,
) -> TalosOperation {
    predecessors.sort();
    let digest = Sha256::digest(format!("{:?} {mark} {predecessors:?}", cluster.uid()));
    let name = format!("{prefix}-{digest:.6x}");
    let mut operation = TalosOperation::new(&name, TalosOperationSpec::default());
    operation.spec.cluster_ref.name = cluster.name_any();
    operation.metadata.namespace = cluster.namespace();
    // Only operations with this field are deleted some days after they end.
    operation.metadata.generate_name = Some(format!("{prefix}-"));
    operation
        .annotations_mut()
        .insert(names::AUTOMATIC.to_owned(), mark.to_owned());
    operation
}

/// Creates the operation, unless it exists.
pub(crate) async fn create(ctx: &Context, operation: &TalosOperation) -> Result<(), kube::Error> {
    let api = api_of(&ctx.client, operation);
    match api.create(&PostParams::default(), operation).await {
        Err(kube::Error::Api(status)) if status.is_already_exists() => Ok(()),
        created => created.map(drop),
    }
}
