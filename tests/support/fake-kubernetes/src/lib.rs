//! A Kubernetes API server in memory, for every test that needs no real one. It has RBAC and
//! admission, but applies no schemas. `make contract` compares it with kube-apiserver.
//!
//! In a unit test, `Api::put` and the builders in `objects` store objects, `Api::fail` and `Api::intercept` inject faults,
//! and `Api::requests` lists what the client sent. Add missing behavior to this crate and to `make contract`.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    missing_docs,
    reason = "test helpers"
)]

mod access;
mod admission;
mod connection;
mod http;
pub mod objects;
pub mod resources;
mod select;
mod store;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use ::http::Request;
use ichor_api::operation::OperationAdmission;
pub use json_patch::merge;
use serde_json::{Value, json};

use self::access::{Access, Rule};
pub use self::access::{User, shipped};
pub use self::connection::{Listener, RequestFault};
use self::resources::{ALL, MACHINE, OPERATION, OPTIONAL, Resource};
pub use self::select::{items, selects, text};
use self::store::Store;
pub use self::store::{Change, Failure, Stored};

type Interceptor = Box<dyn FnMut(&Request<Value>) -> Option<RequestFault> + Send>;
type Endpoints = Box<dyn Fn() -> Option<axum::Router> + Send + Sync>;
type Observer = Box<dyn Fn(&Change) + Send + Sync>;

/// The server. Clones share their objects.
#[derive(Clone, Default)]
pub struct Api(Arc<Shared>);

#[derive(Default)]
struct Shared {
    store: Mutex<Store>,
    settings: Mutex<Settings>,
    requests: Mutex<Vec<Request<Value>>>,
    observer: OnceLock<Observer>,
    interceptor: Mutex<Option<Interceptor>>,
    webhook: OnceLock<Endpoints>,
}

/// What a test can change in the server's behavior.
pub struct Settings {
    /// The delay of a request, and again of its response.
    pub latency: Option<fn() -> Duration>,
    /// Lowers the `limit` of every list that has one.
    pub page_size: Option<usize>,
    /// Whether [`Api::requests`] is filled.
    pub records_requests: bool,
    /// Whether [`Api::create`] gives an operation its admission record, as the webhook does.
    pub records_admissions: bool,
    /// The text of a `Warning` header in every response.
    pub warning: Option<String>,
    /// A request for any other kind gets the response for an unknown path.
    pub served: Vec<Resource>,
    installed: BTreeSet<Resource>,
    /// The rules of the aggregated role for health checks.
    health_check_rules: Vec<Rule>,
    /// The rules of users who appear only in access reviews.
    grants: Vec<(String, Rule)>,
    /// By a part of the path.
    faults: Vec<(String, RequestFault)>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            latency: None,
            page_size: None,
            records_requests: true,
            records_admissions: true,
            warning: None,
            served: ALL.to_vec(),
            installed: BTreeSet::new(),
            health_check_rules: Vec::new(),
            grants: Vec::new(),
            faults: Vec::new(),
        }
    }
}

/// Direct access for the test itself, which skips admission and works while the API is down.
impl Api {
    /// A server that has [`Self::put`] each of `objects`.
    pub fn with_objects(objects: impl IntoIterator<Item = Value>) -> Self {
        let api = Self::default();
        for object in objects {
            api.put(object);
        }
        api
    }

