//! A mock cluster with a scripted agent, for commands that wait for the agent to respond.
//!
//! Work finishes when the plugin starts to watch it, which it does by listing one object by name.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use ichor_api::names;
use serde_json::{Value, json};

use super::{Asked, Ran, Server, ichor, list, missing, status};

/// The key of the first operation that the plugin creates.
pub const OPERATION: &str = "talosoperations/created";

/// Three control planes, the workers `w-1` and `w-2`, and the patch `p1`. The machines `cp-new`
/// and `w-new` are in maintenance mode.
pub struct Cluster {
    pub server: Server,
    world: Arc<Mutex<World>>,
}

#[derive(Default)]
pub struct World {
    /// Ichor's objects by `plural/name`.
    pub objects: BTreeMap<String, Value>,
    /// The status that the agent gives a new operation.
    pub first_report: Value,
    /// The status that the operation gets just before a deletion arrives.
    pub second_report: Option<Value>,
    /// What another client changes just before a patch arrives.
    pub concurrent_patch: Option<Value>,
    /// Why the join check fails.
    pub join_fault: Option<&'static str>,
    /// Requests with this method take effect, but their response is lost.
    pub loses: &'static str,
    /// Requests with this method are forbidden.
    pub forbids: &'static str,
}

pub fn condition(kind: &str, status: &str, reason: &str) -> Value {
    json!({"type": kind, "status": status, "reason": reason, "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"})
}

fn object(kind: &str, name: &str, mut spec: Value) -> Value {
    spec["clusterRef"] = json!({"name": "demo"});
    json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": kind, "spec": spec,
        "metadata": {"name": name, "namespace": "default", "uid": format!("uid-{name}"), "resourceVersion": "1"},
    })
}

fn in_maintenance(name: &str, role: &str) -> Value {
    let mut machine = object(
        "TalosMachine",
        name,
        json!({"role": role, "approved": false, "address": "192.0.2.9"}),
    );
    machine["metadata"]["uid"] = json!(format!("new-{name}"));
    machine["status"] = json!({"maintenance": {"fingerprint": "abc="}, "conditions": [condition("Ready", "False", "Maintenance")]});
    machine
}

fn join(machine: &mut Value) {
    let name = machine["metadata"]["name"].clone();
    let conditions = [
        condition("Ready", "True", "Healthy"),
        condition("Schedulable", "True", "AcceptsPods"),
        condition("ConfigApplied", "True", "Applied"),
        condition("NodeReady", "True", "KubeletReady"),
    ];
    merge(
        machine,
        &json!({
            "metadata": {"finalizers": ["ichor.maesh.dev/machine-removal"]},
            "spec": {"approved": true},
            "status": {"maintenance": null, "conditions": conditions, "identity": {"nodeName": name, "nodeID": name, "clusterUID": "uid-demo"}},
        }),
    );
}

fn merge(target: &mut Value, patch: &Value) {
    let Some(fields) = patch.as_object() else {
        *target = patch.clone();
        return;
    };
    for (key, value) in fields {
        merge(&mut target[key], value);
        if value.is_null() {
            target.as_object_mut().unwrap().remove(key);
        }
    }
}

impl Cluster {
    pub fn start() -> Self {
        let server = Server::start();
        let world = Arc::new(Mutex::new(World::default()));
        let shared = Arc::clone(&world);
        let mut objects = BTreeMap::new();
        server.with(|state| {
            state.demo();
            objects.insert("talosclusters/demo".to_owned(), state.cluster.take().unwrap());
            for name in ["w-1", "w-2"] {
                let spec = json!({"role": "worker", "address": "192.0.2.7"});
                state.machines.insert(name.to_owned(), object("TalosMachine", name, spec));
            }
            for (name, mut machine) in std::mem::take(&mut state.machines) {
                join(&mut machine);
                objects.insert(format!("talosmachines/{name}"), machine);
            }
            let node = |name: &str| json!({
                "metadata": {"name": name, "labels": {"node-role.kubernetes.io/control-plane": ""}},
                "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}], "nodeInfo": {"osImage": "Talos (v1.14.1)"}},
            });
            let nodes = ["cp-1", "cp-2", "cp-3"].map(node);
            state.objects.insert("/api/v1/nodes".to_owned(), json!({"metadata": {}, "items": nodes}));
            state.fault = Some(Box::new(move |asked| shared.lock().unwrap().respond(asked)));
        });
        for (name, role) in [("cp-new", "controlplane"), ("w-new", "worker")] {
            objects.insert(format!("talosmachines/{name}"), in_maintenance(name, role));
        }
        let patch = json!({"target": {"role": "worker"}, "patch": "machine: {sysctls: {vm.swappiness: \"10\"}}\n"});
        objects.insert(
            "talosconfigpatches/p1".to_owned(),
            object("TalosConfigPatch", "p1", patch),
        );
        let cluster = Self { server, world };
        cluster.world().objects = objects;
        cluster.world().first_report = json!({"phase": "Running", "message": "draining"});
        cluster.keep_control_planes(3);
        cluster.patch(
            "talosclusters/demo",
            json!({"spec": {"schedulable": "false", "talos": {"configSecretRef": {"name": "c"}}}}),
        );
        cluster
    }

