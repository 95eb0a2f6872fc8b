//! Reads the pools that Rook's objects declare. A declaration can reveal a risk, but never excuses Ceph's status.
//!
//! The wipe of an OSD's machine waits if all OSDs are there, a pool has one copy or the failure domain `osd`, or no
//! Rook object declares a pool. A pool must also fit on the hosts that keep OSDs, whether or not they are Ready.
//! Accepting `NAMESPACE/POOL:redundancy` waives only that check. A reinstallation, and the removal of a dead machine,
//! only warn with the Event `TooFewStorageHosts`. A cluster that serves only buckets counts too.

use ichor_k8s::reader::{DirectReader, ForeignKind, ReadError};
use ichor_text::count;
use itertools::Itertools as _;
use k8s_openapi::api::core::v1::PersistentVolume;
use serde_json::Value;

use super::{Store, attribute, text};
use crate::{Answer, Assessment, UnfitPool, trim};

const KINDS: [(&str, &str); 4] = [
    ("cephblockpools", "CephBlockPool"),
    ("cephfilesystems", "CephFilesystem"),
    ("cephobjectstores", "CephObjectStore"),
    ("cephobjectzones", "CephObjectZone"),
];

#[derive(Default)]
pub(crate) struct Pools {
    /// The objects that declare pools, each with its kind.
    objects: Vec<(&'static str, Value)>,
    /// The first resource that the reader may not list.
    pub unreadable: Option<String>,
}

impl Pools {
    pub async fn read(reader: &DirectReader) -> Result<Self, ReadError> {
        let mut pools = Self::default();
        for (plural, kind) in KINDS {
            let foreign = ForeignKind {
                plural,
                kind,
                ..Store::Ceph.kind()
            };
            match reader.list_foreign(&foreign, trim::object).await {
                Err(error) if error.is_forbidden() => {
                    _ = pools.unreadable.get_or_insert(super::resource(&foreign));
                }
                found => pools
                    .objects
                    .extend(found?.into_iter().map(|object| (kind, object))),
            }
        }
        Ok(pools)
    }

    /// Each pool of `cluster`, with the kind and the object that declare it.
    fn of(&self, cluster: &Value) -> impl Iterator<Item = (&str, &Value, &Value)> {
        let own = self
            .objects
            .iter()
            .filter(|(_, own)| own["metadata"]["namespace"] == cluster["metadata"]["namespace"]);
        own.flat_map(|(kind, object)| {
            let spec = &object["spec"];
            let pools = [spec, &spec["metadataPool"], &spec["dataPool"]]
                .into_iter()
                .chain(spec["dataPools"].as_array().into_iter().flatten());
            pools
                .filter(|pool| width(pool) > 0)
                .map(move |pool| (*kind, object, pool))
        })
    }

    /// Describes the pools of `cluster` that can have all copies of an object on one host.
    pub fn risk(&self, cluster: &Value) -> Option<String> {
        let risks = self.of(cluster).filter_map(|(kind, object, pool)| {
            let cause = match width(pool) {
                _ if pool["replicated"]["size"] == 1 => "one copy",
                1 => "all copies in one failure domain",
                _ => (pool["failureDomain"] == "osd").then_some("the failure domain osd")?,
            };
            let name = text(object, "/metadata/name");
            Some(format!("{kind} {name} has {cause}"))
        });
        let risks: Vec<_> = risks.dedup().collect();
        (!risks.is_empty()).then(|| ichor_text::abridged(&risks, crate::NAMED))
    }

    /// Whether every pool of `cluster` can place all its copies on this many hosts and OSDs.
    pub fn fit(&self, cluster: &Value, hosts: usize, osds: usize) -> bool {
        let domains = |pool: &Value| match text(pool, "/failureDomain") {
            "osd" => osds,
            _ => hosts,
        };
        let mut pools = self.of(cluster);
        osds > 0 && pools.all(|(.., pool)| width(pool) <= domains(pool))
    }

    /// The pools of `cluster` that cannot place all their copies on this many hosts.
    pub fn shrunk_to(&self, cluster: &Value, hosts: usize) -> Vec<UnfitPool> {
        let mut all: Vec<UnfitPool> = Vec::new();
        for (kind, object, pool) in self.of(cluster) {
            let Some((effect, needs_consent)) = effect(pool, hosts) else {
                continue;
            };
            let name = format!("{}:redundancy", super::full_name(object));
            let message = format!(
                "{kind} {} needs {}, but only {hosts} would have OSDs, so {effect}",
                text(object, "/metadata/name"),
                count(width(pool), "host")
            );
            // An object with several pools is reported by the worst of them.
            all.retain(|other| other.name != name || other.needs_consent || !needs_consent);
            if all.iter().all(|other| other.name != name) {
                all.push(UnfitPool {
                    name,
                    message,
                    needs_consent,
                });
            }
        }
        all
    }

