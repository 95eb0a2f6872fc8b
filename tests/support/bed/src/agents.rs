//! Runs the agent's pods as real processes.
//!
//! The shipped Deployment creates the pods, the test bed's scheduler places them, and this module
//! acts as their kubelet. Each pod is one process behind the fault proxy, with the manifest's
//! environment and a ServiceAccount token.
//!
//! The tokens are not bound to the pod. The API server would reject a deleted pod's token, which
//! would hide whether the agent's own fencing works.

mod replica;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use ichor_api::names;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::api::{DeleteParams, ListParams, Preconditions};
use kube::{Api, Client, ResourceExt as _};
use rustix::process::Signal;
use serde::Serialize;
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

use crate::egress::Endpoints;
use crate::error::{BedError, Result};
use crate::kubelet::Kubelets;
use crate::process::Supervisor;
use crate::wait::{self, until};

use replica::Replica;

/// Whether a pod is one of the agent's.
pub fn is_agent(pod: &Pod) -> bool {
    pod.namespace().as_deref() == Some(names::AGENT_NAMESPACE)
        && pod
            .labels()
            .get("app.kubernetes.io/name")
            .is_some_and(|name| name == names::AGENT_APP)
}

/// How the agent's processes are started.
#[derive(Clone, Debug)]
pub struct AgentOptions {
    /// The agent binary.
    pub program: PathBuf,
    /// Additional arguments for `ichor-agent run`.
    pub args: Vec<String>,
    /// Additional environment variables.
    pub env: Vec<(String, String)>,
    /// Whether to log every reconcile.
    pub log_reconciles: bool,
    /// URL of the API server, as the agent sees it: the fault proxy.
    pub api_server: String,
    /// The API server's CA certificate, in PEM.
    pub authority: String,
    /// The directory for kubeconfigs.
    pub dir: PathBuf,
    /// `ClusterIP:port` of the webhook's Service.
    pub webhook_service: String,
}

/// The status of one agent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct AgentStatus {
    /// The pod's name.
    pub pod: String,
    /// UID of the pod.
    pub uid: String,
    /// Node of the pod.
    pub node: String,
    /// `Running`, `Frozen`, `Stopped` (by command, or at a fail point).
    pub state: &'static str,
    /// Whether another pod has replaced this one.
    pub replaced: bool,
    /// Whether `/readyz` succeeds.
    pub ready: bool,
    /// Process ID, while it runs.
    pub pid: Option<i32>,
    /// The number of container restarts, for any reason.
    pub restarts: u32,
    /// The number of unexpected exits, excluding fail points.
    pub crashes: u32,
    /// The fail point that is set.
    pub failpoint: Option<String>,
    /// A description of the last exit.
    pub last_exit: Option<String>,
    /// Where it serves `/metrics`, `/livez` and `/readyz`.
    pub http: SocketAddr,
    /// The webhook's port on 127.0.0.1.
    #[serde(skip)]
    pub webhook_port: u16,
}

/// The running agents. Dropping it kills them.
pub struct Agents {
    shared: Arc<Shared>,
    _tasks: Vec<AbortOnDropHandle<()>>,
}

struct Shared {
    client: Client,
    supervisor: Arc<Supervisor>,
    kubelets: Arc<Kubelets>,
    endpoints: Arc<Endpoints>,
    options: AgentOptions,
    // By pod UID.
    replicas: Mutex<BTreeMap<String, Replica>>,
}

