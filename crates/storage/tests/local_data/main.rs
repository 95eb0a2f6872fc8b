//! Tests the `local-data` rule against an in-memory API server.

#![allow(clippy::unwrap_used, reason = "test helpers")]

mod layouts;

use ichor_api::conditions::BlockedReason;
use ichor_fake_kubernetes::objects::patched;
use ichor_fake_kubernetes::resources::{
    CEPH_CLUSTER, DISK_POOL, LONGHORN_NODE, LONGHORN_REPLICA, NODE, POD, Resource, VOLUME,
};
use ichor_fake_kubernetes::{Api, RequestFault, items};
use ichor_k8s::DirectReader;
use ichor_k8s::reader::ReadError;
use ichor_rules::Verdict;
use ichor_storage::{Seen, cannot_tell, local_data, read};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

struct World(Api);

impl World {
    /// Node worker-1, and these volumes.
    fn new(volumes: &[Value]) -> Self {
        let node = json!({"metadata": {"name": "worker-1", "labels": {
            "kubernetes.io/hostname": "rack-7", "storage/id": "seven",
            "topology.kubernetes.io/zone": "fsn1"}}});
        let nodes = json!([node, {"metadata": {"name": "worker-2"}, "status": ready("True")}]);
        let world = Self(Api::default()).with(NODE, nodes);
        world.with(VOLUME, json!(volumes))
    }

    /// Longhorn with a ready disk on worker-2, and the volume `db`.
    fn longhorn() -> Self {
        let disks = disks("worker-2", "True", "2026-01-02T00:00:00Z");
        Self::new(&[csi("db", "driver.longhorn.io", &[])]).with(LONGHORN_NODE, disks)
    }

    /// Replaces the objects of one kind with a list, or makes its list fail with a status code.
    fn with(self, resource: Resource, objects: Value) -> Self {
        self.0.serve(resource);
        self.0.clear(resource);
        for (index, object) in items(&objects).iter().enumerate() {
            let defaults = json!({"apiVersion": resource.api_version, "kind": resource.kind,
                "metadata": {"name": format!("object-{index}")}});
            self.0.put(patched(defaults, object.clone()));
        }
        if let Some(code) = objects.as_u64() {
            let path = format!("{}/{}", resource.api_version, resource.plural);
            self.0
                .fail(&path, RequestFault::Status(code.try_into().unwrap()));
        }
        self
    }

    /// The result of the read, and the paths that it requested.
    #[tokio::main(flavor = "current_thread")]
    async fn read(self) -> (Result<Seen, ReadError>, Vec<String>) {
        let reader = DirectReader::new(self.0.client());
        let identity = json!({"hardwareUUID": "abc", "formerNodeNames": ["former"]});
        let identity = serde_json::from_value(identity).unwrap();
        (
            read(&reader, None, "worker-1", &identity).await,
            self.0.paths(),
        )
    }

    fn seen(self) -> Seen {
        self.read().0.unwrap()
    }

    /// The claims whose only copy is on worker-1.
    fn kept(self) -> Vec<String> {
        let seen = self.seen();
        assert_eq!(seen.unseen, [""; 0]);
        seen.kept.into_iter().map(|kept| kept.claim).collect()
    }
}

fn ready(status: &str) -> Value {
    json!({"conditions": [{"type": "Ready", "status": status}]})
}

/// A volume bound to claim `work/NAME`.
fn volume(name: &str, spec: Value) -> Value {
    let volume = json!({
        "metadata": {"name": format!("pv-{name}")},
        "spec": {"claimRef": {"namespace": "work", "name": name}},
        "status": {"phase": "Bound"},
    });
    patched(volume, json!({"spec": spec}))
}

/// A node affinity that matches any of `terms`, each a label and its values.
fn only(terms: &[(&str, &[&str])]) -> Value {
    let terms: Vec<Value> = terms
        .iter()
        .map(|(key, values)| {
            json!({"matchExpressions": [{"key": key, "operator": "In", "values": values}]})
        })
        .collect();
    json!({"required": {"nodeSelectorTerms": terms}})
}

