//! Adds to an upgrade's plan what the clients of the cluster will notice.
//!
//! In JSON, `interruptions` has `SingleReplica` (down until its only Ready pod has moved), `Job` (an eviction counts
//! as a failed attempt) and `Switchover` (CloudNativePG). They need permission to list pods in all namespaces.
//! `apiInterruption` is `SoleControlPlane`, `HandoverDisabled` or `HandoverUnsupported`.

use std::collections::BTreeMap;

use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_rules::drain::workloads::{Interruptions, is_primary, node_of, outline};
use ichor_rules::drain::{Disposition, DrainContext, DrainPolicy, classify};
use ichor_rules::membership::may_be_member;
use ichor_text::abridged;
use ichor_upgrade::{Hop, Minor};
use k8s_openapi::api::core::v1::Pod;

use crate::client::resources::{name_of, names_of};
use crate::client::session::Session;
use crate::plan::quick_restarts;
use crate::plan::upgrade::{ApiInterruption, Preview};
use crate::ui::error::Error;

pub async fn describe(
    session: &Session,
    preview: &mut Preview,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) {
    describe_api(preview, cluster, machines, &session.here());
    describe_kubelets(preview);
    sort(preview, cluster, machines, &[]);
    if preview.plan.reboots() == 0 {
        return;
    }
    let cause = if cluster.kubeconfig_secret().is_some() {
        "the pods are in a remote cluster"
    } else {
        match describe_drains(session, preview, cluster, machines).await {
            Ok(()) => return,
            Err(error) if error.is_forbidden() => {
                "you lack permission to list pods in all namespaces"
            }
            Err(_) => "the pods could not be listed",
        }
    };
    preview.notes.push(format!(
        "Interrupted workloads are not shown, because {cause}."
    ));
}

/// A restarted kubelet keeps the readiness of its pods only from Kubernetes 1.35.
fn describe_kubelets(preview: &mut Preview) {
    let resets_readiness =
        |hop: &Hop| hop.component == Component::Kubernetes && hop.to.minor() < Minor(1, 35);
    if preview.plan.hops.iter().any(resets_readiness) {
        preview.notes.push(
            "Before Kubernetes 1.35, a restarted kubelet reports its pods as not Ready until their probes succeed. \
             A Service with one endpoint, such as a database's primary, refuses new connections meanwhile."
                .to_owned(),
        );
    }
}

fn sort(preview: &mut Preview, cluster: &TalosCluster, machines: &[TalosMachine], pods: &[Pod]) {
    let mut order = Vec::from_iter(machines);
    for hop in &mut preview.plan.hops {
        hop.change(cluster).sort(&mut order, Some(cluster), pods);
        let position = |name: &str| order.iter().position(|m| name_of(&m.metadata) == name);
        hop.machines.sort_by_cached_key(|m| position(&m.name));
    }
}

async fn describe_drains(
    session: &Session,
    preview: &mut Preview,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) -> Result<(), Error> {
    let drained = super::obstacles::rebooted(&preview.plan);
    let policies: BTreeMap<_, _> = machines
        .iter()
        .filter(|machine| drained.contains(name_of(&machine.metadata)))
        .filter_map(|machine| {
            Some((
                machine.identity().node_name?,
                DrainPolicy::new(&cluster.drain_options(machine)).ok()?,
            ))
        })
        .collect();
    let is_evicted = |pod: &Pod| {
        let is_own = pod.metadata.namespace.as_deref() == Some(names::AGENT_NAMESPACE);
        let policy = node_of(pod)
            .filter(|_| !is_own)
            .and_then(|node| policies.get(node));
        policy.is_some_and(|policy| {
            classify(pod, policy, DrainContext { node_dead: false }) == Disposition::Evict
        })
    };
    let mut interruptions = Interruptions::default();
    let keep = |pod: Pod| {
        interruptions.add(&pod, is_evicted(&pod));
        is_primary(&pod).then(|| outline(pod))
    };
    let primaries = session.select("/api/v1/pods", "", keep).await?;
    sort(preview, cluster, machines, &primaries);
    preview.interruptions = interruptions.finish();
    Ok(())
}

fn describe_api(
    preview: &mut Preview,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    here: &str,
) {
    let control_planes: Vec<_> = machines
        .iter()
        .filter(|m| m.is_control_plane() && may_be_member(m))
        .collect();
    let names = names_of(control_planes.iter().copied());
    let reaches = |hop: &&Hop| hop.machines.iter().any(|m| names.contains(&&*m.name));
    let hops = preview.plan.hops.iter().filter(reaches);
    let changed: Vec<_> = hops.map(|hop| hop.component).collect();
    if changed.is_empty() {
        return;
    }
    let holder = control_planes
        .iter()
        .find_map(|m| m.api_server().filter(|server| server.holds_virtual_ip));
    preview.api_interruption = match holder {
        _ if control_planes.len() == 1 => Some(ApiInterruption::SoleControlPlane),
        // A reboot releases the address.
        _ if !changed.contains(&Component::Kubernetes) => None,
        Some(server) if server.can_move_virtual_ip == Some(false) => {
            Some(ApiInterruption::HandoverUnsupported)
        }
        Some(_) if !cluster.moves_virtual_ip() => Some(ApiInterruption::HandoverDisabled),
        _ => None,
    };
    let is_unprobed = |m: &&TalosMachine| m.api_server().is_some_and(|server| !server.probed);
    let unprobed = names_of(control_planes.iter().copied().filter(is_unprobed));
    if !unprobed.is_empty() {
        preview.notes.push(format!(
            "Warning: the agent cannot reach /readyz on {}, and relies on the readiness of the API server's pod.",
            abridged(&unprobed, 5)
        ));
    }
    let mut servers = control_planes.iter().filter_map(|m| m.api_server());
    if servers.any(|server| !server.terminates_watches) && !cluster.is_observed() {
        let offer = quick_restarts::offer(name_of(&cluster.metadata), here);
        preview.notes.push(offer);
    }
}
