//! Tests `add`, `rollback` and `reset` on a cluster that Git does not manage.

use serde_json::json;

use crate::support::cluster::node;
use crate::support::{Cluster, ichor_asked};

const ADD: &str = "add w-3 --address 192.0.2.30 --role worker";
const OLD: &str = "registry.example/installer:v1.13.9";

/// Records that Ichor has upgraded `name` to `version`, as the cluster's last upgrade.
pub fn upgraded(cluster: &Cluster, name: &str, version: &str) {
    let at = "2026-01-01T00:00:00Z";
    let installation = json!({"state": "Booted", "image": format!("registry.example/installer:{version}"), "previousImage": OLD, "operationUID": "u", "bootID": "b", "resolvedImage": "", "logCursor": ""});
    cluster.patch_status(
        &format!("talosmachines/{name}"),
        json!({"installation": installation}),
    );
    let record = json!({"operation": "o", "uid": "u", "component": "Talos", "to": version, "requestedAt": at, "outcome": "Complete"});
    cluster.patch_status(
        "talosclusters/demo",
        json!({"upgrade": {"history": [record]}}),
    );
}

#[test]
fn add_refuses_a_taken_name_or_address_and_an_unknown_cluster() {
    let cluster = Cluster::start();
    cluster.exits(3, "add w-1 --address 192.0.2.30 --role worker");
    cluster.exits(3, "add w-3 --address 192.0.2.7 --role worker");
    cluster.exits(1, &format!("{ADD} --of absent"));
    let ran = cluster.exits(0, &format!("{ADD} --dry-run"));
    let manifest: serde_json::Value = serde_saphyr::from_str(&ran.out).unwrap();
    assert_eq!(manifest["spec"]["clusterRef"]["name"], "demo");
    assert_eq!(cluster.writes(), [""; 0]);
}

#[test]
fn replace_says_how_to_add_a_missing_replacement() {
    let cluster = Cluster::start();
    let ran = cluster.exits(1, "replace w-1 --with w-3 --yes");
    let (_, advice) = ran.err.split_once("  kubectl ichor ").unwrap();
    cluster.exits(0, &advice.replace("ADDRESS", "192.0.2.30"));
    assert_eq!(cluster.writes(), ["POST talosmachines"]);
    assert!(cluster.get("tm/w-3")["spec"]["approved"] != true);
}

#[test]
fn rollback_selects_only_the_last_upgrade_unless_a_machine_is_named() {
    let cluster = Cluster::start();
    cluster.exits(3, "rollback --all --yes");
    upgraded(&cluster, "w-1", "v1.14.0");
    upgraded(&cluster, "w-2", "v1.14.1");
    let ran = cluster.exits(0, "rollback --role worker --dry-run");
    assert!(
        ran.out
            .starts_with(&format!("w-2 will return to:\n  {OLD}\n")),
        "{ran:?}"
    );
    cluster.exits(3, "rollback w-1 cp-1 --yes");
    cluster.exits(2, "rollback w-1");
    cluster.exits(2, "rollback --all");
    cluster.exits(2, "rollback --selector= --yes");
    assert_eq!(cluster.writes(), [""; 0]);
    assert_eq!(ichor_asked(&cluster, "rollback w-1", Some("n")).code, 1);
    assert!(cluster.created().is_null());
    cluster.exits(0, "rollback w-1 --yes");
    let target = json!({"target": {"machines": ["w-1"]}});
    assert_eq!(cluster.created()["spec"]["rollback"], target);
    let writes = cluster.writes();
    cluster.exits(0, "rollback w-1 --yes");
    assert_eq!(cluster.writes(), writes);
}

#[test]
fn rollback_names_the_confirmed_machines_and_is_not_requested_twice() {
    let cluster = Cluster::start();
    for name in ["w-1", "cp-2"] {
        upgraded(&cluster, name, "v1.14.1");
    }
    cluster.exits(0, "rollback --all --yes");
    let target = &cluster.created()["spec"]["rollback"]["target"];
    assert_eq!(target["machines"], json!(["cp-2", "w-1"]));
    cluster.patch_status(
        "talosmachines/cp-2",
        json!({"installation": {"rollback": true}}),
    );
    let writes = cluster.writes();
    cluster.exits(0, "rollback --all --yes");
    let preview = cluster.exits(0, "rollback --all --dry-run").out;
    assert!(
        preview.starts_with("w-1 will return to:") && preview.contains("already exists"),
        "{preview}"
    );
    assert_eq!(cluster.writes(), writes);
}