fn local(name: &str, terms: &[(&str, &[&str])]) -> Value {
    let spec = json!({"local": {"path": "/var/data"}, "nodeAffinity": only(terms)});
    volume(name, spec)
}

fn csi(name: &str, driver: &str, terms: &[(&str, &[&str])]) -> Value {
    let spec = json!({
        "csi": {"driver": driver, "volumeHandle": name}, "nodeAffinity": only(terms)});
    volume(name, spec)
}

fn pod(name: &str, claim: &str, node: &str) -> Value {
    json!({"metadata": {"namespace": "work", "name": name}, "spec": {"nodeName": node,
        "containers": [],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]}})
}

#[test]
fn volume_is_local_if_only_this_node_can_access_it() {
    const HOST: &str = "kubernetes.io/hostname";
    let mut beside = local("beside", &[(HOST, &["rack-8"])]);
    let term = &mut beside["spec"]["nodeAffinity"]["required"]["nodeSelectorTerms"][0];
    let zone = json!({"key": "topology.kubernetes.io/zone", "operator": "In", "values": ["fsn1"]});
    term["matchExpressions"].as_array_mut().unwrap().push(zone);
    let world = World::new(&[
        local("by-hostname", &[(HOST, &["rack-7"])]),
        local("by-a-label", &[("storage/id", &["seven"])]),
        csi(
            "topolvm",
            "topolvm.io",
            &[("topology.topolvm.io/node", &["worker-1"])],
        ),
        csi(
            "openebs",
            "local.csi.openebs.io",
            &[("openebs.io/nodename", &["worker-1"])],
        ),
        local("elsewhere", &[(HOST, &["rack-8"])]),
        beside,
        csi(
            "of-two",
            "linstor.csi.linbit.com",
            &[
                ("linbit.com/hostname", &["worker-1"]),
                ("linbit.com/hostname", &["worker-2"]),
            ],
        ),
        csi(
            "zonal",
            "csi.hetzner.cloud",
            &[("topology.kubernetes.io/zone", &["fsn1"])],
        ),
        volume("network", json!({"nfs": {"server": "nas", "path": "/"}})),
    ]);
    assert_eq!(
        world.kept(),
        ["by-a-label", "by-hostname", "of-two", "openebs", "topolvm"]
            .map(|name| format!("work/{name}"))
    );
}

#[test]
fn host_path_without_affinity_is_local_to_its_pods_node() {
    let path = json!({"hostPath": {"path": "/var/data"}});
    let volumes = [volume("here", path.clone()), volume("there", path)];
    let pods = json!([pod("a", "here", "worker-1"), pod("b", "there", "worker-2")]);
    assert_eq!(World::new(&volumes).with(POD, pods).kept(), ["work/here"]);
}

#[test]
fn only_bound_and_retained_volumes_hold_data() {
    let in_phase = |name: &str, phase: &str, policy: &str| {
        let mut volume = local(name, &[("kubernetes.io/hostname", &["worker-1"])]);
        volume["status"]["phase"] = phase.into();
        volume["spec"]["persistentVolumeReclaimPolicy"] = policy.into();
        volume
    };
    let mut free = in_phase("free", "Available", "Retain");
    free["spec"]["claimRef"] = Value::Null;
    let volumes = [
        in_phase("bound", "Bound", "Delete"),
        in_phase("kept", "Released", "Retain"),
        in_phase("going", "Released", "Delete"),
        free,
    ];
    assert_eq!(World::new(&volumes).kept(), ["work/bound", "work/kept"]);
}

