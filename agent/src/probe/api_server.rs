//! Asks one control plane's API server for `/readyz`. Its pod may have no probes, and is then Ready
//! as soon as the process starts.

use std::error::Error;
use std::io;

use ichor_api::TalosMachine;
use ichor_rules::owners::host;
use ichor_talos::TalosClient;
use ichor_text::printable;

use crate::runtime::context::Context;
use crate::runtime::credentials::CredentialsError;
use crate::runtime::errors::chain;
use crate::runtime::key::Key;

/// Why a server is not known to be ready.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("the API server responds to /readyz with status {0}")]
    NotReady(u16),
    #[error("the API server does not respond to /readyz: {}", printable(.0))]
    Unreachable(String),
    /// Either side does not accept the other's credentials.
    #[error("the request for /readyz was rejected: {}", printable(.0))]
    Rejected(String),
    /// Says nothing about the server.
    #[error("the agent failed to prepare its request for /readyz: {}", printable(.0))]
    Internal(String),
}

/// The result of a probe, or `None` if the agent relies on the readiness of the pod.
pub type Serving = Option<Result<(), ProbeError>>;

/// Probes the server of `machine`, if the probe is known to work.
pub async fn serving(ctx: &Context, machine: &TalosMachine, talos: &TalosClient) -> Serving {
    machine.api_server().filter(|server| server.probed)?;
    // A change in progress may have moved the port.
    Some(match talos.api_server().await {
        Ok(settings) => Box::pin(probe(ctx, machine, settings?.local_port?)).await,
        Err(error) => Err(internal(&error)),
    })
}

/// Sends the managed cluster's credentials only to a server that the cluster's CA has certified.
pub async fn probe(ctx: &Context, machine: &TalosMachine, port: u16) -> Result<(), ProbeError> {
    let key = Key::of(machine);
    // A new leader's cache is empty.
    let cluster = match ctx.watched_cluster(&key.namespace, &key.cluster) {
        Some(cached) => Some(cached),
        None => key
            .read_cluster(ctx)
            .await
            .map_err(|e| internal(&e))?
            .map(Into::into),
    };
    let cluster = cluster.ok_or_else(|| internal(&CredentialsError::NoCluster))?;
    let remote = ctx
        .credentials
        .kubernetes_config(&cluster)
        .await
        .map_err(|e| internal(&e))?;
    let mut config = remote.unwrap_or_else(|| ctx.api.as_ref().clone());
    let url = match host(&machine.spec.address) {
        ipv6 if ipv6.contains(':') => format!("https://[{ipv6}]:{port}"),
        other => format!("https://{other}:{port}"),
    };
    config.cluster_url = url.parse::<http::Uri>().map_err(|e| internal(&e))?;
    config.tls_server_name = Some("kubernetes".to_owned());
    config.accept_invalid_certs = false;
    // The error may quote the credentials.
    let client = (ctx.connect)(config)
        .map_err(|_| ProbeError::Internal("the credentials are malformed".to_owned()))?;
    let request = http::Request::get("/readyz")
        .body(kube::client::Body::empty())
        .map_err(|e| internal(&e))?;
    let response = tokio::time::timeout(ctx.settings.etcd_deadline * 3 / 5, client.send(request))
        .await
        .map_err(|_| ProbeError::Unreachable("the request timed out".to_owned()))?
        .map_err(|e| {
            if is_tls_failure(&e) {
                ProbeError::Rejected(chain(&e))
            } else {
                ProbeError::Unreachable(chain(&e))
            }
        })?;
    match response.status() {
        status if status.is_success() => Ok(()),
        status if status.is_server_error() || status == http::StatusCode::TOO_MANY_REQUESTS => {
            Err(ProbeError::NotReady(status.as_u16()))
        }
        status => Err(ProbeError::Rejected(status.to_string())),
    }
}

fn internal(error: &dyn Error) -> ProbeError {
    ProbeError::Internal(chain(error))
}

/// The TLS library reports a failed verification as invalid data.
fn is_tls_failure(error: &(dyn Error + 'static)) -> bool {
    match error.downcast_ref::<io::Error>() {
        Some(io) => {
            io.kind() == io::ErrorKind::InvalidData
                || io.get_ref().is_some_and(|inner| is_tls_failure(inner))
        }
        None => error.source().is_some_and(is_tls_failure),
    }
}
