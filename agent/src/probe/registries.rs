//! Tests a machine's way to a registry. Talos never pulls a cached image again, so the machine is
//! asked for a tag that does not exist. No image is stored or removed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use ichor_k8s::DirectReader;
use ichor_k8s::reader::ReadError;
use ichor_machine_config::network::registries::{RegistryChange, repository};
use ichor_rollout::registries::{Failure, Response, registry_of};
use ichor_talos::lifecycle::Namespace;
use ichor_talos::{CallError, TalosClient};
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;

use super::recovery::is_running;

const TAG: &str = "ichor-probe-nonexistent";
/// The most registries that one change tests.
const REGISTRIES: usize = 16;
/// The most repositories that are tried in each, because some need the credentials of their pods.
const REPOSITORIES: usize = 3;
/// Enough for a registry that works. The machine's other work waits for each pull.
pub const BRIEF: Duration = Duration::from_secs(10);
/// Talos waits 30 seconds for a silent mirror, and may then succeed with the registry itself.
pub const PATIENT: Duration = Duration::from_secs(45);

/// For each registry that `change` affects, a repository that the cluster uses and the machine can reach.
pub async fn responding(
    reader: &DirectReader,
    talos: &TalosClient,
    change: &RegistryChange,
) -> Result<Vec<String>, ReadError> {
    let mut used = BTreeMap::<String, BTreeSet<(bool, String)>>::new();
    let mut add = |image: &str, has_credentials: bool| {
        let name = repository(image);
        let known = used.entry(registry_of(&name).to_owned()).or_default();
        known.insert((has_credentials, name));
    };
    if let Some(image) = &change.kubelet_image {
        add(image, false);
    }
    let mut visit = |pod: Pod| {
        for spec in pod.spec.iter().filter(|_| is_running(&pod)) {
            for image in spec
                .containers
                .iter()
                .flat_map(|container| &container.image)
            {
                add(image, spec.image_pull_secrets.is_some());
            }
        }
    };
    reader.scan(None, ListParams::default(), &mut visit).await?;
    used.retain(|registry, _| {
        change
            .hosts
            .iter()
            .any(|host| change.applies(host, registry))
    });
    let each = used.into_values().take(REGISTRIES).map(async |names| {
        let pulls = names.into_iter().take(REPOSITORIES).map(async |(_, name)| {
            let response = probe(talos, &name, BRIEF).await;
            (name, response)
        });
        let mut all = join_all(pulls).await;
        let first = |response| all.iter().position(|(_, found)| *found == Some(response));
        if let Some(at) = first(Response::NotFound) {
            return Some(all.swap_remove(at).0);
        }
        // In an air gap, a mirror's "not found" arrives only after the registry itself has timed out.
        let (name, _) = all.swap_remove(first(Response::Failed(Failure::Timeout))?);
        (probe(talos, &name, PATIENT).await == Some(Response::NotFound)).then_some(name)
    });
    Ok(join_all(each).await.into_iter().flatten().collect())
}

/// Pulls the nonexistent tag. Returns `None` if the machine itself does not respond.
pub async fn probe(talos: &TalosClient, repository: &str, timeout: Duration) -> Option<Response> {
    let image = format!("{repository}:{TAG}");
    Some(
        match talos.pull_image(&image, Namespace::Cri, timeout).await {
            Ok(_) => Response::NotFound,
            // The name of the repository must not be mistaken for a cause.
            Err(CallError::Refused { message, .. }) => classify(message.rsplit(TAG).next()?),
            Err(CallError::Unreachable(_)) => {
                // Talos 1.13 retries after a rate limit or a denial too, and only its log has that cause.
                let log = talos.installer_log().await.ok()?;
                let line = log.last_mention(&image).unwrap_or_default();
                match classify(line) {
                    _ if line.contains("429 Too Many Requests") => Response::Inconclusive,
                    denied @ Response::Failed(Failure::Authentication) => denied,
                    _ => Response::Failed(Failure::Timeout),
                }
            }
            Err(_) => Response::Inconclusive,
        },
    )
}

/// Talos forwards only the text of containerd's errors.
fn classify(message: &str) -> Response {
    let has = |parts: &[&str]| parts.iter().any(|part| message.contains(part));
    if message.ends_with(": not found") {
        Response::NotFound
    } else if has(&["x509:", "tls:", "TLS ", "HTTP response to HTTPS client"]) {
        Response::Failed(Failure::Tls)
    } else if has(&[
        "dial tcp",
        "connection reset",
        "timeout",
        "EOF",
        "malformed HTTP",
    ]) {
        Response::Failed(Failure::Connection)
    } else if has(&["401 Unauthorized", "403 Forbidden", "pull access denied"]) {
        Response::Failed(Failure::Authentication)
    } else {
        Response::Inconclusive
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_connection_tls_and_authentication_errors_are_failures() {
        use Failure::{Authentication, Connection, Tls};
        use Response::{Failed, Inconclusive, NotFound};
        for (message, expected) in [
            (": not found", NotFound),
            (
                "dial tcp 192.0.2.1:5001: connect: connection refused",
                Failed(Connection),
            ),
            (
                "dial tcp: lookup mirror.test on 127.0.0.53:53: no such host",
                Failed(Connection),
            ),
            (
                "tls: failed to verify certificate: x509: certificate signed by unknown authority",
                Failed(Tls),
            ),
            (
                "http: server gave HTTP response to HTTPS client",
                Failed(Tls),
            ),
            (
                "failed to authorize: failed to fetch oauth token: 401 Unauthorized",
                Failed(Authentication),
            ),
            (
                "failed to authorize: failed to fetch anonymous token: 429 Too Many Requests",
                Inconclusive,
            ),
            ("?ns=docker.io: 429 Too Many Requests", Inconclusive),
        ] {
            assert_eq!(classify(message), expected, "{message}");
        }
    }
}
