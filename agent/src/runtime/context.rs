//! The clients, caches and signals that all controllers share.

mod cache;
mod intents;
mod wakers;

use std::sync::Arc;
use std::time::Duration;

use derive_more::Deref;
use ichor_api::names;
use ichor_k8s::DirectReader;
use ichor_lock::LockManager;
use ichor_talos::client::ClientOptions;
use ichor_talos::config::TalosConfig;
use ichor_talos::{CallError, TalosClient};
use tokio::sync::{Mutex, RwLock};
use tokio_util::task::TaskTracker;

pub use self::cache::{Cache, in_order};
use self::intents::OwnIntents;
use self::wakers::Wakers;
pub use self::wakers::Wakes;
use super::lease::KubeLease;
use super::observations::Observations;
use super::settings::Settings;
use super::table::{Table, Tables, locked};
use crate::runtime::credentials::Credentials;
use crate::runtime::replica::Replica;
use crate::runtime::seal::{self, Key, KeyError};

/// Shared by the controllers; cheap to clone.
#[derive(Clone, Deref)]
#[deref(forward)]
pub struct Context(Arc<Inner>);

#[derive(Deref)]
pub struct Inner {
    #[deref]
    replica: Replica,
    /// Uncached reads of that cluster.
    pub reader: DirectReader,
    /// Lock observations of this process.
    pub locks: LockManager,
    pub credentials: Credentials,
    /// Canceled when the leadership term ends. No new work may start after that.
    pub stopping: tokio_util::sync::CancellationToken,
    /// Irreversible Talos calls whose outcome is not recorded yet.
    pub calls: TaskTracker,
    pub own_intents: OwnIntents,
    /// Asks the agent to let another replica lead.
    pub step_down: Arc<tokio::sync::Notify>,
    pub cache: Arc<Cache>,
    pub wakers: Wakers,
    pub observed: Observations,
    /// Encrypts the secret values that are recorded in status.
    pub key: tokio::sync::OnceCell<Key>,
    /// This process's container, once its pod has reported it.
    pub container_id: std::sync::OnceLock<String>,
    /// One backup runs at a time, which bounds the agent's memory and disk use.
    pub spool: Mutex<()>,
    /// Held by a reconcile that is about to return.
    pub returning: Mutex<()>,
    /// By namespace and name, because a change is admitted before its TalosCluster is read.
    barriers: Table<RwLock<()>>,
    tables: Tables,
}

impl Context {
    pub fn new(replica: Replica) -> (Self, Wakes) {
        let (client, settings, clock) = (&replica.client, &replica.settings, &replica.clock);
        let holder = replica.instance.pod_uid.clone();
        let reader = DirectReader::new(client.clone());
        let locks = LockManager::new(holder, clock.clone(), settings.lock());
        let tables = Tables::default();
        let (wakers, receivers) = Wakers::new(settings, &tables);
        let inner = Inner {
            credentials: Credentials::new(reader.clone(), client.clone(), clock.clone()),
            observed: Observations::new(settings, &tables),
            barriers: Table::new(settings, |_| RwLock::default()),
            replica,
            reader,
            locks,
            stopping: tokio_util::sync::CancellationToken::new(),
            calls: TaskTracker::new(),
            own_intents: OwnIntents::default(),
            step_down: Arc::default(),
            cache: Arc::default(),
            wakers,
            key: tokio::sync::OnceCell::new(),
            container_id: std::sync::OnceLock::new(),
            spool: Mutex::default(),
            returning: Mutex::default(),
            tables,
        };
        (Self(Arc::new(inner)), receivers)
    }

    /// Creates a table by UID, which the caller owns. [`Self::forget`] removes an object from it.
    pub fn table<T: Send + Sync + 'static>(&self, new: fn(&Settings) -> T) -> Table<T> {
        self.tables.add(&self.settings, new)
    }

    /// Each admitted change to the cluster's machines holds this for reading.
    pub fn barrier(&self, namespace: &str, cluster: &str) -> Arc<RwLock<()>> {
        self.barriers.get(&format!("{namespace}/{cluster}"))
    }

    pub fn connect(&self, config: &TalosConfig, address: &str) -> Result<TalosClient, CallError> {
        let options = talos_options(self.settings.etcd_deadline);
        TalosClient::connect_via(&self.network, config, address, options)
    }

    /// Loads the key on first use.
    pub async fn encryption_key(&self) -> Result<&Key, KeyError> {
        let load = || seal::load(&self.client, &self.instance.pod_namespace);
        self.key.get_or_try_init(load).await
    }

    /// Records a probe result and returns the time until the machine is dead. See [`Deaths::note`].
    pub fn note_down(
        &self,
        uid: &str,
        node_down: Option<bool>,
        silent: Option<bool>,
    ) -> Option<Duration> {
        let mut deaths = locked(&self.observed.deaths);
        deaths.note(uid, node_down, silent, self.clock.now())
    }

    /// Drops all state of the object with `uid`.
    pub fn forget(&self, uid: &str) {
        locked(&self.observed.deaths).forget(uid);
        self.wakers.forget(uid);
        self.tables.forget(uid);
    }

    /// The Lease that is the lock of `cluster`.
    pub fn lease(&self, namespace: &str, cluster: &str) -> KubeLease {
        let name = names::lease_name(cluster);
        KubeLease::new(self.client.clone(), namespace, &name, cluster)
    }
}

/// Options for Talos reads that time out after `deadline`.
pub fn talos_options(deadline: Duration) -> ClientOptions {
    ClientOptions {
        connect_timeout: deadline.mul_f64(0.8),
        read_deadline: deadline,
    }
}
