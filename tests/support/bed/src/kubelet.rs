//! Simulates the kubelets: registers Nodes, sends heartbeats, and reports pods as started or
//! stopped.
//!
//! Annotations control a pod's behavior: `ichor-bed/ready: "false"` (it runs, but is not ready) and
//! `ichor-bed/ends: "never"` (it never finishes terminating).

pub mod node;
mod pods;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::StreamExt as _;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::api::{Patch, PatchParams};
use kube::runtime::reflector::{self, ObjectRef, Store};
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client};
use serde_json::json;
use tokio_util::task::AbortOnDropHandle;

use crate::error::{BedError, Result};
use crate::wait::until;

pub use node::{NodeIdentity, NodeRole};
pub(crate) use pods::{finish, has_failed, report};

/// Annotation on a pod: `"false"` keeps it from becoming ready.
pub const READY: &str = "ichor-bed/ready";
/// Annotation on a pod: it is not ready while its Node's OS image contains this text, such as `v1.14`.
pub const BROKEN_ON: &str = "ichor-bed/broken-on";
/// Annotation on a pod: it is not ready while the active configuration of its machine contains this text.
pub const BROKEN_WITH: &str = "ichor-bed/broken-with";
/// Annotation on a pod: `"never"` keeps it terminating forever after it is deleted.
pub const ENDS: &str = "ichor-bed/ends";

/// Options for the simulated kubelets.
#[derive(Clone, Debug)]
pub struct KubeletOptions {
    /// The interval between a node's heartbeats.
    pub heartbeat: Duration,
    /// The maximum time that a pod's containers take to stop. A shorter grace period takes
    /// precedence.
    pub stop_time: Duration,
}

impl Default for KubeletOptions {
    fn default() -> Self {
        Self {
            heartbeat: Duration::from_secs(1),
            stop_time: Duration::from_secs(1),
        }
    }
}

/// Selects the pods that another component runs (the agent's pods, which are real processes).
pub type Elsewhere = fn(&Pod) -> bool;

/// The kubelets of all nodes. Dropping it stops them all.
pub struct Kubelets {
    shared: Arc<Shared>,
    pods: Store<Pod>,
    nodes: Store<Node>,
    _tasks: Vec<AbortOnDropHandle<()>>,
}

/// The task that renews a Node's Lease; `None` while the kubelet crashes.
type Heartbeat = Option<AbortOnDropHandle<()>>;

struct Shared {
    client: Client,
    options: KubeletOptions,
    running: Mutex<HashMap<String, Heartbeat>>,
    /// The last identity of each node's kubelet.
    identities: Mutex<HashMap<String, NodeIdentity>>,
    work: pods::Work,
}

impl Shared {
    fn runs(&self, node: &str) -> bool {
        self.running().contains_key(node)
    }

    fn identities(&self) -> std::sync::MutexGuard<'_, HashMap<String, NodeIdentity>> {
        self.identities
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    fn running(&self) -> std::sync::MutexGuard<'_, HashMap<String, Heartbeat>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Kubelets {
    /// Starts the simulator with no nodes. It ignores the pods that `elsewhere` selects.
    pub async fn start(
        client: Client,
        options: KubeletOptions,
        elsewhere: Elsewhere,
    ) -> Result<Self> {
        let (pods, pod_writer) = reflector::store();
        let (nodes, node_writer) = reflector::store();
        let shared = Arc::new(Shared {
            work: pods::Work::new(client.clone(), options.stop_time),
            client: client.clone(),
            options,
            running: Mutex::default(),
            identities: Mutex::default(),
        });

        let watch = watcher::Config::default();
        let node_watch = watcher(Api::<Node>::all(client.clone()), watch.clone())
            .default_backoff()
            .reflect(node_writer)
            .for_each(|event| async move {
                if let Err(error) = event {
                    tracing::debug!(%error, "the kubelet stand-in's watch of Nodes broke");
                }
            });
        let watching = Arc::clone(&shared);
        let pod_watch = watcher(Api::<Pod>::all(client), watch)
            .default_backoff()
            .reflect(pod_writer)
            .for_each(move |event| {
                let pod = match event {
                    Ok(watcher::Event::Apply(pod) | watcher::Event::InitApply(pod)) => Some(pod),
                    Ok(_) => None,
                    Err(error) => {
                        tracing::debug!(%error, "the kubelet stand-in's watch of pods broke");
                        None
                    }
                };
                if let Some(pod) = pod {
                    watching.look_at(&pod, elsewhere);
                }
                std::future::ready(())
            });
        // Resync periodically to retry failed updates and to handle pods on recovered nodes.
        let again = {
            let (shared, pods) = (Arc::clone(&shared), pods.clone());
            async move {
                let mut every = tokio::time::interval(Duration::from_millis(500));
                every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
                loop {
                    every.tick().await;
                    for pod in pods.state() {
                        shared.look_at(&pod, elsewhere);
                    }
                }
            }
        };
        let tasks = vec![
            AbortOnDropHandle::new(tokio::spawn(node_watch)),
            AbortOnDropHandle::new(tokio::spawn(pod_watch)),
            AbortOnDropHandle::new(tokio::spawn(again)),
        ];
        let synced = async {
            pods.wait_until_ready().await.is_ok() && nodes.wait_until_ready().await.is_ok()
        };
        if !tokio::time::timeout(Duration::from_secs(30), synced)
            .await
            .unwrap_or(false)
        {
            return Err(BedError::Refused(
                "the kubelet stand-in could not list pods and Nodes".to_owned(),
            ));
        }
        Ok(Self {
            shared,
            pods,
            nodes,
            _tasks: tasks,
        })
    }