    /// Each object of `cluster` with a pool that may not fit on the remaining hosts, and why that is unknown.
    pub fn unplaced(&self, cluster: &Value) -> Vec<Assessment> {
        let each = self.of(cluster).filter_map(|(kind, object, pool)| {
            let message = format!(
                "whether this {kind} still fits on the other hosts depends on its {}",
                placement_rule(pool)?
            );
            let name = super::full_name(object);
            Some(Assessment::new(&name, Answer::NotChecked, message))
        });
        each.dedup_by(|a, b| a.name == b.name).collect()
    }

    /// Why the layout of the pools of `volume`, or else of all data, is unknown.
    pub fn why_unchecked(
        &self,
        clusters: &[Value],
        volume: Option<&PersistentVolume>,
    ) -> Option<String> {
        if let Some(resource) = &self.unreadable {
            return Some(format!(
                "the copies of Ceph's pools are unknown, because {resource} could not be listed"
            ));
        }
        let name = |key: &str| attribute(volume?, key);
        let needed = name("fsName").map_or([name("pool"), name("dataPool")], |filesystem| {
            [Some(filesystem), None]
        });
        // Rook's cluster ID is the namespace, unless the volume has a RADOS namespace or subvolume group.
        let named = clusters
            .iter()
            .find(|own| name("clusterID").is_some_and(|id| own["metadata"]["namespace"] == *id));
        let declares = |cluster| {
            let is_declared = |name: &String| {
                self.of(cluster).any(|(_, own, _)| {
                    own["metadata"]["name"] == *name || own["spec"]["name"] == *name
                })
            };
            self.of(cluster).next().is_some() && needed.into_iter().flatten().all(is_declared)
        };
        let mut candidates = named.map_or(clusters, std::slice::from_ref).iter();
        (!candidates.all(declares))
            .then(|| "no Rook object declares how many copies the Ceph pool has".to_owned())
    }
}

/// The setting that keeps a pool from using every host with an OSD as one failure domain.
fn placement_rule(pool: &Value) -> Option<&'static str> {
    let is_set = |path| !text(pool, path).is_empty();
    if is_set("/deviceClass") || is_set("/replicated/hybridStorage/primaryDeviceClass") {
        Some("device class")
    } else if is_set("/crushRoot") {
        Some("CRUSH root")
    } else {
        (!["", "host", "osd"].contains(&text(pool, "/failureDomain"))).then_some("failure domain")
    }
}

/// What happens to a pool that has too few hosts, and whether that needs consent.
fn effect(pool: &Value, hosts: usize) -> Option<(String, bool)> {
    if width(pool) <= hosts || pool["failureDomain"] == "osd" || placement_rule(pool).is_some() {
        return None;
    }
    let (data, coding) = chunks(pool);
    // The last two are the hosts that the data needs, and Ceph's default for `min_size`.
    let (pieces, needed, default) = if data > 0 {
        (hosts, data, data.saturating_add(usize::from(coding > 1)))
    } else {
        let size = number(pool, "/replicated/size");
        (hosts.saturating_mul(per_host(pool)), 1, size - size / 2)
    };
    let min_size = text(pool, "/parameters/min_size").parse().ok();
    let min_size = min_size.filter(|size| *size > 0).unwrap_or(default);
    Some(if pieces < min_size || hosts < needed {
        (format!("its I/O would stop (min_size is {min_size})"), true)
    } else if hosts == needed {
        (
            "the failure of one more disk would lose data".to_owned(),
            true,
        )
    } else {
        let effect = "it would stay degraded, and block rollouts, until a host is added";
        (effect.to_owned(), false)
    })
}

/// Rook writes zeros for the settings that are not used.
fn number(pool: &Value, path: &str) -> usize {
    let value = pool.pointer(path).and_then(Value::as_u64);
    value.and_then(|value| value.try_into().ok()).unwrap_or(0)
}

/// The numbers of data chunks and coding chunks.
fn chunks(pool: &Value) -> (usize, usize) {
    (
        number(pool, "/erasureCoded/dataChunks"),
        number(pool, "/erasureCoded/codingChunks"),
    )
}

fn per_host(pool: &Value) -> usize {
    number(pool, "/replicated/replicasPerFailureDomain").max(1)
}

/// How many failure domains a pool spans.
fn width(pool: &Value) -> usize {
    let (data, coding) = chunks(pool);
    let replicated = number(pool, "/replicated/size").div_ceil(per_host(pool));
    data.saturating_add(coding).max(replicated)
}
