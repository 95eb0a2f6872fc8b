//! The parts of Kubernetes that act on objects: kubelets, the node lifecycle, the scheduler, and
//! the controllers of Deployments, DaemonSets and PodDisruptionBudgets.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use ichor_fake_talos::{Node, NodeState, Role};
use serde_json::{Value, json};

use super::World;
use super::applications::{is_starting, note_restart};
use crate::api::resources::{BUDGET, DAEMON_SET, DEPLOYMENT, NODE, POD, Resource};
use crate::api::{Stored, items, selects, text};
use crate::clock;
use ichor_upgrade::kubernetes::Component;

/// How long a kubelet may be silent before its Node is NotReady.
const NODE_GRACE: Duration = Duration::from_secs(40);
/// How long pods tolerate a Node that is NotReady.
const TOLERATION: Duration = Duration::from_mins(5);
/// How long the pods of a running kubelet outlive its deleted Node.
const QUARANTINE: Duration = Duration::from_secs(40);
/// The reason of a pod that the kubelet has refused to start.
const REJECTED: &str = "TopologyAffinityError";
const CONTROL_PLANE: &str = "node-role.kubernetes.io/control-plane";

/// The last report of each machine's kubelet, by the name of its Node.
#[derive(Default)]
pub struct Kubelets {
    by_node: HashMap<String, Kubelet>,
    inputs: Option<Inputs>,
    /// How many API servers ran in the last pass, and how often one has stopped.
    api_servers: usize,
    outages: u32,
}

/// Whether a machine has a kubelet and serves the API, its API server's image, and its other state.
type MachineInputs = (bool, bool, Option<(String, bool)>, NodeState);

/// Everything that a pass reads.
#[derive(PartialEq)]
struct Inputs {
    versions: [u64; 5],
    machines: Vec<MachineInputs>,
    containers: Vec<(u32, bool)>,
    harmed: Vec<bool>,
    /// Advances with the clock, so that grace periods end.
    period: u64,
}

#[derive(Default)]
struct Kubelet {
    /// The boot and the version. A change registers the Node again.
    identity: String,
    reported_at: Duration,
    had_node_at: Duration,
    is_running: bool,
    graceful_shutdowns: u32,
}

impl World {
    /// Runs a pass, unless the last one changed nothing and its inputs are still the same.
    pub(super) fn run_kubernetes(&self, kubelets: &mut Kubelets) {
        let machines = self.sim.nodes().iter().map(|machine| {
            let state = machine.now();
            (
                self.has_kubelet(&state),
                machine.serves_api(),
                machine.running_image(Component::ApiServer),
                state,
            )
        });
        let inputs = Inputs {
            versions: [NODE, POD, DAEMON_SET, DEPLOYMENT, BUDGET]
                .map(|resource| self.api.last_write(resource)),
            machines: machines.collect(),
            containers: self.agents.containers(),
            harmed: self
                .sim
                .nodes()
                .iter()
                .map(|machine| self.is_harmed(machine))
                .collect(),
            period: clock::elapsed().as_secs() / 20,
        };
        if kubelets.inputs.as_ref() == Some(&inputs) {
            return Self::restart_grace(kubelets);
        }
        kubelets.inputs = Some(inputs);
        self.run_pass(kubelets);
    }

    /// One pass of all kubelets and controllers.
    fn run_pass(&self, kubelets: &mut Kubelets) {
        let serving = self.sim.nodes().iter().filter(|m| m.serves_api()).count();
        kubelets.outages += u32::from(serving < kubelets.api_servers);
        kubelets.api_servers = serving;
        for machine in self.sim.nodes() {
            // A machine that was renamed leaves its earlier Nodes behind.
            let mut names = BTreeSet::from([machine.name.clone(), machine.host_name()]);
            names.extend(machine.renames());
            for name in names {
                let kubelet = kubelets.by_node.entry(name.clone()).or_default();
                self.run_kubelet(machine, &name, kubelet);
            }
        }
        let nodes = self.api.list(NODE);
        for set in self.api.list(DAEMON_SET) {
            self.run_daemon_set(&set, &nodes);
        }
        for deployment in self.api.list(DEPLOYMENT) {
            self.run_deployment(&deployment);
        }
        for pod in self.api.list(POD) {
            self.run_pod(&pod, &nodes, kubelets);
        }
        for budget in self.api.list(BUDGET) {
            self.run_budget(&budget);
        }
    }

