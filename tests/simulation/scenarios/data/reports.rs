//! Writes the objects of each storage system, as late as that system would.

use serde_json::{Value, json};

use super::volume::{Layout, Replica, Volume, WORKERS, is_online};
use crate::api::resources::{
    CEPH_CLUSTER, CEPH_POOL, LONGHORN_NODE, LONGHORN_REPLICA, LONGHORN_VOLUME, NODE, POD, Resource,
};
use crate::clock;
use crate::scenarios::steps::{bind_local_volume, bind_volume};
use crate::world::World;

/// Creates the volume.
pub async fn install(world: &World, volume: &Volume) {
    let csi = |driver: &str| {
        bind_volume(
            world,
            json!({"csi": {"driver": driver, "volumeHandle": "stored"}}),
        );
    };
    let user_volume = |mut document: Value| {
        document["apiVersion"] = "v1alpha1".into();
        document["kind"] = "UserVolumeConfig".into();
        document["name"] = "data".into();
        world.create_patch("data", "worker-1", &document);
    };
    match volume.layout {
        Layout::Local => bind_local_volume(world, "worker-1"),
        Layout::DirectoryVolume => user_volume(json!({"volumeType": "directory"})),
        Layout::LockedVolume => user_volume(json!({
            "provisioning": {"diskSelector": {"match": "disk.dev_path == '/dev/sda'"}, "minSize": "1GiB"},
            "encryption": {"provider": "luks2", "keys": [{"slot": 0, "tpm": {}, "lockToState": true}]},
        })),
        Layout::DetachedLonghorn
        | Layout::AttachedLonghorn
        | Layout::ShortLonghorn
        | Layout::FullLonghorn => {
            csi("driver.longhorn.io");
            replicas(world, volume);
        }
        Layout::Ceph | Layout::CephOneCopy | Layout::CephOsdDomain | Layout::CephMonitors => {
            csi("rook-ceph.rbd.csi.ceph.com");
            let size = if volume.layout == Layout::CephOneCopy {
                1
            } else {
                2
            };
            let domain = if volume.layout == Layout::CephOsdDomain {
                "osd"
            } else {
                "host"
            };
            put(
                world,
                CEPH_POOL,
                "pool",
                &json!({"spec": {"failureDomain": domain, "replicated": {"size": size}}}),
            );
        }
        Layout::CephOneHost => {}
    }
    update(world, volume, 0);
    clock::seconds(60).await;
    if matches!(
        volume.layout,
        Layout::DirectoryVolume | Layout::LockedVolume
    ) {
        world.settle().await;
    }
    update(world, volume, 0);
}

/// Writes the reports that are due in this `second`.
pub fn update(world: &World, volume: &Volume, second: u64) {
    match volume.layout {
        Layout::DetachedLonghorn
        | Layout::AttachedLonghorn
        | Layout::ShortLonghorn
        | Layout::FullLonghorn => {
            if second.is_multiple_of(30) {
                disks(world, volume.layout);
            }
            // Only the engine of an attached volume notices a failed replica.
            if volume.layout.is_written() && second.is_multiple_of(5) {
                replicas(world, volume);
            }
        }
        Layout::Ceph
        | Layout::CephOneCopy
        | Layout::CephOsdDomain
        | Layout::CephOneHost
        | Layout::CephMonitors => {
            daemons(world, "osd", volume.layout);
            if volume.layout == Layout::CephMonitors {
                daemons(world, "mon", volume.layout);
            }
            if second.is_multiple_of(60) {
                ceph(world, volume);
            }
        }
        Layout::Local | Layout::DirectoryVolume | Layout::LockedVolume => {}
    }
}

fn put(world: &World, resource: Resource, name: &str, patch: &Value) {
    let create = || {
        world
            .api
            .create(resource, "default", json!({"metadata": {"name": name}}))
    };
    world.api.patch(
        resource,
        &world.object(resource, name).unwrap_or_else(create),
        patch,
    );
}

fn disk(name: &str) -> String {
    format!("{name}-0")
}