#[test]
fn local_data_blocks_until_its_loss_is_accepted_by_name() {
    let volumes = ["db", "cache"].map(|n| local(n, &[("kubernetes.io/hostname", &["worker-1"])]));
    let pods = json!([
        pod("db-0", "db", "worker-1"),
        pod("db-1", "other", "worker-1")
    ]);
    let mut seen = World::new(&volumes).with(POD, pods).seen();
    let check = local_data("worker-1", &seen, "");
    assert_eq!(check.verdict, Verdict::Wait);
    assert_eq!(check.reason(), Some(BlockedReason::LocalData));
    assert_eq!((check.before, check.after), (Some(2), Some(0)));
    insta::assert_snapshot!(check);

    let verdict = |seen: &Seen, accepted| local_data("worker-1", seen, accepted).verdict;
    for enough in ["work/db,work/cache", " cache , db ", "*"] {
        assert_eq!(verdict(&seen, enough), Verdict::Proceed, "{enough}");
    }
    for not in [
        "work/db",
        "other/db,work/cache",
        "work",
        "true",
        "work/*",
        ",",
    ] {
        assert_eq!(verdict(&seen, not), Verdict::Wait, "{not}");
    }
    // Consent does not cover a later claim, and an ambiguous short name matches neither claim.
    let mut later = seen.kept[0].clone();
    later.claim = "shop/db".into();
    seen.kept.push(later);
    assert_eq!(verdict(&seen, "work/db,work/cache"), Verdict::Wait);
    assert_eq!(verdict(&seen, "db,cache"), Verdict::Wait);
    assert_eq!(verdict(&seen, "*"), Verdict::Proceed);
}

#[test]
fn a_longhorn_volume_counts_while_no_other_machine_has_a_healthy_replica() {
    let replica = |node: &str, healthy: &str, failed: &str| {
        json!({"metadata": {"namespace": "longhorn-system"}, "spec": {
            "volumeName": "db", "nodeID": node, "diskID": node, "healthyAt": healthy, "failedAt": failed}})
    };
    let (at, no) = ("2026-01-01T00:00:00Z", "");
    let here = replica("worker-1", at, no);
    let check = |replicas: &[&Value]| {
        let world = World::longhorn().with(LONGHORN_REPLICA, json!(replicas));
        local_data("worker-1", &world.seen(), "")
    };
    assert!(check(&[&here, &replica("worker-2", at, no)]).passes());
    assert!(check(&[&replica("worker-2", at, no)]).passes());
    // The replica never held data.
    assert!(check(&[&replica("worker-1", no, no)]).passes());
    let alone = check(&[&here]);
    assert!(!alone.passes());
    assert_eq!(check(&[&here, &replica("worker-2", at, at)]), alone);
    // All have failed: the volume may be salvaged from this one.
    assert!(!check(&[&replica("worker-1", at, at), &replica("worker-2", at, at)]).passes());
    let copying = check(&[&here, &replica("worker-2", no, no)]);
    assert!(!copying.passes());
    insta::assert_snapshot!(format!("{alone}\n{copying}"));
}