impl Agents {
    /// Starts running the agent's current and future pods.
    pub fn start(
        client: Client,
        supervisor: Arc<Supervisor>,
        kubelets: Arc<Kubelets>,
        endpoints: Arc<Endpoints>,
        options: AgentOptions,
    ) -> Self {
        let shared = Arc::new(Shared {
            client,
            supervisor,
            kubelets,
            endpoints,
            options,
            replicas: Mutex::default(),
        });
        let tend = {
            let shared = Arc::clone(&shared);
            async move {
                loop {
                    shared.tend().await;
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            }
        };
        let probe = {
            let shared = Arc::clone(&shared);
            async move {
                loop {
                    shared.probe().await;
                    tokio::time::sleep(Duration::from_millis(250)).await;
                }
            }
        };
        Self {
            shared,
            _tasks: vec![
                AbortOnDropHandle::new(tokio::spawn(tend)),
                AbortOnDropHandle::new(tokio::spawn(probe)),
            ],
        }
    }

    /// The status of each agent.
    pub async fn status(&self) -> Vec<AgentStatus> {
        let replicas = self.shared.replicas.lock().await;
        replicas.values().map(Replica::status).collect()
    }

    /// Waits until `count` agents are running and ready.
    pub async fn wait_ready(&self, count: usize, limit: Duration) -> Result<()> {
        let what = format!("{count} agents to be ready");
        until(limit, &what, async || {
            let all = self.status().await;
            let ready = all.iter().filter(|a| a.ready && !a.replaced).count();
            if ready >= count {
                return Ok(());
            }
            let exits: Vec<_> = all.iter().filter_map(|a| a.last_exit.as_deref()).collect();
            Err(format!("{ready} are; {}", exits.join("; ")))
        })
        .await
    }

    /// Waits up to `limit` until all running agents are ready. A timeout is not an error, because
    /// an agent may be unready for a valid reason.
    pub async fn settle(&self, limit: Duration) {
        let settled = until(limit, "the agents to be ready", async || {
            let all = self.status().await;
            let waiting = all
                .iter()
                .any(|a| a.state == "Running" && !a.replaced && !a.ready);
            if waiting { Err(String::new()) } else { Ok(()) }
        });
        let _ = settled.await;
    }

    /// Stops agents gracefully (SIGTERM) until [`start_again`](Self::start_again) is called. `pod`
    /// selects one agent; `None` selects all.
    pub async fn stop(&self, pod: Option<&str>, limit: Duration) -> Result<usize> {
        let ended = {
            let mut replicas = self.shared.replicas.lock().await;
            let chosen = choose(&mut replicas, pod)?;
            let mut ended = Vec::new();
            for replica in chosen {
                replica.wanted = false;
                if let Some(process) = &replica.process {
                    process.signal(Signal::TERM)?;
                    ended.push(process.exit());
                }
            }
            ended
        };
        let count = ended.len();
        let all = futures::future::join_all(ended);
        if tokio::time::timeout(limit, all).await.is_err() {
            return Err(BedError::Refused(format!(
                "the agent did not exit within {} s: it is frozen, or is waiting for a Talos call",
                limit.as_secs()
            )));
        }
        Ok(count)
    }

    /// Kills agents (SIGKILL). Each stays stopped until [`start_again`](Self::start_again).
    pub async fn kill(&self, pod: Option<&str>) -> Result<usize> {
        let mut replicas = self.shared.replicas.lock().await;
        let mut count = 0;
        for replica in choose(&mut replicas, pod)? {
            replica.wanted = false;
            count += usize::from(replica.kill().await?);
        }
        Ok(count)
    }

    /// Restarts, in the same pods, the agents that were stopped, were killed or exited at a fail
    /// point. Clears their fail points.
    pub async fn start_again(&self, pod: Option<&str>) -> Result<usize> {
        let mut replicas = self.shared.replicas.lock().await;
        let mut count = 0;
        for replica in choose(&mut replicas, pod)? {
            if replica.replaced || replica.is_running() {
                continue;
            }
            replica.wanted = true;
            replica.failpoint = None;
            self.shared.launch(replica).await?;
            count += 1;
        }
        Ok(count)
    }

    /// Deletes the pods, so that the Deployment creates new ones with new UIDs. An old process that
    /// is still running (for example, frozen) is left alone and keeps its stale state.
    pub async fn start_new_pods(&self, pod: Option<&str>, limit: Duration) -> Result<usize> {
        let replaced: Vec<(String, String)> = {
            let mut replicas = self.shared.replicas.lock().await;
            let mut replaced = Vec::new();
            for replica in choose(&mut replicas, pod)? {
                if !replica.replaced {
                    replica.replaced = true;
                    replica.wanted = false;
                    replaced.push((replica.name.clone(), replica.uid.clone()));
                }
            }
            replaced
        };
        let api: Api<Pod> = Api::namespaced(self.shared.client.clone(), names::AGENT_NAMESPACE);
        for (name, uid) in &replaced {
            let params = DeleteParams {
                grace_period_seconds: Some(0),
                preconditions: Some(Preconditions {
                    uid: Some(uid.clone()),
                    resource_version: None,
                }),
                ..DeleteParams::default()
            };
            match api.delete(name, &params).await {
                Err(kube::Error::Api(status)) if status.is_not_found() => {}
                Err(error) => {
                    return Err(BedError::api(
                        format!("failed to replace pod {name}"),
                        error,
                    ));
                }
                Ok(_) => {}
            }
        }
        until(limit, "the new pods to run", async || {
            let all = self.status().await;
            let new = all
                .iter()
                .filter(|a| !a.replaced && a.state == "Running")
                .count();
            if new >= replaced.len() {
                Ok(())
            } else {
                Err(format!("{new} of {} do", replaced.len()))
            }
        })
        .await?;
        Ok(replaced.len())
    }

    /// Freezes agents (SIGSTOP), or resumes them.
    pub async fn freeze(&self, pod: Option<&str>, freeze: bool) -> Result<usize> {
        let signal = if freeze { Signal::STOP } else { Signal::CONT };
        let mut replicas = self.shared.replicas.lock().await;
        let mut count = 0;
        for replica in choose(&mut replicas, pod)? {
            if let Some(process) = replica.process.as_ref().filter(|p| p.is_running())
                && replica.frozen != freeze
            {
                process.signal(signal)?;
                replica.frozen = freeze;
                count += 1;
            }
        }
        Ok(count)
    }

    /// Restarts one agent with a fail point. It exits there once, and stays down until
    /// [`start_again`](Self::start_again) or [`start_new_pods`](Self::start_new_pods). Without
    /// `pod`, selects the holder of the leader election Lease.
    pub async fn failpoint(&self, point: &str, pod: Option<&str>) -> Result<String> {
        if !ichor_failpoint::names().contains(&point) {
            return Err(BedError::Unknown {
                kind: "fail point",
                name: point.to_owned(),
                known: ichor_failpoint::names().join(", "),
            });
        }
        let leader = match pod {
            Some(pod) => Some(pod.to_owned()),
            None => self.leader().await,
        };
        let mut replicas = self.shared.replicas.lock().await;
        let replica = choose(&mut replicas, leader.as_deref())?
            .into_iter()
            .find(|r| !r.replaced)
            .ok_or_else(|| BedError::Refused("no agent runs in this bed".to_owned()))?;
        replica.wanted = false;
        replica.kill().await?;
        replica.wanted = true;
        replica.failpoint = Some(point.to_owned());
        self.shared.launch(replica).await?;
        Ok(replica.name.clone())
    }

    /// The pod that holds the leader election Lease.
    async fn leader(&self) -> Option<String> {
        let api: Api<Lease> = Api::namespaced(self.shared.client.clone(), names::AGENT_NAMESPACE);
        let leases = api.list(&ListParams::default()).await.ok()?;
        let holders: Vec<String> = leases
            .into_iter()
            .filter_map(|l| l.spec?.holder_identity)
            .collect();
        let replicas = self.shared.replicas.lock().await;
        let leads = |r: &&Replica| {
            !r.replaced
                && holders
                    .iter()
                    .any(|h| h.contains(&r.uid) || h.contains(&r.name))
        };
        replicas.values().find(leads).map(|r| r.name.clone())
    }
}

/// Selects the replica named `pod`, or all replicas if `pod` is `None`.
fn choose<'a>(
    replicas: &'a mut BTreeMap<String, Replica>,
    pod: Option<&str>,
) -> Result<Vec<&'a mut Replica>> {
    let known: Vec<String> = replicas.values().map(|r| r.name.clone()).collect();
    let chosen: Vec<_> = replicas
        .values_mut()
        .filter(|r| pod.is_none_or(|pod| r.name == pod))
        .collect();
    match pod {
        Some(pod) if chosen.is_empty() => Err(BedError::Unknown {
            kind: "agent pod",
            name: pod.to_owned(),
            known: known.join(", "),
        }),
        None if chosen.is_empty() => Err(BedError::Refused(
            "no agent is running: the playground was started with --agents 0".to_owned(),
        )),
        _ => Ok(chosen),
    }
}

