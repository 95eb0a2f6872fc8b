//! Asks one control plane's API server for `/readyz`. Its pod may have no probes, and is then Ready
//! as soon as the process starts.

use ichor_api::TalosMachine;
use ichor_rules::owners::host;
use ichor_talos::TalosClient;
use ichor_text::printable;
use kube::ResourceExt as _;

use crate::runtime::context::Context;
use crate::runtime::errors::chain;

/// Why a server is not known to be ready.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProbeError {
    #[error("the API server responds to /readyz with status {0}")]
    NotReady(u16),
    #[error("the API server does not respond to /readyz: {}", printable(.0))]
    Unreachable(String),
}

/// The result of a probe, or `None` if the agent relies on the readiness of the pod.
pub type Serving = Option<Result<(), ProbeError>>;

/// Probes the server of `machine`, if the probe is known to work.
pub async fn serving(ctx: &Context, machine: &TalosMachine, talos: &TalosClient) -> Serving {
    machine.api_server().filter(|server| server.probed)?;
    // A change in progress may have moved the port.
    Some(match talos.api_server().await {
        Ok(settings) => Box::pin(probe(ctx, machine, settings?.local_port?)).await,
        Err(error) => Err(unreachable(&error)),
    })
}

/// Sends the managed cluster's credentials only to a server that the cluster's CA has certified.
pub async fn probe(ctx: &Context, machine: &TalosMachine, port: u16) -> Result<(), ProbeError> {
    let cluster = ctx
        .watched_cluster(
            &machine.namespace().unwrap_or_default(),
            &machine.spec.cluster_ref.name,
        )
        .ok_or_else(|| ProbeError::Unreachable("the TalosCluster is not loaded".to_owned()))?;
    let remote = ctx
        .credentials
        .kubernetes_config(&cluster)
        .await
        .map_err(|e| unreachable(&e))?;
    let mut config = remote.unwrap_or_else(|| ctx.api.as_ref().clone());
    let url = match host(&machine.spec.address) {
        ipv6 if ipv6.contains(':') => format!("https://[{ipv6}]:{port}"),
        other => format!("https://{other}:{port}"),
    };
    config.cluster_url = url.parse::<http::Uri>().map_err(|e| unreachable(&e))?;
    config.tls_server_name = Some("kubernetes".to_owned());
    config.accept_invalid_certs = false;
    // The error may quote the credentials.
    let client = (ctx.connect)(config)
        .map_err(|_| ProbeError::Unreachable("the credentials are malformed".to_owned()))?;
    let request = http::Request::get("/readyz")
        .body(kube::client::Body::empty())
        .map_err(|e| unreachable(&e))?;
    let response = tokio::time::timeout(ctx.settings.etcd_deadline * 3 / 5, client.send(request))
        .await
        .map_err(|_| ProbeError::Unreachable("the request timed out".to_owned()))?
        .map_err(|e| unreachable(&e))?;
    match response.status() {
        status if status.is_success() => Ok(()),
        status if status.is_server_error() => Err(ProbeError::NotReady(status.as_u16())),
        status => Err(ProbeError::Unreachable(status.to_string())),
    }
}

fn unreachable(error: &dyn std::error::Error) -> ProbeError {
    ProbeError::Unreachable(chain(error))
}
