//! Reads the inputs of the `local-data` rule: all PersistentVolumes, and then only the objects
//! needed to locate their data.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use ichor_api::TalosCluster;
use ichor_api::machine::MachineIdentity;
use ichor_api::storage::DriverMode;
use ichor_k8s::reader::{DirectReader, ForeignKind, ReadError};
use ichor_rules::evacuation::Evacuation;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use kube::ResourceExt as _;
use serde_json::Value;

use crate::affinity::{Here, claim_of, is_anywhere, names_of, only_on, sole_node, use_of};
use crate::drivers::{Location, driver, location};
use crate::stores::pools::Pools;
use crate::stores::{Placement, STORES, Store, handle, longhorn, resource};
use crate::trim;
use crate::{Answer, Assessment, Kept, Seen};

/// Assesses every volume for the wipe of the machine with this Node name and identity. Resources
/// that the reader has no permission for are listed in `unseen`.
pub async fn read(
    reader: &DirectReader,
    cluster: Option<&TalosCluster>,
    node: &str,
    identity: &MachineIdentity,
) -> Result<Seen, ReadError> {
    let mut reads = Reads {
        reader,
        cluster,
        pods: BTreeMap::new(),
        handles: BTreeSet::new(),
        seen: Seen::default(),
    };
    reads.run(node, identity).await?;
    Ok(reads.seen)
}

struct Reads<'r> {
    reader: &'r DirectReader,
    cluster: Option<&'r TalosCluster>,
    /// By namespace.
    pods: BTreeMap<String, Vec<Pod>>,
    /// See [`Placement::handles`].
    handles: BTreeSet<String>,
    seen: Seen,
}