    /// Lets the kubelets register again after an outage of the API, without a grace period ending.
    pub(super) fn restart_grace(kubelets: &mut Kubelets) {
        for kubelet in kubelets.by_node.values_mut().filter(|k| k.is_running) {
            kubelet.reported_at = clock::elapsed();
        }
    }

    /// Whether the machine's kubelet runs and reports.
    pub fn has_kubelet(&self, state: &NodeState) -> bool {
        state.in_cluster
            && !state.kubelet_crashes
            && !self.faults().hung_boots.contains(&state.boot_id)
    }

    fn run_kubelet(&self, machine: &Node, name: &str, kubelet: &mut Kubelet) {
        let state = machine.now();
        let has_shut_down =
            std::mem::replace(&mut kubelet.graceful_shutdowns, state.graceful_shutdowns)
                != state.graceful_shutdowns;
        if has_shut_down {
            for pod in self.pods_on(name).iter().filter(|pod| !is_mirror(pod)) {
                let status = json!({"phase": "Failed", "reason": "Terminated", "conditions": [condition("Ready", "False")]});
                self.api.patch(POD, pod, &json!({"status": status}));
            }
        }
        kubelet.is_running = self.has_kubelet(&state) && state.name == name;
        let mut node = self.api.get(NODE, "", name);
        if !kubelet.is_running {
            let is_overdue = clock::elapsed() >= kubelet.reported_at + NODE_GRACE;
            if let Some(node) = node.filter(|node| node.is_ready() && (has_shut_down || is_overdue))
            {
                let status = if has_shut_down { "False" } else { "Unknown" };
                self.api.patch(
                    NODE,
                    &node,
                    &json!({"status": {"conditions": [condition("Ready", status)]}}),
                );
            }
            return;
        }
        kubelet.reported_at = clock::elapsed();
        let identity = format!(
            "{}/{}/{}",
            state.boot_id, state.kubelet_version, state.address
        );
        let has_restarted = std::mem::replace(&mut kubelet.identity, identity) != kubelet.identity;
        let is_control_plane = machine.role == Role::ControlPlane;
        if has_restarted && node.is_none() {
            let mut labels = json!({"kubernetes.io/hostname": name});
            let mut taints = Vec::new();
            if is_control_plane {
                labels[CONTROL_PLANE] = "".into();
                taints.extend(
                    self.topology
                        .has_workers()
                        .then(|| json!({"key": CONTROL_PLANE, "effect": "NoSchedule"})),
                );
            }
            if !is_control_plane {
                taints.extend(machine.registration_taints());
            }
            let object =
                json!({"metadata": {"name": name, "labels": labels}, "spec": {"taints": taints}});
            node = Some(self.api.create(NODE, "", object));
        }
        let Some(node) = node else { return };
        kubelet.had_node_at = clock::elapsed();
        let pressure_on = self.faults().pressure_on;
        let is_full = !self.is_spared(machine)
            && pressure_on.is_some_and(|version| machine.system().version == version);
        let address = json!(machine.node_address());
        let has_moved = node["status"]["addresses"][0]["address"] != address;
        if has_restarted || !node.is_ready() || is_full != has_pressure(&node) || has_moved {
            let pressure = condition("DiskPressure", if is_full { "True" } else { "False" });
            let status = json!({
                "conditions": [condition("Ready", "True"), pressure],
                "addresses": [{"type": "InternalIP", "address": address}],
                "nodeInfo": {
                    "machineID": "", "systemUUID": machine.hardware_uuid, "bootID": state.boot_id,
                    "osImage": format!("Talos ({})", machine.system().version),
                    "kubeletVersion": state.kubelet_version,
                },
            });
            self.api.patch(NODE, &node, &json!({"status": status}));
        }
        let mirror = format!("kube-apiserver-{name}");
        if is_control_plane
            && !self.faults().lacks_mirror_pods
            && self.api.get(POD, "kube-system", &mirror).is_none()
        {
            let metadata = json!({
                "name": mirror, "labels": {"k8s-app": "kube-apiserver", "tier": "control-plane"},
                "annotations": {"kubernetes.io/config.mirror": "static"},
            });
            let spec = json!({"nodeName": name, "containers": [{"name": "kube-apiserver"}]});
            self.api.create(
                POD,
                "kube-system",
                json!({"metadata": metadata, "spec": spec}),
            );
        }
    }

