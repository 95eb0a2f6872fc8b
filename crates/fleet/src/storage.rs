//! Decides which problems of replicated storage block a rollout, or the reboot of one machine.

use ichor_api::names::WAIT_FOR_STORAGE;
use ichor_api::operation::NodeAction;
use ichor_api::{TalosCluster, TalosOperation};
use ichor_rollout::{
    Change, FailedCheck, Health, Kind, Machine, State, Storage, StorageProblem, Wait,
};
use ichor_storage::{Problem, Recovery};

/// The most objects in one suggested waiver, which has to fit in a message.
const WAIVED: usize = 10;

/// The state of the `stores` for `operation`, or else for a patch. Also marks the `machines` that hold
/// a last replica.
pub(crate) fn for_rollout(
    mut stores: Recovery,
    cluster: &TalosCluster,
    operation: Option<&TalosOperation>,
    change: &Change,
    machines: &mut [Machine],
) -> Storage {
    let reboots = !matches!(change.kind, Kind::Patch | Kind::Kubernetes(_));
    let selected = machines.iter().filter(|m| m.state != State::Outside);
    if reboots && change.automatic && selected.count() > 1 {
        stores.require_checks(cluster);
    }
    stores.waive(cluster, operation);
    for machine in machines.iter_mut().filter(|_| reboots) {
        let problems = machine
            .node
            .iter()
            .filter_map(|node| stores.last_replicas.get(node));
        machine.last_replicas = summarize(&problems.flatten().collect::<Vec<_>>());
    }
    summarize(&stores.beyond(None)).map_or(Ok(()), Err)
}

/// Whether `operation` is for one machine and waits for storage. A shutdown waits only on request,
/// because the cluster may be on battery power.
pub fn is_awaited_by(operation: &TalosOperation) -> bool {
    let action = operation.spec.node.as_ref().map(|node| node.action);
    match operation.annotation(WAIT_FOR_STORAGE) {
        Some("true") => action.is_some(),
        Some("false") => false,
        _ => action == Some(NodeAction::Reboot),
    }
}

/// What such an operation waits for. A repair waits for nothing. `failing` is awaited only if health
/// checks stand in for the storage.
pub async fn for_single(
    mut stores: Recovery,
    cluster: &TalosCluster,
    operation: &TalosOperation,
    machine: &Machine,
    failing: impl Future<Output = Vec<FailedCheck>>,
) -> Option<Wait> {
    let etcd = cluster.status.iter().flat_map(|status| &status.etcd);
    let mut members = etcd.flat_map(|etcd| &etcd.members);
    let is_repair = machine.health == Health::Unavailable
        || members.any(|member| member.machine.as_ref() == Some(&machine.name) && !member.healthy);
    if is_repair || !is_awaited_by(operation) {
        return None;
    }
    stores.waive(cluster, Some(operation));
    match summarize(&stores.endangered_by(machine.node.as_deref()?)) {
        None if stores.relies_on_checks(cluster) => {
            failing.await.into_iter().next().map(Wait::HealthCheck)
        }
        problem => problem.map(Wait::Storage),
    }
}

/// `problems` has the most urgent one first.
fn summarize(problems: &[&Problem]) -> Option<StorageProblem> {
    let first = problems.first()?;
    // A waiver names only the most urgent kind, because the others may heal.
    let urgent = problems.iter().filter(|p| p.state == first.state);
    let objects = urgent.filter_map(|problem| problem.object.clone());
    let is_confined = problems.iter().all(|p| p.confined_to == first.confined_to);
    Some(StorageProblem {
        reason: first.state.reason(),
        cause: Problem::list(problems),
        objects: objects.take(WAIVED).collect(),
        confined_to: first.confined_to.clone().filter(|_| is_confined),
    })
}
