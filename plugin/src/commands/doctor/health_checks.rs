//! Asks whether the agent may list the objects of each rollout health check, and whether any exist.

use ichor_api::TalosCluster;
use ichor_api::rollout::HealthCheck;
use k8s_openapi::api::authorization::v1::ResourceAttributes;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{APIResourceList, ListMeta};
use serde::Deserialize;
use serde::de::IgnoredAny;

use super::agent_may;
use super::checks::Access;
use crate::client::percent::encode;
use crate::client::resources::path_in;
use crate::client::session::Session;
use crate::ui::error::Error;

/// Remote clusters are left out, because the plugin has no credentials for them.
pub(super) async fn gather(
    session: &Session,
    clusters: &[TalosCluster],
) -> Vec<(HealthCheck, Access)> {
    let local = clusters.iter().filter(|c| c.is_local());
    let checks = local.flat_map(|cluster| &cluster.rollout().health_checks);
    let each = checks.map(async |check| {
        let access = access(session, check).await;
        let access = access.unwrap_or_else(|error| Access::Unknown(error.to_string()));
        (check.clone(), access)
    });
    futures::future::join_all(each).await
}

async fn access(session: &Session, check: &HealthCheck) -> Result<Access, Error> {
    let (group, version) = check.group_version();
    if group.is_empty() && check.kind == "Secret" {
        return Ok(Access::Secret);
    }
    let path = match group {
        "" => format!("/api/{}", encode(version)),
        _ => format!("/apis/{}/{}", encode(group), encode(version)),
    };
    let served = match session.get::<APIResourceList>(&path).await {
        Err(error) if error.is_not_found() => return Ok(Access::NotServed),
        served => served?.resources,
    };
    let Some(resource) = served
        .into_iter()
        .find(|r| r.kind == check.kind && !r.name.contains('/'))
    else {
        return Ok(Access::NotServed);
    };
    let namespace = check.namespace.as_deref().filter(|_| resource.namespaced);
    let attributes = ResourceAttributes {
        verb: Some("list".to_owned()),
        group: Some(group.to_owned()),
        resource: Some(resource.name.clone()),
        namespace: namespace.map(str::to_owned),
        name: check.name.clone(),
        ..ResourceAttributes::default()
    };
    Ok(match (agent_may(session, attributes).await?, group) {
        (true, _) => {
            let found = matches(session, check, (&path, &resource.name), namespace).await;
            found.unwrap_or_else(|error| Access::Unlisted(error.to_string()))
        }
        (false, "") => Access::Denied(resource.name),
        (false, _) => Access::Denied(format!("{}.{group}", resource.name)),
    })
}

#[derive(Deserialize)]
struct Page {
    #[serde(default)]
    metadata: ListMeta,
    items: Option<Vec<IgnoredAny>>,
}

/// Looks for one selected object, with the permissions of the user.
async fn matches(
    session: &Session,
    check: &HealthCheck,
    (api, resource): (&str, &str),
    namespace: Option<&str>,
) -> Result<Access, Error> {
    let namespace = namespace.map(encode);
    let path = path_in(api, namespace.as_deref(), &encode(resource));
    let labels = encode(check.selector.as_deref().unwrap_or_default());
    let fields = check.name.as_ref().map(|n| format!("metadata.name={n}"));
    let fields = encode(&fields.unwrap_or_default());
    let mut token = String::new();
    loop {
        let url = format!(
            "{path}?limit=1&labelSelector={labels}&fieldSelector={fields}&continue={token}"
        );
        let page: Page = session.fetch("list", &url).await?;
        if page.items.is_some_and(|items| !items.is_empty()) {
            return Ok(Access::Matches);
        }
        // A page can be empty although later ones are not.
        token = encode(&page.metadata.continue_.unwrap_or_default());
        if token.is_empty() {
            break;
        }
    }
    let Some(namespace) = namespace else {
        return Ok(Access::Empty);
    };
    let path = format!("/api/v1/namespaces/{namespace}");
    let found = session.get::<IgnoredAny>(&path).await;
    Ok(if found.is_err_and(|error| error.is_not_found()) {
        Access::NoNamespace
    } else {
        Access::Empty
    })
}
