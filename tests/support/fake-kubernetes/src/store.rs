//! Stores objects with the semantics of the Kubernetes API: versions, finalizers and watches.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use json_patch::merge;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use super::resources::{BUDGET, POD, Resource};
use super::select::{Selector, items, selects, text};

/// How many changes of each resource a watch can start behind.
const HISTORY: usize = 200;

/// One version of an object.
#[derive(Debug)]
pub struct Object {
    value: Value,
    json: OnceLock<String>,
}

pub type Stored = Arc<Object>;

impl std::ops::Deref for Object {
    type Target = Value;

    fn deref(&self) -> &Value {
        &self.value
    }
}

impl Object {
    fn new(value: Value) -> Stored {
        Arc::new(Self {
            value,
            json: OnceLock::new(),
        })
    }

    pub fn json(&self) -> &str {
        self.json.get_or_init(|| self.value.to_string())
    }

    pub fn name(&self) -> &str {
        text(&self["metadata"]["name"])
    }

    pub fn namespace(&self) -> &str {
        text(&self["metadata"]["namespace"])
    }

    pub fn uid(&self) -> &str {
        text(&self["metadata"]["uid"])
    }

    pub fn is_deleted(&self) -> bool {
        !self["metadata"]["deletionTimestamp"].is_null()
    }

    pub fn condition(&self, kind: &str) -> &Value {
        let found = items(&self["status"]["conditions"])
            .iter()
            .find(|c| c["type"] == kind);
        found.unwrap_or(&Value::Null)
    }

    pub fn reason(&self, kind: &str) -> &str {
        text(&self.condition(kind)["reason"])
    }

    pub fn is_ready(&self) -> bool {
        self.condition("Ready")["status"] == "True"
    }
}

/// An error response, as a `Status` object.
#[derive(Clone, Debug)]
pub struct Failure(pub Value);

impl Failure {
    pub fn new(code: u16, reason: &str, message: impl Into<String>) -> Self {
        Self(json!({
            "kind": "Status", "apiVersion": "v1", "status": "Failure",
            "code": code, "reason": reason, "message": message.into(),
        }))
    }

    /// Adds the cause that the details of the `Status` name.
    #[must_use]
    pub fn caused_by(mut self, reason: &str, message: &str) -> Self {
        self.0["details"]["causes"] = json!([{"reason": reason, "message": message}]);
        self
    }

    pub fn expired() -> Self {
        Self::new(410, "Expired", "too old resource version")
    }

    pub fn not_found(name: &str) -> Self {
        let mut failure = Self::new(404, "NotFound", format!("{name:?} not found"));
        failure.0["details"] = json!({"name": name});
        failure
    }
}

/// A write. `old` is absent for a creation, and `new` for a deletion.
#[derive(Clone)]
pub struct Change {
    pub resource: Resource,
    pub old: Option<Stored>,
    pub new: Option<Stored>,
    version: u64,
}

impl Change {
    /// The watch event for a client that sees only the objects of `selector`.
    fn event(&self, selector: &Selector) -> Option<Bytes> {
        let [old, new] = [&self.old, &self.new].map(|o| o.as_ref().filter(|o| selector.matches(o)));
        Some(match (old, new) {
            (None, None) => return None,
            (None, Some(new)) => event("ADDED", new.json()),
            (Some(_), Some(new)) => event("MODIFIED", new.json()),
            (Some(old), None) => {
                let mut last = old.value.clone();
                last["metadata"]["resourceVersion"] = self.version.to_string().into();
                event("DELETED", &last.to_string())
            }
        })
    }
}

pub fn event(kind: &str, object: &str) -> Bytes {
    format!("{{\"type\":\"{kind}\",\"object\":{object}}}\n").into()
}

#[derive(Default)]
struct Collection {
    objects: BTreeMap<String, Stored>,
    history: VecDeque<Change>,
    /// The version of the last change that has left `history`.
    compacted: u64,
    watches: Vec<(Selector, mpsc::UnboundedSender<Bytes>)>,
}

