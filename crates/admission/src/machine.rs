//! Rules for a TalosMachine.

use ichor_api::{TalosCluster, TalosMachine};
use ichor_rules::count::counts_as_approved;
use ichor_rules::deletion;

use crate::Violation;

const SINGLE_CONTROL_PLANE: &str = "single-control-plane";

/// Denies the approval of a second control plane if the cluster declares only one.
pub fn second_control_plane(
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    name: &str,
) -> Result<(), Violation> {
    if cluster.spec.control_plane.count != 1 {
        return Ok(());
    }
    let others: Vec<String> = machines
        .iter()
        .filter(|m| counts_as_approved(m))
        .filter_map(|m| m.metadata.name.clone())
        .filter(|other| other != name)
        .collect();
    if others.is_empty() {
        return Ok(());
    }
    Err(Violation::new(
        SINGLE_CONTROL_PLANE,
        "/spec/approved",
        format!(
            "cannot approve control plane {name}: spec.controlPlane.count is 1 and {} is already approved. \
             With two control planes, etcd loses quorum if either fails, and neither can be removed. To grow the cluster, first set spec.controlPlane.count to 3",
            deletion::list(&others),
        ),
    ))
}