#[test]
fn ceph_redundancy_is_checked_if_the_machine_has_ceph_disks() {
    let disk = |node: Value, selected: &str| {
        json!({"metadata": {"namespace": "rook-ceph", "name": "osd", "labels": {"app": "rook-ceph-osd"}},
            "spec": {"containers": [], "nodeName": node,
                "nodeSelector": {"kubernetes.io/hostname": selected}}})
    };
    let check = |disk: Value, cause: &str| {
        let details = json!({cause: {"severity": "HEALTH_WARN", "message": "12 pgs"}});
        let cluster = json!({"metadata": {"namespace": "rook-ceph", "name": "rook"},
            "status": {"ceph": {"health": "HEALTH_WARN", "details": details,
                "lastChecked": Timestamp::now().to_string()}}});
        let pool = json!({"metadata": {"namespace": "rook-ceph"}, "spec": {"replicated": {"size": 2}, "failureDomain": "rack"}});
        let world = World::new(&[csi("db", "rook-ceph.rbd.csi.ceph.com", &[])])
            .with(CEPH_CLUSTER, json!([cluster]))
            .with(ichor_fake_kubernetes::resources::CEPH_POOL, json!([pool]))
            .with(POD, json!([disk, rook_pod("osd", "worker-3", "True")]));
        local_data("worker-1", &world.seen(), "")
    };
    let runs = || disk("worker-1".into(), "rack-7");
    let evicted = || disk(Value::Null, "rack-7");
    assert!(check(runs(), "MON_CLOCK_SKEW").passes());
    assert!(check(disk("worker-2".into(), "rack-8"), "PG_DEGRADED").passes());
    let degraded = check(runs(), "PG_DEGRADED");
    assert!(
        degraded.cause.message.contains("rook-ceph/rook"),
        "{degraded}"
    );
    assert!(
        degraded.cause.message.contains("PG_DEGRADED: 12 pgs"),
        "{degraded}"
    );
    // After the drain, degradation from its own disks is expected, but unavailable data is not.
    assert!(check(evicted(), "PG_DEGRADED").passes());
    assert!(!check(evicted(), "PG_AVAILABILITY").passes());
    let single = check(runs(), "POOL_NO_REDUNDANCY");
    assert!(!single.passes());
    insta::assert_snapshot!(format!("{degraded}\n{single}"));
    // The Rook operator is down.
    let silent = World::new(&[csi("db", "rook-ceph.rbd.csi.ceph.com", &[])])
        .with(
            CEPH_CLUSTER,
            json!([{"metadata": {"namespace": "rook-ceph", "name": "rook"}}]),
        )
        .with(POD, json!([runs(), rook_pod("osd", "worker-3", "True")]));
    assert!(!local_data("worker-1", &silent.seen(), "").passes());
}

#[test]
fn any_mayastor_volume_may_have_its_only_current_replica_in_the_local_pool() {
    let pool = |node: &str, used: u64, status: &str| {
        json!({"metadata": {"namespace": "openebs", "name": format!("on-{node}")},
            "spec": {"node": node}, "status": {"used": used, "pool_status": status}})
    };
    let kept = |pools: &[Value]| {
        let mut volumes = ["one", "three"].map(|n| csi(n, "io.openebs.csi-mayastor", &[]));
        volumes[0]["spec"]["csi"]["volumeAttributes"] = json!({"repl": "1"});
        volumes[1]["spec"]["csi"]["volumeAttributes"] = json!({"repl": "3"});
        World::new(&volumes).with(DISK_POOL, json!(pools)).kept()
    };
    let other = pool("worker-2", 9, "Online");
    assert_eq!(
        kept(&[pool("worker-1", 9, "Online"), other.clone()]),
        ["work/one", "work/three"]
    );
    assert_eq!(kept(&[pool("worker-1", 0, "Online"), other]), [""; 0]);
    assert_eq!(
        kept(&[
            pool("worker-1", 9, "Online"),
            pool("worker-2", 9, "Faulted")
        ]),
        ["work/one", "openebs/on-worker-1", "work/three"]
    );
}

#[test]
fn missing_store_is_not_an_error_and_failing_store_is_reported() {
    let world = World::longhorn;
    assert_eq!(world().kept(), ["work/db"]);
    let uninstalled = world();
    uninstalled.0.uninstall("longhorn.io");
    assert_eq!(uninstalled.kept(), ["work/db"]);
    // Served in another version only.
    let replica = json!({"spec": {"volumeName": "db", "nodeID": "worker-1", "healthyAt": "x"}});
    let newer = world();
    newer.0.uninstall("longhorn.io");
    let [nodes, replicas] = [LONGHORN_NODE, LONGHORN_REPLICA].map(|resource| Resource {
        api_version: "longhorn.io/v1",
        ..resource
    });
    let newer = newer.with(nodes, disks("worker-2", "True", "2026-01-02T00:00:00Z"));
    let seen = newer.with(replicas, json!([replica])).seen();
    assert_eq!(
        seen,
        world().with(LONGHORN_REPLICA, json!([replica])).seen()
    );
    assert_ne!(seen, world().seen());
    let forbidden = world().with(LONGHORN_REPLICA, 403.into()).seen();
    assert!(forbidden.kept.is_empty(), "{forbidden:?}");
    let failing = world().with(LONGHORN_REPLICA, 503.into()).seen();
    for check in [
        cannot_tell("worker-1", &forbidden),
        local_data("worker-1", &failing, ""),
    ] {
        assert_eq!(check.verdict, Verdict::Wait);
        assert!(
            check.cause.message.contains("replicas.longhorn.io"),
            "{check}"
        );
    }
}

