//! Admission rules for creating, updating and deleting TalosMachines.

use ichor_admission::machine::second_control_plane;
use ichor_api::cluster::Approval;
use ichor_api::conditions::TRANSITIONING;
use ichor_api::{
    ConditionStatus, MachineRole, TalosCluster, TalosConfigPatch, TalosMachine, names,
};
use ichor_rules::availability::has_failed;
use ichor_rules::belonging::{Belonging, belonging};
use ichor_rules::count::{Basis, count};
use ichor_rules::taken_back::with_taken_back;
use ichor_rules::{deletion, mode, unique, workers};
use ichor_text::shell::Command;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Namespace;

use crate::answer::{Admitted, Refusal, require};
use crate::judge::Judge;
use crate::objects;
use crate::record::{self, OverrideUse};
use crate::review::{Operation, Request};

/// Name of the rule that no two machines share an address or a Node.
pub const UNIQUE: &str = "unique";
/// Name of the rule on labels that patches select by.
pub const SELECTED: &str = "selected";
/// The rule that `spec.approval: strict` sends approvals through Git. The plugin enforces it.
pub const STRICT_APPROVAL: &str = "strict-approval";

/// Validates a write to a TalosMachine.
pub async fn judge(judge: &Judge, request: &Request) -> Result<Admitted, Refusal> {
    match request.operation {
        Operation::Create => write(judge, request, None, &request.wanted()?).await,
        Operation::Update => {
            write(judge, request, Some(&request.stored()?), &request.wanted()?).await
        }
        Operation::Delete => {
            let machine: TalosMachine = request.stored()?;
            if machine.is_being_deleted() {
                return Ok(Admitted::default());
            }
            deletion(judge, request, &machine).await
        }
        Operation::Other => Ok(Admitted::default()),
    }
}

/// The checks for a deletion, which also apply when an owner is added.
async fn deletion(
    judge: &Judge,
    request: &Request,
    machine: &TalosMachine,
) -> Result<Admitted, Refusal> {
    let (namespace, name) = (&request.namespace, request.name());
    let (reader, cluster_name) = (&judge.reader, &machine.spec.cluster_ref.name);
    let (found, cluster) = tokio::join!(
        reader.get_cluster::<Namespace>(namespace),
        reader.get::<TalosCluster>(namespace, cluster_name)
    );
    let (found, cluster) = (found?, cluster?);
    // No deletion is blocked in a namespace that is being deleted.
    if found.is_some_and(|namespace| namespace.metadata.deletion_timestamp.is_some()) {
        return Ok(Admitted::exempt("terminating-namespace"));
    }
    let cluster = match (belonging(machine, cluster.as_ref()), cluster) {
        (Belonging::TearingDown, _) => return Ok(Admitted::exempt("teardown")),
        (Belonging::Governed, Some(cluster)) => cluster,
        // The agent will not act on the node.
        (Belonging::Missing | Belonging::Replaced { .. } | Belonging::Governed, _) => {
            return Ok(Admitted::default());
        }
    };
    if mode::refuses_removal(&cluster, machine) {
        let action = format!("remove {name}");
        return Err(super::mode::refusal(request, &cluster, &action));
    }
    if machine.is_control_plane() {
        require(&deletion::adopted(
            name,
            machine.spec.approved,
            machine.has_finalizer(),
        ))?;
    }
    // The last-worker rule also needs the control planes, which may accept workloads.
    let machines = if machine.is_control_plane() {
        reader
            .machines_with_role(namespace, cluster_name, machine.spec.role)
            .await?
    } else {
        // One available worker settles the rule, so a large cluster is rarely read in full.
        let first = reader.first_workers(namespace, cluster_name).await?;
        if workers::last_worker(&first, machine, cluster.spec.schedulable, false).passes() {
            first
        } else {
            reader.machines_of(namespace, cluster_name).await?
        }
    };
    let counted = count(&machines, name, Basis::Admission);
    if machine.is_control_plane() {
        require(&deletion::quorum(&counted, name))?;
    }
    let mut admitted = Admitted::default();
    let waived = machine.consents(names::ALLOW_LAST_WORKER)
        || machine
            .removal()
            .is_some_and(|r| r.last_worker_waived_by.is_some());
    let last = workers::last_worker(&machines, machine, cluster.spec.schedulable, waived);
    let last = workers::with_waiver(last, machine, workers::Request::Removal);
    if let Some(crossing) = judge.require_or_override(request, &last).await? {
        admitted.crossing = Some(OverrideUse {
            waives_last_worker: request.operation == Operation::Delete,
            ..crossing
        });
    }
    let declared = deletion::declared_count(
        &counted,
        name,
        cluster.spec.control_plane.count,
        is_unhealthy_long(&cluster, name),
    );
    if machine.is_control_plane() && !declared.passes() {
        admitted
            .warnings
            .push(will_wait(name, &declared.cause.message));
    }
    admitted
        .warnings
        .extend(transition_warning(&cluster, machine, name));
    admitted
        .warnings
        .extend(lock_warning(judge, namespace, cluster_name, machine, name).await);
    Ok(admitted)
}

