//! Finds data at risk in Longhorn, Rook-Ceph and Mayastor from their custom resources. A missing or
//! stale status never counts as safe.

mod ceph;
pub(super) mod longhorn;
pub(super) mod pools;
pub(super) mod recovery;

use std::collections::BTreeSet;

use ichor_k8s::json::text;
use ichor_rules::drivers::{LONGHORN, MAYASTOR};
use k8s_openapi::api::core::v1::{PersistentVolume, Pod};
use serde_json::Value;

use crate::affinity::{Here, claim_of, phase_of};
use crate::drivers::driver;
use crate::{Answer, Assessment, Kept, Seen};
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
    pub pools: pools::Pools,
    /// The names and host names of all Nodes.
    pub hosts: BTreeSet<String>,
    pub disks: longhorn::Disks,
    /// The pieces of Longhorn's erasure-coded volumes, which have no replicas.
    pub shards: Vec<Value>,
    /// The Volumes of those shards.
    pub volumes: Vec<Value>,
    /// The Longhorn volumes that have a PersistentVolume, including those that are tied to the machine.
    pub handles: BTreeSet<String>,
}

impl Store {
    /// Whether this store provisioned `volume`. Rook prefixes Ceph's driver names with its
    /// operator's namespace.
    pub(super) fn made(self, volume: &PersistentVolume) -> bool {
        let Some(driver) = driver(volume) else {
            return false;
        };
        match self {
            Self::Longhorn => driver == LONGHORN,
            Self::Ceph => driver.ends_with(".csi.ceph.com"),
            Self::Mayastor => driver == MAYASTOR,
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
        let what = format!("{self:?} volume whose replicas cannot be located: {cause}");
        Some(Kept::new(format!("{namespace}/{claim}"), what, true))
    }

    /// A volume that the store has no resources for. A released volume does not block, because it
    /// outlives an uninstalled store and would block every removal.
    fn unreported(self, volume: &PersistentVolume, seen: &mut Seen) {
        let cause = match self {
            Self::Ceph => "no CephCluster with OSD pods was found".to_owned(),
            _ => format!("no {} object was found", self.kind().kind),
        };
        let Some(kept) = self.unlocated(volume, &cause) else {
            return;
        };
        if phase_of(volume) == Some("Released") {
            seen.note(&kept.claim, Answer::NotChecked, kept.what);
        } else {
            seen.kept.push(kept);
        }
    }

    /// Assesses `volumes`, which the store made. `found` are its objects.
    pub(super) fn assess(
        self,
        volumes: &[&PersistentVolume],
        found: &[Value],
        placement: &Placement,
        here: &Here,
        seen: &mut Seen,
    ) {
        let mut is_endangered = false;
        match self {
            Self::Ceph => {
                for cluster in found {
                    let own = std::slice::from_ref(cluster);
                    if ceph::assess(cluster, placement, here, seen) {
                        is_endangered = true;
                    } else if volumes.is_empty() && ceph::has_osd(own, &placement.pods, Some(here))
                    {
                        let unchecked = placement.pools.why_unchecked(own, None);
                        seen.add(copies_in_ceph(&full_name(cluster), unchecked));
                    }
                }
            }
            Self::Mayastor => {
                seen.kept.extend(mayastor(volumes, found, here));
                for pool in found.iter().filter(|p| here.is(text(p, "/spec/node"))) {
                    seen.note(&full_name(pool), Answer::NotChecked, LEFT_BEHIND);
                }
            }
            Self::Longhorn => longhorn::assess_unclaimed(found, placement, here, seen),
        }
        for volume in volumes {
            let name = claim_name(volume);
            let (answer, message) = match self {
                Self::Longhorn => {
                    if !longhorn::assess(name, handle(volume), found, placement, here, seen) {
                        self.unreported(volume, seen);
                    }
                    continue;
                }
                Self::Ceph if ceph::is_external(driver(volume).unwrap_or_default(), found) => {
                    (Answer::Safe, "stored in an external Ceph cluster")
                }
                // The CephCluster is reported in place of its volumes.
                Self::Ceph if is_endangered => continue,
                Self::Ceph
                    if !ceph::has_osd(found, &placement.pods, None)
                        && !found.iter().any(ceph::is_healthy) =>
                {
                    self.unreported(volume, seen);
                    continue;
                }
                Self::Ceph if ceph::has_osd(found, &placement.pods, Some(here)) => {
                    let unchecked = placement.pools.why_unchecked(found, Some(volume));
                    seen.add(copies_in_ceph(&name, unchecked));
                    continue;
                }
                Self::Ceph => (Answer::Safe, "stored on the Ceph OSDs of other machines"),
                Self::Mayastor if found.is_empty() => {
                    self.unreported(volume, seen);
                    continue;
                }
                Self::Mayastor if seen.kept.iter().any(|kept| kept.claim == name) => continue,
                Self::Mayastor if used_pool(found, here).is_some() => (
                    Answer::Lost,
                    "Mayastor does not report whether the other replicas are current",
                ),
                Self::Mayastor => (
                    Answer::Safe,
                    "stored in the Mayastor pools of other machines",
                ),
            };
            seen.note(&name, answer, message);
        }
    }
}

const LEFT_BEHIND: &str = "unless the machine returns, its Mayastor DiskPool stays Unknown, and blocks rollouts and removals until you purge the pool";

/// The answer for data of which some copies are on the machine's OSDs.
fn copies_in_ceph(name: &str, unchecked: Option<String>) -> Assessment {
    match unchecked {
        Some(cause) => Assessment::new(name, Answer::Lost, cause),
        None => Assessment::new(
            name,
            Answer::Safe,
            "Ceph has copies on other machines; purge this machine's OSDs unless it returns",
        ),
    }
}

/// The name of a kind in RBAC rules.
pub(super) fn resource(kind: &ForeignKind) -> String {
    format!("{}.{}", kind.plural, kind.group)
}

pub(super) fn claim_name(volume: &PersistentVolume) -> String {
    let (namespace, claim) = claim_of(volume).unwrap_or_default();
    format!("{namespace}/{claim}")
}

pub(super) fn handle(volume: &PersistentVolume) -> &str {
    let csi = volume.spec.as_ref().and_then(|spec| spec.csi.as_ref());
    csi.map_or("", |csi| &csi.volume_handle)
}

fn attribute<'v>(volume: &'v PersistentVolume, key: &str) -> Option<&'v String> {
    let csi = volume.spec.as_ref()?.csi.as_ref()?;
    csi.volume_attributes.as_ref()?.get(key)
}