#[test]
fn missing_permission_is_reported_and_api_failure_is_an_error() {
    let seen = World::new(&[]).with(VOLUME, 403.into()).seen();
    assert!(seen.unseen[0].contains("persistentvolumes"), "{seen:?}");
    let blind = local_data("worker-1", &seen, "");
    insta::assert_snapshot!(format!("{blind}\n{}", cannot_tell("worker-1", &seen)));
    let (failed, _) = World::new(&[]).with(VOLUME, 500.into()).read();
    assert!(failed.is_err());
}

#[test]
fn volumes_are_listed_with_one_call_per_hundred() {
    let (_, calls) = World::new(&[]).read();
    let (list, nodes) = ("/api/v1/persistentvolumes", "/api/v1/nodes");
    let groups = [
        "/apis/longhorn.io",
        "/apis/ceph.rook.io",
        "/apis/openebs.io",
    ];
    assert_eq!(calls, [&[list], &groups[..]].concat());
    let volumes: Vec<Value> = (0..2500)
        .map(|i| local(&i.to_string(), &[("kubernetes.io/hostname", &["worker-2"])]))
        .collect();
    let (seen, calls) = World::new(&volumes).read();
    let seen = seen.unwrap();
    assert_eq!(
        (seen.kept.len(), seen.unseen.len(), seen.others.len()),
        (0, 0, 2500)
    );
    // The discovery runs beside the first page.
    let expected = [&[list], &groups[..], &[list; 24], &[nodes]];
    assert_eq!(calls, expected.concat());
}

/// A Rook pod of `app` on `node`, with the Ready condition `status`.
fn rook_pod(app: &str, node: &str, status: &str) -> Value {
    json!({"metadata": {"namespace": "rook-ceph", "labels": {"app": format!("rook-ceph-{app}")}},
        "spec": {"containers": [], "nodeName": node}, "status": ready(status)})
}

fn ceph_status(minutes_old: i64) -> Value {
    let checked = Timestamp::now() - SignedDuration::from_mins(minutes_old);
    json!({"health": "HEALTH_OK", "lastChecked": checked.to_string()})
}

fn ceph_blocks(spec: Value, status: Value, pods: &[Value]) -> bool {
    let cluster = json!({"metadata": {"namespace": "rook-ceph", "name": "rook"},
        "spec": spec, "status": {"ceph": status}});
    let world = World::new(&[csi("db", "rook-ceph.rbd.csi.ceph.com", &[])])
        .with(CEPH_CLUSTER, json!([cluster]))
        .with(POD, json!(pods));
    world.kept().contains(&"rook-ceph/rook".to_owned())
}

#[test]
fn an_unknown_or_stale_ceph_status_blocks() {
    let osd = ["worker-1", "worker-2"].map(|node| rook_pod("osd", node, "True"));
    assert!(!ceph_blocks(json!({}), ceph_status(1), &osd));
    let mut unreachable = ceph_status(1);
    unreachable["health"] = json!("HEALTH_ERR");
    assert!(ceph_blocks(json!({}), unreachable.clone(), &osd));
    unreachable["details"] = json!({"error": {"message": "timed out"}});
    assert!(ceph_blocks(json!({}), unreachable, &osd));
    assert!(ceph_blocks(json!({}), json!({"health": "HEALTH_OK"}), &osd));
    assert!(ceph_blocks(json!({}), ceph_status(10), &osd));
    let rarely = json!({"healthCheck": {"daemonHealth": {"status": {"interval": "10m"}}}});
    assert!(!ceph_blocks(rarely, ceph_status(10), &osd));
}