    pub fn settings(&self) -> MutexGuard<'_, Settings> {
        self.0.settings.lock().unwrap()
    }

    /// The requests of all clients, in order of arrival.
    pub fn requests(&self) -> MutexGuard<'_, Vec<Request<Value>>> {
        self.0.requests.lock().unwrap()
    }

    /// The paths of [`Self::requests`].
    pub fn paths(&self) -> Vec<String> {
        let requests = self.requests();
        requests.iter().map(|r| r.uri().path().into()).collect()
    }

    /// Calls `observer` after each write, before its client receives the response.
    pub fn observe(&self, observer: impl Fn(&Change) + Send + Sync + 'static) {
        let _ = self.0.observer.set(Box::new(observer));
    }

    /// Shows every client request to `interceptor`, which replaces the previous one. The [`User`] is
    /// among its extensions.
    pub fn intercept(
        &self,
        interceptor: impl FnMut(&Request<Value>) -> Option<RequestFault> + Send + 'static,
    ) {
        *self.0.interceptor.lock().unwrap() = Some(Box::new(interceptor));
    }

    /// Applies `fault` to every request whose path contains `part`, until [`Self::heal`]. The
    /// interceptor does not see these requests.
    pub fn fail(&self, part: &str, fault: RequestFault) {
        self.settings().faults.push((part.to_owned(), fault));
    }

    pub fn heal(&self) {
        self.settings().faults.clear();
    }

    /// Enables admission, and sends its reviews to the server that `find` returns.
    pub fn serve_webhook(&self, find: impl Fn() -> Option<axum::Router> + Send + Sync + 'static) {
        let _ = self.0.webhook.set(Box::new(find));
    }

    /// Adds a kind, as its CustomResourceDefinition would.
    pub fn serve(&self, resource: Resource) {
        let mut settings = self.settings();
        settings.installed.insert(resource);
        if !settings.served.contains(&resource) {
            settings.served.push(resource);
        }
    }

    /// Removes the kinds of an API group, as in a cluster without their CustomResourceDefinitions.
    pub fn uninstall(&self, group: &str) {
        self.settings().served.retain(|r| r.group() != group);
    }

    fn is_installed(&self, resource: Resource) -> bool {
        self.settings().installed.contains(&resource) || !self.list(resource).is_empty()
    }

    /// Adds an RBAC rule to the agent's role for health checks.
    pub fn allow_health_checks(&self, rule: Value) {
        let rule = serde_json::from_value(rule).unwrap();
        self.settings().health_check_rules.push(rule);
    }

    /// Gives an RBAC rule to a user whom a SubjectAccessReview can name.
    pub fn grant(&self, user: &str, rule: Value) {
        let rule = serde_json::from_value(rule).unwrap();
        self.settings().grants.push((user.to_owned(), rule));
    }

    fn allows(&self, user: User, access: Access<'_>) -> bool {
        let added = &self.settings().health_check_rules;
        user.may(access) || (user == User::Agent && added.iter().any(|rule| rule.allows(access)))
    }

    /// Stores an object as it is, with a new version. Its `apiVersion` and `kind` select the resource.
    pub fn put(&self, object: Value) -> Stored {
        let served = self.settings().served.clone();
        let mut known = served.iter().chain(ALL).chain(OPTIONAL);
        let found =
            known.find(|r| object["kind"] == r.kind && object["apiVersion"] == r.api_version);
        let resource = *found.unwrap_or_else(|| panic!("the kind is unknown: {object}"));
        self.serve(resource);
        let key = ["namespace", "name"].map(|key| text(&object["metadata"][key]));
        self.with(|store| store.replace(resource, key, Some(object.clone())))
    }

    /// Changes any fields of an object, which must exist.
    pub fn edit(
        &self,
        resource: Resource,
        namespace: &str,
        name: &str,
        change: impl FnOnce(&mut Value),
    ) {
        let mut object = Value::clone(&self.get(resource, namespace, name).expect(name));
        change(&mut object);
        self.with(|store| store.replace(resource, [namespace, name], Some(object)));
    }

    /// Deletes an object, which must exist, in spite of its finalizers.
    pub fn remove(&self, resource: Resource, namespace: &str, name: &str) {
        self.with(|store| store.replace(resource, [namespace, name], None));
    }

    /// Deletes all objects of one kind, in spite of their finalizers.
    pub fn clear(&self, resource: Resource) {
        for object in self.list(resource) {
            self.remove(resource, object.namespace(), object.name());
        }
    }

    fn with<T>(&self, access: impl FnOnce(&mut Store) -> T) -> T {
        let mut store = self.0.store.lock().unwrap();
        let result = access(&mut store);
        let changes = std::mem::take(&mut store.unobserved);
        drop(store);
        if let Some(observer) = self.0.observer.get() {
            changes.iter().for_each(observer);
        }
        result
    }

    pub fn get(&self, resource: Resource, namespace: &str, name: &str) -> Option<Stored> {
        self.with(|store| store.get(resource, namespace, name)).ok()
    }

    pub fn list(&self, resource: Resource) -> Vec<Stored> {
        self.with(|store| store.list(resource))
    }

    /// Creates an object. An operation gets the record that admission gives an administrator's.
    pub fn create(&self, resource: Resource, namespace: &str, object: Value) -> Stored {
        let created = self
            .with(|store| store.create(resource, namespace, object))
            .unwrap();
        if resource == OPERATION && self.settings().records_admissions {
            let node = &created["spec"]["node"];
            let machine = self.get(MACHINE, namespace, text(&node["machineRef"]["name"]));
            let machine = machine.filter(|_| node["action"] == "Reset");
            let admission = OperationAdmission {
                machine_uid: machine.map(|m| m.uid().to_owned()).unwrap_or_default(),
                ..OperationAdmission::by(User::Admin.name())
            };
            self.patch(
                resource,
                &created,
                &json!({"status": {"admission": admission}}),
            );
        }
        created
    }

    /// Stores saved objects as they are. The observer does not see them.
    pub fn load(&self, objects: Vec<Value>) {
        self.with(|store| {
            // No new object gets the name or the UID of a saved one.
            store.version += 0x80000;
            for object in objects {
                store
                    .insert(Resource::named(text(&object["kind"])).unwrap(), object)
                    .unwrap();
            }
            store.unobserved.clear();
        });
    }

    /// Applies a merge patch to the latest version of `object`, if that still exists. A patch
    /// changes either the status or everything else.
    pub fn patch(&self, resource: Resource, object: &Stored, patch: &Value) {
        self.with(|store| {
            if let Ok(old) = store.get(resource, object.namespace(), object.name()) {
                let mut new = Value::clone(&old);
                select::merge_strategically(&mut new, patch);
                store
                    .update(resource, old, new, patch.get("status").is_some())
                    .unwrap();
            }
        });
    }

    /// Deletes `object`. `force` skips a pod's grace period.
    pub fn delete(&self, resource: Resource, object: &Stored, force: bool) {
        self.with(|store| {
            if let Ok(old) = store.get(resource, object.namespace(), object.name()) {
                let options = json!({"gracePeriodSeconds": force.then_some(0)});
                store.delete(resource, old, &options).unwrap();
            }
        });
    }

    pub fn list_in(&self, resource: Resource, namespace: &str) -> Vec<Stored> {
        self.with(|store| store.list_in(resource, namespace))
    }

    /// The version of the latest change of any object of one kind.
    pub fn last_write(&self, resource: Resource) -> u64 {
        self.with(|store| store.last_write(resource))
    }

    /// How often clients have listed `resource`.
    pub fn lists(&self, resource: Resource) -> usize {
        self.with(|store| store.lists.get(&resource).copied().unwrap_or_default())
    }

    pub fn stall_watches(&self, resource: Resource) {
        self.with(|store| store.stall_watches(resource));
    }

    pub fn close_watches(&self) {
        self.with(Store::close_watches);
    }
}
