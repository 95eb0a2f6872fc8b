//! The order of machines, for each kind of change.

use ichor_api::{TalosCluster, TalosMachine};
use ichor_rollout::{Change, Kind};
use serde_json::{Value, from_value, json};

/// `cp-1` leads etcd, `cp-2` holds the virtual IP, `w-1` runs a primary, and a release has damaged `w-11`.
fn order(change: &Change) -> String {
    let time = "2027-01-01T00:00:00Z";
    let loss = json!({"kind": "DaemonSet", "name": "cni", "message": "", "since": time});
    let staged = json!({"map": "machine.env", "key": "A", "value": "1", "patch": "p", "state": "Staged", "bootID": "b"});
    let machine = |(name, mut status): (&str, Value)| -> TalosMachine {
        let role = if name.starts_with("cp") {
            "controlplane"
        } else {
            "worker"
        };
        status["identity"] = json!({"nodeName": name});
        let spec = json!({"clusterRef": {"name": "demo"}, "role": role, "address": name});
        from_value(json!({"metadata": {"name": name}, "spec": spec, "status": status})).unwrap()
    };
    let mut machines = [
        ("w-10", json!({"configuration": [staged]})),
        ("cp-3", json!({})),
        ("w-11", json!({"recovery": {"changedAt": time, "nodeName": "w-11", "talosTarget": "old", "losses": [loss]}})),
        ("cp-2", json!({})),
        ("w-2", json!({})),
        ("w-1", json!({})),
        ("cp-1", json!({})),
    ].map(machine);
    machines[3]
        .status
        .as_mut()
        .unwrap()
        .api_server
        .get_or_insert_default()
        .holds_virtual_ip = true;
    let spec =
        json!({"controlPlane": {"count": 3}, "talos": {"credentialsSecretRef": {"name": "t"}}});
    let mut cluster: TalosCluster = from_value(json!({"metadata": {}, "spec": spec})).unwrap();
    let etcd = cluster
        .status
        .get_or_insert_default()
        .etcd
        .get_or_insert_default();
    etcd.leader = Some("first".to_owned());
    etcd.members = from_value(
        json!([{"id": "1", "name": "first", "machine": "cp-1", "healthy": true, "learner": false}]),
    )
    .unwrap();
    let primary = json!({"metadata": {"labels": {"cnpg.io/instanceRole": "primary"}}, "spec": {"nodeName": "w-1", "containers": []}});
    change.sort(
        &mut machines,
        Some(&cluster),
        &[from_value(primary).unwrap()],
    );
    machines.map(|m| m.metadata.name.unwrap()).join(" ")
}

#[test]
fn each_kind_of_change_has_its_order() {
    for (kind, expected) in [
        (Kind::Reboot, "w-2 w-10 w-11 w-1 cp-1 cp-2 cp-3"),
        (Kind::PendingReboot, "w-10 w-2 w-11 w-1 cp-1 cp-2 cp-3"),
        (
            Kind::Talos("new".into()),
            "cp-2 cp-3 cp-1 w-11 w-2 w-10 w-1",
        ),
        (Kind::Rollback, "w-11 cp-2 cp-3 cp-1 w-2 w-10 w-1"),
        (
            Kind::Kubernetes("new".into()),
            "cp-1 cp-3 cp-2 w-11 w-1 w-2 w-10",
        ),
    ] {
        assert_eq!(order(&Change::new(kind, true)), expected);
    }
}

#[test]
fn a_users_order_yields_only_to_an_undo() {
    let named = |kind| Change {
        named: true,
        ..Change::new(kind, false)
    };
    assert_eq!(
        order(&named(Kind::Reboot)),
        "w-10 cp-3 w-11 cp-2 w-2 w-1 cp-1"
    );
    assert_eq!(
        order(&named(Kind::Rollback)),
        "w-11 w-10 cp-3 cp-2 w-2 w-1 cp-1"
    );
}
