//! Tracks machines that were released without a wipe, and removals that were interrupted by a
//! forced deletion. They stay in the TalosCluster's status until they are resolved or dismissed.

use std::collections::BTreeSet;
use std::time::Duration;

use ichor_api::cluster::{AbandonedRemoval, NotWiped, TalosClusterStatus};
use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_lock::{Holder, LeaseRecord, Operation};
use ichor_text::shell::Command;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Node;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use tokio::time::timeout;

use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::key::Key;
use crate::runtime::time;
use crate::status::{record_in_cluster, write};

/// How long, and for how many machines, the agent watches the address after an unconfirmed wipe.
const WATCHED_FOR: SignedDuration = SignedDuration::from_hours(7 * 24);
const MOST_WATCHED: usize = 50;
/// Such a machine is usually off, and must not delay the cluster's status.
const WATCH_DEADLINE: Duration = Duration::from_secs(1);

/// What one reconcile of the cluster observed about abandoned machines.
pub struct Abandoned<'f> {
    pub cluster: &'f TalosCluster,
    pub machines: &'f [TalosMachine],
    /// Removals whose TalosMachine disappeared.
    pub vanished: &'f [AbandonedRemoval],
    /// Machines that responded, by hardware UUID.
    pub seen_machines: &'f [(String, SeenMachine)],
}

/// Updates `notWiped` and `abandoned`: adds new entries and drops resolved ones.
pub fn keep(status: &mut TalosClusterStatus, facts: &Abandoned<'_>, now: Timestamp) {
    // A hardware UUID, or a TalosMachine UID because some machines never reported a hardware UUID.
    let forgotten = facts.cluster.annotation(names::FORGET);
    // A TalosMachine that predates the entry is another board with the same UUID.
    let adopted = |uuid: &str, since: &Option<Time>| {
        facts.machines.iter().any(|m| {
            !m.is_being_deleted()
                && m.identity().hardware_uuid.as_deref() == Some(uuid)
                && (since.is_none() || m.metadata.creation_timestamp >= *since)
        })
    };
    for vanished in facts.vanished {
        add(status, vanished.clone());
    }
    let is_seen =
        |uuid: &str, state: SeenMachine| facts.seen_machines.contains(&(uuid.to_owned(), state));
    let gone = |uuid: &str, since: &Option<Time>| {
        forgotten == Some(uuid) || adopted(uuid, since) || is_seen(uuid, SeenMachine::Maintenance)
    };
    // A machine that never reported a hardware UUID is matched by its address.
    let adopted_at = |address: &str| {
        facts.machines.iter().any(|m| {
            !m.is_being_deleted()
                && m.spec.address == address
                && m.identity().hardware_uuid.is_some()
        })
    };
    status.abandoned.retain(|a| {
        let done = match (&a.hardware_uuid, &a.address) {
            (Some(uuid), _) => gone(uuid, &a.since),
            (None, Some(address)) => adopted_at(address),
            (None, None) => false,
        };
        !done && forgotten != Some(a.uid.as_str())
    });
    let is_back = |entry: &mut NotWiped| is_seen(&entry.hardware_uuid, SeenMachine::Configured);
    let returned = status.unconfirmed_wipes.extract_if(.., is_back);
    status.not_wiped.extend(returned);
    status.unconfirmed_wipes.retain(|entry| {
        let is_recent = |since: &Time| now.duration_since(since.0) < WATCHED_FOR;
        entry.since.as_ref().is_some_and(is_recent) && !gone(&entry.hardware_uuid, &entry.since)
    });
    status
        .not_wiped
        .retain(|n| !gone(&n.hardware_uuid, &n.since));
    for entry in &mut status.not_wiped {
        let answers = is_seen(&entry.hardware_uuid, SeenMachine::Configured);
        let first_seen = entry.seen_again_at.take().unwrap_or(Time(now));
        entry.seen_again_at = answers.then_some(first_seen);
    }
}

/// The observed state of a machine that Ichor no longer manages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SeenMachine {
    /// In maintenance mode, so it was wiped.
    Maintenance,
    /// Still running with its old configuration.
    Configured,
}