    pub fn pods_on(&self, node: &str) -> Vec<Stored> {
        let mut pods = self.api.list(POD);
        pods.retain(|pod| pod["spec"]["nodeName"] == node);
        pods
    }

    /// The pods that their controller does not replace yet.
    fn active_pods(&self, owner: &Stored) -> Vec<Stored> {
        let mut pods = self.api.list(POD);
        pods.retain(|pod| {
            selects(owner, pod)
                && !pod.is_deleted()
                && (pod["status"]["phase"] != "Failed" || pod["status"]["reason"] == REJECTED)
        });
        pods
    }

    fn create_pod(&self, owner: &Stored, kind: &str, node: Option<&str>) {
        let mut pod = owner["spec"]["template"].clone();
        let labels = &pod["metadata"]["labels"];
        let (kind, name) = match (
            labels["pod-template-hash"].as_str(),
            labels["controller-revision-hash"].as_str(),
        ) {
            (Some(hash), _) => (kind, format!("{}-{hash}", owner.name())),
            (_, Some(_)) if node.is_none() => ("StatefulSet", owner.name().to_owned()),
            _ => (kind, owner.name().to_owned()),
        };
        pod["metadata"]["generateName"] = format!("{}-", owner.name()).into();
        pod["metadata"]["ownerReferences"] = json!([{
            "apiVersion": "apps/v1", "kind": kind, "name": name, "uid": owner.uid(), "controller": true,
        }]);
        if let Some(node) = node {
            pod["spec"]["nodeName"] = node.into();
        }
        self.api.create(POD, owner.namespace(), pod);
    }

    fn set_status(&self, resource: Resource, object: &Stored, counts: &[(&str, usize)]) {
        let (status, generation) = (&object["status"], &object["metadata"]["generation"]);
        if status["observedGeneration"] != *generation
            || counts.iter().any(|(key, count)| status[key] != *count)
        {
            let mut status: Value = counts.iter().copied().collect();
            status["observedGeneration"] = generation.clone();
            self.api.patch(resource, object, &json!({"status": status}));
        }
    }

    fn run_daemon_set(&self, set: &Stored, nodes: &[Stored]) {
        let pods = self.active_pods(set);
        for node in nodes.iter().filter(|node| node.is_ready()) {
            if pods
                .iter()
                .all(|pod| pod["spec"]["nodeName"] != node.name())
            {
                self.create_pod(set, "DaemonSet", Some(node.name()));
            }
        }
        let counts = [
            ("desiredNumberScheduled", nodes.len()),
            ("updatedNumberScheduled", pods.len()),
            ("numberAvailable", ready(&pods)),
        ];
        self.set_status(DAEMON_SET, set, &counts);
    }

    fn run_deployment(&self, deployment: &Stored) {
        if deployment["spec"]["replicas"].is_null() {
            return self
                .api
                .patch(DEPLOYMENT, deployment, &json!({"spec": {"replicas": 1}}));
        }
        let (pods, wanted) = (self.active_pods(deployment), replicas(deployment));
        let is_refused = self.faults().refuses_pods_of == Some(deployment.name());
        self.report_refusal(deployment, is_refused && pods.len() < wanted);
        for _ in (pods.len()..wanted).filter(|_| !is_refused) {
            self.create_pod(deployment, "ReplicaSet", None);
        }
        let labels = &deployment["spec"]["template"]["metadata"]["labels"];
        for (index, pod) in pods.iter().enumerate() {
            let is_outdated = ["pod-template-hash", "controller-revision-hash"]
                .iter()
                .any(|key| pod["metadata"]["labels"][key] != labels[key]);
            if index >= wanted || is_outdated {
                self.api.delete(POD, pod, false);
            }
        }
        let counts = [
            ("replicas", pods.len()),
            ("updatedReplicas", pods.len()),
            ("availableReplicas", ready(&pods)),
        ];
        self.set_status(DEPLOYMENT, deployment, &counts);
    }

