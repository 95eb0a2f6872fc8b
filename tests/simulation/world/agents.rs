//! Runs an agent in each of the agent's pods. A crash drops its tasks and cuts its connections.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ichor_agent::{Instance, Replica};
use ichor_api::names::{AGENT_NAMESPACE, AGENT_SERVICE_ACCOUNT};
use ichor_webhook::{Judge, Users, WebhookConfig};
use prometheus_client::registry::Registry;
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use super::World;
use crate::api::resources::{LEASE, POD};
use crate::api::{Stored, User, text};
use crate::clock;

/// How long the kubelet waits before it restarts a container.
const BACKOFF: Duration = Duration::from_secs(30);

/// Which pod continues the work of a leader that has crashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Resumed {
    BySamePod,
    ByAnotherPod,
}

/// The containers, by the UID of their pod.
#[derive(Default)]
pub struct Agents(Mutex<BTreeMap<String, Container>>);

#[derive(Default)]
struct Container {
    process: Option<Process>,
    starts: u32,
    next_start: Duration,
}

struct Process {
    node: String,
    boot_id: String,
    /// Reads the metric `ichor_leader`.
    is_leader: Box<dyn Fn() -> bool + Send>,
    metrics: Registry,
    webhook: Arc<Judge>,
    /// SIGTERM.
    stop: CancellationToken,
    task: AbortOnDropHandle<()>,
    _connections: DropGuard,
}

impl Agents {
    pub fn is_running(&self, pod_uid: &str) -> bool {
        let containers = self.0.lock().unwrap();
        containers.get(pod_uid).is_some_and(|c| c.process.is_some())
    }

    /// How often an agent has started in the pod.
    pub fn starts(&self, pod_uid: &str) -> u32 {
        self.0.lock().unwrap().get(pod_uid).map_or(0, |c| c.starts)
    }

    /// How often each container has started, and whether it runs.
    pub(super) fn containers(&self) -> Vec<(u32, bool)> {
        self.0
            .lock()
            .unwrap()
            .values()
            .map(|c| (c.starts, c.process.is_some()))
            .collect()
    }

    /// The UIDs of the pods whose metrics report that they lead.
    pub fn leaders(&self) -> Vec<String> {
        let containers = self.0.lock().unwrap();
        let leading = containers
            .iter()
            .filter(|(_, c)| c.process.as_ref().is_some_and(|p| (p.is_leader)()));
        leading.map(|(uid, _)| uid.clone()).collect()
    }

    /// The metrics of all running agents, in the text format of Prometheus.
    pub fn scrape(&self) -> String {
        let (containers, mut text) = (self.0.lock().unwrap(), String::new());
        for process in containers.values().filter_map(|c| c.process.as_ref()) {
            prometheus_client::encoding::text::encode(&mut text, &process.metrics).unwrap();
        }
        text
    }

    /// Kills the process in a pod. The kubelet starts it again.
    pub fn crash(&self, pod_uid: &str) {
        if let Some(container) = self.0.lock().unwrap().get_mut(pod_uid) {
            container.end();
        }
    }

    /// The webhook of any agent that the API server can reach.
    pub(super) fn webhook(&self, is_reachable: impl Fn(&str) -> bool) -> Option<axum::Router> {
        let containers = self.0.lock().unwrap();
        let mut processes = containers.values().filter_map(|c| c.process.as_ref());
        let serving = processes.find(|p| !p.stop.is_cancelled() && is_reachable(&p.node))?;
        Some(ichor_webhook::router(serving.webhook.clone()))
    }

    /// Kills the processes on a machine that has lost power.
    pub(super) fn crash_on(&self, node: &str) {
        for container in self.0.lock().unwrap().values_mut() {
            if container.process.as_ref().is_some_and(|p| p.node == node) {
                container.end();
            }
        }
    }
}

impl Container {
    fn end(&mut self) {
        if self.process.take().is_some() {
            self.next_start = clock::elapsed() + BACKOFF;
        }
    }
}

impl World {
    /// The pod of the agent that holds the election Lease.
    pub fn leader(&self) -> Option<Stored> {
        let lease = self
            .api
            .get(LEASE, AGENT_NAMESPACE, ichor_agent::election::LEASE)?;
        let mut pods = self.api.list(POD).into_iter();
        pods.find(|pod| lease["spec"]["holderIdentity"] == pod.uid())
    }

    /// Kills all agents, and keeps them down until [`Self::start_agents`].
    pub fn stop_agents(&self) {
        self.note("the agents stop");
        self.faults().are_agents_stopped = true;
        for container in self.agents.0.lock().unwrap().values_mut() {
            container.process = None;
        }
    }

    /// Ends [`Self::stop_agents`]. The former leader starts first, or else its pod is replaced.
    pub fn start_agents(&self, resumed: Resumed) {
        self.note(format_args!("the agents start, resumed {resumed:?}"));
        self.faults().are_agents_stopped = false;
        let Some(leader) = self.leader() else { return };
        if resumed == Resumed::ByAnotherPod {
            return self.api.delete(POD, &leader, false);
        }
        for (uid, container) in self.agents.0.lock().unwrap().iter_mut() {
            container.next_start = clock::elapsed() + BACKOFF * 2 * u32::from(uid != leader.uid());
        }
    }

