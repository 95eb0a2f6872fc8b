//! What replicated stores tell of their copies in their own resources. Only the fields that
//! are needed are looked at, and a missing or stale status never counts as safe.

mod ceph;

use std::collections::BTreeSet;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use serde_json::Value;

use super::{Here, Kept, claim_of};
use crate::reader::ForeignKind;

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
    /// Whether `volume` is one of its own. (Rook puts its operator's namespace before Ceph's
    /// driver names.)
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

    /// Where it says where copies are, or how they are.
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
            Self::Ceph => found
                .iter()
                .filter_map(|cluster| {
                    ceph::at_risk(cluster, &placement.pods, here, Timestamp::now())
                })
                .collect(),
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

/// A volume of which a replica here holds data, and none elsewhere is healthy.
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
    // Longhorn marks a detached volume's replica as failed only at the next attach.
    others.retain(|r| ready_nodes.contains(text(r, "/spec/nodeID")));
    // `healthyAt` is cleared while a replica is built anew, `failedAt` set while it is stale.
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
                "Longhorn volume {handle}, which is being copied to {}",
                text(r, "/spec/nodeID")
            ),
            None => format!("Longhorn volume {handle}, of which no other copy is being made"),
        },
        pods: Vec::new(),
        copying: copying.is_some(),
    })
}

/// Mayastor does not tell Kubernetes where replicas are, only which pools are used: a volume
/// of one replica may lie in the pool here, and any, while another pool is not online.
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
            what: format!("Mayastor keeps one replica of it, perhaps in DiskPool {name} here"),
            pods: Vec::new(),
            copying: false,
        })
        .collect();
    if let Some(offline) = offline {
        kept.push(Kept {
            what: format!(
                "a DiskPool of Mayastor whose replicas may be the last: DiskPool {} is {}",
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
