//! Asks whether the agent may list the objects of each rollout health check.

use ichor_api::TalosCluster;
use ichor_api::rollout::HealthCheck;
use k8s_openapi::api::authorization::v1::ResourceAttributes;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::APIResourceList;

use super::agent_may;
use crate::error::{Error, Request};
use crate::percent::encode;
use crate::session::Session;
use crate::view::doctor::{Access, Seen};

/// Remote clusters are left out, because the plugin has no credentials for them.
pub(super) async fn gather(
    session: &Session,
    clusters: &Seen<Vec<TalosCluster>>,
) -> Vec<(HealthCheck, Access)> {
    let local = clusters.iter().flatten().flatten().filter(|c| c.is_local());
    let mut found = Vec::new();
    for check in local.flat_map(|cluster| &cluster.rollout().health_checks) {
        let access = access(session, check).await;
        found.push((
            check.clone(),
            access.unwrap_or_else(|error| Access::Unknown(error.to_string())),
        ));
    }
    found
}

async fn access(session: &Session, check: &HealthCheck) -> Result<Access, Error> {
    let (group, version) = check.group_version();
    let path = match group {
        "" => format!("/api/{}", encode(version)),
        _ => format!("/apis/{}/{}", encode(group), encode(version)),
    };
    let served = match session
        .get::<APIResourceList>(Request::many("get", "API resources", None), &path)
        .await
    {
        Err(error) if error.is_not_found() => return Ok(Access::NotServed),
        served => served?.resources,
    };
    let Some(resource) = served
        .into_iter()
        .find(|r| r.kind == check.kind && !r.name.contains('/'))
    else {
        return Ok(Access::NotServed);
    };
    let attributes = ResourceAttributes {
        verb: Some("list".to_owned()),
        group: Some(group.to_owned()),
        resource: Some(resource.name.clone()),
        namespace: check.namespace.clone().filter(|_| resource.namespaced),
        name: check.name.clone(),
        ..ResourceAttributes::default()
    };
    Ok(match (agent_may(session, attributes).await?, group) {
        (true, _) => Access::Allowed,
        (false, "") => Access::Denied(resource.name),
        (false, _) => Access::Denied(format!("{}.{group}", resource.name)),
    })
}