    /// Returns when the leader reaches the fail point `point`, at which all agents stop.
    pub async fn stop_at(&self, point: &'static str) {
        let reached = CancellationToken::new();
        let (world, signal) = (self.this.clone(), reached.clone());
        ichor_failpoint::set_handler(move |name| {
            if name == point && !signal.is_cancelled() {
                let world = world.upgrade().unwrap();
                world.note(format_args!("fail point {point}"));
                world.stop_agents();
                signal.cancel();
            }
        });
        let waited = tokio::time::timeout(Duration::from_mins(30), reached.cancelled()).await;
        assert!(waited.is_ok(), "no agent reached the fail point {point}");
    }

    /// Starts and stops the agents as the kubelets would.
    pub(super) fn run_agents(self: &Arc<Self>) {
        let mut pods = self.api.list_in(POD, AGENT_NAMESPACE);
        pods.retain(|pod| !pod.is_deleted() && pod["status"]["phase"] == "Running");
        let mut containers = self.agents.0.lock().unwrap();
        containers.retain(|uid, container| {
            let is_wanted = pods.iter().any(|pod| pod.uid() == uid);
            if let Some(process) = &container.process {
                let state = self.machine(&process.node).now();
                let has_kubelet = state.in_cluster || state.cut;
                if process.task.is_finished()
                    || !state.powered
                    || state.boot_id != process.boot_id
                    || !has_kubelet
                {
                    container.end();
                } else if !is_wanted && self.has_kubelet(&state) {
                    process.stop.cancel();
                }
            }
            is_wanted || container.process.is_some()
        });
        let may_start = self.serves_api() && !self.faults().are_agents_stopped;
        for pod in pods.iter().filter(|_| may_start) {
            let container = containers.entry(pod.uid().to_owned()).or_default();
            let state = self.machine(text(&pod["spec"]["nodeName"])).now();
            if container.process.is_none()
                && self.has_kubelet(&state)
                && clock::elapsed() >= container.next_start
            {
                container.starts += 1;
                container.process = Some(self.start_agent(pod, state.boot_id));
            }
        }
    }

    fn start_agent(self: &Arc<Self>, pod: &Stored, boot_id: String) -> Process {
        let node = text(&pod["spec"]["nodeName"]).to_owned();
        let (killed, stop) = (CancellationToken::new(), CancellationToken::new());
        let is_online = {
            let (killed, state) = (killed.clone(), self.machine(&node).state());
            move || !killed.is_cancelled() && !state.borrow().cut
        };
        let [client, admin] =
            [User::Agent, User::Admin].map(|user| self.client_while(user, is_online.clone()));
        let users = Users::new(
            AGENT_NAMESPACE,
            AGENT_SERVICE_ACCOUNT,
            "argocd",
            ichor_webhook::users::GITOPS,
        );
        let config = WebhookConfig::new(AGENT_NAMESPACE, pod.name(), users);
        let webhook = Judge::new(
            &config,
            client.clone(),
            ichor_webhook::metrics::Metrics::default(),
        );
        let (bucket, reaches_bucket) = (self.bucket.clone(), is_online.clone());
        let network = self.network(node.clone(), Arc::new(is_online));
        let world = Arc::downgrade(self);
        let replica = Replica {
            instance: Instance {
                pod_name: pod.name().to_owned(),
                pod_namespace: AGENT_NAMESPACE.to_owned(),
                pod_uid: pod.uid().to_owned(),
                pod_service_account: AGENT_SERVICE_ACCOUNT.to_owned(),
                node_name: node.clone(),
                argocd_namespace: "argocd".to_owned(),
            },
            settings: self.settings.clone(),
            election_client: client.clone(),
            client,
            controllers: tokio::runtime::Handle::current(),
            api: Arc::new(kube::Config::new(http::Uri::default())),
            connect: Arc::new(move |config| {
                Ok(if config.tls_server_name.is_some() {
                    super::api_servers::client(world.clone(), &config)
                } else {
                    admin.clone()
                })
            }),
            network,
            ask_udp: Arc::new(super::network::ask_cluster_dns),
            open_tcp: Arc::new(self.pod_network(node.clone())),
            open_bucket: Arc::new(move |config| bucket.open(config, reaches_bucket.clone())),
            clock: Arc::new(clock::Monotonic),
            metrics: Arc::default(),
            started_at: clock::now(),
        };
        let (terminated, leader) = (stop.clone(), replica.metrics.leader.clone());
        let mut metrics = Registry::default();
        replica.metrics.register(&mut metrics);
        let elects = !self.faults().skips_election;
        let task = tokio::task::spawn_local(async move {
            if let Err(error) = ichor_agent::lead(&replica, elects, &terminated).await {
                tracing::error!(%error, "the agent exited");
            }
        });
        Process {
            node,
            boot_id,
            is_leader: Box::new(move || leader.get() == 1),
            metrics,
            webhook,
            stop,
            task: AbortOnDropHandle::new(task),
            _connections: killed.drop_guard(),
        }
    }
}
