//! Admission rules for `spec.rollout` of a TalosCluster.

use futures::future::join_all;
use ichor_admission::cluster;
use ichor_api::TalosCluster;
use ichor_api::rollout::HealthCheck;
use ichor_gates::health::Collection;
use k8s_openapi::api::authorization::v1::ResourceAttributes;

use crate::answer::{Admitted, Refusal};
use crate::judge::Judge;
use crate::policy::NEEDS_OVERRIDE;
use crate::review::Request;

const NEEDS_LIST: &str = "needs-list";

pub(super) async fn judge(
    judge: &Judge,
    request: &Request,
    old: Option<&TalosCluster>,
    new: &TalosCluster,
) -> Result<Admitted, Refusal> {
    cluster::rollout(old, new, ichor_clock::now())?;
    cluster::storage(old, new)?;
    let checks = cluster::new_health_checks(old, new).into_iter();
    let reviews = checks
        .filter(|_| new.is_local())
        .map(|(index, check)| require_list(judge, request, index, check));
    let reviews: Vec<_> = reviews.collect();
    let mut admitted = Admitted::default();
    for warning in join_all(reviews).await {
        admitted.warnings.extend(warning?);
    }
    let was_allowed = old.is_some_and(|old| old.rollout().allow_downtime);
    if new.rollout().allow_downtime && !was_allowed && !request.exempt {
        let change = "spec.rollout.allowDowntime lets the agent reboot the only control plane or the last worker, so enabling it";
        let allowed = judge.require_override(request, NEEDS_OVERRIDE, change);
        admitted = admitted.and(allowed.await?);
    }
    Ok(admitted)
}

/// The result of a check reveals the objects, so its author must be allowed to read them. For a kind
/// that is not installed yet, that means every resource of its API group, and the result is a warning.
async fn require_list(
    judge: &Judge,
    request: &Request,
    index: usize,
    check: &HealthCheck,
) -> Result<Option<String>, Refusal> {
    // A failed lookup counts as an unknown kind. As an error, it would admit users with `override`.
    let lookup = Collection::discover(&judge.client, check);
    let found = tokio::time::timeout(judge.limits.lookup / 2, lookup).await;
    let found = found.ok().and_then(Result::ok).flatten();
    // An unknown kind may be installed later, with any resource name and scope.
    let plural = found.as_ref().map_or("*", |c| &c.resource.plural);
    let attributes = ResourceAttributes {
        verb: Some("list".to_owned()),
        group: Some(check.group_version().0.to_owned()),
        resource: Some(plural.to_owned()),
        namespace: found.as_ref().and_then(|c| c.namespace.clone()),
        ..ResourceAttributes::default()
    };
    let is_allowed = judge.is_allowed(request, attributes).await?;
    let (field, user) = (
        format!("spec.rollout.healthChecks[{index}]"),
        &request.user_info.username,
    );
    let unknown = format!(
        "{field}: kind {} was not found in {}",
        check.kind, check.api_version
    );
    let message = match found {
        Some(_) if is_allowed => return Ok(None),
        None if is_allowed => {
            return Ok(Some(format!(
                "{unknown}. Rollouts wait until the check passes"
            )));
        }
        None => format!(
            "{unknown}, so the permission of user {user} to list it cannot be checked. Correct the kind, or install its API first"
        ),
        Some(collection) => format!(
            "{field} reads {} {}, which user {user} is not allowed to list. The result of a check reveals the objects, so its author needs that permission",
            collection.name(),
            collection.namespace.as_ref().map_or_else(
                || "cluster-wide".to_owned(),
                |name| format!("in namespace {name}")
            ),
        ),
    };
    Err(Refusal::rule(NEEDS_LIST, message))
}