/// Longhorn keeps the Node of a removed machine, and the UUID of a disk that a wipe has replaced.
/// The report of an offline Node stays as it was.
fn disks(world: &World, layout: Layout) {
    for name in layout.hosts() {
        let is_wiped = world.calls("Reset").iter().any(|reset| reset == name);
        let reasons = match world.object(NODE, name) {
            None => ["KubernetesNodeGone", "NodeNotReady"],
            Some(_) if !is_online(world, name) => continue,
            Some(_) if is_wiped => ["", "DiskFilesystemChanged"],
            Some(_) => ["", ""],
        };
        let [node, device] = reasons.map(|reason| {
            let status = if reason.is_empty() { "True" } else { "False" };
            json!([{"type": "Ready", "status": status, "reason": reason, "lastTransitionTime": clock::stamp()}])
        });
        let old = world.object(LONGHORN_NODE, name);
        let old = old.map(|old| old["status"]["diskStatus"]["default"]["conditions"].clone());
        if old.is_none_or(|old| old[0]["reason"] != reasons[1]) {
            let disks = json!({"default": {"diskUUID": disk(name), "conditions": device}});
            let status = json!({"conditions": node, "diskStatus": disks});
            put(world, LONGHORN_NODE, name, &json!({"status": status}));
        }
    }
}

fn replicas(world: &World, volume: &Volume) {
    for name in WORKERS {
        let old = world.object(LONGHORN_REPLICA, name);
        let spec = match volume.copies.get(name) {
            None if old.is_none() => continue,
            None | Some(Replica::Behind) => json!({"failedAt": clock::stamp()}),
            Some(Replica::Current) if old.is_some_and(|old| old["spec"]["healthyAt"] != "") => {
                continue;
            }
            Some(copy) => json!({
                "volumeName": "stored", "nodeID": name, "diskID": disk(name), "failedAt": "",
                "healthyAt": if *copy == Replica::Current { clock::stamp() } else { String::new() },
            }),
        };
        put(world, LONGHORN_REPLICA, name, &json!({"spec": spec}));
    }
    let wanted = if matches!(volume.layout, Layout::ShortLonghorn | Layout::FullLonghorn) {
        3
    } else {
        2
    };
    let (state, robustness) = match volume.serving(world).len() {
        _ if volume.layout == Layout::DetachedLonghorn => ("detached", "unknown"),
        0 => ("detached", "faulted"),
        count if count < wanted => ("attached", "degraded"),
        _ => ("attached", "healthy"),
    };
    put(
        world,
        LONGHORN_VOLUME,
        "stored",
        &json!({"spec": {"numberOfReplicas": wanted}}),
    );
    put(
        world,
        LONGHORN_VOLUME,
        "stored",
        &json!({"status": {"state": state, "robustness": robustness}}),
    );
}

/// Rook keeps the Deployment of an OSD after its Node is removed.
fn daemons(world: &World, kind: &str, layout: Layout) {
    for host in layout.hosts() {
        let name = format!("{kind}-{host}");
        match world.object(POD, &name) {
            Some(pod) if pod["status"]["phase"] == "Failed" => world.api.delete(POD, &pod, true),
            Some(_) => {}
            None => {
                let owner = json!({"apiVersion": "v1", "kind": "ConfigMap", "name": name, "uid": name, "controller": true});
                world.api.create(POD, "default", json!({
                    "metadata": {"name": name, "labels": {"app": format!("rook-ceph-{kind}"), kind: id(host)}, "ownerReferences": [owner]},
                    "spec": {"nodeSelector": {"kubernetes.io/hostname": host}, "containers": [{"name": "osd"}]},
                }));
            }
        }
    }
}

fn id(host: &str) -> &str {
    host.trim_start_matches("worker-")
}

fn ceph(world: &World, volume: &Volume) {
    let (serving, all): (Vec<_>, _) = (
        volume.believed(world).into_iter().map(id).collect(),
        volume.layout.holders().len(),
    );
    let (checks, message) = match volume.layout {
        Layout::CephMonitors => (
            ["MON_DOWN", "error"],
            format!(
                "{}/3 mons down, quorum {}",
                all - serving.len(),
                serving.join(",")
            ),
        ),
        _ => (["PG_DEGRADED", "PG_AVAILABILITY"], "1 pg".to_owned()),
    };
    let below = |count: usize| (serving.len() < count).then(|| json!({"message": message}));
    let ceph = json!({
        "health": if serving.len() < all { "HEALTH_WARN" } else { "HEALTH_OK" },
        "details": {checks[0]: below(all), checks[1]: below(volume.layout.quorum())},
        "lastChecked": clock::stamp(),
    });
    put(
        world,
        CEPH_CLUSTER,
        "ceph",
        &json!({"status": {"ceph": ceph}}),
    );
}
