//! Layouts in which a healthy status does not mean that another copy exists.

use ichor_fake_kubernetes::resources::{
    CEPH_CLUSTER, CEPH_FILESYSTEM, CEPH_OBJECT_STORE, CEPH_POOL, LONGHORN_NODE, LONGHORN_REPLICA,
    LONGHORN_SHARD, LONGHORN_VOLUME, POD,
};
use ichor_rules::evacuation::Evacuation;
use ichor_storage::Answer::{self, Lost, NotChecked, Safe};
use ichor_storage::local_data;
use serde_json::{Value, json};

use super::{World, ceph_blocks, ceph_status, csi, disks, rook_pod};

fn answers(world: World) -> Vec<Answer> {
    let seen = world.seen();
    assert_eq!(seen.unseen, [""; 0]);
    seen.volumes().iter().map(|own| own.verdict).collect()
}

fn daemon(app: &str, id: &str, node: &str, ready: &str) -> Value {
    let mut pod = rook_pod(app, node, ready);
    pod["metadata"]["labels"][app] = id.into();
    pod
}

fn ceph(volumes: &[Value]) -> World {
    World::new(volumes)
        .with(CEPH_CLUSTER, json!([{"metadata": {"namespace": "rook-ceph", "name": "rook"}, "status": {"ceph": ceph_status(0)}}]))
        .with(POD, json!([daemon("osd", "7", "worker-1", "True"), daemon("osd", "8", "worker-2", "True"), daemon("osd", "9", "worker-3", "True")]))
}

#[test]
fn only_declared_pools_that_span_hosts_are_safe() {
    let mut volume = csi("db", "rook-ceph.rbd.csi.ceph.com", &[]);
    volume["spec"]["csi"]["volumeAttributes"] = json!({"pool": "p"});
    let size = |size: u8| json!({"replicated": {"size": size}});
    for (resource, name, spec, expected) in [
        (CEPH_POOL, "p", size(3), Safe),
        (
            CEPH_POOL,
            "p",
            json!({"replicated": {"size": 0}, "erasureCoded": {"dataChunks": 1, "codingChunks": 1}}),
            Safe,
        ),
        (CEPH_POOL, "other", size(3), Lost),
        (CEPH_POOL, "other", size(1), Lost),
        (
            CEPH_POOL,
            "p",
            json!({"failureDomain": "osd", "replicated": {"size": 3}}),
            Lost,
        ),
        (
            CEPH_FILESYSTEM,
            "f",
            json!({"metadataPool": size(3), "dataPools": [size(3), size(1)]}),
            Lost,
        ),
        (CEPH_OBJECT_STORE, "o", json!({"dataPool": size(1)}), Lost),
    ] {
        let world = |pools| ceph(std::slice::from_ref(&volume)).with(resource, pools);
        let pools = json!([{"metadata": {"namespace": "rook-ceph", "name": name}, "spec": spec}]);
        // The two other hosts cannot take three copies.
        let is_undeclared = name == "other" && spec == size(3);
        let moves = (expected == Lost && !is_undeclared).then(|| {
            if spec.to_string().contains('3') {
                Evacuation::Nowhere
            } else {
                Evacuation::Ceph {
                    namespace: "rook-ceph".into(),
                    osds: vec![7],
                }
            }
        });
        assert_eq!(world(pools.clone()).seen().evacuations, moves.as_slice());
        assert_eq!(answers(world(pools)), [expected], "{spec}");
        assert_eq!(world(403.into()).seen().unseen.len(), 1);
    }
}

fn pool(spec: &Value) -> World {
    let pools = json!([{"metadata": {"namespace": "rook-ceph", "name": "p"}, "spec": spec}]);
    ceph(&[]).with(CEPH_POOL, pools)
}

#[test]
fn a_pool_must_fit_on_the_two_other_hosts() {
    let coded = |data: u8, coding: u8| json!({"erasureCoded": {"dataChunks": data, "codingChunks": coding}});
    let three = |key: &str, value: Value| json!({"replicated": {"size": 3}, key: value});
    let pairs = json!({"replicated": {"size": 6, "replicasPerFailureDomain": 2}});
    for (spec, answer, effect) in [
        (json!({"replicated": {"size": 2}}), Safe, None),
        (
            three("failureDomain", json!("host")),
            Safe,
            Some("degraded"),
        ),
        (pairs, Safe, Some("degraded")),
        (
            three("parameters", json!({"min_size": "3"})),
            Lost,
            Some("I/O would stop"),
        ),
        (
            json!({"replicated": {"size": 5}}),
            Lost,
            Some("I/O would stop"),
        ),
        (coded(2, 1), Lost, Some("one more disk")),
        (coded(2, 2), Lost, Some("I/O would stop")),
        (three("failureDomain", json!("rack")), NotChecked, None),
        (three("deviceClass", json!("ssd")), NotChecked, None),
    ] {
        let seen = pool(&spec).seen();
        assert_eq!(seen.volumes()[0].verdict, answer, "{spec}");
        assert_eq!(seen.pools.len(), usize::from(effect.is_some()), "{spec}");
        assert!(
            seen.pools
                .iter()
                .all(|own| own.message.contains(effect.unwrap())),
            "{seen:?}"
        );
        assert_eq!(local_data("worker-1", &seen, "").passes(), answer != Lost);
    }
}

