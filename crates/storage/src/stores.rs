//! Finds data at risk in Longhorn, Rook-Ceph and Mayastor from their custom resources. A missing or
//! stale status never counts as safe.

mod ceph;
pub(super) mod recovery;
pub(super) mod replicas;

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use serde_json::Value;

use super::{Here, Kept, claim_of, phase_of};
use ichor_k8s::reader::ForeignKind;

/// A store that keeps copies of a volume on several machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Store {
    Longhorn,
    Ceph,
    Mayastor,
}

pub(super) const STORES: [Store; 3] = [Store::Longhorn, Store::Ceph, Store::Mayastor];

/// The Kubernetes objects that a store's own resources are compared with.
#[derive(Default)]
pub(super) struct Placement {
    /// Rook's pods, which show where Ceph's disks and monitors are.
    pub pods: Vec<Pod>,
    /// The Nodes on which a Longhorn replica is usable.
    pub ready_nodes: BTreeSet<String>,
}

impl Store {
    /// Whether this store provisioned `volume`. Rook prefixes Ceph's driver names with its
    /// operator's namespace.
    pub(super) fn made(self, volume: &PersistentVolume) -> bool {
        let Some(driver) = driver(volume) else {
            return false;
        };
        match self {
            Self::Longhorn => driver == "driver.longhorn.io",
            Self::Ceph => driver.ends_with(".csi.ceph.com"),
            Self::Mayastor => driver == "io.openebs.csi-mayastor",
        }
    }

    /// The resource that reports the location or health of the copies.
    pub(super) fn kind(self) -> ForeignKind {
        let (group, version, plural, kind) = match self {
            Self::Longhorn => ("longhorn.io", "v1beta2", "replicas", "Replica"),
            Self::Ceph => ("ceph.rook.io", "v1", "cephclusters", "CephCluster"),
            Self::Mayastor => ("openebs.io", "v1beta2", "diskpools", "DiskPool"),
        };
        ForeignKind {
            group,
            version,
            plural,
            kind,
        }
    }

    /// A volume whose replicas could be on any machine, because the store does not report them.
    pub(super) fn unlocated(self, volume: &PersistentVolume, cause: &str) -> Option<Kept> {
        let (namespace, claim) = claim_of(volume)?;
        Some(Kept {
            claim: format!("{namespace}/{claim}"),
            what: format!("{self:?} volume whose replicas cannot be located: {cause}"),
            pods: Vec::new(),
            copying: true,
        })
    }

    /// A volume that the store has no resources for. A released volume is exempt, because it
    /// outlives an uninstalled store and would block every removal.
    fn unreported(self, volume: &PersistentVolume) -> Option<Kept> {
        if phase_of(volume) == Some("Released") {
            return None;
        }
        self.unlocated(volume, &format!("no {} object was found", self.kind().kind))
    }

    /// What this Node alone keeps of `volumes`, which the store made. `found`: its objects.
    pub(super) fn kept(
        self,
        volumes: &[&PersistentVolume],
        found: &[Value],
        placement: &Placement,
        here: &Here,
    ) -> Vec<Kept> {
        match self {
            Self::Longhorn => volumes
                .iter()
                .filter_map(|volume| longhorn(volume, found, &placement.ready_nodes, here))
                .collect(),
            // Without a CephCluster, the volumes belong to an external Ceph.
            Self::Ceph => found
                .iter()
                .filter_map(|cluster| {
                    ceph::at_risk(cluster, &placement.pods, here, ichor_clock::now())
                })
                .collect(),
            Self::Mayastor if found.is_empty() => {
                volumes.iter().filter_map(|v| self.unreported(v)).collect()
            }
            Self::Mayastor => mayastor(volumes, found, here),
        }
    }
}

fn driver(volume: &PersistentVolume) -> Option<&str> {
    Some(volume.spec.as_ref()?.csi.as_ref()?.driver.as_str())
}

fn text<'v>(value: &'v Value, path: &str) -> &'v str {
    value.pointer(path).and_then(Value::as_str).unwrap_or("")
}