#[derive(Default)]
pub struct Store {
    pub version: u64,
    /// While set, writes are checked and answered, but not stored.
    pub is_dry_run: bool,
    serial: u64,
    /// The writes that no observer has seen yet.
    pub unobserved: Vec<Change>,
    /// How often clients have listed each resource.
    pub lists: BTreeMap<Resource, usize>,
    collections: BTreeMap<Resource, Collection>,
}

impl Store {
    pub fn get(&self, resource: Resource, namespace: &str, name: &str) -> Result<Stored, Failure> {
        let objects = self.collections.get(&resource).map(|c| &c.objects);
        let found = objects.and_then(|objects| objects.get(&key(namespace, name)));
        found.cloned().ok_or_else(|| Failure::not_found(name))
    }

    pub fn list(&self, resource: Resource) -> Vec<Stored> {
        let collection = self.collections.get(&resource);
        collection.map_or(Vec::new(), |c| c.objects.values().cloned().collect())
    }

    /// The objects as they were at `version`, so that all pages of a list are consistent.
    pub fn list_at(&self, resource: Resource, version: u64) -> Result<Vec<Stored>, Failure> {
        let collection = &self.collections[&resource];
        if version < collection.compacted {
            return Err(Failure::expired());
        }
        let mut objects = collection.objects.clone();
        let changes = collection.history.iter().rev();
        for Change { old, new, .. } in changes.take_while(|change| change.version > version) {
            let object = old.as_ref().or(new.as_ref()).unwrap();
            let key = key(object.namespace(), object.name());
            match old {
                Some(old) => objects.insert(key, old.clone()),
                None => objects.remove(&key),
            };
        }
        Ok(objects.into_values().collect())
    }

    pub fn list_in(&self, resource: Resource, namespace: &str) -> Vec<Stored> {
        let objects = self
            .collections
            .get(&resource)
            .into_iter()
            .flat_map(|c| c.objects.values());
        objects
            .filter(|object| object.namespace() == namespace)
            .cloned()
            .collect()
    }

    pub fn last_write(&self, resource: Resource) -> u64 {
        let last = self
            .collections
            .get(&resource)
            .and_then(|c| c.history.back());
        last.map_or(0, |change| change.version)
    }

    pub fn create(
        &mut self,
        resource: Resource,
        namespace: &str,
        mut object: Value,
    ) -> Result<Stored, Failure> {
        let serial = self.next_serial();
        let metadata = &object["metadata"];
        let name = match text(&metadata["name"]) {
            "" => format!("{}{serial:05x}", text(&metadata["generateName"])),
            name => name.to_owned(),
        };
        let defaults = json!({
            "apiVersion": resource.api_version, "kind": resource.kind, "status": null,
            "metadata": {
                "name": name, "namespace": resource.is_namespaced.then_some(namespace),
                "uid": format!("00000000-0000-4000-8000-{serial:012x}"),
                "creationTimestamp": stamp(), "generation": 1, "deletionTimestamp": null,
            },
        });
        merge(&mut object, &defaults);
        self.insert(resource, object)
    }

    /// A number for a new name or UID. It exceeds the version, and so all numbers in loaded objects.
    pub fn next_serial(&mut self) -> u64 {
        self.serial = self.serial.max(self.version) + 1;
        self.serial
    }

    /// Stores a new object with its own metadata and status.
    pub fn insert(&mut self, resource: Resource, object: Value) -> Result<Stored, Failure> {
        let [namespace, name] = ["namespace", "name"].map(|key| text(&object["metadata"][key]));
        if self.get(resource, namespace, name).is_ok() {
            return Err(Failure::new(
                409,
                "AlreadyExists",
                format!("{name:?} already exists"),
            ));
        }
        Ok(self.commit(resource, None, Some(object)))
    }

    /// Stores or deletes an object without any check, and changes only its version.
    pub fn replace(&mut self, resource: Resource, key: [&str; 2], new: Option<Value>) -> Stored {
        let old = self.get(resource, key[0], key[1]).ok();
        self.commit(resource, old, new)
    }

