//! Admission rules for `spec.mode` of a TalosCluster.
//!
//! In `Observe` mode, admission also refuses to delete a cluster with `deletionPolicy: Reset`, or a machine. The
//! exception is a machine that the user has already removed: one that is unreachable or in maintenance mode, without a
//! Ready Node or an etcd member. Only its object is deleted. The agent cancels a deletion from before the switch, and
//! recreates the object.

use ichor_api::cluster::Reboots;
use ichor_api::common::find_condition;
use ichor_api::conditions::{JOINING, PatchReason, READY};
use ichor_api::reason::Reason;
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, TalosOperation};
use ichor_rules::deletion::list;
use ichor_rules::mode::{self, RULE};
use kube::ResourceExt as _;

use crate::answer::{Admitted, Refusal};
use crate::judge::Judge;
use crate::review::Request;

/// The rule that requires Git or the verb `override` to leave `Observe` mode.
const MODE_GATE: &str = "mode-gate";

/// Refuses `action`, such as "remove cp-1", on an observed cluster.
pub(super) fn refusal(request: &Request, cluster: &TalosCluster, action: &str) -> Refusal {
    let manage = mode::manage_command(&cluster.name_any()).namespace(&request.namespace);
    let cause = mode::cause(cluster);
    Refusal::rule(
        RULE,
        format!("cannot {action}: {cause}. To allow changes: {manage}"),
    )
}

/// The named cluster, if it is in `Observe` mode. A failed read admits the request, because the agent
/// enforces the mode too.
async fn observed(judge: &Judge, request: &Request, name: &str) -> Option<TalosCluster> {
    let read = judge.reader.get::<TalosCluster>(&request.namespace, name);
    let read = tokio::time::timeout(judge.limits.lookup / 2, read).await;
    read.ok()?.ok()?.filter(TalosCluster::is_observed)
}

/// Judges the request to join a machine. One from Git waits instead, so that the sync succeeds.
pub(super) async fn join(
    judge: &Judge,
    request: &Request,
    old: Option<&TalosMachine>,
    new: &TalosMachine,
) -> Result<(), Refusal> {
    if !request.exempt
        && new.spec.join.is_some()
        && old.is_none_or(|old| old.spec.join != new.spec.join)
        && let Some(cluster) = observed(judge, request, &new.spec.cluster_ref.name).await
    {
        let action = format!("join {}", request.name());
        return Err(refusal(request, &cluster, &action));
    }
    Ok(())
}

/// Judges a new TalosOperation.
pub(super) async fn operation(
    judge: &Judge,
    request: &Request,
    operation: &TalosOperation,
) -> Result<(), Refusal> {
    if !mode::allows(operation)
        && let Some(cluster) = observed(judge, request, &operation.spec.cluster_ref.name).await
    {
        let action = format!("create TalosOperation {}", request.name());
        return Err(refusal(request, &cluster, &action));
    }
    Ok(())
}

/// Judges an update of a TalosCluster.
pub(super) async fn cluster(
    judge: &Judge,
    request: &Request,
    old: &TalosCluster,
    new: &TalosCluster,
) -> Result<Admitted, Refusal> {
    let mut admitted = Admitted::default();
    if !old.is_observed() {
        if new.is_observed() {
            admitted.warnings.extend(interrupted(judge, request).await);
        }
        return Ok(admitted);
    }
    if new.is_observed() {
        let is_retargeted = |c: &Component| old.target_id(*c) != new.target_id(*c);
        if new.manages_versions() && Component::ALL.iter().any(is_retargeted) {
            let warning = format!("no upgrade starts: {}", mode::cause(new));
            admitted.warnings.push(warning);
        }
        return Ok(admitted);
    }
    // Someone may rely on the mode during maintenance, and pending work runs as root.
    if !request.exempt {
        let change =
            "leaving Observe mode starts all pending upgrades, patches and joins, so doing that";
        admitted = judge.require_override(request, MODE_GATE, change).await?;
    }
    if let Some(cause) = mode::unknown_effect(old) {
        let warning = format!(
            "Manage mode does not work yet, because {cause}. To see how to replace it: kubectl ichor doctor"
        );
        admitted.warnings.push(warning);
    }
    let namespace = &request.namespace;
    let reads = async {
        tokio::try_join!(
            judge.reader.machines_of(namespace, request.name()),
            judge.reader.list::<TalosConfigPatch>(namespace, None)
        )
    };
    match tokio::time::timeout(judge.limits.lookup / 2, reads).await {
        Ok(Ok((machines, patches))) => admitted.warnings.extend(pending(new, &machines, &patches)),
        _ => admitted.warnings.push(
            "Manage mode starts all pending upgrades, patches and joins. To see them: kubectl ichor status".to_owned(),
        ),
    }
    Ok(admitted)
}