#[test]
fn a_host_counts_while_its_node_exists() {
    let waiting = |host: &str| {
        let mut pod = daemon("osd", "8", host, "False");
        pod["spec"] = json!({"nodeSelector": {"kubernetes.io/hostname": host}, "containers": []});
        pod
    };
    let mut portable = waiting("gone");
    portable["metadata"]["labels"]["portable"] = "true".into();
    for (other, fits) in [
        (daemon("osd", "8", "worker-2", "False"), true),
        (waiting("worker-2"), true),
        (portable, true),
        (waiting("removed"), false),
        (daemon("osd", "8", "worker-3", "True"), false),
    ] {
        let osds = json!([
            daemon("osd", "7", "worker-1", "True"),
            daemon("osd", "9", "worker-3", "True"),
            other
        ]);
        let world = pool(&json!({"replicated": {"size": 2}})).with(POD, osds);
        assert_eq!(world.seen().pools.is_empty(), fits, "{other}");
    }
}

#[test]
fn the_consent_for_redundancy_and_that_for_data_are_separate() {
    let spec = json!({"erasureCoded": {"dataChunks": 2, "codingChunks": 1}});
    let mut status = ceph_status(0);
    status["details"] = json!({"PG_DEGRADED": {"message": "degraded"}});
    let cluster = json!([{"metadata": {"namespace": "rook-ceph", "name": "rook"}, "status": {"ceph": status}}]);
    let mut seen = pool(&spec).with(CEPH_CLUSTER, cluster).seen();
    for (accepted, passes) in [
        ("rook-ceph/rook,rook-ceph/p", false),
        ("rook-ceph/p:redundancy", false),
        ("rook,p:redundancy", true),
    ] {
        assert_eq!(
            local_data("worker-1", &seen, accepted).passes(),
            passes,
            "{accepted}"
        );
    }
    seen.excuse_pools();
    assert_eq!(seen.warnings().count(), 1);
    let passes = ["", "rook"].map(|accepted| local_data("worker-1", &seen, accepted).passes());
    assert_eq!(passes, [false, true]);
}

#[test]
fn a_store_without_volumes_is_found_by_its_own_objects() {
    let alone = ceph(&[])
        .with(POD, json!([daemon("osd", "7", "worker-1", "True")]))
        .seen();
    assert_eq!(
        (&*alone.kept[0].claim, alone.evacuations),
        ("rook-ceph/rook", vec![Evacuation::Nowhere])
    );
    assert_eq!(
        ceph(&[]).with(CEPH_CLUSTER, 403.into()).seen().unseen.len(),
        1
    );
    assert_eq!(
        ceph(&[]).with(CEPH_CLUSTER, 500.into()).kept(),
        ["cephclusters.ceph.rook.io"]
    );

    let replica = json!({"metadata": {"namespace": "work"}, "spec": {"volumeName": "v", "nodeID": "worker-1", "healthyAt": "t"}});
    let longhorn = || {
        World::new(&[])
            .with(
                LONGHORN_NODE,
                disks("worker-2", "True", "2026-01-02T00:00:00Z"),
            )
            .with(LONGHORN_REPLICA, json!([replica]))
    };
    assert_eq!(longhorn().kept(), ["work/v"]);
    assert_eq!(
        longhorn().seen().evacuations,
        [Evacuation::Longhorn {
            namespace: "work".into(),
            node: "worker-1".into()
        }]
    );
    let mut closed = disks("worker-2", "True", "2026-01-02T00:00:00Z");
    closed[0]["spec"] = json!({"allowScheduling": false});
    assert_eq!(
        longhorn().with(LONGHORN_NODE, closed).seen().evacuations,
        [Evacuation::Nowhere]
    );
}

#[test]
fn a_missing_monitor_blocks_unless_it_is_the_stopped_one_of_this_machine() {
    for (ready, message, blocks) in [
        ("True", "1/3 mons down, quorum a,b", true),
        ("False", "1/3 mons down, quorum a,b", true),
        ("False", "2/5 mons down, quorum b,c,d", true),
        ("False", "another wording", true),
        ("False", "1/3 mons down, quorum b,c", false),
    ] {
        let mut pods = [
            daemon("mon", "a", "worker-1", ready),
            daemon("mon", "b", "b", "True"),
            daemon("mon", "c", "c", "True"),
        ];
        let mut status = ceph_status(1);
        status["details"] = json!({"MON_DOWN": {"message": message}});
        assert_eq!(
            ceph_blocks(json!({}), status.clone(), &pods),
            blocks,
            "{ready} {message}"
        );
        pods[1]["metadata"]["creationTimestamp"] = ceph_status(0)["lastChecked"].clone();
        assert!(ceph_blocks(json!({}), status, &pods));
    }
}

#[test]
fn an_erasure_coded_longhorn_volume_needs_its_data_chunks_elsewhere() {
    for (state, expected) in [("normal", Safe), ("failed", Lost)] {
        let shard = |node, state| json!({"spec": {"shardGroupName": "db", "nodeID": node, "diskUUID": node}, "status": {"state": state}});
        let volume = json!({"kind": "Volume", "metadata": {"name": "db"}, "spec": {"dataLayout": {"type": "sharded", "dataChunks": 2}}});
        let world = World::longhorn()
            .with(LONGHORN_VOLUME, json!([volume]))
            .with(
                LONGHORN_SHARD,
                json!([
                    shard("worker-1", "normal"),
                    shard("worker-2", "normal"),
                    shard("worker-2", state)
                ]),
            );
        assert_eq!(answers(world), [expected]);
    }
}

#[test]
fn miroir_and_zfs_volumes_block() {
    let volumes = [
        csi("mirrored", "miroir.home-operations.com", &[]),
        csi("zfs", "zfs.csi.openebs.io", &[("storage/id", &["seven"])]),
    ];
    assert_eq!(answers(World::new(&volumes)), [Lost, Lost]);
}