    pub fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock().unwrap()
    }

    /// The object, or null.
    pub fn get(&self, key: &str) -> Value {
        self.world().objects.get(key).cloned().unwrap_or_default()
    }

    pub fn patch(&self, key: &str, patch: Value) {
        merge(self.world().objects.get_mut(key).unwrap(), &patch);
    }

    pub fn keep_control_planes(&self, count: usize) {
        for number in count + 1..=4 {
            self.world()
                .objects
                .remove(&format!("talosmachines/cp-{number}"));
        }
        self.world().members().truncate(count);
        let etcd = json!({"voters": count, "healthy": count});
        self.patch(
            "talosclusters/demo",
            json!({"spec": {"controlPlane": {"count": count}}, "status": {"etcd": etcd}}),
        );
    }

    pub fn power_off_cp_3(&self) {
        self.world().members()[2]["healthy"] = json!(false);
        let conditions = [condition("Ready", "False", "NodeUnreachable")];
        self.patch(
            "talosmachines/cp-3",
            json!({"status": {"conditions": conditions}}),
        );
    }

    /// Adds the operation `paused`, a reboot of `w-2`.
    pub fn pause_a_reboot(&self) {
        let spec = json!({"node": {"machineRef": {"name": "w-2"}, "action": "Reboot"}});
        let mut operation = object("TalosOperation", "paused", spec);
        operation["status"] = json!({"phase": "Paused", "message": "timed out", "hold": "t1", "machines": [{"name": "w-2", "phase": "Paused"}]});
        self.world()
            .objects
            .insert("talosoperations/paused".to_owned(), operation);
    }

    /// Adds the operation `rolling`, a reboot of the workers.
    pub fn roll(&self, status: Value) {
        let mut operation = object(
            "TalosOperation",
            "rolling",
            json!({"reboot": {"target": {"role": "worker"}}}),
        );
        operation["status"] = status;
        self.world()
            .objects
            .insert("talosoperations/rolling".to_owned(), operation);
    }

    pub fn add_worker(&self, name: &str) {
        let mut machine = in_maintenance(name, "worker");
        join(&mut machine);
        self.world()
            .objects
            .insert(format!("talosmachines/{name}"), machine);
    }

    /// Runs the plugin with `-o json` and checks its exit code.
    #[track_caller]
    pub fn json(&self, code: u8, words: &str) -> Value {
        serde_json::from_str(&self.exits(code, &format!("{words} -o json")).out).unwrap()
    }

    /// Runs the plugin and checks its exit code.
    #[track_caller]
    pub fn exits(&self, code: u8, words: &str) -> Ran {
        let ran = ichor(&self.server, words);
        assert_eq!(ran.code, code, "{words}: {ran:?}");
        ran
    }

    /// The writes to Ichor's objects, as `METHOD plural[/name]`.
    pub fn writes(&self) -> Vec<String> {
        let prefix = "/apis/ichor.maesh.dev/v1alpha1/namespaces/default/";
        let writes = self.server.writes().into_iter();
        writes
            .filter(|write| write.contains(prefix))
            .map(|write| write.replace(prefix, ""))
            .collect()
    }
}

impl World {
    fn members(&mut self) -> &mut Vec<Value> {
        let cluster = self.objects.get_mut("talosclusters/demo").unwrap();
        cluster["status"]["etcd"]["members"].as_array_mut().unwrap()
    }

