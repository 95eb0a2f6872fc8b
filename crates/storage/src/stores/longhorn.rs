//! Finds the healthy replicas of Longhorn volumes.

use std::collections::{BTreeMap, BTreeSet};

use ichor_k8s::conditions::{is_cordoned, is_ready, node_condition};
use ichor_k8s::json::items;
use ichor_k8s::reader::{DirectReader, ForeignKind, ReadError};
use ichor_rules::evacuation::Evacuation;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use kube::ResourceExt as _;
use serde_json::Value;

use super::{Placement, Store, text};
use crate::affinity::Here;
use crate::trim;
use crate::{Answer, Assessment, Kept, Seen};

pub(crate) const NODES: ForeignKind = ForeignKind {
    group: "longhorn.io",
    version: "v1beta2",
    plural: "nodes",
    kind: "Node",
};

pub(crate) const VOLUMES: ForeignKind = ForeignKind {
    plural: "volumes",
    kind: "Volume",
    ..NODES
};

pub(crate) const SHARDS: ForeignKind = ForeignKind {
    plural: "shards",
    kind: "Shard",
    ..NODES
};

const SETTINGS: ForeignKind = ForeignKind {
    plural: "settings",
    kind: "Setting",
    ..NODES
};

pub(super) fn is_healthy(replica: &Value) -> bool {
    !text(replica, "/spec/healthyAt").is_empty() && text(replica, "/spec/failedAt").is_empty()
}

/// Whether the volume is erasure-coded.
pub(crate) fn is_sharded(volume: &Value) -> bool {
    volume["spec"]["dataLayout"]["type"] == "sharded"
}

/// The disks of Longhorn's Node `host`, by their key.
fn disks_of(host: &Value) -> impl Iterator<Item = (&String, &Value)> {
    let disks = host["status"]["diskStatus"].as_object();
    disks.into_iter().flatten()
}

/// `healthyAt` is cleared while a replica is rebuilt, and `failedAt` is set while the replica is stale.
fn has_data(replica: &Value) -> bool {
    !text(replica, "/spec/healthyAt").is_empty() || !text(replica, "/spec/failedAt").is_empty()
}

/// The condition `Ready` in the status of one of Longhorn's Nodes or disks.
pub(super) fn readiness(status: &Value) -> &Value {
    let mut conditions = items(status, "/conditions");
    let ready = conditions.find(|condition| condition["type"] == "Ready");
    ready.unwrap_or(&Value::Null)
}

/// The UUIDs of the Ready disks of Longhorn's Node `host`. After a wipe, Longhorn keeps reporting the old UUID.
pub(super) fn ready_disks(host: &Value) -> impl Iterator<Item = &str> {
    disks_of(host)
        .filter(|(_, disk)| readiness(disk)["status"] != "False")
        .map(|(_, disk)| text(disk, "/diskUUID"))
}

/// The volumes for which Longhorn blocks the drain of `node`: they have a replica there, and no
/// healthy one on another Node that is Ready and not cordoned.
pub async fn drain_blockers(reader: &DirectReader, node: &str) -> Result<Vec<String>, ReadError> {
    let replicas = Store::Longhorn.kind();
    let (settings, replicas, volumes, nodes) = futures::try_join!(
        reader.list_foreign(&SETTINGS, trim::object),
        reader.list_foreign(&replicas, trim::object),
        reader.list_foreign(&VOLUMES, trim::object),
        reader.select(None, |other: Node| {
            (is_ready(&other) && !is_cordoned(&other)).then(|| other.name_any())
        }),
    )?;
    let policy = settings
        .iter()
        .find(|s| text(s, "/metadata/name") == "node-drain-policy");
    let releases_stopped = match policy.map(|policy| text(policy, "/value")) {
        None | Some("block-if-contains-last-replica") => false,
        Some("allow-if-replica-is-stopped") => true,
        // With the other policies, Longhorn stops or moves such a replica.
        Some(_) => return Ok(Vec::new()),
    };
    let (local, others): (Vec<_>, Vec<_>) = replicas
        .iter()
        .partition(|replica| text(replica, "/spec/nodeID") == node);
    let mut blockers: BTreeSet<_> = local
        .into_iter()
        .filter(|replica| has_data(replica))
        .map(|replica| text(replica, "/spec/volumeName"))
        .collect();
    for replica in others.into_iter().filter(|replica| is_healthy(replica)) {
        let host = text(replica, "/spec/nodeID");
        if nodes.iter().any(|name| name == host) {
            blockers.remove(text(replica, "/spec/volumeName"));
        }
    }
    for volume in &volumes {
        let attached_to = text(volume, "/status/currentNodeID");
        // Longhorn builds a new replica of such a volume beside its evicted pod.
        let follows_pod = text(volume, "/spec/dataLocality") == "best-effort";
        let stops = releases_stopped && ["", node].contains(&attached_to);
        if stops || (follows_pod && attached_to == node) {
            blockers.remove(text(volume, "/metadata/name"));
        }
    }
    Ok(blockers.into_iter().map(str::to_owned).collect())
}

