//! Records every version of Ichor's objects, so that a test cannot miss a transient state.

use std::fmt::Debug;
use std::sync::{Arc, Mutex};

use futures::StreamExt as _;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, TalosOperation};
use ichor_bed::bed::objects::NAMESPACE;
use kube::api::ListParams;
use kube::runtime::WatchStreamExt as _;
use kube::runtime::watcher::{Config, Event, watcher};
use kube::{Api, Client, Resource, ResourceExt as _};
use serde::de::DeserializeOwned;
use tokio::sync::Notify;
use tokio_util::task::AbortOnDropHandle;

use super::{SOON, TestEnv};

/// The history of each kind since the test started.
pub struct Histories {
    pub machines: History<TalosMachine>,
    pub clusters: History<TalosCluster>,
    pub operations: History<TalosOperation>,
    pub patches: History<TalosConfigPatch>,
}

impl Histories {
    pub async fn record(client: &Client) -> Self {
        Self {
            machines: History::record(Api::namespaced(client.clone(), NAMESPACE)).await,
            clusters: History::record(Api::namespaced(client.clone(), NAMESPACE)).await,
            operations: History::record(Api::namespaced(client.clone(), NAMESPACE)).await,
            patches: History::record(Api::namespaced(client.clone(), NAMESPACE)).await,
        }
    }
}

pub struct History<K> {
    api: Api<K>,
    versions: Arc<Mutex<Vec<K>>>,
    _watch: AbortOnDropHandle<()>,
}

impl<K: Resource + Clone + Debug + DeserializeOwned + Send + 'static> History<K> {
    pub async fn record(api: Api<K>) -> Self {
        let versions = Arc::new(Mutex::new(Vec::new()));
        let listed = Arc::new(Notify::new());
        let events = watcher(api.clone(), Config::default()).default_backoff();
        let watch = tokio::spawn(events.for_each({
            let (versions, listed) = (versions.clone(), listed.clone());
            move |event| {
                match event {
                    Ok(Event::Apply(object) | Event::InitApply(object)) => {
                        versions.lock().unwrap().push(object);
                    }
                    Ok(Event::InitDone) => listed.notify_one(),
                    Ok(Event::Init | Event::Delete(_)) => {}
                    Err(error) => eprintln!("the history watch failed and restarts: {error}"),
                }
                std::future::ready(())
            }
        }));
        tokio::time::timeout(SOON, listed.notified()).await.unwrap();
        Self {
            api,
            versions,
            _watch: AbortOnDropHandle::new(watch),
        }
    }

    /// Waits until `check` accepts the current version of `name` or any later one.
    pub async fn until<T>(
        &self,
        env: &TestEnv,
        name: &str,
        what: &str,
        check: impl Fn(&K) -> Result<T, String>,
    ) -> T {
        let named = ListParams::default().fields(&format!("metadata.name={name}"));
        let list = async || self.api.list(&named).await.map_err(|e| e.to_string());
        let now = env.wait(what, list).await;
        let after = revision(now.metadata.resource_version);
        let find = async || self.find(name, now.items.first(), after, &check);
        env.wait(what, find).await
    }

    /// Waits until `check` accepts any version that `name` has had since the test started.
    pub async fn ever<T>(
        &self,
        env: &TestEnv,
        name: &str,
        what: &str,
        check: impl Fn(&K) -> Result<T, String>,
    ) -> T {
        env.wait(what, async || self.find(name, None, 0, &check))
            .await
    }

    /// Every recorded version of every object, oldest first.
    pub fn versions(&self) -> Vec<K> {
        self.versions.lock().unwrap().clone()
    }

    /// Returns the first accepted version, or the reason why the latest one was rejected.
    fn find<T>(
        &self,
        name: &str,
        current: Option<&K>,
        after: u64,
        check: impl Fn(&K) -> Result<T, String>,
    ) -> Result<T, String> {
        let versions = self.versions.lock().unwrap();
        let is_later = |v: &&K| v.name_any() == name && revision(v.resource_version()) > after;
        let all = current.into_iter().chain(versions.iter().filter(is_later));
        let mut result = Err(format!("{name} does not exist"));
        for version in all {
            result = result.or_else(|_| check(version));
        }
        result
    }
}

fn revision(resource_version: Option<String>) -> u64 {
    resource_version.unwrap().parse().unwrap()
}