#[test]
fn a_ceph_monitor_blocks_unless_the_others_are_a_majority() {
    let blocks = |count: u64, others: &[&str]| {
        let mut pods = vec![rook_pod("mon", "worker-1", "True")];
        pods.extend(
            others
                .iter()
                .map(|status| rook_pod("mon", "elsewhere", status)),
        );
        ceph_blocks(json!({"mon": {"count": count}}), ceph_status(1), &pods)
    };
    assert!(blocks(1, &[]));
    assert!(blocks(3, &["True", "False"]));
    assert!(blocks(5, &["True", "True"]));
    assert!(!blocks(3, &["True", "True"]));
}

fn mayastor_keeps(attributes: Value, here: Value, other: Value) -> Vec<String> {
    let pool = |node: &str, status: Value| json!({"metadata": {"namespace": "openebs", "name": node}, "spec": {"node": node}, "status": status});
    let mut volume = csi("db", "io.openebs.csi-mayastor", &[]);
    volume["spec"]["csi"]["volumeAttributes"] = attributes;
    World::new(&[volume])
        .with(
            DISK_POOL,
            json!([pool("worker-1", here), pool("worker-2", other)]),
        )
        .kept()
}

fn online() -> Value {
    json!({"used": 9, "pool_status": "Online"})
}

#[test]
fn an_unreachable_mayastor_pool_is_neither_empty_nor_online() {
    for unknown in [
        json!({"used": 0, "pool_status": "Unknown"}),
        json!({"used": 0}),
        Value::Null,
    ] {
        assert_eq!(
            mayastor_keeps(json!({"repl": "1"}), unknown.clone(), online()),
            ["work/db"]
        );
        assert_eq!(
            mayastor_keeps(json!({"repl": "2"}), online(), unknown),
            ["openebs/worker-1", "work/db"]
        );
    }
}

#[test]
fn a_mayastor_volume_has_one_replica_by_default() {
    assert_eq!(mayastor_keeps(json!({}), online(), online()), ["work/db"]);
}

#[test]
fn a_longhorn_replica_counts_only_on_a_ready_node() {
    let replicas = ["worker-1", "worker-2"]
        .map(|node| json!({"spec": {"volumeName": "db", "nodeID": node, "diskID": node, "healthyAt": "x"}}));
    let world = |nodes: Value| {
        World::longhorn()
            .with(LONGHORN_REPLICA, json!(replicas))
            .with(NODE, nodes)
    };
    assert_eq!(world(json!([])).kept(), ["work/db"]);
    let unready = json!([{"metadata": {"name": "worker-2"}, "status": ready("Unknown")}]);
    assert_eq!(world(unready).kept(), ["work/db"]);
    assert_eq!(world(403.into()).seen().unseen.len(), 1);
}

#[test]
fn a_bound_volume_that_its_store_does_not_report_blocks() {
    for (driver, resource, store) in [
        ("driver.longhorn.io", LONGHORN_REPLICA, "Longhorn"),
        ("io.openebs.csi-mayastor", DISK_POOL, "Mayastor"),
    ] {
        let mut released = csi("old", driver, &[]);
        released["status"]["phase"] = "Released".into();
        released["spec"]["persistentVolumeReclaimPolicy"] = "Retain".into();
        let volumes = [csi("db", driver, &[]), released];
        for response in [json!([]), json!(404)] {
            let seen = World::new(&volumes).with(resource, response).seen();
            let check = local_data("worker-1", &seen, "");
            assert_eq!(check.reason(), Some(BlockedReason::LocalData));
            assert!(check.cause.message.contains(store), "{check}");
            assert!(local_data("worker-1", &seen, "work/db").passes());
        }
    }
    let external_ceph = World::new(&[csi("db", "rbd.csi.ceph.com", &[])]);
    assert_eq!(external_ceph.kept(), [""; 0]);
}

#[test]
fn a_claimed_volume_without_a_status_may_hold_data() {
    for status in [
        Value::Null,
        json!({"phase": "Pending"}),
        json!({"phase": "Available"}),
    ] {
        let mut volume = local("db", &[("kubernetes.io/hostname", &["worker-1"])]);
        volume["status"] = status;
        assert_eq!(World::new(&[volume]).kept(), ["work/db"]);
    }
}