/// The address and hardware UUID of each `notWiped` and `abandoned` entry that has both.
fn left_at(status: &TalosClusterStatus) -> BTreeSet<(&str, &str)> {
    let abandoned = status
        .abandoned
        .iter()
        .filter_map(|a| Some((a.address.as_deref()?, a.hardware_uuid.as_deref()?)));
    status
        .not_wiped
        .iter()
        .map(|n| (n.address.as_str(), n.hardware_uuid.as_str()))
        .chain(abandoned)
        .collect()
}

/// Probes the last known addresses of machines that were abandoned or not wiped.
pub async fn machines_left(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
) -> Vec<(String, SeenMachine)> {
    let Some(status) = &cluster.status else {
        return Vec::new();
    };
    let config = ctx.credentials.talos(cluster).await.ok();
    let is_configured = async |address: &str, hardware_uuid: &str| {
        let client = ctx.connect(config.as_ref()?, address).ok()?;
        let uuid = client.hardware_uuid().await.ok()??;
        (uuid == hardware_uuid).then_some((uuid, SeenMachine::Configured))
    };
    let watched = (status.unconfirmed_wipes.iter())
        .filter(|entry| machines.iter().all(|m| m.spec.address != entry.address))
        .map(|entry| {
            timeout(
                WATCH_DEADLINE,
                is_configured(&entry.address, &entry.hardware_uuid),
            )
        });
    let watched = futures::future::join_all(watched.collect::<Vec<_>>()).await;
    let mut seen: Vec<_> = watched.into_iter().flatten().flatten().collect();
    for (address, hardware_uuid) in left_at(status) {
        if machines.iter().any(|m| m.spec.address == address) {
            continue;
        }
        if let Some(found) = in_maintenance(ctx, address).await {
            if found == hardware_uuid {
                seen.push((hardware_uuid.to_owned(), SeenMachine::Maintenance));
            }
            continue;
        }
        seen.extend(is_configured(address, hardware_uuid).await);
    }
    seen
}

/// The hardware UUID of the machine in maintenance mode at `address`; empty if it reports none.
async fn in_maintenance(ctx: &Context, address: &str) -> Option<String> {
    let probe = ichor_talos::maintenance::meet(&ctx.network, address, ctx.settings.etcd_deadline);
    let (found, _) = probe.await.ok()?;
    Some(found.hardware_uuid.unwrap_or_default())
}

/// The removal that holds `lease`, if its TalosMachine no longer exists.
pub fn vanished_holder(
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    lease: &LeaseRecord,
) -> Option<Holder> {
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    let holder = Holder::parse(lease.held_by()?, namespace)?;
    let gone = holder.operation.kind == "TalosMachine"
        && holder.operation.purpose == Key::REMOVAL
        && !machines
            .iter()
            .any(|m| m.metadata.uid.as_deref() == Some(holder.operation.uid.as_str()));
    gone.then_some(holder)
}

/// Finds a removal whose finalizer was stripped before its end. A finished removal whose agent
/// failed to release the Lease is excluded: this process remembers it, or its machine is in
/// maintenance mode.
pub async fn sweep(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    lease: Option<&LeaseRecord>,
) -> Option<AbandonedRemoval> {
    let lease = lease?;
    let holder = vanished_holder(cluster, machines, lease)?;
    let step = lease.step_of(&holder.operation);
    let detail = |key: &str| {
        step.as_ref()
            .and_then(|(_, details)| details.get(key))
            .map(|v| (*v).to_owned())
    };
    let Operation { name, uid, .. } = holder.operation.clone();
    let cluster_name = cluster.metadata.name.as_deref().unwrap_or_default();
    let namespace = &holder.operation.namespace;
    if ctx.observed.has_ended(namespace, cluster_name, &uid) {
        return None;
    }
    let node = detail("node").unwrap_or_else(|| name.clone());
    let at = step.as_ref().map_or("Drain", |(step, _)| *step).to_owned();
    let found = node_left(ctx, cluster, &node, &uid).await;
    let cordoned = found.cordoned;
    let hardware_uuid = detail("hardware").or(found.hardware_uuid);
    let address = detail("address").or(found.address);
    if let (None, Some(uuid), Some(address)) = (&cordoned, &hardware_uuid, &address)
        && in_maintenance(ctx, address).await.as_ref() == Some(uuid)
    {
        return None;
    }
    let message = format!(
        "TalosMachine {name} was force-deleted during step {at} of its removal. {}. Make sure that the machine has left etcd and is wiped, then dismiss this warning: {}",
        match &cordoned {
            Some(node) => format!("Node {node} is still cordoned"),
            None => "The removal did not leave the Node cordoned".to_owned(),
        },
        // Without a hardware UUID, the TalosMachine's UID identifies the entry.
        dismiss(
            namespace,
            cluster_name,
            hardware_uuid.as_ref().unwrap_or(&uid)
        )
    );
    Some(AbandonedRemoval {
        machine: name,
        uid,
        node: cordoned,
        hardware_uuid,
        address,
        step: at,
        since: Some(Time(time::now())),
        message,
    })
}

