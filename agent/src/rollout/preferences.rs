//! Lets a better suited machine try a patch first. The wait for each other machine is bounded.

use ichor_api::TalosMachine;
use ichor_api::obstacle::Obstacle;
use ichor_api::reason::Reason;
use ichor_fleet::patch::Patching;
use kube::ResourceExt as _;

use crate::probe::{node_name, pod_network};
use crate::procedures::configure::is_in_progress;
use crate::runtime::context::Context;

pub(super) async fn check(
    ctx: &Context,
    patching: Patching<'_>,
    machine: &TalosMachine,
    entries: &[String],
) -> Result<(), Obstacle> {
    // The other machines wait for an open entry.
    if is_in_progress(machine) {
        return Ok(());
    }
    let has_path = |pods: &[_], m: &TalosMachine| {
        node_name(m, None).is_some_and(|node| pod_network::has_path(ctx, pods, &node))
    };
    let (first, cause) = if let Some(first) = patching.before_holder(machine) {
        let cause = "the holder of the virtual IP restarts its API server last";
        (first.name_any(), cause)
    } else if patching.needs_pod_path(machine, entries)
        && let Some(node) = node_name(machine, None)
        && let Ok(pods) = pod_network::reachable(ctx, &node).await
        && let Some(first) = patching.with_pod_path(machine, |m| has_path(&pods, m))
    {
        (first.name_any(), "its trial can check the pod network")
    } else {
        return Ok(());
    };
    let uid = patching.cluster.uid().unwrap_or_default();
    let observed = ctx.observed.clusters.get(&uid);
    let mut waits = observed.order_waits.lock().await;
    if waits.note(&first, true, ctx.clock.now()) >= Some(ctx.settings.configuration_trial) {
        return Ok(());
    }
    let message = format!("waiting for {first}, because {cause}");
    Err(Obstacle::new(Reason::Waiting, message))
}
