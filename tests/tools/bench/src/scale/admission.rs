//! Samples the latency of admission at a fixed rate.
//!
//! The reviews are of an invalid patch, so each denial proves that the webhook responded.
//!
//! Three requests are sent ten times a second: a dry run of the patch through the API server, the same review directly to
//! the webhook, and a dry run of a ConfigMap as a control.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use futures::StreamExt as _;
use ichor_api::names::AGENT_NAMESPACE;
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use ichor_bed::error::{BedError, Result};
use ichor_webhook::config::{CONFIGURATION, SERVICE};
use ichor_webhook::paths::Entry;
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use kube::Api;
use reqwest::{Certificate, ClientBuilder, RequestBuilder};
use serde_json::json;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tokio_stream::wrappers::IntervalStream;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::cluster::Cluster;

const INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(10);
const DENIAL: &str = "spec.patch of TalosConfigPatch";

fn failed(error: impl std::fmt::Debug) -> BedError {
    BedError::Refused(format!("failed to sample admission: {error:?}"))
}

/// Where a request is sent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Route {
    /// A dry-run write that the API server sends to the webhook.
    ApiServer,
    /// A dry-run write of a ConfigMap, which shows the API server's own latency.
    Control,
    /// A review that is sent to the webhook itself.
    Direct,
}

impl Route {
    pub fn describe(self) -> &'static str {
        match self {
            Self::ApiServer => "admission through the API server",
            Self::Control => "write without the webhook (control)",
            Self::Direct => "review sent directly to the webhook",
        }
    }
}

/// The samples of one route.
pub struct Latency {
    pub route: Route,
    /// The 99th percentile, including requests that failed.
    pub p99_ms: f64,
    /// The cause of each failure.
    pub failures: Vec<String>,
}

struct Probe {
    route: Route,
    request: RequestBuilder,
    /// Text that a correct response contains.
    expected: &'static str,
}

impl Probe {
    async fn send(&self) -> Result<()> {
        let request = self.request.try_clone();
        let request = request.ok_or_else(|| failed("the request cannot be repeated"))?;
        let response = request.send().await.map_err(failed)?;
        let text = response.text().await.map_err(failed)?;
        if text.contains(self.expected) {
            Ok(())
        } else {
            Err(failed(text))
        }
    }

    /// Keeps the rate while responses are slow, so that a stall counts for its whole duration.
    async fn sample(&self, offset: Duration, stop: &CancellationToken) -> Latency {
        // Establish the connection. If this fails, so do the samples.
        let _ = self.send().await;
        let ticks = tokio::time::interval_at(Instant::now() + offset, INTERVAL);
        let samples = IntervalStream::new(ticks)
            .take_until(stop.cancelled())
            .map(|_| async {
                let began = Instant::now();
                let failure = self.send().await.err();
                (began.elapsed(), failure.map(|error| error.to_string()))
            })
            .buffer_unordered(100);
        let (mut times, failures): (Vec<_>, Vec<_>) = samples.unzip().await;
        times.sort_unstable();
        let p99 = times.get(times.len() * 99 / 100);
        Latency {
            route: self.route,
            p99_ms: p99.map_or(f64::INFINITY, |time| time.as_secs_f64() * 1000.0),
            failures: failures.into_iter().flatten().collect(),
        }
    }
}

/// Samples all routes on its own thread, where the simulators cannot delay it.
pub struct Sampler {
    stop: DropGuard,
    thread: JoinHandle<Result<Vec<Latency>>>,
}

impl Sampler {
    pub async fn start(cluster: &Cluster) -> Result<Self> {
        let probes = probes(cluster).await?;
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        #[allow(clippy::disallowed_methods, reason = "no simulation runs this")]
        let thread = tokio::task::spawn_blocking(move || {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .map_err(failed)?;
            // Stagger the routes, so that they do not delay each other.
            let each = probes.iter().zip(0..);
            let each = each.map(|(probe, n)| probe.sample(INTERVAL * n / 3, &stop));
            Ok(runtime.block_on(futures::future::join_all(each)))
        });
        Ok(Self {
            stop: guard,
            thread,
        })
    }