/// What the Nodes show about an abandoned removal.
#[derive(Default)]
struct NodeLeft {
    /// The name of the Node that the removal cordoned.
    cordoned: Option<String>,
    hardware_uuid: Option<String>,
    address: Option<String>,
}

/// Reads the Node that the operation cordoned, or else the Node `name`.
async fn node_left(
    ctx: &Context,
    cluster: &TalosCluster,
    name: &str,
    operation_uid: &str,
) -> NodeLeft {
    let Ok(client) = ctx.credentials.kubernetes(cluster).await else {
        return NodeLeft::default();
    };
    let reader = ichor_k8s::DirectReader::new(client);
    let nodes: Vec<Node> = reader.list_all().await.unwrap_or_default();
    let is_cordoned = |node: &&Node| {
        let marks = node.metadata.annotations.as_ref();
        marks
            .and_then(|a| a.get(names::CORDONED_BY))
            .is_some_and(|by| by == operation_uid)
    };
    let cordoned = nodes.iter().find(is_cordoned);
    let named = || {
        nodes
            .iter()
            .find(|n| n.metadata.name.as_deref() == Some(name))
    };
    let status = cordoned.or_else(named).and_then(|n| n.status.as_ref());
    NodeLeft {
        cordoned: cordoned.and_then(|node| node.metadata.name.clone()),
        hardware_uuid: status
            .and_then(|s| s.node_info.as_ref())
            .map(|info| info.system_uuid.to_lowercase())
            .filter(|uuid| !uuid.is_empty()),
        address: status
            .and_then(|s| {
                s.addresses
                    .iter()
                    .flatten()
                    .find(|a| a.type_ == "InternalIP")
            })
            .map(|a| a.address.clone()),
    }
}

/// Records an abandoned removal after its lock is taken over, before the first permit overwrites
/// the details in the Lease.
pub async fn record_predecessor(
    ctx: &Context,
    cluster: &TalosCluster,
    machines: &[TalosMachine],
    lease: &LeaseRecord,
) -> Result<(), PassError> {
    let Some(holder) = vanished_holder(cluster, machines, lease) else {
        return Ok(());
    };
    // `machines` need not contain every worker.
    let (namespace, name) = (&holder.operation.namespace, &holder.operation.name);
    let machine: Option<TalosMachine> = ctx.reader.get(namespace, name).await?;
    if let Some(entry) = sweep(ctx, cluster, machine.as_slice(), Some(lease)).await {
        record_in_cluster(ctx, cluster, |status| add(status, entry.clone())).await?;
    }
    Ok(())
}

/// Records in the cluster's status that a machine was released without a wipe.
pub async fn record_not_wiped(
    ctx: &Context,
    cluster: Option<&TalosCluster>,
    machine: &TalosMachine,
) -> Result<(), PassError> {
    record(ctx, cluster, machine, |status| &mut status.not_wiped).await
}

/// Records that a machine did not respond after its reset. A power failure can have stopped the wipe.
pub async fn record_unconfirmed(
    ctx: &Context,
    cluster: Option<&TalosCluster>,
    machine: &TalosMachine,
) -> Result<(), PassError> {
    record(ctx, cluster, machine, |status| {
        let list = &mut status.unconfirmed_wipes;
        list.drain(..list.len().saturating_sub(MOST_WATCHED - 1));
        list
    })
    .await
}

async fn record(
    ctx: &Context,
    cluster: Option<&TalosCluster>,
    machine: &TalosMachine,
    list: fn(&mut TalosClusterStatus) -> &mut Vec<NotWiped>,
) -> Result<(), PassError> {
    let (Some(cluster), Some(uuid)) = (cluster, machine.identity().hardware_uuid) else {
        return Ok(());
    };
    let entry = NotWiped {
        machine: machine.metadata.name.clone().unwrap_or_default(),
        hardware_uuid: uuid.clone(),
        address: machine.spec.address.clone(),
        since: Some(Time(time::now())),
        seen_again_at: None,
    };
    record_in_cluster(ctx, cluster, |status| {
        let list = list(status);
        if !list.iter().any(|n| n.hardware_uuid == uuid) {
            list.push(entry.clone());
        }
    })
    .await?;
    Ok(())
}