    fn run_budget(&self, budget: &Stored) {
        let deployments = self.api.list(DEPLOYMENT);
        let covered = deployments
            .iter()
            .filter(|d| d["spec"]["selector"] == budget["spec"]["selector"]);
        let pods = self.active_pods(budget);
        let scale = covered.map(replicas).reduce(|sum, count| sum + count);
        let expected = scale.unwrap_or(pods.len());
        let limit = |key: &str| {
            budget["spec"][key]
                .as_u64()
                .map(|n| usize::try_from(n).unwrap())
        };
        let desired = limit("minAvailable")
            .unwrap_or(expected.saturating_sub(limit("maxUnavailable").unwrap_or(0)));
        let healthy = ready(&pods);
        let counts = [
            ("expectedPods", expected),
            ("desiredHealthy", desired),
            ("currentHealthy", healthy),
            ("disruptionsAllowed", healthy.saturating_sub(desired)),
        ];
        self.set_status(BUDGET, budget, &counts);
    }

    /// A deleted pod ends at once, unless it has the annotation `never-ends`.
    fn run_pod(&self, pod: &Stored, nodes: &[Stored], kubelets: &Kubelets) {
        let Some(name) = pod["spec"]["nodeName"].as_str() else {
            return self.schedule(pod, nodes);
        };
        let Some(kubelet) = kubelets.by_node.get(name) else {
            return self.run_foreign_pod(pod);
        };
        let machine = self.machine(name);
        let Some(node) = nodes.iter().find(|node| node.name() == name) else {
            if !kubelet.is_running || clock::elapsed() >= kubelet.had_node_at + QUARANTINE {
                self.api.delete(POD, pod, true);
            }
            return;
        };
        let is_done = pod.is_deleted() || pod["status"]["phase"] == "Failed";
        let is_exposed = pod["metadata"]["ownerReferences"][0]["kind"] == "DaemonSet"
            && !self.is_spared(machine);
        let rejects = self.faults().rejects_pods;
        if kubelet.is_running && rejects && is_exposed && self.is_harmed(machine) {
            if pod["status"]["reason"] != REJECTED {
                let status = json!({"phase": "Failed", "reason": REJECTED, "conditions": [condition("Ready", "False")]});
                self.api.patch(POD, pod, &json!({"status": status}));
            }
        } else if kubelet.is_running && is_done {
            let ends = pod["metadata"]["annotations"]["never-ends"].is_null();
            if ends && !self.agents.is_running(pod.uid()) {
                self.api.delete(POD, pod, true);
            }
        } else if kubelet.is_running {
            let is_ready = if is_mirror(pod) {
                machine.serves_api()
            } else {
                let broken_on = pod["metadata"]["annotations"]["broken-on"].as_str();
                let network = self.faults().network_fails_on.clone();
                let network = network.filter(|_| is_exposed);
                let setting = self.faults().network_fails_with.filter(|_| is_exposed);
                broken_on
                    .or(network.as_deref())
                    .is_none_or(|version| machine.system().version != version)
                    && setting.is_none_or(|part| !machine.active_config().contains(part))
            };
            let starts = self.agents.starts(pod.uid());
            let has_lease = !pod["metadata"]["annotations"]["has-lease"].is_null();
            let run = starts + kubelets.outages * u32::from(has_lease);
            let id = format!("containerd://{}-{run}", machine.now().boot_id);
            let crashes = self.crashes(pod, machine);
            let is_ready = is_ready && !crashes && !is_starting(pod, &id);
            let image = machine
                .running_image(Component::ApiServer)
                .filter(|_| is_mirror(pod))
                .unwrap_or_default()
                .0;
            let reported = &pod["status"]["containerStatuses"][0];
            if pod.is_ready() != is_ready
                || reported["containerID"] != id
                || reported["image"] != image
            {
                let mut container = json!({
                    "name": pod["spec"]["containers"][0]["name"], "image": image, "imageID": "",
                    "containerID": id, "ready": is_ready, "restartCount": starts.saturating_sub(1).max(crashes.into()),
                    "state": {"running": {"startedAt": clock::stamp()}},
                });
                if has_lease {
                    note_restart(&mut container, reported);
                }
                let ready = condition("Ready", if is_ready { "True" } else { "False" });
                let mut status = json!({"phase": "Running", "conditions": [ready], "containerStatuses": [container]});
                if pod["metadata"]["ownerReferences"][0]["kind"] == "ReplicaSet" {
                    // The pods of a Node share one address, because only paths between Nodes are modeled.
                    status["podIP"] = format!("10.244.{}.2", machine.address().octets()[3]).into();
                }
                self.api.patch(POD, pod, &json!({"status": status}));
            }
        } else if !node.is_ready() {
            if pod.is_ready() {
                self.api.patch(
                    POD,
                    pod,
                    &json!({"status": {"conditions": [condition("Ready", "False")]}}),
                );
            }
            let is_movable = pod["metadata"]["ownerReferences"][0]["kind"] == "ReplicaSet";
            if is_movable
                && !pod.is_deleted()
                && clock::elapsed() >= kubelet.reported_at + NODE_GRACE + TOLERATION
            {
                self.api.delete(POD, pod, false);
            }
        }
    }

