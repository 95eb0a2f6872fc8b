//! A Kubernetes API server in memory. It has no admission rules, authorization, defaults or validation.

mod contract;
mod http;
pub mod resources;
mod select;
mod store;

use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use ::http::Request;
use serde_json::{Value, json};

use self::resources::Resource;
pub use self::select::{items, merge, selects, text};
use self::store::Store;
pub use self::store::{Change, Stored};

/// What goes wrong with one request.
#[derive(Clone, Copy, Debug)]
pub enum RequestFault {
    /// The request has no effect, and gets this status code.
    Status(u16),
    /// The request arrives late.
    Delay(Duration),
}

type Interceptor = Box<dyn FnMut(&Request<Value>) -> Option<RequestFault> + Send>;
type Observer = Box<dyn Fn(&Change) + Send + Sync>;

#[derive(Clone, Default)]
pub struct Api {
    store: Arc<Mutex<Store>>,
    observer: Arc<OnceLock<Observer>>,
    interceptor: Arc<Mutex<Option<Interceptor>>>,
}

/// Direct access for the simulation itself, which works while the API is down.
impl Api {
    /// Calls `observer` after each write, before its client receives the response.
    pub fn observe(&self, observer: impl Fn(&Change) + Send + Sync + 'static) {
        let _ = self.observer.set(Box::new(observer));
    }

    /// Shows every client request to `interceptor`, which replaces the previous one.
    pub fn intercept(
        &self,
        interceptor: impl FnMut(&Request<Value>) -> Option<RequestFault> + Send + 'static,
    ) {
        *self.interceptor.lock().unwrap() = Some(Box::new(interceptor));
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

    pub fn create(&self, resource: Resource, namespace: &str, object: Value) -> Stored {
        self.with(|store| store.create(resource, namespace, object))
            .unwrap()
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
        self.with(|store| store.has_old_webhook = !is_recorded);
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
