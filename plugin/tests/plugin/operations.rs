//! Tests what `reboot`, `shutdown` and `resume` write, and what they leave queued.

use ichor_api::names;
use serde_json::{Value, json};

use crate::support::cluster::{Cluster, OPERATION, condition};

const CREATE: &str = "POST talosoperations";

fn is_queued(cluster: &Cluster) -> bool {
    let operation = cluster.get(OPERATION);
    operation.is_object() && operation["metadata"]["deletionTimestamp"].is_null()
}

/// A cluster in which only the agent can see that operations are blocked.
fn blocked_by_agent() -> Cluster {
    let cluster = Cluster::start();
    let conditions = [condition("Progressing", "False", "EtcdUnhealthy")];
    cluster.world().first_report =
        json!({"phase": "Pending", "message": "cp-3 is unhealthy", "conditions": conditions});
    cluster
}

#[test]
fn a_shutdown_that_would_lose_quorum_writes_nothing() {
    let cluster = Cluster::start();
    cluster.power_off_cp_3();
    for words in ["shutdown cp-2", "shutdown cp-1 --allow-downtime"] {
        let ran = cluster.exits(4, words);
        for part in [
            "talosctl shutdown",
            "reboot.md#shut-down-a-whole-cluster",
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
    let lease = json!({"metadata": {"name": "ichor-demo"}, "spec": {"holderIdentity": "other"}});
    cluster.server.with(|state| state.lease = Some(lease));
    cluster.exits(4, "remove w-1 --yes");
    cluster.exits(4, "reboot w-1");
    assert!(cluster.writes().is_empty());
    cluster.exits(0, "reboot w-1 --queue");
    cluster.exits(0, "remove w-1 --yes --queue");
}

#[test]
fn queue_and_watch_keep_a_blocked_operation() {
    for flag in ["--queue", "--wait", "-w"] {
        let cluster = blocked_by_agent();
        cluster.power_off_cp_3();
        cluster.exits(0, &format!("shutdown cp-2 {flag}"));
        assert_eq!(cluster.writes(), [CREATE], "{flag}");
    }
}

#[test]
fn an_operation_that_the_agent_blocks_is_canceled_even_if_a_response_is_lost() {
    for method in ["", "POST", "DELETE"] {
        let cluster = blocked_by_agent();
        cluster.world().loses = method;
        let ran = cluster.exits(4, "shutdown cp-2");
        assert_eq!(
            cluster.writes(),
            [CREATE, "DELETE talosoperations/created"],
            "{method}"
        );
        insta::allow_duplicates! { insta::assert_snapshot!("canceled_shutdown", ran.err); }
    }
}

#[test]
fn a_status_update_during_the_cancellation_is_evaluated_again() {
    for (phase, code) in [("Running", 0), ("Pending", 4)] {
        let cluster = blocked_by_agent();
        cluster.world().second_report = Some(json!({"phase": phase}));
        cluster.exits(code, "reboot cp-2");
        assert_eq!(is_queued(&cluster), code == 0);
    }
}

#[test]
fn an_operation_that_stays_queued_never_exits_4() {
    let cluster = blocked_by_agent();
    cluster.world().forbids = "DELETE";
    let ran = cluster.exits(1, "reboot cp-2");
    assert!(ran.err.contains("kubectl ichor cancel created"), "{ran:?}");
    // A later command does not cancel an operation that it did not create.
    cluster.world().forbids = "";
    let before = cluster.writes();
    cluster.exits(0, "reboot cp-2");
    assert_eq!(cluster.writes(), before);
    assert!(is_queued(&cluster));
}

#[test]
fn a_reboot_that_a_health_check_blocks_prints_the_reason() {
    let cluster = Cluster::start();
    let conditions = [condition("Progressing", "False", "HealthCheckForbidden")];
    cluster.world().first_report =
        json!({"phase": "Pending", "message": "cannot list pods", "conditions": conditions});
    let blocked = cluster.json(4, "reboot --role worker -y");
    assert_eq!(blocked["reasons"], json!(["HealthCheckForbidden"]));
}

#[test]
fn an_operation_that_fails_immediately_exits_1() {
    let cluster = Cluster::start();
    cluster.world().first_report = json!({"phase": "Failed", "message": "expired"});
    cluster.exits(1, "reboot w-1");
}

#[test]
fn downtime_requires_override_and_prints_an_audit_record() {
    for verb in ["reboot", "shutdown"] {
        for (name, code) in [("cp-1", 4), ("w-1", 3)] {
            let cluster = Cluster::start();
            cluster.keep_control_planes(1);
            cluster.world().objects.remove("talosmachines/w-2");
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
            assert_eq!(record["operation"]["name"], "created");
            assert_eq!(cluster.get(OPERATION)["spec"]["node"]["override"], true);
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
        cluster.get(OPERATION)["spec"]["reboot"]["target"],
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
        cluster.patch(
            "talosmachines/w-2",
            json!({"status": {"bootFailure": failure}}),
        );
        cluster.exits(0, &format!("resume {name}"));
        let token = |key| cluster.get(key)["metadata"]["annotations"][names::RESUME].clone();
        assert_eq!(token("talosoperations/paused") == "t1", retried.is_null());
        assert_eq!(token("talosmachines/w-2"), retried);
    }
}
