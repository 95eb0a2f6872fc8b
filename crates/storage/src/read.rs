//! Reads the inputs of the `local-data` rule: all PersistentVolumes, and then only the objects
//! needed to locate their data.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};

use super::stores::{Placement, STORES, Store};
use super::{Here, Kept, Seen, claim_of, is_anywhere, only_on, use_of};
use ichor_k8s::reader::{DirectReader, ReadError};

/// What the Node of that name alone keeps. Resources that the reader has no permission
/// for are listed in `unseen`. Errors: the API server does not answer as it should.
pub async fn read(reader: &DirectReader, node: &str) -> Result<Seen, ReadError> {
    let mut reads = Reads {
        reader,
        pods: BTreeMap::new(),
        unseen: Vec::new(),
    };
    let kept = reads.kept(node).await?;
    Ok(Seen {
        kept,
        unseen: reads.unseen,
    })
}

struct Reads<'r> {
    reader: &'r DirectReader,
    /// By namespace.
    pods: BTreeMap<String, Vec<Pod>>,
    unseen: Vec<String>,
}

impl Reads<'_> {
    async fn kept(&mut self, node: &str) -> Result<Vec<Kept>, ReadError> {
        let volumes = self.reader.list_all::<PersistentVolume>().await;
        let mut volumes = self.allowed(volumes, "persistentvolumes")?;
        volumes.retain(|volume| claim_of(volume).is_some());
        if volumes.is_empty() {
            return Ok(Vec::new());
        }
        let found = self.reader.get_cluster::<Node>(node).await;
        let found = self.allowed(found, "nodes")?;
        let here = Here {
            name: node.to_owned(),
            labels: found.and_then(|n| n.metadata.labels).unwrap_or_default(),
        };
        let mut kept = Vec::new();
        for volume in &volumes {
            let anywhere = is_anywhere(volume);
            if !anywhere && !only_on(volume, &here) {
                continue;
            }
            let Some((namespace, claim)) = claim_of(volume) else {
                continue;
            };
            let (pods, runs_here) = use_of(self.pods_in(namespace).await?, claim, &here);
            if runs_here || !anywhere {
                let name = volume.metadata.name.as_deref().unwrap_or_default();
                kept.push(Kept {
                    claim: format!("{namespace}/{claim}"),
                    what: format!("PersistentVolume {name}"),
                    pods,
                    copying: false,
                });
            }
        }
        for store in STORES {
            let made: Vec<_> = volumes.iter().filter(|v| store.made(v)).collect();
            if !made.is_empty() {
                kept.extend(self.ask(store, &made, &here).await?);
            }
        }
        Ok(kept)
    }

    async fn ask(
        &mut self,
        store: Store,
        volumes: &[&PersistentVolume],
        here: &Here,
    ) -> Result<Vec<Kept>, ReadError> {
        let kind = store.kind();
        let found = match self.reader.list_foreign(&kind).await {
            Ok(found) => found,
            // A broken store must not be mistaken for one that has other copies.
            Err(error) => {
                let what = format!("{}.{}", kind.plural, kind.group);
                if error.is_forbidden() {
                    self.unseen.push(not_allowed(&what));
                    return Ok(Vec::new());
                }
                let cause = format!("failed to list {what}: {}", error.cause());
                return Ok(volumes
                    .iter()
                    .filter_map(|v| store.unlocated(v, &cause))
                    .collect());
            }
        };
        let mut placement = Placement::default();
        match store {
            Store::Ceph => {
                for cluster in &found {
                    let namespace = cluster["metadata"]["namespace"].as_str();
                    let pods = self.pods_in(namespace.unwrap_or_default()).await?;
                    placement.pods.extend_from_slice(pods);
                }
            }
            Store::Longhorn => {
                let nodes = self.reader.list_all::<Node>().await.map(Some);
                let Some(nodes) = self.allowed(nodes, "nodes")? else {
                    return Ok(Vec::new());
                };
                let ready = nodes.into_iter().filter(is_ready);
                placement.ready_nodes = ready.filter_map(|node| node.metadata.name).collect();
            }
            Store::Mayastor => {}
        }
        let mut kept = store.kept(volumes, &found, &placement, here);
        for kept in &mut kept {
            if let Some((namespace, claim)) = kept.claim.split_once('/') {
                kept.pods = use_of(self.pods_in(namespace).await?, claim, here).0;
            }
        }
        Ok(kept)
    }

    async fn pods_in(&mut self, namespace: &str) -> Result<&[Pod], ReadError> {
        if !self.pods.contains_key(namespace) {
            let found = self.reader.list::<Pod>(namespace, None).await;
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
                self.unseen.push(not_allowed(what));
                Ok(T::default())
            }
            read => read,
        }
    }
}

fn is_ready(node: &Node) -> bool {
    let mut conditions = node
        .status
        .iter()
        .flat_map(|s| s.conditions.iter().flatten());
    conditions.any(|c| c.type_ == "Ready" && c.status == "True")
}

fn not_allowed(what: &str) -> String {
    format!("{what} (permission denied)")
}
