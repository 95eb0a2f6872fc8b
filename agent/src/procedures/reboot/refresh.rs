//! Lets the status of a machine and its cluster catch up with a reboot before the operation ends.
//!
//! While the operation runs, it explains why the machine is reported as down. Afterwards, the same
//! report would look like a failure.

use ichor_api::conditions::READY;
use ichor_api::{TalosCluster, TalosMachine};
use kube::ResourceExt as _;

use super::observe::Observed;
use crate::cluster::status::is_true;
use crate::runtime::context::Context;

/// Returns once both report the machine as healthy, or after one interval of their health checks.
pub(super) async fn statuses(ctx: &Context, observed: &Observed) {
    let (Some(machine), Some(cluster)) = (&observed.machine, &observed.cluster) else {
        return;
    };
    if is_reported(machine, cluster) {
        return;
    }
    let namespace = cluster.namespace().unwrap_or_default();
    let (machine_name, cluster_name) = (machine.name_any(), cluster.name_any());
    let catch_up = async {
        loop {
            ctx.wake(machine);
            ctx.wake_cluster(&namespace, &cluster_name);
            tokio::time::sleep(ctx.settings.wipe_poll).await;
            let read = tokio::try_join!(
                ctx.reader.get(&namespace, &machine_name),
                ctx.reader.get(&namespace, &cluster_name)
            );
            if matches!(read, Ok((Some(machine), Some(cluster))) if is_reported(&machine, &cluster))
            {
                return;
            }
        }
    };
    let bounded = tokio::time::timeout(ctx.settings.observe, Box::pin(catch_up));
    ctx.stopping.run_until_cancelled(bounded).await;
}

fn is_reported(machine: &TalosMachine, cluster: &TalosCluster) -> bool {
    let etcd = cluster.status.as_ref().and_then(|s| s.etcd.as_ref());
    let mut members = etcd.iter().flat_map(|etcd| &etcd.members);
    is_true(machine, READY)
        && machine.unready_control_plane().is_none()
        && members.all(|member| member.healthy || member.machine != machine.metadata.name)
}