fn full_name(object: &Value) -> String {
    let namespace = text(object, "/metadata/namespace");
    format!("{namespace}/{}", text(object, "/metadata/name"))
}

/// Reports a volume that has data in a replica on this Node and no healthy replica elsewhere.
fn longhorn(
    volume: &PersistentVolume,
    replicas: &[Value],
    ready_nodes: &BTreeSet<String>,
    here: &Here,
) -> Option<Kept> {
    let handle = &volume.spec.as_ref()?.csi.as_ref()?.volume_handle;
    let (namespace, claim) = claim_of(volume)?;
    let (ours, mut others): (Vec<_>, Vec<_>) = replicas
        .iter()
        .filter(|r| text(r, "/spec/volumeName") == handle)
        .partition(|r| text(r, "/spec/nodeID") == here.name);
    if ours.is_empty() && others.is_empty() {
        return Store::Longhorn.unreported(volume);
    }
    // Longhorn marks a detached volume's replica as failed only at the next attach.
    others.retain(|r| ready_nodes.contains(text(r, "/spec/nodeID")));
    // `healthyAt` is cleared while a replica is rebuilt, and `failedAt` is set while it is stale.
    let built = |r: &&Value| !text(r, "/spec/healthyAt").is_empty();
    let failed = |r: &&Value| !text(r, "/spec/failedAt").is_empty();
    let leaves = |r: &&Value| r.pointer("/metadata/deletionTimestamp").is_some();
    if !ours.iter().any(|r| built(r) || failed(r))
        || others.iter().any(|r| built(r) && !failed(r) && !leaves(r))
    {
        return None;
    }
    let copying = others
        .iter()
        .find(|r| !built(r) && !failed(r) && !leaves(r));
    Some(Kept {
        claim: format!("{namespace}/{claim}"),
        what: match copying {
            Some(r) => format!(
                "Longhorn volume {handle}, with a replica still rebuilding on {}",
                text(r, "/spec/nodeID")
            ),
            None => {
                format!("Longhorn volume {handle}, with no healthy replica on another Ready Node")
            }
        },
        pods: Vec::new(),
        copying: copying.is_some(),
    })
}

/// Mayastor reports pool usage to Kubernetes, but not replica locations. This Node's pool may hold
/// the only copy of any single-replica volume, or of any volume while another pool is not online.
fn mayastor(volumes: &[&PersistentVolume], pools: &[Value], here: &Here) -> Vec<Kept> {
    // An unreachable pool reports `used: 0`.
    let used = |pool: &&Value| {
        let is_empty = pool_status(pool) == "Online" && pool["status"]["used"] == 0;
        text(pool, "/spec/node") == here.name && !is_empty
    };
    let Some(pool) = pools.iter().find(used) else {
        return Vec::new();
    };
    let name = full_name(pool);
    let offline = pools
        .iter()
        .find(|other| text(other, "/spec/node") != here.name && pool_status(other) != "Online");
    let mut kept: Vec<Kept> = volumes
        .iter()
        .filter(|volume| {
            let csi = volume.spec.as_ref().and_then(|s| s.csi.as_ref());
            let attributes = csi.and_then(|c| c.volume_attributes.as_ref());
            let replicas = attributes.and_then(|a| a.get("repl")?.parse::<u8>().ok());
            replicas.unwrap_or(1) <= 1
        })
        .filter_map(|volume| claim_of(volume))
        .map(|(namespace, claim)| Kept {
            claim: format!("{namespace}/{claim}"),
            what: format!(
                "Mayastor volume whose only replica may be in this machine's DiskPool {name}"
            ),
            pods: Vec::new(),
            copying: false,
        })
        .collect();
    if let Some(offline) = offline {
        kept.push(Kept {
            what: format!(
                "Mayastor DiskPool that may hold the last replicas, because the status of DiskPool {} is {}",
                full_name(offline),
                pool_status(offline)
            ),
            claim: name,
            pods: Vec::new(),
            copying: true,
        });
    }
    kept
}

fn pool_status(pool: &Value) -> &str {
    pool["status"]["pool_status"].as_str().unwrap_or("Unknown")
}
