//! Admission rules for upgrade targets. An installer runs as root, so choosing one is privileged.

use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine};

use super::machine::SELECTED;
use super::operation::UPGRADE_GATE;
use crate::access::override_permission;
use crate::answer::{Admitted, Refusal};
use crate::judge::Judge;
use crate::review::Request;

/// Judges the versions and installers of a TalosCluster.
pub(super) async fn cluster(
    judge: &Judge,
    request: &Request,
    old: Option<&TalosCluster>,
    new: &TalosCluster,
) -> Result<Admitted, Refusal> {
    let mut admitted = Admitted::default();
    // Removing or moving an entry also changes which installer a machine gets.
    if new.installers() != old.map_or(&[][..], TalosCluster::installers) && !request.exempt {
        let change =
            "an installer image runs as root on the machines, so changing spec.upgrades.installers";
        admitted = judge
            .require_override(request, UPGRADE_GATE, change)
            .await?;
    }
    // Only a warning: a refusal would fail the sync of the whole commit, which may contain the fix.
    if old.is_some_and(|old| {
        Component::ALL
            .iter()
            .any(|c| old.target_id(*c) != new.target_id(*c))
    }) {
        let machines = judge.reader.machines_of(&request.namespace, request.name());
        if let Ok(Ok(machines)) = tokio::time::timeout(judge.limits.lookup / 2, machines).await {
            let plan = ichor_upgrade::plan(new, machines.iter());
            if let Some(blocker) = plan.blockers.first().or(plan.blocked_workers.first())
                && !is_rolling_back(judge, request).await
            {
                admitted
                    .warnings
                    .push(format!("the upgrade is blocked: {blocker}"));
            }
        }
    }
    Ok(admitted)
}

/// `undo` lowers the target while the machines still run the newer version.
async fn is_rolling_back(judge: &Judge, request: &Request) -> bool {
    let of_cluster = format!("spec.clusterRef.name={}", request.name());
    let listed = judge
        .reader
        .list::<ichor_api::TalosOperation>(&request.namespace, Some(&of_cluster));
    let listed = tokio::time::timeout(judge.limits.lookup / 4, listed).await;
    listed
        .iter()
        .flatten()
        .flatten()
        .any(|o| (o.spec.rollback.is_some() || o.undoes().is_some()) && !o.phase().is_over())
}

/// Labels that choose an installer or a pin require the permission to set that entry. This includes the
/// labels of a new TalosMachine, which may adopt a running machine.
pub(super) async fn labels(
    judge: &Judge,
    request: &Request,
    old: Option<&TalosMachine>,
    new: &TalosMachine,
) -> Result<(), Refusal> {
    let labels = old.and_then(|old| old.metadata.labels.clone());
    if request.exempt || labels == new.metadata.labels {
        return Ok(());
    }
    let mut before = new.clone();
    before.metadata.labels = labels;
    let name = &new.spec.cluster_ref.name;
    let cluster = judge
        .reader
        .get::<TalosCluster>(&request.namespace, name)
        .await?;
    let Some(cluster) = cluster else {
        return Ok(());
    };
    if cluster.pinned_version(&before) != cluster.pinned_version(new)
        && !judge.may(request, "update", "talosclusters", name).await?
    {
        return Err(Refusal::rule(
            SELECTED,
            format!(
                "these labels change which entry of spec.talos.pins applies to TalosMachine {}, so they require permission to update TalosCluster {name}",
                request.name()
            ),
        ));
    }
    if cluster.installer_for(&before) == cluster.installer_for(new)
        || judge
            .may_override_object(request, "talosclusters", name)
            .await?
    {
        return Ok(());
    }
    Err(Refusal::rule(
        SELECTED,
        format!(
            "these labels change which entry of spec.upgrades.installers applies to TalosMachine {}, so they require {}",
            request.name(),
            override_permission(request, "talosclusters", name)
        ),
    ))
}
