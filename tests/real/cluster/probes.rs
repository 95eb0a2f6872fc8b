//! Probes each API server, and cluster DNS and a Service from each node, while the cluster changes.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use futures::future::join_all;
use ichor_api::TalosOperation;
use ichor_api::kubernetes::KubernetesStep;
use ichor_api::operation::OperationPhase::Running;
use ichor_bed::cluster::{Cluster, VIRTUAL_IP, is_ready};
use ichor_bed::real_talos::address;
use k8s_openapi::api::core::v1::Pod;
use kube::api::ListParams;
use kube::{Api, ResourceExt as _};
use serde_json::json;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::timeline::{DOWN, IDLE, Lane, Timeline, UP};
use super::{apply, run};

const INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);

/// Starts a probe on each node, and the Service `web` with two replicas and no PodDisruptionBudget.
pub async fn deploy(cluster: &Cluster) {
    run(
        cluster,
        "kubectl create namespace probes; kubectl label namespace probes pod-security.kubernetes.io/enforce=privileged
         kubectl -n probes create service clusterip web --tcp 80:8099
         kubectl -n probes create deployment web --image ghcr.io/lab/probe:1 --replicas 2",
    )
    .await;
    let (labels, container) = (
        json!({"app": "probe"}),
        json!({"name": "probe", "image": "ghcr.io/lab/probe:1"}),
    );
    let pod = json!({"hostNetwork": true, "dnsPolicy": "ClusterFirstWithHostNet", "terminationGracePeriodSeconds": 0, "containers": [container]});
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    apply(cluster, json!({"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "probe", "namespace": "probes"}, "spec": spec})).await;
    run(
        cluster,
        "for each in deploy/web ds/probe; do kubectl -n probes rollout status $each; done",
    )
    .await;
}

/// Whether the node's network interface has the virtual IP.
pub async fn holds_virtual_ip(node: usize) -> bool {
    let mut ip = tokio::process::Command::new("ip");
    ip.args([
        "-n",
        &format!("cp-{node}"),
        "address",
        "show",
        "to",
        VIRTUAL_IP,
    ]);
    !ip.output().await.unwrap().stdout.is_empty()
}

/// A state that a rollout must never cause.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Violation {
    AddressOnStoppedServer(usize),
    NoReadyDnsPod,
}

struct Probes<'a> {
    cluster: &'a Cluster,
    timeline: &'a Timeline,
    violations: RefCell<BTreeSet<Violation>>,
}

/// Records the state of three control planes until `stop` is canceled.
pub async fn record(
    cluster: &Cluster,
    timeline: &Timeline,
    stop: &CancellationToken,
) -> BTreeSet<Violation> {
    let probes = Probes {
        cluster,
        timeline,
        violations: RefCell::default(),
    };
    let nodes = join_all((1..=3).map(async |node| {
        tokio::join!(
            probes.api_server(node),
            probes.client(node, "dns", Lane::Dns(node)),
            probes.client(node, "service", Lane::Service(node))
        )
    }));
    stop.run_until_cancelled(futures::future::join(nodes, probes.objects()))
        .await;
    probes.violations.into_inner()
}

impl Probes<'_> {
    async fn api_server(&self, node: usize) {
        let client = self.cluster.client_of(&address(node)).await.unwrap();
        loop {
            let at = Instant::now();
            let request = http::Request::get("/readyz").body(Vec::new()).unwrap();
            let is_ready = matches!(
                timeout(TIMEOUT, client.request_text(request)).await,
                Ok(Ok(_))
            );
            self.timeline
                .set(Lane::ApiServer(node), at, if is_ready { UP } else { DOWN });
            let connect = tokio::net::TcpStream::connect((address(node), 6443));
            let is_stopped = !is_ready && matches!(timeout(INTERVAL, connect).await, Ok(Err(_)));
            if holds_virtual_ip(node).await {
                self.timeline
                    .set(Lane::Holder, Instant::now(), &format!("cp-{node}"));
                self.violations
                    .borrow_mut()
                    .extend(is_stopped.then_some(Violation::AddressOnStoppedServer(node)));
            }
            sleep(INTERVAL).await;
        }
    }

    /// After a boot, a node counts as running from its first successful request.
    async fn client(&self, node: usize, path: &str, lane: Lane) {
        let http = reqwest::Client::builder()
            .no_proxy()
            .timeout(TIMEOUT)
            .build()
            .unwrap();
        let mut is_running = true;
        loop {
            let at = Instant::now();
            let response = http
                .get(format!("http://{}:8099/{path}", address(node)))
                .send()
                .await;
            let works = response.as_ref().is_ok_and(|r| r.status().is_success());
            is_running = (is_running || works) && !self.cluster.nodes.is_going_down(node);
            // Without a response, the probe's own pod is restarting.
            let state = match response {
                Ok(_) if is_running && works => UP,
                Ok(_) if is_running => DOWN,
                _ => IDLE,
            };
            self.timeline.set(lane, at, state);
            sleep(INTERVAL).await;
        }
    }

    async fn objects(&self) {
        let client = self.cluster.client_of(VIRTUAL_IP).await.unwrap();
        let pods = async |namespace, labels| {
            let api = Api::<Pod>::namespaced(client.clone(), namespace);
            Some(
                timeout(TIMEOUT, api.list(&ListParams::default().labels(labels)))
                    .await
                    .ok()?
                    .ok()?
                    .items,
            )
        };
        loop {
            if pods("kube-system", "k8s-app=kube-dns")
                .await
                .is_some_and(|all| !all.iter().any(is_ready))
            {
                self.cluster.terminal.log("no DNS pod is Ready");
                self.violations
                    .borrow_mut()
                    .insert(Violation::NoReadyDnsPod);
            }
            if let Some([primary]) = pods("database", "cnpg.io/instanceRole=primary")
                .await
                .as_deref()
            {
                self.timeline
                    .set(Lane::Primary, Instant::now(), &primary.name_any());
            }
            if let Ok(Ok(operations)) = timeout(
                TIMEOUT,
                Api::<TalosOperation>::all(client.clone()).list(&ListParams::default()),
            )
            .await
            {
                for node in 1..=3 {
                    let step = operations
                        .iter()
                        .find_map(|operation| step(operation, node));
                    self.timeline
                        .set(Lane::Machine(node), Instant::now(), step.unwrap_or(IDLE));
                }
            }
            sleep(INTERVAL).await;
        }
    }
}

fn step(operation: &TalosOperation, node: usize) -> Option<&'static str> {
    let mut entries = operation.status.as_ref()?.machines.iter();
    let entry = entries
        .find(|m| m.name == format!("cp-{node}") && m.phase == Running && operation.is_rollout())?;
    Some(match operation.kubernetes_step() {
        KubernetesStep::ApiServer => "API server",
        KubernetesStep::Controllers => "controllers",
        KubernetesStep::Kubelet => "kubelet",
        _ if entry.boot_id.is_some() => "reboot",
        _ if entry.reason.as_str() == "Drain" => "drain",
        _ => "install",
    })
}
