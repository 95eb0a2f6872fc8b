//! Looks for a machine that no longer responds at `spec.address`.

use ichor_api::{TalosCluster, TalosMachine};
use ichor_rules::unique::same_address;
use ichor_talos::config::TalosConfig;
use kube::ResourceExt as _;

use super::found::Found;
use crate::probe::node::node;
use crate::probe::who;
use crate::runtime::context::Context;

/// Adds to `found` where the machine responds, and which machine has taken its address.
pub async fn explain(
    ctx: &Context,
    machine: &TalosMachine,
    cluster: &TalosCluster,
    config: &TalosConfig,
    mut found: Found,
) -> Found {
    let (name, address) = (machine.name_any(), &machine.spec.address);
    let all = ctx.watched_in(cluster);
    if found.unexpected_uuid.is_some()
        && let Some(other) = all
            .iter()
            .find(|m| m.identity().hardware_uuid == found.unexpected_uuid)
    {
        found.message = format!(
            "{} responds at {address}, which is the spec.address of {name}: its hardware UUID is {}, expected {}",
            other.name_any(),
            found.unexpected_uuid.as_deref().unwrap_or_default(),
            machine.identity().hardware_uuid.unwrap_or_default()
        );
    }
    if found.node_ready != Some(false) {
        found.elsewhere = locate(ctx, machine, cluster, config).await;
    }
    if let Some(new) = &found.elsewhere {
        found.message = format!(
            "{name} responds at {new}, the address of its Node; {}",
            found.message
        );
    }
    found
}

/// A kubelet can report any address, so the machine there has to prove its identity.
async fn locate(
    ctx: &Context,
    machine: &TalosMachine,
    cluster: &TalosCluster,
    config: &TalosConfig,
) -> Option<String> {
    let recorded = machine.identity();
    let node = node(ctx, cluster, recorded.node_name.as_deref())
        .await
        .ok()??;
    let address = node.address.filter(|_| node.ready)?.to_string();
    if same_address(&address, &machine.spec.address) {
        return None;
    }
    let client = ctx.connect(config, &address).ok()?;
    let answer = who(&client, false, ctx.settings.etcd_deadline).await.ok()?;
    (recorded.node_id == Some(answer.node_id)).then_some(address)
}
