//! The clusters that tests begin with, and their common changes.

use ichor_fake_kubernetes::objects::{self, condition, object, patched};
use ichor_fake_kubernetes::resources::{BUDGET, LEASE, NODE, POD};
use serde_json::{Value, json};

use super::Cluster;

pub const DEMO: &str = "tcl/demo";

/// The Node of a Talos machine at `192.0.2.HOST`.
pub fn node(name: &str, is_control_plane: bool, host: u8) -> Value {
    let labels = json!({"node-role.kubernetes.io/control-plane": is_control_plane.then_some("")});
    let address = json!({"type": "InternalIP", "address": format!("192.0.2.{host}")});
    let status = json!({"addresses": [address], "nodeInfo": {"osImage": "Talos (v1.14.1)"}});
    object(
        NODE,
        name,
        json!({"metadata": {"labels": labels}, "status": status}),
    )
}

/// A machine that has joined and runs with its patches.
fn joined(machine: Value) -> Value {
    let name = machine["metadata"]["name"].clone();
    let conditions = [
        condition("Ready", "True", "Healthy"),
        condition("Schedulable", "True", "AcceptsPods"),
        condition("ConfigApplied", "True", "Applied"),
        condition("NodeReady", "True", "KubeletReady"),
    ];
    let status = json!({"conditions": conditions, "identity": {"nodeName": name, "nodeID": name}});
    patched(machine, json!({"status": status}))
}

impl Cluster {
    /// Voting control planes, of which three are desired. The Node of `cp-1` is `node-cp-1`.
    pub fn with_control_planes(count: usize) -> Self {
        let cluster = Self::empty();
        cluster.api.put(objects::cluster("demo"));
        cluster.add_control_planes(count);
        cluster
    }

    pub fn add_control_planes(&self, count: usize) {
        let mut members = Vec::new();
        for number in 1..=count {
            let (name, id) = (format!("cp-{number}"), format!("{number:016x}"));
            let identity = json!({"nodeName": format!("node-{name}"), "etcdMemberID": id});
            let fields = json!({"status": {"identity": identity}});
            self.api
                .put(patched(objects::control_plane(&name, 1), fields));
            members.push(
                json!({"id": id, "name": name, "machine": name, "started": true, "healthy": true}),
            );
        }
        let now = format!("{:.0}", ichor_clock::now());
        let etcd = json!({"members": members, "leader": "cp-1", "voters": count, "healthy": count, "observedAt": now});
        self.patch_status(DEMO, json!({"etcd": etcd}));
    }

    /// Three control planes, the workers `w-1` and `w-2`, and the patch `p1`. The machines `cp-new`
    /// and `w-new` are in maintenance mode.
    pub fn start() -> Self {
        let cluster = Self::with_control_planes(3);
        let spec = json!({"schedulable": "false", "talos": {"configSecretRef": {"name": "c"}}});
        cluster.patch_spec(DEMO, spec);
        for name in ["cp-1", "cp-2", "cp-3"] {
            cluster.api.put(joined(cluster.get(&format!("tm/{name}"))));
            cluster.api.put(node(name, true, 1));
        }
        cluster.add_worker("w-1");
        cluster.add_worker("w-2");
        for (name, role) in [("cp-new", "controlplane"), ("w-new", "worker")] {
            let status = json!({"maintenance": {"fingerprint": "abc="}, "conditions": [condition("Ready", "False", "Maintenance")]});
            let fields = json!({"spec": {"approved": false}, "status": status});
            cluster
                .api
                .put(patched(objects::machine(name, role, 9), fields));
        }
        let spec = json!({"patch": "machine: {sysctls: {vm.swappiness: \"10\"}}\n"});
        cluster
            .api
            .put(patched(objects::config_patch("p1"), json!({"spec": spec})));
        cluster
    }

    pub fn add_worker(&self, name: &str) {
        self.api.put(joined(objects::worker(name, 7)));
    }

    /// Removes the other control planes, but leaves the desired count.
    pub fn keep_control_planes(&self, count: usize) {
        let mut members = self.get(DEMO)["status"]["etcd"]["members"].take();
        for member in members.as_array_mut().unwrap().split_off(count) {
            self.remove(&format!("tm/{}", member["machine"].as_str().unwrap()));
        }
        let etcd = json!({"members": members, "voters": count, "healthy": count});
        self.patch_status(DEMO, json!({"etcd": etcd}));
    }

    /// Marks an etcd member as unhealthy.
    pub fn fail_member(&self, index: usize) {
        self.edit(DEMO, |cluster| {
            cluster["status"]["etcd"]["members"][index]["healthy"] = json!(false);
        });
    }

    pub fn power_off_cp_3(&self) {
        self.fail_member(2);
        self.set_conditions("tm/cp-3", &[["Ready", "False", "NodeUnreachable"]]);
    }

    /// Replaces the conditions, each given as its type, status and reason.
    pub fn set_conditions(&self, key: &str, conditions: &[[&str; 3]]) {
        let conditions = conditions.iter().map(|[a, b, c]| condition(a, b, c));
        self.patch_status(key, json!({"conditions": conditions.collect::<Value>()}));
    }

    pub fn put_operation(&self, name: &str, spec: Value, status: Value) {
        let operation = objects::operation(name, spec);
        self.api.put(patched(operation, json!({"status": status})));
    }

    /// Adds the operation `paused`, a reboot of `w-2`.
    pub fn pause_a_reboot(&self) {
        let spec = json!({"node": {"machineRef": {"name": "w-2"}, "action": "Reboot"}});
        let status = json!({"phase": "Paused", "message": "timed out", "hold": "t1", "machines": [{"name": "w-2", "phase": "Paused"}]});
        self.put_operation("paused", spec, status);
    }

    /// Adds the operation `rolling`, a reboot of the workers.
    pub fn roll(&self, status: Value) {
        let spec = json!({"reboot": {"target": {"role": "worker"}}});
        self.put_operation("rolling", spec, status);
    }

    pub fn hold_lock(&self, holder: &str) {
        let spec = json!({"holderIdentity": holder, "acquireTime": "2026-01-01T00:00:00.000000Z"});
        self.api
            .put(object(LEASE, "ichor-demo", json!({"spec": spec})));
    }

    /// Runs a pod on `node` under the PodDisruptionBudget `web`, which allows no eviction.
    pub fn protect_a_pod(&self, name: &str, node: &str) {
        let owner = json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": "r", "uid": "r", "controller": true});
        let pod = json!({
            "metadata": {"labels": {"app": "web"}, "ownerReferences": [owner]},
            "spec": {"nodeName": node, "containers": []},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
        });
        let budget = json!({
            "metadata": {"generation": 1},
            "spec": {"selector": {"matchLabels": {"app": "web"}}},
            "status": {"observedGeneration": 1, "disruptionsAllowed": 0, "currentHealthy": 3, "desiredHealthy": 3, "expectedPods": 3},
        });
        self.api.put(object(POD, name, pod));
        self.api.put(object(BUDGET, "web", budget));
    }
}
