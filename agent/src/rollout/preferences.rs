//! Lets a better suited machine try a patch first. The wait for each other machine is bounded.

use ichor_api::reason::Reason;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_machine_config::Change;
use ichor_machine_config::disruption::{affects_network, restarts_api_server};
use ichor_rollout::stored::undoes;
use kube::ResourceExt as _;

use crate::engine::Blocked;
use crate::probe::{node_name, pod_network};
use crate::procedures::configure::is_in_progress;
use crate::runtime::context::Context;

/// The changes that a machine is about to receive.
type Imminent<'a> = &'a (dyn Fn(&TalosMachine) -> Vec<Change> + Sync);

pub(super) async fn check(
    ctx: &Context,
    cluster: &TalosCluster,
    machine: &TalosMachine,
    all: &[&TalosMachine],
    entries: &[String],
    imminent: Imminent<'_>,
) -> Result<(), Blocked> {
    // The other machines wait for an open entry.
    if is_in_progress(machine) {
        return Ok(());
    }
    let queue = Queue {
        ctx,
        cluster,
        all,
        imminent,
    };
    let (first, cause) = if let Some(first) = queue.before_holder(machine) {
        (
            first,
            "the holder of the virtual IP restarts its API server last",
        )
    } else if !undoes(machine, entries.to_vec())
        && let Some(first) = queue.with_pod_path(machine).await
    {
        (first, "its trial can check the pod network")
    } else {
        return Ok(());
    };
    let (first, observed) = (
        first.name_any(),
        ctx.observed
            .clusters
            .get(&cluster.uid().unwrap_or_default()),
    );
    let waited = observed
        .order_waits
        .lock()
        .await
        .note(&first, true, ctx.clock.now());
    if waited >= Some(ctx.settings.configuration_trial) {
        return Ok(());
    }
    Err(Blocked::new(
        Reason::Waiting,
        format!("waiting for {first}, because {cause}"),
    ))
}

struct Queue<'a> {
    ctx: &'a Context,
    cluster: &'a TalosCluster,
    all: &'a [&'a TalosMachine],
    imminent: Imminent<'a>,
}

impl<'a> Queue<'a> {
    fn changes(&self, machine: &TalosMachine, is_so: fn(&str, &str) -> bool) -> bool {
        (self.imminent)(machine)
            .iter()
            .any(|(entry, _)| is_so(&entry.map, &entry.key))
    }

    /// The virtual IP then moves only once, and to an API server that is healthy with the change.
    fn before_holder(&self, machine: &TalosMachine) -> Option<&'a TalosMachine> {
        let restarts = |m: &TalosMachine| self.changes(m, |map, _| restarts_api_server(map));
        if !machine.holds_virtual_ip() || !restarts(machine) {
            return None;
        }
        self.all
            .iter()
            .copied()
            .find(|m| m.is_control_plane() && !m.holds_virtual_ip() && restarts(m))
    }

    /// A machine whose trial would notice a broken pod network, if that of `machine` would not.
    async fn with_pod_path(&self, machine: &TalosMachine) -> Option<&'a TalosMachine> {
        if !self.cluster.is_local() || !self.changes(machine, affects_network) {
            return None;
        }
        let pods = pod_network::reachable(self.ctx, &node_name(machine, None)?)
            .await
            .ok()?;
        let has_path = |m: &TalosMachine| {
            node_name(m, None).is_some_and(|node| pod_network::has_path(self.ctx, &pods, &node))
        };
        if has_path(machine) {
            return None;
        }
        self.all.iter().copied().find(|m| {
            has_path(m) && self.changes(m, affects_network) && self.before_holder(m).is_none()
        })
    }
}