/// Longhorn's report of one disk on worker-2.
fn disks(uuid: &str, status: &str, since: &str) -> Value {
    let disk = json!({"diskUUID": uuid, "conditions": [{"type": "Ready", "status": status, "lastTransitionTime": since}]});
    json!([{"metadata": {"name": "worker-2"}, "status": {"diskStatus": {"default": disk}}}])
}

#[test]
fn a_longhorn_replica_counts_only_on_a_disk_that_is_ready_in_this_installation() {
    let replicas = ["worker-1", "worker-2"].map(|node| json!({"spec": {"volumeName": "db", "nodeID": node, "diskID": node, "healthyAt": "x"}}));
    let world = || World::longhorn().with(LONGHORN_REPLICA, json!(replicas));
    assert_eq!(world().seen().volumes()[0].other_copies, ["worker-2"]);
    let manager = |status: &str, minutes| {
        let mut hosts = disks("worker-2", "True", "2026-01-02T00:00:00Z");
        let since = Timestamp::now() - SignedDuration::from_mins(minutes);
        hosts[0]["status"]["conditions"] =
            json!([{"type": "Ready", "status": status, "lastTransitionTime": since.to_string()}]);
        hosts
    };
    assert_eq!(
        world().with(LONGHORN_NODE, manager("True", 3)).kept(),
        [""; 0]
    );
    for reported in [
        disks("new", "True", "2026-01-02T00:00:00Z"),
        disks("worker-2", "False", "2026-01-02T00:00:00Z"),
        manager("False", 9),
        manager("True", 1),
        json!([]),
        json!(503),
    ] {
        assert_eq!(world().with(LONGHORN_NODE, reported).kept(), ["work/db"]);
    }
    let forbidden = world().with(LONGHORN_NODE, 403.into()).seen();
    assert_eq!((forbidden.unseen.len(), forbidden.volumes().len()), (1, 0));
}

#[test]
fn volumes_of_earlier_node_names_are_local() {
    let volumes = ["former", "stale", "other"]
        .map(|name| local(name, &[("kubernetes.io/hostname", &[name])]));
    let nodes = [("stale", "ABC"), ("other", "DEF")].map(|(name, uuid)| json!({"metadata": {"name": name}, "status": {"nodeInfo": {"systemUUID": uuid}}}));
    assert_eq!(
        World::new(&volumes).with(NODE, json!(nodes)).kept(),
        ["work/former", "work/stale"]
    );
}

#[test]
fn a_rook_volume_without_a_ceph_cluster_or_any_osd_pod_blocks() {
    let world = || World::new(&[csi("db", "rook-ceph.rbd.csi.ceph.com", &[])]);
    assert_eq!(world().kept(), ["work/db"]);
    let cluster = |spec: Value| json!([{"metadata": {"namespace": "work"}, "spec": spec}]);
    assert_eq!(
        world().with(CEPH_CLUSTER, cluster(json!({}))).kept(),
        ["work/db"]
    );
    assert_eq!(
        world()
            .with(CEPH_CLUSTER, cluster(json!({"external": {"enable": true}})))
            .kept(),
        [""; 0]
    );
}

#[test]
fn degraded_ceph_blocks_after_the_drain_if_another_osd_is_down() {
    let mut evicted = rook_pod("osd", "", "False");
    evicted["spec"] =
        json!({"containers": [], "nodeSelector": {"kubernetes.io/hostname": "rack-7"}});
    let mut status = ceph_status(0);
    status["details"] = json!({"PG_DEGRADED": {}});
    for (other, blocks) in [("True", false), ("False", true)] {
        assert_eq!(
            ceph_blocks(
                json!({}),
                status.clone(),
                &[evicted.clone(), rook_pod("osd", "worker-2", other)]
            ),
            blocks
        );
    }
}