/// Records a machine that received its configuration and was released before it responded again. It
/// may be running in the cluster, with the cluster's keys.
pub async fn record_unseen(
    ctx: &Context,
    key: &Key,
    machine: &TalosMachine,
) -> Result<(), PassError> {
    let Some(cluster) = key.read_cluster(ctx).await? else {
        return Ok(());
    };
    let shown = machine.intent();
    let entry = AbandonedRemoval {
        machine: key.name.clone(),
        uid: key.uid.clone(),
        node: None,
        hardware_uuid: shown.and_then(|intent| intent.hardware_uuid.clone()),
        address: Some(machine.spec.address.clone()),
        step: "Join".to_owned(),
        since: Some(Time(time::now())),
        message: format!(
            "{} was removed after its configuration was applied but before it responded at {}, so the machine may still be running in the cluster. Check its console and reset it, then dismiss this warning: {}",
            key.name,
            machine.spec.address,
            dismiss(&key.namespace, &key.cluster, &key.uid)
        ),
    };
    write(&ctx.client, &cluster, |status| add(status, entry)).await?;
    Ok(())
}

/// The command that removes the entry `id` from the TalosCluster's status.
fn dismiss(namespace: &str, cluster: &str, id: &str) -> Command {
    Command::new("kubectl annotate")
        .object("tcl", cluster)
        .arg(format_args!("{}={id}", names::FORGET))
        .words("--overwrite")
        .namespace(namespace)
}

