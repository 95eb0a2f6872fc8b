//! Lets the status of a machine and its cluster catch up with a restart before the operation ends.
//!
//! While the operation runs, it explains why the machine is reported as down. Afterwards, the same
//! report would look like a failure.

use ichor_api::conditions::READY;
use ichor_api::{TalosCluster, TalosMachine};
use kube::ResourceExt as _;

use crate::runtime::context::Context;

/// Returns once both report the machine as healthy, or after one interval of their health checks.
pub async fn statuses(
    ctx: &Context,
    machine: Option<&TalosMachine>,
    cluster: Option<&TalosCluster>,
) {
    let (Some(machine), Some(cluster)) = (machine, cluster) else {
        return;
    };
    let mut stale = Stale::of(machine, cluster);
    let namespace = cluster.namespace().unwrap_or_default();
    let (machine_name, cluster_name) = (machine.name_any(), cluster.name_any());
    let catch_up = async {
        while stale.any() {
            if stale.machine {
                ctx.wake(machine);
            }
            if stale.cluster {
                ctx.wake_cluster_now(&namespace, &cluster_name);
            }
            // The next machine waits for this, and a reconcile usually takes a fraction of a second.
            for divisor in [8, 8, 4, 2] {
                tokio::time::sleep(ctx.settings.wipe_poll / divisor).await;
                let read = tokio::try_join!(
                    ctx.reader.get(&namespace, &machine_name),
                    ctx.reader.get(&namespace, &cluster_name)
                );
                if let Ok((Some(machine), Some(cluster))) = read {
                    stale = Stale::of(&machine, &cluster);
                }
                if !stale.any() {
                    break;
                }
            }
        }
    };
    let bounded = tokio::time::timeout(ctx.settings.observe, Box::pin(catch_up));
    ctx.stopping.run_until_cancelled(bounded).await;
}

/// Which statuses still report the machine as unhealthy.
struct Stale {
    machine: bool,
    cluster: bool,
}

impl Stale {
    fn of(machine: &TalosMachine, cluster: &TalosCluster) -> Self {
        let etcd = cluster.status.as_ref().and_then(|s| s.etcd.as_ref());
        let mut members = etcd.iter().flat_map(|etcd| &etcd.members);
        Self {
            machine: !machine.is(READY) || machine.unready_control_plane().is_some(),
            cluster: members.any(|m| !m.healthy && m.machine == machine.metadata.name),
        }
    }

    fn any(&self) -> bool {
        self.machine || self.cluster
    }
}