/// Warns of the requested operations that `Observe` mode fails. A failed read must not delay the switch.
async fn interrupted(judge: &Judge, request: &Request) -> Option<String> {
    let read = judge
        .reader
        .list::<TalosOperation>(&request.namespace, None);
    let read = tokio::time::timeout(judge.limits.lookup / 2, read).await;
    let mut operations = read.ok()?.ok()?;
    operations.retain(|operation| {
        operation.spec.cluster_ref.name == request.name()
            && !mode::allows(operation)
            && !operation.is_automatic()
            && !operation.phase().is_over()
            && !operation.is_being_deleted()
    });
    let names: Vec<_> = operations.iter().map(TalosOperation::name_any).collect();
    (!names.is_empty()).then(|| {
        format!(
            "Observe mode fails the remaining work of these TalosOperations, and Manage mode does not restart it: {}",
            list(&names)
        )
    })
}

/// The reason of the patch's `Ready` condition, if the agent has seen the latest spec.
fn current_reason(patch: &TalosConfigPatch) -> Option<Reason> {
    let status = patch.status.as_ref()?;
    let ready = find_condition(&status.conditions, READY)?;
    (status.observed_generation == patch.metadata.generation).then_some(ready.reason)
}

/// One warning for each kind of work that `Manage` mode starts, and one for the blocked patches.
fn pending(
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    patches: &[TalosConfigPatch],
) -> Vec<String> {
    let hops = ichor_upgrade::plan(cluster, machines).hops;
    let versions = hops
        .iter()
        .map(|hop| format!("{} {}", hop.component, hop.to));
    let is_pending = |patch: &&TalosConfigPatch| {
        use PatchReason::{Pending, RebootPending};
        current_reason(patch)
            .is_none_or(|reason| matches!(PatchReason::of(reason), Some(Pending | RebootPending)))
    };
    let is_blocked = |patch: &&TalosConfigPatch| {
        use PatchReason::{Conflict, NotActedOn, Refused, Unusable};
        let reason = current_reason(patch).and_then(PatchReason::of);
        matches!(reason, Some(Conflict | NotActedOn | Refused | Unusable))
    };
    let patches = patches
        .iter()
        .filter(|patch| cluster.metadata.name.as_ref() == Some(&patch.spec.cluster_ref.name));
    let blocked = patches
        .clone()
        .filter(is_blocked)
        .map(TalosConfigPatch::name_any);
    let patches = patches.filter(is_pending).map(TalosConfigPatch::name_any);
    let joins = machines.iter().filter(|m| m.condition(JOINING).is_some());
    let policy = cluster.spec.configuration.as_ref().map(|c| c.reboots);
    let reboots = machines.iter().filter(|machine| {
        (policy == Some(Reboots::Automatic) && machine.waits_for_boot())
            || machine
                .boot_failure()
                .is_some_and(|failure| !failure.reverted)
    });
    let work: [(&str, Vec<String>); 5] = [
        ("allows the upgrade to", versions.collect()),
        (
            "reboots these machines:",
            reboots.map(TalosMachine::name_any).collect(),
        ),
        ("applies these TalosConfigPatches:", patches.collect()),
        (
            "cannot apply these TalosConfigPatches, which need action:",
            blocked.collect(),
        ),
        (
            "joins these machines:",
            joins.map(TalosMachine::name_any).collect(),
        ),
    ];
    work.iter()
        .filter(|(_, names)| !names.is_empty())
        .map(|(verb, names)| format!("Manage mode {verb} {}", list(names)))
        .collect()
}