fn will_wait(name: &str, why: &str) -> String {
    format!("the removal of {name} is queued and cannot start yet: {why}")
}

/// The target's health according to the agent's last report, which is enough for a warning.
fn is_unhealthy_long(cluster: &TalosCluster, name: &str) -> bool {
    let etcd = cluster.status.as_ref().and_then(|s| s.etcd.as_ref());
    let mut members = etcd.into_iter().flat_map(|etcd| &etcd.members);
    members.any(|m| m.machine.as_deref() == Some(name) && has_failed(m, ichor_clock::now()))
}

/// A worker's removal waits for a transition to end. A control plane's removal may complete it.
fn transition_warning(
    cluster: &TalosCluster,
    machine: &TalosMachine,
    name: &str,
) -> Option<String> {
    if machine.is_control_plane() {
        return None;
    }
    let condition = cluster.condition(TRANSITIONING)?;
    (condition.status == ConditionStatus::True).then(|| {
        will_wait(
            name,
            &format!(
                "the set of control planes is changing ({}): {}",
                condition.reason, condition.message
            ),
        )
    })
}

/// Best effort: returns no warning if the lock cannot be read.
async fn lock_warning(
    judge: &Judge,
    namespace: &str,
    cluster: &str,
    machine: &TalosMachine,
    name: &str,
) -> Option<String> {
    let lease = judge
        .reader
        .get::<Lease>(namespace, &names::lease_name(cluster))
        .await
        .ok()??;
    let spec = lease.spec?;
    let holder = spec.holder_identity.filter(|holder| !holder.is_empty())?;
    let holder = match ichor_text::holder::identity(&holder) {
        Some(([.., uid], _)) if machine.metadata.uid.as_deref() == Some(uid) => return None,
        Some(([purpose, kind, name, _], _)) => {
            format!("while {}", ichor_text::lock_holder(purpose, kind, name))
        }
        None => format!("by {holder}"),
    };
    let since = spec
        .acquire_time
        .map(|time| format!(" since {}", time.0.strftime("%H:%M:%S UTC")))
        .unwrap_or_default();
    Some(will_wait(
        name,
        &format!("the lock of TalosCluster {cluster} has been held{since} {holder}"),
    ))
}

