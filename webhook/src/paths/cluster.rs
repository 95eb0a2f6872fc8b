//! Admission rules for TalosClusters: the last worker, and the cascading deletion of
//! GitOps-managed machines.

use ichor_api::TalosCluster;
use ichor_api::cluster::DeletionPolicy;
use ichor_gitops::tracking::{Subject, TrackingDecision, track_all};
use ichor_rules::deletion::list;
use ichor_rules::workers;
use ichor_text::count;

use super::{backup, mode, rollout, upgrade};
use crate::access::override_permission;
use crate::answer::{Admitted, Refusal};
use crate::judge::Judge;
use crate::objects;
use crate::record::{OverrideUse, Told};
use crate::review::{Operation, Request};

/// Validates a write to a TalosCluster.
pub async fn judge(judge: &Judge, request: &Request) -> Result<Admitted, Refusal> {
    let old: Option<TalosCluster> = match request.operation {
        Operation::Create => None,
        Operation::Update => Some(request.stored()?),
        Operation::Delete => return delete(judge, request).await,
        Operation::Other => return Ok(Admitted::default()),
    };
    let new: TalosCluster = request.wanted()?;
    let (old, new) = (old.as_ref(), &new);
    ichor_admission::cluster::backup(old, new, ichor_clock::now())?;
    let mut admitted = rollout::judge(judge, request, old, new).await?;
    if let Some(old) = old {
        admitted = admitted.and(mode::cluster(judge, request, old, new).await?);
        admitted = admitted.and(update(judge, request, old, new).await?);
    }
    admitted = admitted.and(backup::authorize(judge, request, old, new).await?);
    Ok(admitted.and(upgrade::cluster(judge, request, old, new).await?))
}

async fn delete(judge: &Judge, request: &Request) -> Result<Admitted, Refusal> {
    let cluster: TalosCluster = request.stored()?;
    if cluster.is_being_deleted() {
        return Ok(Admitted::default());
    }
    let mut admitted = tracked_machines(judge, request).await?;
    if cluster.spec.deletion_policy == DeletionPolicy::Reset {
        if cluster.is_observed() {
            let action = "delete a TalosCluster with deletionPolicy Reset";
            return Err(mode::refusal(request, &cluster, action));
        }
        admitted.warnings.push(format!(
            "TalosCluster {} has deletionPolicy Reset, so its machines will be wiped",
            request.name()
        ));
    }
    Ok(admitted)
}

/// Deleting a cluster deletes its TalosMachines, so it requires the same permission as deleting the
/// GitOps-managed machines directly.
async fn tracked_machines(judge: &Judge, request: &Request) -> Result<Admitted, Refusal> {
    if request.exempt {
        return Ok(Admitted::default());
    }
    let (namespace, name) = (&request.namespace, request.name());
    let machines = judge.reader.machines_of(namespace, name).await?;
    let subjects: Vec<Subject> = machines.iter().map(Subject::of).collect();
    let argocd = judge.users.argocd_namespace();
    let decisions = track_all(&judge.reader, &subjects, argocd).await;
    let (mut tracked, mut managers, mut unknown) = (Vec::new(), Vec::new(), None);
    for (subject, decision) in subjects.into_iter().zip(decisions) {
        match decision {
            TrackingDecision::Known(by) if by.is_managed() => {
                tracked.push(subject.name);
                managers.push(by.to_string());
            }
            TrackingDecision::Known(_) => {}
            TrackingDecision::CannotTell(why) => unknown = unknown.or(Some(why)),
        }
    }
    if tracked.is_empty() && unknown.is_none() {
        return Ok(Admitted::default());
    }
    if judge
        .may_override_object(request, "talosmachines", "")
        .await?
    {
        let told = match unknown {
            Some(why) if tracked.is_empty() => Told::CannotTell(why),
            _ => Told::Crossed,
        };
        return Ok(Admitted::overriding(Some(OverrideUse::of_tracked(told))));
    }
    let Some(manager) = managers.into_iter().next() else {
        let why = unknown.map(|why| why.to_string()).unwrap_or_default();
        return Err(Refusal::CannotTell(format!(
            "the GitOps owner of the machines in TalosCluster {name} is unknown: {why}"
        )));
    };
    Err(Refusal::Tracked {
        message: format!(
            "deleting TalosCluster {name} would also delete {} ({}) managed by {manager}. \
             Remove the machines from Git first. Bypassing Git requires {}",
            count(tracked.len(), "TalosMachine"),
            list(&tracked),
            override_permission(request, "talosmachines", ""),
        ),
        manager,
    })
}

async fn update(
    judge: &Judge,
    request: &Request,
    old: &TalosCluster,
    new: &TalosCluster,
) -> Result<Admitted, Refusal> {
    if old.is_being_deleted() {
        return Ok(Admitted::default());
    }
    let mut admitted = Admitted::default();
    // The garbage collector deletes an object whose owner is missing or is deleted.
    let wanted = request.object.as_ref();
    if wanted.is_some_and(|o| objects::gains_an_owner(request.old_object.as_ref(), o)) {
        let asked = tracked_machines(judge, request).await;
        admitted = asked.map_err(Refusal::of_an_owner)?;
    }
    let (from, to) = (old.spec.schedulable, new.spec.schedulable);
    // If the rule passes even with no workers, the machines need not be read.
    if workers::turning_unschedulable(&[], from, to).passes() {
        return Ok(admitted);
    }
    let machines = judge
        .reader
        .machines_of(&request.namespace, request.name())
        .await?;
    let check = workers::turning_unschedulable(&machines, from, to);
    let crossing = judge.require_or_override(request, &check).await?;
    admitted.crossing = crossing.or(admitted.crossing);
    Ok(admitted)
}

impl Refusal {
    /// Rewords the denial of a deletion for a request that adds an ownerReference.
    pub(crate) fn of_an_owner(mut self) -> Self {
        if let Self::Rule { message, .. } | Self::Tracked { message, .. } = &mut self {
            *message = format!(
                "adding an ownerReference allows garbage collection, so it is checked like a deletion: {message}"
            );
        }
        self
    }
}
