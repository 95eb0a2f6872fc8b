//! Runs an agent in each of the agent's pods. A crash drops its tasks and cuts its connections.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ichor_agent::{Instance, Replica};
use ichor_api::names::{AGENT_APP, AGENT_NAMESPACE, AGENT_SERVICE_ACCOUNT};
use ichor_talos::{Network, Stream};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

use super::World;
use crate::api::resources::{LEASE, POD};
use crate::api::{Stored, text};
use crate::clock;

/// How long the kubelet waits before it restarts a container.
const BACKOFF: Duration = Duration::from_secs(30);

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

    /// The UIDs of the pods whose metrics report that they lead.
    pub fn leaders(&self) -> Vec<String> {
        let containers = self.0.lock().unwrap();
        let leading = containers
            .iter()
            .filter(|(_, c)| c.process.as_ref().is_some_and(|p| (p.is_leader)()));
        leading.map(|(uid, _)| uid.clone()).collect()
    }

    /// Kills the process in a pod. The kubelet starts it again.
    pub fn crash(&self, pod_uid: &str) {
        if let Some(container) = self.0.lock().unwrap().get_mut(pod_uid) {
            container.end();
        }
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

    /// Starts and stops the agents as the kubelets would.
    pub(super) fn run_agents(self: &Arc<Self>) {
        let mut pods = self.api.list(POD);
        pods.retain(|pod| pod["metadata"]["labels"]["app.kubernetes.io/name"] == AGENT_APP);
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
        for pod in pods.iter().filter(|_| self.serves_api()) {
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
        let client = self.client_while(is_online.clone());
        let (world, admin) = (Arc::downgrade(self), client.clone());
        let network = Network::new(move |address| {
            let world = world.upgrade().filter(|_| is_online());
            let unreachable = std::io::ErrorKind::NetworkUnreachable.into();
            let stream = world
                .ok_or(unreachable)
                .and_then(|world| world.dial(&address.host));
            Box::pin(async { Ok(Box::new(stream?) as Box<dyn Stream>) })
        });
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
            connect: Arc::new(move |_| Ok(admin.clone())),
            network,
            clock: Arc::new(clock::Monotonic),
            metrics: Arc::default(),
            started_at: clock::now(),
        };
        let (terminated, leader) = (stop.clone(), replica.metrics.leader.clone());
        let task = tokio::task::spawn_local(async move {
            if let Err(error) = ichor_agent::lead(&replica, true, &terminated).await {
                tracing::error!(%error, "the agent exited");
            }
        });
        Process {
            node,
            boot_id,
            is_leader: Box::new(move || leader.get() == 1),
            stop,
            task: AbortOnDropHandle::new(task),
            _connections: killed.drop_guard(),
        }
    }
}