pub(super) fn full_name(object: &Value) -> String {
    let namespace = text(object, "/metadata/namespace");
    format!("{namespace}/{}", text(object, "/metadata/name"))
}

/// A Mayastor pool of the machine that may hold data. An unreachable pool reports `used: 0`.
fn used_pool<'p>(pools: &'p [Value], here: &Here) -> Option<&'p Value> {
    pools.iter().find(|pool| {
        let is_empty = pool_status(pool) == "Online" && pool["status"]["used"] == 0;
        here.is(text(pool, "/spec/node")) && !is_empty
    })
}

/// Mayastor reports pool usage to Kubernetes, but not replica locations. This Node's pool may hold
/// the only copy of any single-replica volume, or of any volume while another pool is not online.
fn mayastor(volumes: &[&PersistentVolume], pools: &[Value], here: &Here) -> Vec<Kept> {
    let Some(pool) = used_pool(pools, here) else {
        return Vec::new();
    };
    let name = full_name(pool);
    let offline = pools
        .iter()
        .find(|other| !here.is(text(other, "/spec/node")) && pool_status(other) != "Online");
    let mut kept = Vec::new();
    for volume in volumes {
        let replicas = attribute(volume, "repl").and_then(|number| number.parse::<u8>().ok());
        if replicas.unwrap_or(1) <= 1 && claim_of(volume).is_some() {
            let what = format!(
                "Mayastor volume whose only replica may be in this machine's DiskPool {name}"
            );
            kept.push(Kept::new(claim_name(volume), what, false));
        }
    }
    if let Some(offline) = offline {
        let what = format!(
            "Mayastor DiskPool that may have the last replicas, because the status of DiskPool {} is {}",
            full_name(offline),
            pool_status(offline)
        );
        kept.push(Kept::new(name, what, true));
    }
    kept
}

fn pool_status(pool: &Value) -> &str {
    pool["status"]["pool_status"].as_str().unwrap_or("Unknown")
}