impl Shared {
    /// Runs one iteration of the kubelet's sync loop for the agent's pods.
    async fn tend(&self) {
        let pods: Vec<_> = self
            .kubelets
            .pods()
            .state()
            .into_iter()
            .filter(|p| is_agent(p))
            .collect();
        let mut replicas = self.replicas.lock().await;
        for pod in &pods {
            let (Some(uid), Some(node)) = (
                pod.uid(),
                pod.spec.as_ref().and_then(|s| s.node_name.clone()),
            ) else {
                continue;
            };
            if !self.kubelets.runs(&node) {
                // The node is down, so its processes die and its terminating pods stay terminating.
                if let Some(replica) = replicas.get_mut(&uid)
                    && !replica.replaced
                {
                    let _ = replica.kill().await;
                    replica.ready = false;
                }
                continue;
            }
            if pod.metadata.deletion_timestamp.is_some() {
                self.end(pod, replicas.get_mut(&uid)).await;
                continue;
            }
            if crate::kubelet::has_failed(pod) {
                if let Some(mut replica) = replicas.remove(&uid) {
                    let _ = replica.kill().await;
                }
                continue;
            }
            let replica = replicas
                .entry(uid)
                .or_insert_with(|| Replica::new(pod, node));
            if replica.note_exit()
                && let Err(error) = self.launch(replica).await
            {
                tracing::warn!(%error, pod = replica.name, "the agent could not be started");
            }
        }
        // Kill the process of a pod that is gone, unless a command replaced the pod.
        let mut forgotten = Vec::new();
        for replica in replicas.values_mut() {
            let there = pods
                .iter()
                .any(|p| p.metadata.uid.as_deref() == Some(&replica.uid));
            if !there && !replica.replaced && replica.seen {
                let _ = replica.kill().await;
            }
            if !there && replica.seen && !replica.is_running() {
                forgotten.push(replica.uid.clone());
            }
            replica.seen |= there;
        }
        replicas.retain(|uid, _| !forgotten.contains(uid));
    }