impl Reads<'_> {
    async fn run(&mut self, node: &str, identity: &MachineIdentity) -> Result<(), ReadError> {
        let reader = self.reader;
        let served = STORES.map(async |store| reader.serves_group(&store.kind()).await);
        let (volumes, served) = futures::join!(reader.select(None, trim::volume), join_all(served));
        let mut volumes = self.allowed(volumes, "persistentvolumes")?;
        let mut stores = Vec::new();
        for (store, is_served) in STORES.into_iter().zip(served) {
            if volumes.iter().any(|volume| store.made(volume)) || is_served? {
                stores.push(store);
            }
        }
        if !self.seen.unseen.is_empty() || (volumes.is_empty() && stores.is_empty()) {
            return Ok(());
        }
        self.handles = volumes
            .iter()
            .filter(|v| Store::Longhorn.made(v))
            .map(|v| handle(v).to_owned())
            .collect();
        let nodes = self.reader.list_all::<Node>().await.map(Some);
        let nodes = self.allowed(nodes, "nodes")?;
        let listed = nodes.as_deref().unwrap_or_default();
        let here = Here::new(node, identity, listed);
        for volume in &volumes {
            self.locate(volume, listed, &here).await?;
        }
        volumes.retain(|volume| !only_on(volume, &here));
        let here = here.without_successors(node, listed);
        for store in stores {
            let made: Vec<_> = volumes.iter().filter(|v| store.made(v)).collect();
            if nodes.is_some() || store != Store::Longhorn {
                self.ask(store, &made, listed, &here).await?;
            }
        }
        for mut kept in std::mem::take(&mut self.seen.kept) {
            if let Some((namespace, claim)) = kept.claim.split_once('/') {
                kept.pods = use_of(self.pods_in(namespace).await?, claim, &here).0;
            }
            self.seen.kept.push(kept);
        }
        if !self.seen.unseen.is_empty() {
            // These answers may rest on an object that could not be read.
            self.seen
                .others
                .retain(|volume| volume.verdict != Answer::Safe);
        }
        Ok(())
    }

    /// Assesses a volume, unless only its store knows where the data is.
    async fn locate(
        &mut self,
        volume: &PersistentVolume,
        nodes: &[Node],
        here: &Here,
    ) -> Result<(), ReadError> {
        let Some((namespace, claim)) = claim_of(volume) else {
            return Ok(());
        };
        let name = format!("{namespace}/{claim}");
        let is_here = only_on(volume, here)
            || (is_anywhere(volume) && use_of(self.pods_in(namespace).await?, claim, here).1);
        let declaration = driver(volume).map(|name| Evacuation::UnknownDriver(name.to_owned()));
        let driver = driver(volume).unwrap_or("this volume type");
        let answer = |verdict, message: &str| Assessment::new(&name, verdict, message);
        let mode = self.cluster.and_then(|cluster| cluster.driver(driver));
        let found = match (location(volume), sole_node(volume, nodes)) {
            (Location::Unknown, _) if mode == Some(DriverMode::External) => {
                answer(Answer::Safe, "declared as External in spec.storage.drivers")
            }
            _ if is_here => answer(
                Answer::Lost,
                &format!("PersistentVolume {}", volume.name_any()),
            ),
            (Location::Replicated(_), _) => return Ok(()),
            (Location::Remote, _) => answer(Answer::Safe, "stored on a server or in a cloud"),
            (_, Some(node)) => Assessment::on(&name, vec![node.name_any()]),
            (Location::SomeNodes, None) => answer(
                Answer::Lost,
                &format!("{driver} stores data on Nodes, and Ichor cannot locate the replicas"),
            ),
            (Location::Unknown, None) => {
                if let Some(way) = declaration {
                    self.seen.offer(way);
                }
                let cause = format!("Ichor does not know where {driver} stores data");
                answer(Answer::Lost, &cause)
            }
            (Location::Local, None) => answer(
                Answer::NotChecked,
                "a local volume that names no existing Node",
            ),
        };
        self.seen.add(found);
        Ok(())
    }

    async fn ask(
        &mut self,
        store: Store,
        volumes: &[&PersistentVolume],
        nodes: &[Node],
        here: &Here,
    ) -> Result<(), ReadError> {
        let Some(found) = self.list(store, &store.kind(), volumes).await else {
            return Ok(());
        };
        let mut placement = Placement::default();
        match store {
            Store::Ceph => {
                for cluster in &found {
                    let namespace = cluster["metadata"]["namespace"].as_str();
                    let pods = self.pods_in(namespace.unwrap_or_default()).await?;
                    placement.pods.extend_from_slice(pods);
                }
                if !placement.pods.is_empty() {
                    placement.pools = Pools::read(self.reader).await?;
                    let unreadable = placement.pools.unreadable.as_deref();
                    self.seen.unseen.extend(unreadable.map(not_allowed));
                    placement.hosts = nodes.iter().flat_map(names_of).cloned().collect();
                }
            }
            Store::Longhorn => {
                let Some(reported) = self.list(store, &longhorn::NODES, volumes).await else {
                    return Ok(());
                };
                placement.disks = longhorn::Disks::new(&reported, nodes, here);
                placement.handles = std::mem::take(&mut self.handles);
                // A claimed volume whose shards cannot be listed still blocks, because it has no replicas.
                let all = self.list(store, &longhorn::VOLUMES, &[]).await;
                placement.volumes = all.unwrap_or_default();
                placement.volumes.retain(longhorn::is_sharded);
                if !placement.volumes.is_empty() {
                    let shards = self.list(store, &longhorn::SHARDS, &[]).await;
                    placement.shards = shards.unwrap_or_default();
                }
            }
            Store::Mayastor => {}
        }
        store.assess(volumes, &found, &placement, here, &mut self.seen);
        Ok(())
    }

    /// Lists a store's objects. A broken store must not be mistaken for one that has other copies.
    async fn list(
        &mut self,
        store: Store,
        kind: &ForeignKind,
        volumes: &[&PersistentVolume],
    ) -> Option<Vec<Value>> {
        let what = resource(kind);
        match self.reader.list_foreign(kind, trim::object).await {
            Ok(found) => return Some(found),
            // Ceph can hold buckets without any volume.
            Err(error) if error.is_forbidden() && volumes.is_empty() && store != Store::Ceph => {
                self.seen
                    .note(&what, Answer::NotChecked, "permission denied");
            }
            Err(error) if error.is_forbidden() => self.seen.unseen.push(not_allowed(&what)),
            Err(error) if volumes.is_empty() => {
                let cause = format!("the list failed: {}", error.cause());
                self.seen.kept.push(Kept::new(what, cause, true));
            }
            Err(error) => {
                let cause = format!("failed to list {what}: {}", error.cause());
                self.seen
                    .kept
                    .extend(volumes.iter().filter_map(|v| store.unlocated(v, &cause)));
            }
        }
        None
    }

    async fn pods_in(&mut self, namespace: &str) -> Result<&[Pod], ReadError> {
        if !self.pods.contains_key(namespace) {
            let found = self.reader.select(Some(namespace), trim::pod).await;
            let found = self.allowed(found, &format!("pods in namespace {namespace}"))?;
            self.pods.insert(namespace.to_owned(), found);
        }
        Ok(self.pods.get(namespace).map_or(&[], Vec::as_slice))
    }

    /// The result of `read`. If it was forbidden, records that and returns an empty value.
    fn allowed<T: Default>(
        &mut self,
        read: Result<T, ReadError>,
        what: &str,
    ) -> Result<T, ReadError> {
        match read {
            Err(error) if error.is_forbidden() => {
                self.seen.unseen.push(not_allowed(what));
                Ok(T::default())
            }
            read => read,
        }
    }
}

fn not_allowed(what: &str) -> String {
    format!("{what} (permission denied)")
}