    /// Replaces either the status of an object, or everything else.
    pub fn update(
        &mut self,
        resource: Resource,
        old: Stored,
        mut new: Value,
        is_status: bool,
    ) -> Result<Stored, Failure> {
        for key in ["resourceVersion", "uid"] {
            let sent = &new["metadata"][key];
            if !sent.is_null() && *sent != old["metadata"][key] {
                return Err(Failure::new(
                    409,
                    "Conflict",
                    "the object has been modified",
                ));
            }
        }
        let status = if is_status {
            new["status"].take()
        } else {
            old["status"].clone()
        };
        if is_status {
            new = old.value.clone();
        }
        new.as_object_mut().unwrap().remove("status");
        if !status.is_null() {
            new["status"] = status;
        }
        let metadata = new["metadata"].as_object_mut().unwrap();
        for key in [
            "resourceVersion",
            "uid",
            "creationTimestamp",
            "generation",
            "deletionTimestamp",
        ] {
            match old["metadata"].get(key) {
                Some(value) => metadata.insert(key.to_owned(), value.clone()),
                None => metadata.remove(key),
            };
        }
        metadata.retain(|_, value| *value != json!({}) && *value != json!([]));
        if new == old.value {
            return Ok(old);
        }
        let finalizers = items(&new["metadata"]["finalizers"]);
        if old.is_deleted()
            && finalizers
                .iter()
                .any(|f| !items(&old["metadata"]["finalizers"]).contains(f))
        {
            return Err(Failure::new(
                422,
                "Invalid",
                "no new finalizers can be added if the object is being deleted",
            ));
        }
        let is_graceful = new["metadata"]["deletionGracePeriodSeconds"].as_u64() > Some(0);
        if old.is_deleted() && finalizers.is_empty() && !is_graceful {
            self.commit(resource, Some(old), None);
            return Ok(Object::new(new));
        }
        if new["spec"] != old["spec"] {
            next_generation(&mut new);
        }
        // Of the managed fields, the agent reads only the time of a cordon.
        if new["spec"]["unschedulable"] == true && old["spec"]["unschedulable"] != true {
            let fields = json!({"f:spec": {"f:unschedulable": {}}});
            new["metadata"]["managedFields"] = json!([{"time": stamp(), "fieldsV1": fields}]);
        }
        Ok(self.commit(resource, Some(old), Some(new)))
    }

    /// Deletes an object, or marks it for deletion. `options` are `DeleteOptions`.
    pub fn delete(
        &mut self,
        resource: Resource,
        old: Stored,
        options: &Value,
    ) -> Result<Stored, Failure> {
        for (key, word) in [("uid", "UID"), ("resourceVersion", "ResourceVersion")] {
            let wanted = &options["preconditions"][key];
            if !wanted.is_null() && *wanted != old["metadata"][key] {
                let message =
                    format!("the {word} in the precondition does not match the {word} in record");
                return Err(Failure::new(409, "Conflict", message));
            }
        }
        let is_running = resource == POD
            && !old["spec"]["nodeName"].is_null()
            && old["status"]["phase"] != "Failed";
        let own = old["spec"]["terminationGracePeriodSeconds"].as_u64();
        let grace = options["gracePeriodSeconds"].as_u64().or(own).unwrap_or(30);
        let grace = grace * u64::from(is_running);
        if grace == 0 && items(&old["metadata"]["finalizers"]).is_empty() {
            return Ok(self.commit(resource, Some(old), None));
        }
        if old.is_deleted() {
            return Ok(old);
        }
        let mut new = old.value.clone();
        let at = ichor_clock::now() + std::time::Duration::from_secs(grace);
        new["metadata"]["deletionTimestamp"] = format!("{at:.0}").into();
        new["metadata"]["deletionGracePeriodSeconds"] = grace.into();
        next_generation(&mut new);
        Ok(self.commit(resource, Some(old), Some(new)))
    }