    /// Starts a node's kubelet: registers the Node if it is missing, reports it as Ready, and sends
    /// heartbeats until [`stop`](Self::stop).
    pub async fn run(&self, identity: NodeIdentity) -> Result<()> {
        let name = identity.name.clone();
        node::register(&self.shared.client, &identity).await?;
        self.shared
            .identities()
            .insert(name.clone(), identity.clone());
        let task = tokio::spawn(node::beat(
            self.shared.client.clone(),
            identity,
            self.nodes.clone(),
            self.shared.options.heartbeat,
        ));
        self.shared
            .running()
            .insert(name, Some(AbortOnDropHandle::new(task)));
        Ok(())
    }

    /// Stops a node's kubelet without a status update, as in a power loss.
    pub fn stop(&self, name: &str) {
        self.shared.running().remove(name);
    }

    /// Stops the heartbeats of a node whose pods keep running.
    pub fn crash(&self, name: &str) {
        self.shared.running().insert(name.to_owned(), None);
    }

    /// Whether the node's kubelet has [crashed](Self::crash).
    pub fn has_crashed(&self, name: &str) -> bool {
        matches!(self.shared.running().get(name), Some(None))
    }

    /// Stops the kubelet as a graceful node shutdown does: its pods fail and never restart.
    pub async fn shut_down(&self, name: &str) {
        self.stop(name);
        for pod in self.pods.state() {
            if pod.spec.as_ref().and_then(|s| s.node_name.as_deref()) == Some(name) {
                pods::terminate(&self.shared.client, &pod).await;
            }
        }
    }

    /// Stops the kubelet of a machine that is being wiped, and sets its Node to Ready=Unknown. With
    /// a real machine, Kubernetes does this while the machine boots.
    pub async fn wiped(&self, name: &str) {
        self.stop(name);
        let gone = json!({"status": {"conditions": [
            {"type": "Ready", "status": "Unknown", "reason": "NodeStatusUnknown"},
        ]}});
        let api: Api<Node> = Api::all(self.shared.client.clone());
        let (params, gone) = (PatchParams::default(), Patch::Strategic(gone));
        if let Err(error) = api.patch_status(name, &params, &gone).await {
            tracing::debug!(name, %error, "its Node is marked Unknown by Kubernetes alone");
        }
    }

    /// Whether the kubelet of this node runs.
    pub fn runs(&self, name: &str) -> bool {
        self.shared.runs(name)
    }

    /// The cache of all pods.
    pub fn pods(&self) -> &Store<Pod> {
        &self.pods
    }

    /// The cache of all Nodes.
    pub fn nodes(&self) -> &Store<Node> {
        &self.nodes
    }

    /// Waits until the Ready condition of Node `name` has `status` (`True`, `False`, `Unknown`).
    pub async fn wait_ready(&self, name: &str, status: &str, limit: Duration) -> Result<()> {
        let what = format!("Node {name} to be Ready={status}");
        until(limit, &what, async || {
            match self.nodes.get(&ObjectRef::new(name)) {
                None => Err("there is no such Node".to_owned()),
                Some(node) => match node::ready_status(&node) {
                    Some(found) if found == status => Ok(()),
                    found => Err(format!("Ready={}", found.unwrap_or("nothing"))),
                },
            }
        })
        .await
    }
}

impl Shared {
    fn look_at(&self, pod: &Pod, elsewhere: Elsewhere) {
        let node = pod.spec.as_ref().and_then(|s| s.node_name.as_deref());
        let running = node.filter(|node| self.runs(node) && !elsewhere(pod));
        if let Some(identity) = running.and_then(|node| self.identities().get(node).cloned()) {
            self.work.look_at(pod, &identity);
        }
    }
}
