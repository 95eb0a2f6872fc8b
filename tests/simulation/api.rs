//! A Kubernetes API server in memory. It has RBAC and admission, but applies no schemas.

mod access;
mod admission;
mod contract;
mod http;
pub mod resources;
mod select;
mod store;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use ::http::Request;
use ichor_api::operation::OperationAdmission;
use serde_json::{Value, json};

use self::access::{Access, Rule};
pub use self::access::{User, shipped};
use self::resources::{MACHINE, OPERATION, Resource};
pub use self::select::{items, merge, selects, text};
use self::store::Store;
pub use self::store::{Change, Stored};

/// What goes wrong with one request.
#[derive(Clone, Copy, Debug)]
pub enum RequestFault {
    /// The request has no effect, and gets this status code.
    Status(u16),
    /// The request takes effect, but gets this status code.
    StatusAfterEffect(u16),
    /// etcd has raised `NOSPACE`.
    NoSpace,
    /// The request arrives late.
    Delay(Duration),
}

type Interceptor = Box<dyn FnMut(&Request<Value>) -> Option<RequestFault> + Send>;
type Endpoints = Box<dyn Fn() -> Option<axum::Router> + Send + Sync>;
type Observer = Box<dyn Fn(&Change) + Send + Sync>;

#[derive(Clone, Default)]
pub struct Api {
    store: Arc<Mutex<Store>>,
    observer: Arc<OnceLock<Observer>>,
    interceptor: Arc<Mutex<Option<Interceptor>>>,
    webhook: Arc<OnceLock<Endpoints>>,
    has_old_webhook: Arc<AtomicBool>,
    /// The rules of the aggregated role for health checks.
    health_check_rules: Arc<Mutex<Vec<Rule>>>,
}

/// Direct access for the simulation itself, which skips admission and works while the API is down.
impl Api {
    /// Calls `observer` after each write, before its client receives the response.
    pub fn observe(&self, observer: impl Fn(&Change) + Send + Sync + 'static) {
        let _ = self.observer.set(Box::new(observer));
    }

    /// Shows every client request to `interceptor`, which replaces the previous one. The [`User`] is
    /// among its extensions.
    pub fn intercept(
        &self,
        interceptor: impl FnMut(&Request<Value>) -> Option<RequestFault> + Send + 'static,
    ) {
        *self.interceptor.lock().unwrap() = Some(Box::new(interceptor));
    }

    /// Sends admission reviews to the server that `find` returns.
    pub fn serve_webhook(&self, find: impl Fn() -> Option<axum::Router> + Send + Sync + 'static) {
        let _ = self.webhook.set(Box::new(find));
    }

    /// Adds an RBAC rule to the agent's role for health checks.
    pub fn allow_health_checks(&self, rule: Value) {
        self.health_check_rules
            .lock()
            .unwrap()
            .push(serde_json::from_value(rule).unwrap());
    }

    fn allows(&self, user: User, access: Access<'_>) -> bool {
        let added = self.health_check_rules.lock().unwrap();
        user.may(access) || (user == User::Agent && added.iter().any(|rule| rule.allows(access)))
    }

    fn fault_for(&self, request: &Request<Value>) -> Option<RequestFault> {
        self.interceptor.lock().unwrap().as_mut()?(request)
    }

    fn with<T>(&self, access: impl FnOnce(&mut Store) -> T) -> T {
        let mut store = self.store.lock().unwrap();
        let result = access(&mut store);
        let changes = std::mem::take(&mut store.unobserved);
        drop(store);
        if let Some(observer) = self.observer.get() {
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
        if resource == OPERATION && !self.has_old_webhook.load(Ordering::Relaxed) {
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

    /// Sets whether a new operation gets its admission record. An older webhook writes none.
    pub fn record_admissions(&self, is_recorded: bool) {
        self.has_old_webhook.store(!is_recorded, Ordering::Relaxed);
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
