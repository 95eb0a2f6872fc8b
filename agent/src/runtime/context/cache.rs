//! The watched objects, which can be out of date.
//!
//! Scheduling and the early safety checks read them. The final check before a Talos call reads from
//! the API server, or compares the cached versions with it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

use futures::FutureExt as _;
use ichor_api::history::ChangeRecord;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosMachine, TalosOperation};
use ichor_diagnosis::history::PatchSummary;
use ichor_diagnosis::objects::{name_of, namespace_of};
use ichor_k8s::Object;
use ichor_machine_config::ParsedPatch;
use ichor_rules::unique;
use kube::runtime::reflector::{ObjectRef, Store};

use super::Context;
use crate::runtime::table::locked;
use crate::runtime::urgency::PatchChanges;

/// Each controller fills in the field for its kind.
#[derive(Default)]
pub struct Cache {
    pub machines: OnceLock<Store<TalosMachine>>,
    pub clusters: OnceLock<Store<TalosCluster>>,
    pub operations: OnceLock<Store<TalosOperation>>,
    /// `None` until the patches have been listed.
    pub patches: Mutex<Option<Arc<Vec<ParsedPatch>>>>,
    /// The patches that the diagnosis reports. Unlike `patches`, these always have their status.
    pub blocked_patches: Mutex<Vec<TalosConfigPatch>>,
    pub patch_changes: Mutex<PatchChanges>,
    /// The progress of all patches, for the history. `None` until the patches have been listed.
    pub patch_summaries: Mutex<Option<Arc<Vec<PatchSummary>>>>,
    /// The operations that have just ended. They may be deleted before the history is next written.
    pub ended_operations: Mutex<Vec<Arc<TalosOperation>>>,
    /// The changes that each cluster has finished last, by the cluster's UID.
    pub finished_changes: Mutex<BTreeMap<Option<String>, Vec<ChangeRecord>>>,
}

/// The objects of a cache, in the order of a list from the API server.
pub fn in_order<K: Object>(store: &OnceLock<Store<K>>) -> Vec<Arc<K>> {
    let mut objects = store.get().map_or_else(Vec::new, Store::state);
    objects.sort_unstable_by(|a, b| {
        let (a, b) = (a.meta(), b.meta());
        (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name))
    });
    objects
}

impl Context {
    /// When the cached patches last changed.
    pub fn patch_changes(&self) -> MutexGuard<'_, PatchChanges> {
        locked(&self.cache.patch_changes)
    }

    /// The cached machines of every cluster.
    pub fn watched(&self) -> Vec<Arc<TalosMachine>> {
        in_order(&self.cache.machines)
    }

    /// The machines of one cluster as last watched.
    pub fn watched_of(&self, namespace: &str, cluster: &str) -> Vec<Arc<TalosMachine>> {
        let mut machines = self.watched();
        machines.retain(|m| {
            m.metadata.namespace.as_deref() == Some(namespace) && m.spec.cluster_ref.name == cluster
        });
        machines
    }

    pub fn watched_in(&self, cluster: &TalosCluster) -> Vec<Arc<TalosMachine>> {
        self.watched_of(namespace_of(&cluster.metadata), name_of(&cluster.metadata))
    }

    /// The cached operations of the machine's cluster.
    pub fn operations_around(&self, machine: &TalosMachine) -> Vec<Arc<TalosOperation>> {
        let namespace = namespace_of(&machine.metadata);
        self.watched_operations(namespace, &machine.spec.cluster_ref.name)
    }

    /// One machine as last watched.
    pub fn watched_machine(&self, namespace: &str, name: &str) -> Option<Arc<TalosMachine>> {
        self.cache
            .machines
            .get()?
            .get(&ObjectRef::new(name).within(namespace))
    }

    /// One cluster as last watched.
    pub fn watched_cluster(&self, namespace: &str, name: &str) -> Option<Arc<TalosCluster>> {
        self.cache
            .clusters
            .get()?
            .get(&ObjectRef::new(name).within(namespace))
    }

    /// The cluster as last watched, if it was in `Observe` mode.
    pub fn observed_cluster(&self, namespace: &str, name: &str) -> Option<Arc<TalosCluster>> {
        self.watched_cluster(namespace, name)
            .filter(|cluster| cluster.is_observed())
    }

    /// The cached patches of every cluster.
    pub fn patches(&self) -> Option<Arc<Vec<ParsedPatch>>> {
        locked(&self.cache.patches).clone()
    }

    /// The cached operations of one cluster.
    pub fn watched_operations(&self, namespace: &str, cluster: &str) -> Vec<Arc<TalosOperation>> {
        let mut operations = in_order(&self.cache.operations);
        operations.retain(|o| {
            o.metadata.namespace.as_deref() == Some(namespace) && o.spec.cluster_ref.name == cluster
        });
        operations
    }

    /// Whether the cache of operations has been filled since this agent became the leader.
    pub fn has_listed_operations(&self) -> bool {
        let store = self.cache.operations.get();
        store.is_some_and(|store| matches!(store.wait_until_ready().now_or_never(), Some(Ok(()))))
    }

    /// Whether the watches show other user input than `operation` and `cluster` have, such as a
    /// pause, a skip or a cancellation. A poll then ends, and the next pass reads both again.
    pub fn has_new_input(
        &self,
        operation: &TalosOperation,
        cluster: Option<&TalosCluster>,
    ) -> bool {
        let read = &operation.metadata;
        let store = self.cache.operations.get();
        let watched = store.and_then(|store| store.get(&ObjectRef::from_obj(operation)));
        let is_requested = watched.is_some_and(|watched| {
            watched.metadata.annotations != read.annotations
                || watched.metadata.generation > read.generation
                || (watched.is_being_deleted() && !operation.is_being_deleted())
        });
        let namespace = read.namespace.as_deref().unwrap_or_default();
        let watched = self.watched_cluster(namespace, &operation.spec.cluster_ref.name);
        is_requested
            || watched
                .zip(cluster)
                .is_some_and(|(new, old)| new.metadata.generation > old.metadata.generation)
    }

    /// An older machine of the same cluster with `machine`'s address or node name.
    pub fn older_claimant(&self, machine: &TalosMachine) -> Option<String> {
        let mut others = self.watched();
        others.retain(|other| {
            unique::is_of_one_cluster(other, machine) && unique::older(other, machine)
        });
        unique::clash(others.iter().map(AsRef::as_ref), machine).map(|clash| clash.with)
    }
}