fn add(status: &mut TalosClusterStatus, entry: AbandonedRemoval) {
    if !status.abandoned.iter().any(|a| a.uid == entry.uid) {
        status.abandoned.push(entry);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ichor_fake_kubernetes::objects::{self, typed};
    use serde_json::json;

    const BOX: &str = "11111111-2222-3333-4444-555555555555";

    fn cluster(forget: Option<&str>) -> TalosCluster {
        serde_json::from_value(json!({
            "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosCluster",
            "metadata": {
                "name": "demo",
                "annotations": forget.map(|value| json!({names::FORGET: value})),
            },
            "spec": {
                "controlPlane": {"count": 3},
                "talos": {"credentialsSecretRef": {"name": "talos"}},
            },
        }))
        .unwrap()
    }

    fn abandoned(uid: &str, hardware: Option<&str>) -> AbandonedRemoval {
        AbandonedRemoval {
            machine: format!("machine of {uid}"),
            uid: uid.into(),
            hardware_uuid: hardware.map(str::to_owned),
            ..AbandonedRemoval::default()
        }
    }

    /// The UIDs of the remaining `abandoned` entries, and the number of `notWiped` entries.
    fn after(forget: Option<&str>) -> (Vec<String>, usize) {
        let mut status = TalosClusterStatus {
            abandoned: vec![abandoned("uid-a", None), abandoned("uid-b", Some(BOX))],
            not_wiped: vec![NotWiped {
                machine: "cp-9".into(),
                hardware_uuid: BOX.into(),
                address: "192.0.2.9".into(),
                since: None,
                seen_again_at: None,
            }],
            ..TalosClusterStatus::default()
        };
        let facts = Abandoned {
            cluster: &cluster(forget),
            machines: &[],
            // A forgotten entry must not return just because the Lease still names it.
            vanished: &[abandoned("uid-a", None)],
            seen_machines: &[],
        };
        keep(&mut status, &facts, Timestamp::UNIX_EPOCH);
        let left = status.abandoned.into_iter().map(|a| a.uid).collect();
        (left, status.not_wiped.len())
    }

    #[test]
    fn abandoned_machine_is_probed_at_its_last_address() {
        let status = TalosClusterStatus {
            abandoned: vec![
                AbandonedRemoval {
                    address: Some("192.0.2.7".into()),
                    ..abandoned("uid-a", Some(BOX))
                },
                // Without a hardware UUID, a machine that responds there cannot be identified.
                AbandonedRemoval {
                    address: Some("192.0.2.8".into()),
                    ..abandoned("uid-b", None)
                },
            ],
            ..TalosClusterStatus::default()
        };
        assert_eq!(left_at(&status), BTreeSet::from([("192.0.2.7", BOX)]));

        let mut status = status;
        keep(
            &mut status,
            &Abandoned {
                cluster: &cluster(None),
                machines: &[],
                vanished: &[],
                seen_machines: &[(BOX.into(), SeenMachine::Maintenance)],
            },
            Timestamp::UNIX_EPOCH,
        );
        let left: Vec<_> = status.abandoned.iter().map(|a| a.uid.as_str()).collect();
        assert_eq!(left, ["uid-b"]);
    }

    #[test]
    fn adoption_clears_entries_by_hardware_uuid_or_address() {
        let machine = |address: &str, hardware: Option<&str>| -> TalosMachine {
            let identity = hardware.map(|uuid| json!({"hardwareUUID": uuid}));
            let fields = json!({"spec": {"address": address}, "status": {"identity": identity}});
            typed(objects::machine("worker-1", "worker", 1), fields)
        };
        let left_by = |machines: &[TalosMachine]| {
            let at = |uid, hardware| AbandonedRemoval {
                address: Some("192.0.2.7".into()),
                ..abandoned(uid, hardware)
            };
            let mut status = TalosClusterStatus {
                abandoned: vec![
                    at("uid-a", None),
                    at("uid-b", Some(BOX)),
                    abandoned("uid-c", None),
                ],
                ..TalosClusterStatus::default()
            };
            let facts = Abandoned {
                cluster: &cluster(None),
                machines,
                vanished: &[],
                seen_machines: &[],
            };
            keep(&mut status, &facts, Timestamp::UNIX_EPOCH);
            status
                .abandoned
                .into_iter()
                .map(|a| a.uid)
                .collect::<Vec<_>>()
        };
        let (there, elsewhere) = ("192.0.2.7", "192.0.2.8");
        assert_eq!(
            left_by(&[machine(there, Some("another machine"))]),
            ["uid-b", "uid-c"]
        );
        assert_eq!(left_by(&[machine(there, Some(BOX))]), ["uid-c"]);
        assert_eq!(
            left_by(&[machine(elsewhere, Some(BOX))]),
            ["uid-a", "uid-c"]
        );
        // The machine has not reported its hardware UUID yet.
        assert_eq!(
            left_by(&[machine(there, None)]),
            ["uid-a", "uid-b", "uid-c"]
        );
    }

    #[test]
    fn older_machine_with_the_same_uuid_does_not_clear_the_entry() {
        let at = |second| Time(Timestamp::from_second(second).unwrap());
        let left_beside = |created: i64| {
            let fields = json!({"status": {"identity": {"hardwareUUID": BOX}}});
            let mut other: TalosMachine = typed(objects::machine("worker-2", "worker", 2), fields);
            other.metadata.creation_timestamp = Some(at(created));
            let mut status = TalosClusterStatus {
                not_wiped: vec![NotWiped {
                    machine: "worker-1".into(),
                    hardware_uuid: BOX.into(),
                    address: "192.0.2.1".into(),
                    since: Some(at(100)),
                    seen_again_at: None,
                }],
                ..TalosClusterStatus::default()
            };
            let facts = Abandoned {
                cluster: &cluster(None),
                machines: &[other],
                vanished: &[],
                seen_machines: &[],
            };
            keep(&mut status, &facts, Timestamp::UNIX_EPOCH);
            status.not_wiped.len()
        };
        assert_eq!(left_beside(1), 1);
        // A TalosMachine that was created later adopts the machine.
        assert_eq!(left_beside(200), 0);
    }

    #[test]
    fn forget_accepts_a_hardware_uuid_or_an_object_uid() {
        let both = vec!["uid-a".to_owned(), "uid-b".to_owned()];
        assert_eq!(after(None), (both.clone(), 1));
        assert_eq!(after(Some("uid-a")), (vec!["uid-b".to_owned()], 1));
        assert_eq!(after(Some("uid-b")), (vec!["uid-a".to_owned()], 1));
        assert_eq!(after(Some(BOX)), (vec!["uid-a".to_owned()], 0));
        assert_eq!(after(Some("true")), (both, 1));
    }
}