/// Validates a CREATE (`old` is `None`) or an UPDATE.
async fn write(
    judge: &Judge,
    request: &Request,
    old: Option<&TalosMachine>,
    new: &TalosMachine,
) -> Result<Admitted, Refusal> {
    let name = request.name();
    let deleted = old.is_some_and(TalosMachine::is_being_deleted);
    let mut admitted = Admitted::default();
    if !deleted
        && let Some(object) = &request.object
        && objects::gains_an_owner(request.old_object.as_ref(), object)
    {
        let asked = deletion(judge, request, new).await;
        admitted.crossing = asked.map_err(Refusal::of_an_owner)?.crossing;
    }
    super::upgrade::labels(judge, request, old, new).await?;
    super::mode::join(judge, request, old, new).await?;
    let relabelled = old.filter(|old| old.metadata.labels != new.metadata.labels);
    if let Some(old) = relabelled
        && !request.exempt
    {
        selected(judge, request, old, new).await?;
    }
    if let Some(old) = old
        && overrides_strict_approval(judge, request, old, new).await?
    {
        admitted.crossing = Some(OverrideUse::of(STRICT_APPROVAL));
    }
    let placed = old.is_none_or(|old| {
        old.spec.address != new.spec.address || old.spec.node_name != new.spec.node_name
    });
    let was_approved = old.is_some_and(|old| old.spec.approved);
    let approves = new.is_control_plane() && new.spec.approved && !was_approved;
    let gives_up = new.spec.role == MachineRole::Worker && was_approved && !new.spec.approved;
    if !placed && !approves && !gives_up {
        return Ok(admitted);
    }
    let (namespace, cluster_name) = (&request.namespace, &new.spec.cluster_ref.name);
    let (machines, same_name) =
        tokio::join!(judge.reader.machines_of(namespace, cluster_name), async {
            // A name that the API server will generate cannot conflict.
            let asked = old.is_none() && !name.is_empty();
            let there = judge.reader.get::<TalosMachine>(namespace, name);
            if asked { there.await } else { Ok(None) }
        });
    let (machines, same_name) = (machines?, same_name?);
    // Read clusters after machines: a machine whose removal is canceled is recorded in the
    // cluster's status before its object is deleted.
    let clusters = judge.reader.list::<TalosCluster>(namespace, None).await?;
    let is_its = |c: &&TalosCluster| c.metadata.name.as_ref() == Some(cluster_name);
    let cluster = clusters.iter().find(is_its);
    if old.is_none() {
        let mut statuses = clusters.iter().filter_map(|c| c.status.as_ref());
        let comes_again = statuses.any(|s| s.taken_back.iter().any(|entry| entry.name == name));
        if comes_again || same_name.is_some_and(|there| there.is_being_deleted()) {
            let status = Command::new("kubectl ichor status").namespace(namespace);
            let text = format!(
                "cannot create TalosMachine {name}: a removal of that machine is in progress or is being canceled. To see the progress: {status}"
            );
            return Err(Refusal::rule(UNIQUE, text));
        }
    }
    let all = cluster.map(|cluster| with_taken_back(cluster, &machines));
    if placed && let Some(clash) = unique::clash(all.as_deref().unwrap_or(&machines), new) {
        return Err(Refusal::rule(UNIQUE, clash.to_string()));
    }
    let Some(cluster) = cluster else {
        return Ok(admitted);
    };
    if approves {
        second_control_plane(cluster, &machines, name)?;
    }
    if let Some(old) = old.filter(|_| gives_up)
        && belonging(old, Some(cluster)) == Belonging::Governed
    {
        // Ignore the waiver annotation and any recorded waiver: they apply only to a removal.
        let last = workers::last_worker(&machines, old, cluster.spec.schedulable, false);
        let last = workers::with_waiver(last, old, workers::Request::Withdrawal);
        let crossing = judge.require_or_override(request, &last).await?;
        admitted.crossing = crossing.or(admitted.crossing);
    }
    Ok(admitted)
}

/// Whether a user with the verb `override` approves a machine that needs a pull request.
async fn overrides_strict_approval(
    judge: &Judge,
    request: &Request,
    old: &TalosMachine,
    new: &TalosMachine,
) -> Result<bool, Refusal> {
    let joins = (new.spec.join.is_some() && new.spec.join != old.spec.join)
        || (new.spec.replace_member.is_some()
            && new.spec.replace_member != old.spec.replace_member);
    let approves = new.spec.approved && (!old.spec.approved || joins);
    if !approves || request.holds != Some(true) || record::manager(request).is_some() {
        return Ok(false);
    }
    let cluster = judge
        .reader
        .get::<TalosCluster>(&request.namespace, &new.spec.cluster_ref.name)
        .await?;
    Ok(cluster.is_some_and(|cluster| cluster.spec.approval == Approval::Strict))
}

/// A patch has root access to the machines that it selects, so changing labels to alter that
/// selection requires permission to update the patch.
async fn selected(
    judge: &Judge,
    request: &Request,
    old: &TalosMachine,
    new: &TalosMachine,
) -> Result<(), Refusal> {
    let patches = judge
        .reader
        .list::<TalosConfigPatch>(&request.namespace, None);
    let is_other = |patch: &&TalosConfigPatch| {
        let target = &patch.spec.target;
        patch.spec.cluster_ref == new.spec.cluster_ref
            && target.includes(old) != target.includes(new)
    };
    for patch in patches.await?.iter().filter(is_other) {
        let patch = patch.metadata.name.as_deref().unwrap_or_default();
        if !judge
            .may(request, "update", "talosconfigpatches", patch)
            .await?
        {
            let text = format!(
                "this label change affects whether TalosConfigPatch {patch} applies to TalosMachine {name}, so it requires permission to update that patch (ClusterRole ichor-admin grants it)",
                name = request.name(),
            );
            return Err(Refusal::rule(SELECTED, text));
        }
    }
    Ok(())
}