/// Longhorn's disks, by UUID. Longhorn fails a detached volume's replica only at the next attach,
/// so only the disk shows whether the replica still exists.
#[derive(Default)]
pub(crate) struct Disks {
    own: BTreeSet<String>,
    /// The Ready disks of other Ready Nodes, each with its Node.
    usable: BTreeMap<String, String>,
    /// The Nodes on which such a disk accepts new replicas.
    open: BTreeSet<String>,
}

impl Disks {
    /// `reported` are Longhorn's own Node objects.
    pub(crate) fn new(reported: &[Value], nodes: &[Node], here: &Here) -> Self {
        let mut disks = Self::default();
        for host in reported {
            let name = text(host, "/metadata/name");
            let node = nodes
                .iter()
                .find(|node| node.name_any() == name && is_ready(node));
            for (key, disk) in disks_of(host) {
                match text(disk, "/diskUUID") {
                    "" => {}
                    uuid if here.is(name) => disks.own.extend([uuid.to_owned()]),
                    uuid if node.is_some_and(|node| is_usable(disk, host, node)) => {
                        disks.usable.insert(uuid.to_owned(), name.to_owned());
                        let is_full = items(disk, "/conditions")
                            .any(|c| c["type"] == "Schedulable" && c["status"] == "False");
                        let is_allowed = [&host["spec"], &host["spec"]["disks"][key]]
                            .iter()
                            .all(|own| own["allowScheduling"] != false);
                        disks.open.extend(
                            (is_allowed && !is_full && !node.is_some_and(is_cordoned))
                                .then(|| name.to_owned()),
                        );
                    }
                    _ => {}
                }
            }
        }
        disks
    }
}

/// How long Longhorn may take to inspect the disks of a Node that has returned.
const INSPECTION: SignedDuration = SignedDuration::from_mins(2);

/// Whether `disk` is Ready, in a report that cannot be from before a reinstallation or a new disk.
fn is_usable(disk: &Value, host: &Value, node: &Node) -> bool {
    let (disk, manager) = (readiness(disk), readiness(&host["status"]));
    if disk["status"] != "True" || !(manager.is_null() || manager["status"] == "True") {
        return false;
    }
    let since = |ready| text(ready, "/lastTransitionTime").parse::<Timestamp>().ok();
    let (reported, manager) = (since(disk), since(manager));
    let kubelet =
        node_condition(node, "Ready").and_then(|c| Some(c.last_transition_time.as_ref()?.0));
    let returned = manager
        .max(kubelet)
        .filter(|at| ichor_clock::now().duration_since(*at) < INSPECTION);
    reported.is_none() || reported >= returned
}

/// Assesses the volumes that have no PersistentVolume, such as restored backups.
pub(super) fn assess_unclaimed(
    replicas: &[Value],
    placement: &Placement,
    here: &Here,
    seen: &mut Seen,
) {
    let of_replicas = replicas.iter().map(|r| (text(r, "/spec/volumeName"), r));
    let shards = placement.shards.iter();
    let all = of_replicas.chain(shards.map(|s| (text(s, "/spec/shardGroupName"), s)));
    let unclaimed = all.filter(|(handle, piece)| {
        !placement.handles.contains(*handle) && piece["metadata"]["deletionTimestamp"].is_null()
    });
    for (handle, piece) in unclaimed.collect::<BTreeMap<_, _>>() {
        let name = format!("{}/{handle}", text(piece, "/metadata/namespace"));
        assess(name, handle, replicas, placement, here, seen);
    }
}