#[test]
fn a_lower_version_suggests_the_undo_and_a_rollback_warns_of_etcd() {
    let cluster = Cluster::start();
    upgraded(&cluster, "cp-2", "v1.14.1");
    for name in ["cp-1", "cp-2", "cp-3", "w-1", "w-2"] {
        let talos = if name == "cp-2" { "v1.14.1" } else { "v1.13.9" };
        let status = json!({"talosVersion": talos, "kubernetesVersion": "v1.36.3", "platform": "metal", "installer": {"etcdStorageVersion": "3.6.0"}});
        cluster.patch_status(&format!("talosmachines/{name}"), status);
    }
    let plan = "plan upgrade --talos v1.13.9";
    let blocked = cluster.exits(4, plan).out;
    let (_, advice) = blocked
        .split_once("undo that upgrade: kubectl ichor ")
        .unwrap();
    let preview = format!("{} --dry-run", advice.lines().next().unwrap());
    let ran = cluster.exits(0, &preview);
    assert!(ran.out.contains("\ncp-2 will return to:"), "{ran:?}");
    assert!(!ran.err.contains("be blocked"), "{ran:?}");

    cluster.patch_status(
        "talosmachines/cp-2",
        json!({"installer": {"etcdStorageVersion": "3.7.0"}}),
    );
    assert!(cluster.exits(3, &preview).err.contains("etcd downgrade"));
    let warning = cluster.exits(0, "rollback cp-2 --dry-run").err;
    assert!(
        warning.contains("be blocked: cp-2 cannot return to Talos v1.13.9"),
        "{warning}"
    );
}

#[test]
fn rollback_says_when_only_the_schematic_changes() {
    let cluster = Cluster::start();
    let image =
        |id: &str, version: &str| format!("factory.test/installer/{}:{version}", id.repeat(64));
    upgraded(&cluster, "w-1", "v1.14.1");
    for (previous, keeps_version) in [("v1.14.1", true), ("v1.13.9", false)] {
        let record = json!({"image": image("a", "v1.14.1"), "previousImage": image("b", previous)});
        cluster.patch_status("talosmachines/w-1", json!({"installation": record}));
        let preview = cluster.exits(0, "rollback w-1 --dry-run").out;
        assert_eq!(
            preview.contains("Talos stays at v1.14.1"),
            keeps_version,
            "{preview}"
        );
    }
}

#[test]
fn add_keeps_the_name_of_a_running_node() {
    let cluster = Cluster::start();
    cluster.api.put(node("talos-abc", false, 30));
    cluster.exits(0, &format!("{ADD} --no-approve"));
    assert_eq!(
        cluster.get("talosmachines/w-3")["spec"]["nodeName"],
        "talos-abc"
    );
}

#[test]
fn reset_needs_confirmation_permission_and_a_passing_plan() {
    let cluster = Cluster::start();
    cluster.exits(2, "reset w-1");
    cluster.exits(3, "reset w-new --yes");
    let blocked = cluster.exits(4, "reset cp-1 --yes");
    assert_eq!(ichor_asked(&cluster, "reset w-1", Some("y")).code, 1);
    cluster.forbid("POST .*/talosoperations");
    let denied = ichor_asked(&cluster, "reset w-1", Some("w-1"));
    assert!(
        denied.code == 3 && !denied.err.contains("Type w-1"),
        "{denied:?}"
    );
    assert!(cluster.created().is_null());
    cluster.end_faults();
    let (_, queue) = blocked.err.rsplit_once("  kubectl ichor ").unwrap();
    cluster.exits(0, &format!("{queue} --yes"));
    let node = &cluster.created()["spec"]["node"];
    assert_eq!(
        (&node["action"], &node["machineRef"]["name"]),
        (&json!("Reset"), &json!("cp-1"))
    );
}

#[test]
fn reset_records_accepted_data_loss_and_deletes_nothing() {
    let cluster = Cluster::start();
    cluster.exits(0, "reset w-1 --yes --accept-data-loss db/data");
    let machine = cluster.get("talosmachines/w-1");
    let annotations = json!({"ichor.maesh.dev/accept-data-loss": "db/data"});
    assert_eq!(machine["metadata"]["annotations"], annotations);
    assert!(machine["metadata"]["deletionTimestamp"].is_null());
}