    /// Terminates a deleted pod: SIGTERM, the grace period, then SIGKILL. If a command replaced the
    /// pod, its process is left alone, even while the object is terminating.
    async fn end(&self, pod: &Pod, replica: Option<&mut Replica>) {
        if let Some(replica) = replica.filter(|r| !r.replaced) {
            let grace = pod.metadata.deletion_grace_period_seconds.unwrap_or(0);
            let grace = Duration::from_secs(u64::try_from(grace).unwrap_or(0));
            replica.wanted = false;
            replica.ready = false;
            if replica.is_running() {
                let told = replica.tell_to_end();
                if told.elapsed() < grace {
                    return;
                }
                let _ = replica.kill().await;
            }
        }
        let (name, uid) = (pod.name_any(), pod.uid().unwrap_or_default());
        let api: Api<Pod> = Api::namespaced(self.client.clone(), names::AGENT_NAMESPACE);
        if let Err(error) = crate::kubelet::finish(&api, &name, &uid).await {
            tracing::debug!(%error, name, "the agent's pod is not finished yet");
        }
    }

    /// Starts the process of a replica.
    async fn launch(&self, replica: &mut Replica) -> Result<()> {
        let kubeconfig = self.kubeconfig(&replica.name).await?;
        replica.launch(&self.supervisor, &self.options, &kubeconfig)
    }

    /// A kubeconfig with a fresh token of the agent's ServiceAccount.
    async fn kubeconfig(&self, pod: &str) -> Result<PathBuf> {
        let token = service_account_token(
            &self.client,
            names::AGENT_NAMESPACE,
            names::AGENT_SERVICE_ACCOUNT,
        )
        .await?;
        let text = crate::controlplane::users::kubeconfig_with_token(
            &self.options.api_server,
            &self.options.authority,
            &token,
            names::AGENT_NAMESPACE,
        );
        let path = self.options.dir.join(format!("{pod}.kubeconfig"));
        write_private(&path, &text)?;
        Ok(path)
    }