    /// Deletes a pod, unless that would violate a PodDisruptionBudget.
    pub fn evict(&mut self, pod: Stored, options: &Value) -> Result<(), Failure> {
        let is_protected = !pod.is_deleted() && pod["status"]["phase"] == "Running";
        let mut budgets = self.list(BUDGET).into_iter();
        if let Some(budget) = budgets.find(|budget| is_protected && selects(budget, &pod)) {
            let count = |key: &str| budget["status"][key].as_i64().unwrap_or_default();
            let allowed = count("disruptionsAllowed") - 1;
            let is_exempt = !pod.is_ready()
                && (count("currentHealthy") >= count("desiredHealthy")
                    || budget["spec"]["unhealthyPodEvictionPolicy"] == "AlwaysAllow");
            if !is_exempt && allowed >= 0 {
                let mut spent = budget.value.clone();
                spent["status"]["disruptionsAllowed"] = allowed.into();
                self.update(BUDGET, budget, spent, true)?;
            } else if !is_exempt {
                let message = "Cannot evict pod as it would violate the pod's disruption budget.";
                let cause = format!(
                    "The disruption budget {} needs {} healthy pods and has {} currently",
                    budget.name(),
                    count("desiredHealthy"),
                    count("currentHealthy")
                );
                let failure = Failure::new(429, "TooManyRequests", message);
                return Err(failure.caused_by("DisruptionBudget", &cause));
            }
        }
        self.delete(POD, pod, options).map(drop)
    }

    /// The changes after `since`, or else the current objects, and then all later changes.
    pub fn watch(
        &mut self,
        resource: Resource,
        selector: Selector,
        since: Option<u64>,
    ) -> mpsc::UnboundedReceiver<Bytes> {
        let (sender, receiver) = mpsc::unbounded_channel();
        let collection = self.collections.entry(resource).or_default();
        let past: Vec<Bytes> = match since {
            Some(since) if since < collection.compacted => {
                let _ = sender.send(event("ERROR", &Failure::expired().0.to_string()));
                return receiver;
            }
            Some(since) => {
                let later = collection
                    .history
                    .iter()
                    .filter(|change| change.version > since);
                later.filter_map(|change| change.event(&selector)).collect()
            }
            None => {
                let selected = collection.objects.values().filter(|o| selector.matches(o));
                selected
                    .map(|object| event("ADDED", object.json()))
                    .collect()
            }
        };
        for event in past {
            let _ = sender.send(event);
        }
        collection.watches.push((selector, sender));
        receiver
    }

    /// Keeps the current watches of `resource` open, but sends them nothing more.
    pub fn stall_watches(&mut self, resource: Resource) {
        for (selector, _) in &mut self.collections.entry(resource).or_default().watches {
            "stalled".clone_into(&mut selector.namespace);
        }
    }

    pub fn close_watches(&mut self) {
        for collection in self.collections.values_mut() {
            collection.watches.clear();
        }
    }

    /// Stores a write, and returns the object's last version.
    fn commit(&mut self, resource: Resource, old: Option<Stored>, new: Option<Value>) -> Stored {
        let version = self.version + u64::from(!self.is_dry_run);
        let new = new.map(|mut new| {
            new["metadata"]["resourceVersion"] = version.to_string().into();
            Object::new(new)
        });
        let last = new.clone().or(old.clone()).unwrap();
        if self.is_dry_run {
            return last;
        }
        self.version = version;
        let collection = self.collections.entry(resource).or_default();
        let key = key(last.namespace(), last.name());
        match &new {
            Some(new) => collection.objects.insert(key, new.clone()),
            None => collection.objects.remove(&key),
        };
        let change = Change {
            resource,
            old,
            new,
            version,
        };
        collection.watches.retain(|(selector, watch)| {
            !watch.is_closed()
                && change
                    .event(selector)
                    .is_none_or(|event| watch.send(event).is_ok())
        });
        if collection.history.len() == HISTORY {
            collection.compacted = collection.history.pop_front().unwrap().version;
        }
        collection.history.push_back(change.clone());
        self.unobserved.push(change);
        last
    }
}

/// As in etcd, where `a-b/c` comes before `a/c`.
fn key(namespace: &str, name: &str) -> String {
    [namespace, "/", name].concat()
}

/// The wall-clock time as Kubernetes stores it, in whole seconds.
fn stamp() -> String {
    format!("{:.0}", ichor_clock::now())
}

fn next_generation(object: &mut Value) {
    let generation = &mut object["metadata"]["generation"];
    *generation = (generation.as_u64().unwrap_or_default() + 1).into();
}