    fn respond(&mut self, asked: &Asked) -> Option<(u16, Value)> {
        let (path, query) = asked.uri.split_once('?').unwrap_or((&asked.uri, ""));
        if path.contains("/selfsubject") {
            let mut review = asked.body.clone();
            review["status"] = json!({"userInfo": {"username": "alice"}, "allowed": true});
            return Some((201, review));
        }
        let key = path.strip_prefix("/apis/ichor.maesh.dev/v1alpha1/")?;
        let key = key.trim_start_matches("namespaces/default/");
        if asked.method == self.forbids {
            return Some((403, status(403, "Forbidden", "forbidden")));
        }
        let response = match (asked.method.as_str(), key.split_once('/')) {
            ("POST", _) => self.create(asked),
            (_, None) => self.list(key, query),
            (_, Some((plural, name))) => self
                .access(key, asked)
                .unwrap_or_else(|| missing(plural, name)),
        };
        Some(if asked.method == self.loses {
            (504, status(504, "Timeout", "timed out"))
        } else {
            response
        })
    }

    fn create(&mut self, asked: &Asked) -> (u16, Value) {
        if asked.body["kind"] == "TalosMachine" && !asked.uri.contains("dryRun=All") {
            let name = asked.body["metadata"]["name"].as_str().unwrap();
            let mut machine = in_maintenance(name, "worker");
            merge(&mut machine, &asked.body);
            self.objects
                .entry(format!("talosmachines/{name}"))
                .or_insert(machine);
        }
        if asked.body["kind"] != "TalosOperation" || asked.uri.contains("dryRun=All") {
            return (201, asked.body.clone());
        }
        let created = object("TalosOperation", "created", asked.body["spec"].clone());
        let mut reported = created.clone();
        reported["status"] = self.first_report.clone();
        self.objects.insert(OPERATION.to_owned(), reported);
        (201, created)
    }

    fn list(&mut self, plural: &str, query: &str) -> (u16, Value) {
        let parameter = |prefix| query.split('&').find_map(|part| part.strip_prefix(prefix));
        if let Some(name) = parameter("fieldSelector=metadata.name%3D") {
            let key = format!("{plural}/{name}");
            self.finish(&key, name);
            return list(self.objects.get(&key).cloned().into_iter().collect());
        }
        let label = parameter("labelSelector=");
        let matching = self.objects.iter().filter(|(key, object)| {
            key.starts_with(plural)
                && label.is_none_or(|label| object["metadata"]["labels"][label].is_string())
        });
        list(matching.map(|(_, object)| object.clone()).collect())
    }

    fn access(&mut self, key: &str, asked: &Asked) -> Option<(u16, Value)> {
        let object = self.objects.get_mut(key)?;
        if asked.method == "PATCH" {
            if let Some(patch) = self.concurrent_patch.take() {
                merge(object, &patch);
                object["metadata"]["resourceVersion"] = json!("2");
            }
            let version = &asked.body["metadata"]["resourceVersion"];
            if version.is_string() && *version != object["metadata"]["resourceVersion"] {
                return Some((409, status(409, "Conflict", "modified")));
            }
            merge(object, &asked.body);
            if let Some(token) = asked.body["metadata"]["annotations"][names::CHECK_REJOIN].as_str()
            {
                let message = self.join_fault.unwrap_or_default();
                object["status"]["rejoinCheck"] =
                    json!({"token": token, "passed": message.is_empty(), "message": message});
            }
        } else if asked.method == "DELETE" {
            if let Some(report) = self.second_report.take() {
                merge(
                    object,
                    &json!({"metadata": {"resourceVersion": "2"}, "status": report}),
                );
            }
            let version = &asked.body["preconditions"]["resourceVersion"];
            if version.is_string() && *version != object["metadata"]["resourceVersion"] {
                return Some((409, status(409, "Conflict", "modified")));
            }
            object["metadata"]["deletionTimestamp"] = json!("2026-01-02T00:00:00Z");
        }
        Some((200, object.clone()))
    }

    /// Completes the operation, removal or join of one object.
    fn finish(&mut self, key: &str, name: &str) {
        let Some(current) = self.objects.get(key).cloned() else {
            return;
        };
        let object = self.objects.get_mut(key).unwrap();
        if key == OPERATION {
            object["status"] = json!({"phase": "Complete", "message": "rebooted"});
        } else if current["metadata"]["annotations"][names::JOIN_AGAIN].is_string() {
            *object = in_maintenance(name, "worker");
        } else if current["metadata"]["deletionTimestamp"].is_string() {
            self.objects.remove(key);
        } else if current["spec"]["join"].is_string() {
            join(object);
            if current["spec"]["role"] == "controlplane" {
                self.members().push(json!({"id": "0000000000000009", "name": name, "machine": name, "started": true, "healthy": true}));
            }
        }
    }
}