    fn run_foreign_pod(&self, pod: &Stored) {
        if pod.is_deleted() {
            self.api.delete(POD, pod, true);
        } else if !pod.is_ready() {
            let status = json!({"phase": "Running", "conditions": [condition("Ready", "True")]});
            self.api.patch(POD, pod, &json!({"status": status}));
        }
    }

    /// Spreads the pods of a controller. Those with the annotation `one-per-node` never share a Node.
    fn schedule(&self, pod: &Stored, nodes: &[Stored]) {
        let siblings = |node: &Stored| {
            let mut pods = self.pods_on(node.name());
            pods.retain(|other| {
                other["metadata"]["labels"] == pod["metadata"]["labels"]
                    && other["status"]["phase"] != "Failed"
            });
            pods.len()
        };
        let fits = |node: &&Stored| {
            let pinned = text(&pod["spec"]["nodeSelector"]["kubernetes.io/hostname"]);
            // An agent can run only on a simulated machine.
            (node["metadata"]["labels"]["foreign"].is_null() || pod.namespace() == "default")
                && node.is_ready()
                && (!has_pressure(node)
                    || tolerates(pod, &json!({"key": "node.kubernetes.io/disk-pressure"})))
                && node["spec"]["unschedulable"] != true
                && items(&node["spec"]["taints"])
                    .iter()
                    .all(|taint| tolerates(pod, taint))
                && (pinned.is_empty() || pinned == node.name())
                && (pod["metadata"]["annotations"]["one-per-node"].is_null() || siblings(node) == 0)
        };
        match nodes.iter().filter(fits).min_by_key(|node| siblings(node)) {
            Some(node) => self
                .api
                .patch(POD, pod, &json!({"spec": {"nodeName": node.name()}})),
            None if pod["status"].is_null() => {
                let unschedulable =
                    json!({"type": "PodScheduled", "status": "False", "reason": "Unschedulable"});
                self.api.patch(
                    POD,
                    pod,
                    &json!({"status": {"phase": "Pending", "conditions": [unschedulable]}}),
                );
            }
            None => {}
        }
    }
}

fn condition(kind: &str, status: &str) -> Value {
    json!({"type": kind, "status": status, "lastTransitionTime": clock::stamp()})
}

fn has_pressure(node: &Stored) -> bool {
    node.condition("DiskPressure")["status"] == "True"
}

fn tolerates(pod: &Stored, taint: &Value) -> bool {
    items(&pod["spec"]["tolerations"])
        .iter()
        .any(|own| own["key"].is_null() || own["key"] == taint["key"])
}

fn is_mirror(pod: &Stored) -> bool {
    !pod["metadata"]["annotations"]["kubernetes.io/config.mirror"].is_null()
}

fn ready(pods: &[Stored]) -> usize {
    pods.iter().filter(|pod| pod.is_ready()).count()
}

fn replicas(deployment: &Stored) -> usize {
    usize::try_from(deployment["spec"]["replicas"].as_u64().unwrap_or(1)).unwrap()
}

/// A Deployment or DaemonSet whose pods have the label `app.kubernetes.io/name`.
pub fn workload(name: &str, replicas: Option<usize>) -> Value {
    let labels = json!({"app.kubernetes.io/name": name});
    json!({
        "metadata": {"name": name},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [{"name": name}]}},
        },
    })
}