/// How to move `piece`, a replica or a shard, to a Node that is not `taken`.
fn evacuation(piece: &Value, is_copying: bool, disks: &Disks, taken: &[String]) -> Evacuation {
    let namespace = text(piece, "/metadata/namespace").to_owned();
    if is_copying {
        return Evacuation::LonghornRebuild { namespace };
    }
    if disks.open.iter().all(|node| taken.contains(node)) {
        return Evacuation::Nowhere;
    }
    Evacuation::Longhorn {
        namespace,
        node: text(piece, "/spec/nodeID").to_owned(),
    }
}

/// An erasure-coded volume needs as many of its shards as it has data chunks.
fn assess_shards(
    claim: String,
    handle: &str,
    placement: &Placement,
    here: &Here,
    seen: &mut Seen,
) -> Option<()> {
    let volume = placement
        .volumes
        .iter()
        .find(|own| text(own, "/metadata/name") == handle)?;
    let needed = usize::try_from(volume["spec"]["dataLayout"]["dataChunks"].as_u64()?).ok()?;
    let (disks, shards) = (&placement.disks, placement.shards.iter());
    let shards = shards.filter(|shard| text(shard, "/spec/shardGroupName") == handle);
    let (ours, others): (Vec<_>, Vec<_>) = shards.partition(|own| {
        here.is(text(own, "/spec/nodeID")) || disks.own.contains(text(own, "/spec/diskUUID"))
    });
    ours.first().or(others.first())?;
    let healthy = others.iter().filter(|own| {
        own["status"]["state"] == "normal" && own["metadata"]["deletionTimestamp"].is_null()
    });
    let nodes: Vec<_> = healthy
        .filter_map(|own| disks.usable.get(text(own, "/spec/diskUUID")).cloned())
        .collect();
    match ours.first() {
        None => seen.note(&claim, Answer::Safe, "no Longhorn shard is on this machine"),
        Some(_) if nodes.len() >= needed => seen.add(Assessment::on(&claim, nodes)),
        Some(own) => {
            let copying = others
                .iter()
                .any(|own| own["status"]["state"] == "replacing");
            seen.offer(evacuation(own, copying, disks, &nodes));
            let what = format!(
                "Longhorn volume {handle}, which needs {needed} shards and has {} on other Nodes",
                nodes.len()
            );
            seen.kept.push(Kept::new(claim, what, copying));
        }
    }
    Some(())
}

/// A volume is lost if it has data in a replica on the machine, and no healthy replica elsewhere.
/// Returns whether Longhorn reports where the volume is.
pub(super) fn assess(
    claim: String,
    handle: &str,
    replicas: &[Value],
    placement: &Placement,
    here: &Here,
    seen: &mut Seen,
) -> bool {
    let disks = &placement.disks;
    let (ours, others): (Vec<_>, Vec<_>) = replicas
        .iter()
        .filter(|r| text(r, "/spec/volumeName") == handle)
        .partition(|r| {
            here.is(text(r, "/spec/nodeID")) || disks.own.contains(text(r, "/spec/diskID"))
        });
    if ours.is_empty() && others.is_empty() {
        return assess_shards(claim, handle, placement, here, seen).is_some();
    }
    let has = |replica: &Value, path| !text(replica, path).is_empty();
    let (healthy, rebuilding): (Vec<_>, Vec<_>) = others
        .into_iter()
        .filter(|r| !has(r, "/spec/failedAt") && !has(r, "/metadata/deletionTimestamp"))
        .filter_map(|r| Some((is_healthy(r), disks.usable.get(text(r, "/spec/diskID"))?)))
        .partition(|(is_healthy, _)| *is_healthy);
    if !healthy.is_empty() {
        let nodes: BTreeSet<_> = healthy.into_iter().map(|(_, node)| node.clone()).collect();
        seen.add(Assessment::on(&claim, Vec::from_iter(nodes)));
    } else if ours.iter().any(|replica| has_data(replica)) {
        seen.offer(evacuation(ours[0], !rebuilding.is_empty(), disks, &[]));
        let what = match rebuilding.first() {
            Some((_, node)) => {
                format!("Longhorn volume {handle}, with a replica still rebuilding on {node}")
            }
            None => format!(
                "Longhorn volume {handle}, with no healthy replica on a Ready disk of another Node"
            ),
        };
        seen.kept
            .push(Kept::new(claim, what, !rebuilding.is_empty()));
    } else {
        let message = "no Longhorn replica on this machine has data";
        seen.note(&claim, Answer::Safe, message);
    }
    true
}