    /// Probes each agent's readiness, and updates the pod status and the webhook's endpoints.
    async fn probe(&self) {
        let asked: Vec<SocketAddr> = {
            let replicas = self.replicas.lock().await;
            let alive = replicas.values().filter(|r| r.is_running());
            alive.map(|r| r.http).collect()
        };
        let answers = asked
            .into_iter()
            .map(|address| async move { (address, replica::answers(address, "/readyz").await) });
        // Keyed by address, which changes at each restart.
        let answers: BTreeMap<_, _> = futures::future::join_all(answers)
            .await
            .into_iter()
            .collect();

        let mut changed = Vec::new();
        let mut serving = Vec::new();
        {
            let mut replicas = self.replicas.lock().await;
            for replica in replicas.values_mut() {
                // Kubernetes removes the pods of a Node that is not Ready from their Services.
                let answer = answers.get(&replica.http);
                let ready = answer.is_some_and(|answer| answer.unwrap_or(replica.may_be_slow()))
                    && !self.kubelets.has_crashed(&replica.node);
                if replica.note_readiness(ready) && !replica.replaced {
                    changed.push((replica.name.clone(), replica.ready, replica.restarts));
                }
                if replica.ready && !replica.replaced {
                    serving.push(SocketAddr::from((Ipv4Addr::LOCALHOST, replica.webhook)));
                }
            }
            // Update the endpoints first: a test may call the webhook as soon as it sees a ready
            // agent.
            self.endpoints.set(&self.options.webhook_service, serving);
        }
        for (name, ready, restarts) in changed {
            if let Err(error) = self.report(&name, ready, restarts).await {
                tracing::debug!(%error, name, "the agent's pod status is not written");
            }
        }
    }

    async fn report(&self, name: &str, ready: bool, restarts: u32) -> Result<(), kube::Error> {
        let api: Api<Pod> = Api::namespaced(self.client.clone(), names::AGENT_NAMESPACE);
        let Some(pod) = api.get_opt(name).await? else {
            return Ok(());
        };
        crate::kubelet::report(
            &api,
            &pod,
            ready,
            i32::try_from(restarts).unwrap_or(i32::MAX),
        )
        .await
    }
}

/// Requests a ServiceAccount token that is valid for a week.
pub async fn service_account_token(
    client: &Client,
    namespace: &str,
    account: &str,
) -> Result<String> {
    use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
    use k8s_openapi::api::core::v1::ServiceAccount;
    let api: Api<ServiceAccount> = Api::namespaced(client.clone(), namespace);
    let request = TokenRequest {
        spec: TokenRequestSpec {
            audiences: Vec::new(),
            expiration_seconds: Some(7 * 24 * 3600),
            ..TokenRequestSpec::default()
        },
        ..TokenRequest::default()
    };
    let what = || format!("failed to get a token of ServiceAccount {namespace}/{account}");
    // Retry, because in shared mode a member of the API server's etcd may be frozen.
    let params = kube::api::PostParams::default();
    let answer = wait::until(Duration::from_secs(60), &what(), || {
        wait::bounded(
            Duration::from_secs(5),
            api.create_token_request(account, &params, &request),
        )
    })
    .await?;
    let status = answer.status.ok_or_else(|| BedError::Refused(what()))?;
    Ok(status.token)
}

pub(crate) fn write_private(path: &Path, text: &str) -> Result<()> {
    use std::io::Write as _;
    use std::os::unix::fs::OpenOptionsExt as _;
    let mut file = std::fs::File::options()
        .create(true)
        .truncate(true)
        .write(true)
        .mode(0o600)
        .open(path)
        .map_err(|e| BedError::file(path, e))?;
    file.write_all(text.as_bytes())
        .map_err(|e| BedError::file(path, e))
}
