//! Tests what `reboot`, `shutdown` and `resume` write, and what they leave queued.

use ichor_api::names;
use ichor_fake_kubernetes::objects::{operation, patched};
use serde_json::{Value, json};

use crate::support::cluster::DEMO;
use crate::support::{Cluster, response};

#[test]
fn a_shutdown_that_would_lose_quorum_writes_nothing() {
    let cluster = Cluster::start();
    cluster.power_off_cp_3();
    for words in ["shutdown cp-2", "shutdown cp-1 --allow-downtime"] {
        let ran = cluster.exits(4, words);
        for part in [
            "talosctl shutdown",
            "maintenance.md#shut-down-a-whole-cluster",
            &format!("kubectl ichor {words} --queue"),
        ] {
            assert!(ran.err.contains(part), "{part}: {ran:?}");
        }
    }
    let ran = cluster.exits(4, "reboot --role controlplane");
    assert!(
        ran.err
            .contains("kubectl ichor reboot --role controlplane --queue"),
        "{ran:?}"
    );
    assert!(!ran.err.contains("talosctl shutdown"), "{ran:?}");
    assert!(cluster.writes().is_empty());
}

#[test]
fn a_held_lock_blocks_a_reboot_as_it_blocks_a_removal() {
    let cluster = Cluster::start();
    cluster.hold_lock("other");
    cluster.exits(4, "remove w-1 --yes");
    cluster.exits(4, "reboot w-1");
    assert!(cluster.writes().is_empty());
    cluster.exits(0, "reboot w-1 --queue");
    cluster.exits(0, "remove w-1 --yes --queue");
}

#[test]
fn an_operation_that_fails_immediately_exits_1() {
    let cluster = Cluster::start();
    let spec = json!({"node": {"machineRef": {"name": "w-1"}, "action": "Reboot"}});
    let status = json!({"status": {"phase": "Failed", "message": "expired"}});
    let failed = patched(operation("reboot", spec), status);
    cluster.always("GET .*/talosoperations/", response(failed));
    cluster.exits(1, "reboot w-1");
}

#[test]
fn downtime_requires_override_and_prints_an_audit_record() {
    for verb in ["reboot", "shutdown"] {
        for (name, code) in [("cp-1", 4), ("w-1", 3)] {
            let cluster = Cluster::start();
            cluster.keep_control_planes(1);
            cluster.patch_spec(DEMO, json!({"controlPlane": {"count": 1}}));
            cluster.remove("talosmachines/w-2");
            let ran = cluster.exits(code, &format!("{verb} {name}"));
            assert!(
                ran.err
                    .ends_with(&format!("kubectl ichor {verb} {name} --allow-downtime\n")),
                "{ran:?}"
            );
            assert!(!ran.err.contains("talosctl shutdown"), "{ran:?}");
            assert!(cluster.writes().is_empty());

            let ran = cluster.exits(0, &format!("{verb} {name} --override -o json"));
            let record: Value = serde_json::from_str(&ran.out).unwrap();
            assert_eq!(record["actor"], "alice");
            assert_eq!(record["action"], format!("{verb}-override"));
            assert_eq!(
                record["object"],
                json!({"kind": "TalosMachine", "namespace": "default", "name": name})
            );
            assert_eq!(
                record["operation"]["name"],
                cluster.created()["metadata"]["name"]
            );
            assert_eq!(cluster.created()["spec"]["node"]["override"], true);
        }
    }
}

#[test]
fn role_and_selector_both_apply() {
    let cluster = Cluster::start();
    for name in ["cp-1", "cp-3", "w-1"] {
        cluster.patch(
            &format!("talosmachines/{name}"),
            json!({"metadata": {"labels": {"rack": "a"}}}),
        );
    }
    cluster.exits(0, "reboot --role controlplane -l rack");
    assert_eq!(
        cluster.created()["spec"]["reboot"]["target"],
        json!({"machines": ["cp-1", "cp-3"]})
    );
}

#[test]
fn only_resuming_the_machine_retries_its_reverted_configuration() {
    for (name, retried) in [("w-2", json!("boot-1")), ("top/paused", Value::Null)] {
        let cluster = Cluster::start();
        cluster.exits(1, &format!("resume {name}"));
        cluster.pause_a_reboot();
        let failure =
            json!({"changes": [], "bootID": "boot-1", "cause": "etcd failed", "reverted": true});
        cluster.patch_status("talosmachines/w-2", json!({"bootFailure": failure}));
        cluster.exits(0, &format!("resume {name}"));
        let token = |key| cluster.get(key)["metadata"]["annotations"][names::RESUME].clone();
        assert_eq!(token("talosoperations/paused") == "t1", retried.is_null());
        assert_eq!(token("talosmachines/w-2"), retried);
    }
}
