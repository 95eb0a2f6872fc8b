//! Reads the storage systems that have PersistentVolumes, or objects of their own.

use std::collections::BTreeSet;

use futures::future::join_all;
use ichor_k8s::reader::{DirectReader, ReadError};
use ichor_rules::drain::workloads::node_of;
use k8s_openapi::api::core::v1::{Node, PersistentVolume, Pod};
use serde_json::Value;

use super::Recovery;
use crate::affinity::{claim_of, names_of, phase_of};
use crate::drivers::{pinned_to, unwatched};
use crate::stores::ceph::{self, OSD, host_of};
use crate::stores::pools::Pools;
use crate::stores::{
    STORES, Store, claim_name, full_name, handle, longhorn, pool_status, resource, text,
};
use crate::{Warning, trim};

#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    Problems,
    /// Also reads Ceph's pools.
    Warnings,
}

impl Recovery {
    /// Reads what a rollout waits for.
    pub async fn read(reader: &DirectReader) -> Result<Self, ReadError> {
        Self::read_all(reader, Scope::Problems).await
    }

    /// Like [`read`](Self::read), with all warnings.
    pub async fn for_plan(reader: &DirectReader) -> Result<Self, ReadError> {
        Self::read_all(reader, Scope::Warnings).await
    }

    async fn read_all(reader: &DirectReader, scope: Scope) -> Result<Self, ReadError> {
        let mut recovery = Self::default();
        let replicated = |volume: PersistentVolume| {
            // A released volume can outlive its storage system.
            claim_of(&volume)
                .filter(|_| !matches!(phase_of(&volume), Some("Released" | "Available")))?;
            recovery.warnings.extend(unwatched(&volume));
            if let Some(node) = pinned_to(&volume) {
                let offline = recovery.sole_copies.entry(node.to_owned()).or_default();
                offline.insert(claim_name(&volume));
            }
            let store = STORES.into_iter().find(|store| store.made(&volume))?;
            Some((store, handle(&volume).to_owned(), claim_name(&volume)))
        };
        let served = STORES.map(async |store| reader.serves_group(&store.kind()).await);
        let (all, served) = futures::join!(reader.select(None, replicated), join_all(served));
        let all = all?;
        for (store, is_served) in STORES.into_iter().zip(served) {
            let made = all.iter().filter(|(own, ..)| *own == store);
            let claims: Vec<_> = made
                .map(|(_, handle, claim)| (handle.as_str(), claim.clone()))
                .collect();
            if claims.is_empty() && !is_served? {
                continue;
            }
            match Box::pin(recovery.read_store(reader, store, &claims, scope)).await {
                // An uninstalled Longhorn can leave CRDs that cannot be listed without its webhook.
                Err(error)
                    if claims.is_empty() && (error.is_forbidden() || store == Store::Longhorn) =>
                {
                    recovery
                        .warnings
                        .insert(Warning::Unreadable(resource(&store.kind())));
                }
                result => result?,
            }
        }
        recovery.problems.sort_by_key(|problem| problem.state);
        Ok(recovery)
    }

    async fn read_store(
        &mut self,
        reader: &DirectReader,
        store: Store,
        claims: &[(&str, String)],
        scope: Scope,
    ) -> Result<(), ReadError> {
        let found = reader.list_foreign(&store.kind(), trim::object).await?;
        match store {
            Store::Longhorn => {
                let volumes = reader
                    .list_foreign(&longhorn::VOLUMES, trim::object)
                    .await?;
                let hosts = reader.list_foreign(&longhorn::NODES, trim::object).await?;
                let claimed: BTreeSet<_> = claims.iter().map(|(handle, _)| *handle).collect();
                let attached = volumes
                    .iter()
                    .filter(|own| own["status"]["state"] == "attached");
                let mut all: Vec<_> = attached
                    .map(|own| (text(own, "/metadata/name"), full_name(own)))
                    .collect();
                all.retain(|(handle, _)| !claimed.contains(handle));
                all.extend_from_slice(claims);
                self.add_longhorn(&all, &volumes, &found, &hosts);
            }
            Store::Ceph => {
                for cluster in found.iter().filter(|c| !ceph::is_outside(c)) {
                    let pods = reader
                        .select(Some(text(cluster, "/metadata/namespace")), trim::pod)
                        .await?;
                    let osds = ceph::daemons(cluster, &pods, OSD);
                    // Without volumes and disks, there is no data yet.
                    if claims.is_empty() && osds.is_empty() {
                        continue;
                    }
                    let orphans = orphans(reader, cluster, &pods).await?;
                    self.add_ceph(cluster, &pods, &orphans, ichor_clock::now());
                    if scope == Scope::Warnings {
                        let pools = Pools::read(reader).await?;
                        let monitors = ceph::daemons(cluster, &pods, ceph::MONITOR);
                        let hosts: BTreeSet<_> = monitors.into_iter().map(host_of).collect();
                        let few = matches!(hosts.len(), 1 | 2)
                            .then(|| "its monitors run on fewer than three Nodes".to_owned());
                        let layout = ceph::fragility(cluster, &osds, &pools);
                        let fragile = |cause| Warning::Fragile(full_name(cluster), cause);
                        self.warnings
                            .extend(few.into_iter().chain(layout).map(fragile));
                        self.warnings
                            .extend(pools.unreadable.map(Warning::Unreadable));
                    }
                }
            }
            Store::Mayastor
                if claims.is_empty()
                    && found
                        .iter()
                        .all(|pool| pool["status"]["used"].as_u64().unwrap_or(0) == 0) => {}
            Store::Mayastor => {
                let mut gone: Vec<_> = found
                    .iter()
                    .filter(|pool| pool_status(pool) == "Unknown")
                    .map(|pool| text(pool, "/spec/node"))
                    .collect();
                if !gone.is_empty() {
                    let nodes = reader.list_all::<Node>().await?;
                    gone.retain(|host| nodes.iter().flat_map(names_of).all(|name| name != host));
                }
                self.add_mayastor(&found, &gone);
            }
        }
        Ok(())
    }
}

/// The OSD pods that wait for a Node that does not exist. Rook keeps them until the OSD is purged.
async fn orphans<'p>(
    reader: &DirectReader,
    cluster: &Value,
    pods: &'p [Pod],
) -> Result<Vec<&'p Pod>, ReadError> {
    let mut osds = ceph::daemons(cluster, pods, OSD);
    osds.retain(|pod| node_of(pod).is_none());
    if !osds.is_empty() {
        let nodes = reader.list_all::<Node>().await?;
        osds.retain(|pod| {
            host_of(pod)
                .is_some_and(|host| nodes.iter().flat_map(names_of).all(|name| name != host))
        });
    }
    Ok(osds)
}