    /// Stops sampling and logs the results.
    pub async fn finish(self, cluster: &Cluster, phase: &str) -> Result<Vec<Latency>> {
        drop(self.stop);
        let latencies = self.thread.await.map_err(failed)??;
        for latency in &latencies {
            cluster.log(format_args!(
                "{phase}: {}: 99th percentile {:.1} ms, {} failed {}",
                latency.route.describe(),
                latency.p99_ms,
                latency.failures.len(),
                latency.failures.first().map_or("", String::as_str),
            ));
        }
        Ok(latencies)
    }
}

fn client(authority: &[u8]) -> Result<ClientBuilder> {
    Ok(reqwest::Client::builder()
        .tls_certs_only(Certificate::from_pem_bundle(authority).map_err(failed)?)
        .no_proxy()
        .timeout(TIMEOUT))
}

async fn probes(cluster: &Cluster) -> Result<[Probe; 3]> {
    let patch = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
        "metadata": {"name": "probe", "namespace": NAMESPACE},
        "spec": {
            "clusterRef": {"name": CLUSTER},
            "target": {"role": "worker"},
            "patch": "machine: {unknownField: true}",
        },
    });
    let config_map =
        json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "probe"}});
    let review = json!({
        "apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
        "request": {
            "uid": "00000000-0000-0000-0000-000000000000",
            "resource": {"group": "ichor.maesh.dev", "version": "v1alpha1", "resource": "talosconfigpatches"},
            "name": "probe", "namespace": NAMESPACE, "operation": "CREATE", "dryRun": true,
            "userInfo": {"username": "admin", "groups": ["system:authenticated"]},
            "object": patch,
        },
    });

    let plane = cluster.bed.control_plane();
    let admin = plane.users().iter().find(|user| user.name == "admin");
    let admin = admin.ok_or_else(|| failed("the user admin does not exist"))?;
    let api_server = client(plane.authority().pem().as_bytes())?;
    let api_server = api_server.build().map_err(failed)?;
    let create = |group: &str, resource: &str| {
        let url = format!(
            "{}/{group}/namespaces/{NAMESPACE}/{resource}?dryRun=All",
            plane.url()
        );
        api_server.post(url).bearer_auth(&admin.token)
    };
    Ok([
        Probe {
            route: Route::ApiServer,
            request: create("apis/ichor.maesh.dev/v1alpha1", "talosconfigpatches").json(&patch),
            expected: DENIAL,
        },
        Probe {
            route: Route::Control,
            request: create("api/v1", "configmaps").json(&config_map),
            expected: "creationTimestamp",
        },
        Probe {
            route: Route::Direct,
            request: webhook_request(cluster).await?.json(&review),
            expected: DENIAL,
        },
    ])
}

async fn webhook_request(cluster: &Cluster) -> Result<RequestBuilder> {
    let api: Api<ValidatingWebhookConfiguration> = Api::all(cluster.client.clone());
    let webhooks = api.get(CONFIGURATION).await.map_err(failed)?.webhooks;
    let mut webhooks = webhooks.into_iter().flatten();
    let authority = webhooks.find_map(|webhook| webhook.client_config.ca_bundle);
    let authority = authority.ok_or_else(|| failed("the webhook's CA is not published"))?;
    let agents = cluster.bed.agents()?.status().await;
    let agent = agents
        .first()
        .ok_or_else(|| failed("no agent is running"))?;
    let (host, port) = (
        format!("{SERVICE}.{AGENT_NAMESPACE}.svc"),
        agent.webhook_port,
    );
    let client =
        client(&authority.0)?.resolve(&host, SocketAddr::from((Ipv4Addr::LOCALHOST, port)));
    let url = format!("https://{host}:{port}{}", Entry::Holders.path());
    Ok(client.build().map_err(failed)?.post(url))
}
