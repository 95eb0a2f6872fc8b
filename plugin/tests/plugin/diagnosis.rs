//! What the commands report and advise in states that occur on real clusters.

mod reports;

use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kubectl_ichor::internal::shipped;
use serde_json::{Value, json};

use crate::support::{Ran, Server, State, ichor, refusal, status};

const DEPLOYMENT: &str = "/apis/apps/v1/namespaces/ichor-system/deployments/ichor-agent";
const WEBHOOK: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations/ichor";
const PODS: &str = "/api/v1/namespaces/ichor-system/pods";
const POOLS: &str = "/apis/example.com/v1/namespaces/a/pools";
const HOUR: i64 = 3600;

pub fn ago(seconds: i64) -> String {
    (Timestamp::now() - SignedDuration::from_secs(seconds)).to_string()
}

pub fn list(items: &[Value]) -> Value {
    json!({"metadata": {"resourceVersion": "1"}, "items": items})
}

pub fn condition(type_: &str, status: &str, reason: &str) -> Value {
    json!({"type": type_, "status": status, "reason": reason, "message": reason, "lastTransitionTime": ago(0)})
}

pub fn put(state: &mut State, path: &str, object: Value) {
    state.objects.insert(path.to_owned(), object);
}

pub fn machine_status<'s>(state: &'s mut State, name: &str) -> &'s mut Value {
    &mut state.machines.get_mut(name).unwrap()["status"]
}

pub fn cluster_status(state: &mut State) -> &mut Value {
    &mut state.cluster.as_mut().unwrap()["status"]
}

/// A healthy installation with four control planes, after `change`.
pub fn installed(change: impl FnOnce(&mut State)) -> Server {
    let server = Server::start();
    server.with(|state| {
        state.demo();
        for (name, machine) in &mut state.machines {
            machine["status"]["identity"]["nodeID"] = json!(name);
        }
        cluster_status(state)["talosconfigExpiresAt"] = json!(ago(-1000 * HOUR));
        for object in shipped() {
            let text = |pointer| object.pointer(pointer).unwrap().as_str().unwrap();
            let path = format!(
                "/apis/{}/{}s/{}",
                text("/apiVersion"),
                text("/kind").to_lowercase(),
                text("/metadata/name")
            );
            put(state, &path, object);
        }
        put(state, DEPLOYMENT, json!({"status": {"readyReplicas": 1}}));
        put(state, WEBHOOK, json!({}));
        change(state);
    });
    server
}

/// Keeps only the first `count` control planes.
fn shrink(state: &mut State, count: usize) {
    while state.machines.len() > count {
        state.machines.pop_last();
    }
    let etcd = &mut cluster_status(state)["etcd"];
    etcd["members"].as_array_mut().unwrap().truncate(count);
    etcd["voters"] = json!(count);
    etcd["healthy"] = json!(count);
}

/// The first request for each path gets this answer instead.
fn at_first(state: &mut State, mut answers: Vec<(&'static str, u16, Value)>) {
    state.fault = Some(Box::new(move |asked| {
        let path = asked.uri.split('?').next()?;
        let index = answers.iter().position(|(end, ..)| path.ends_with(end))?;
        let (_, code, body) = answers.remove(index);
        Some((code, body))
    }));
}

fn webhook_is_down() -> (&'static str, u16, Value) {
    let failure = status(500, "InternalError", "failed calling webhook");
    ("/ichor-system/talosoperations", 500, failure)
}

fn unready_pod(app: &str, age: i64) -> Value {
    json!({
        "metadata": {"name": format!("{app}-1"), "labels": {"app.kubernetes.io/name": app}, "creationTimestamp": ago(age)},
        "spec": {"nodeName": "node-cp-1"},
        "status": {"containerStatuses": [{"state": {"running": {"startedAt": ago(age)}}}]},
    })
}

fn node() -> Value {
    json!({
        "metadata": {"name": "node-cp-1", "labels": {"node-role.kubernetes.io/control-plane": ""}},
        "status": {"addresses": [{"type": "InternalIP", "address": "192.0.2.1"}], "nodeInfo": {"osImage": "Talos"}},
    })
}

/// Runs `command` with `-o json`.
#[track_caller]
fn document(server: &Server, command: &str, code: u8) -> Value {
    let ran = ichor(server, &format!("{command} -o json"));
    assert_eq!(ran.code, code, "{ran:?}");
    serde_json::from_str(&ran.out).unwrap()
}

/// The item of `list` whose `field` is `value`.
#[track_caller]
fn item(list: &Value, field: &str, value: &str) -> Value {
    let found = list
        .as_array()
        .unwrap()
        .iter()
        .find(|item| item[field] == value);
    found
        .unwrap_or_else(|| panic!("no {field} {value}: {list:#}"))
        .clone()
}

#[track_caller]
fn expect(ran: Ran, code: u8, present: &[&str], absent: &[&str]) {
    let text = ran.out + &ran.err;
    println!("{text}");
    assert_eq!(ran.code, code);
    for part in present {
        assert!(text.contains(part), "missing: {part}");
    }
    for part in absent {
        assert!(!text.contains(part), "unexpected: {part}");
    }
}

#[test]
fn doctor_does_not_wait_on_a_healthy_installation() {
    let ran = ichor(&installed(|_| {}), "doctor");
    assert_eq!((ran.code, ran.err.as_str()), (0, ""));
}

#[test]
fn doctor_waits_for_starting_pods() {
    let starting = |state: &mut State| {
        let pods = ["ichor-agent", "ichor-webhook-ca"].map(|app| unready_pod(app, 3));
        let answers = vec![
            (DEPLOYMENT, 200, json!({})),
            (PODS, 200, list(&pods)),
            (WEBHOOK, 200, json!({"webhooks": [{}]})),
            webhook_is_down(),
        ];
        at_first(state, answers);
    };
    let wrong = ["WRONG", "restart"];
    expect(
        ichor(&installed(starting), "doctor"),
        0,
        &["Waiting for"],
        &wrong,
    );
    expect(
        ichor(&installed(starting), "doctor --timeout=0"),
        4,
        &["unknown", "ichor-agent-1"],
        &wrong,
    );
}

#[test]
fn doctor_waits_until_the_agent_has_read_a_new_secret() {
    let written = |age| {
        installed(|state| {
            let secret = json!({"metadata": {"creationTimestamp": ago(age)}});
            put(state, "/api/v1/namespaces/default/secrets/t", secret);
            let invalid = json!([condition("Ready", "False", "CredentialsInvalid")]);
            let mut cluster = state.cluster.clone().unwrap();
            cluster["status"]["conditions"] = invalid.clone();
            cluster_status(state)["conditions"] = json!([condition("Ready", "True", "AllHealthy")]);
            // The machine's status follows one poll after the cluster's.
            let mut machine = state.machines["cp-1"].clone();
            machine["status"]["conditions"] = invalid;
            let machines = ("/talosmachines", 200, list(&[machine]));
            at_first(
                state,
                vec![
                    ("/talosclusters", 200, list(&[cluster])),
                    machines.clone(),
                    machines,
                ],
            );
        })
    };
    expect(
        ichor(&written(1), "doctor"),
        0,
        &["Waiting for"],
        &["config new"],
    );
    expect(
        ichor(&written(HOUR), "doctor"),
        4,
        &["config new"],
        &["Waiting for"],
    );
}

#[test]
fn doctor_points_to_the_kubelet_when_the_agents_node_is_not_ready() {
    let server = installed(|state| {
        let mut node = node();
        node["status"]["conditions"] = json!([{"type": "Ready", "status": "Unknown"}]);
        put(state, "/api/v1/nodes/node-cp-1", node);
        put(state, DEPLOYMENT, json!({}));
        put(state, PODS, list(&[unready_pod("ichor-agent", HOUR)]));
        at_first(state, vec![webhook_is_down()]);
        let machine = machine_status(state, "cp-1");
        machine["conditions"] = json!([condition("Ready", "False", "NodeNotReady")]);
        machine["configuration"] = json!([{"map": "machine.kubelet.extraArgs", "key": "max-pod", "value": "1", "state": "Applied"}]);
    });
    let advice = ["talosctl -n 192.0.2.1 logs kubelet", "kubectl edit tcp"];
    for command in ["doctor", "why"] {
        expect(ichor(&server, command), 4, &advice, &["restart"]);
    }
}

#[test]
fn doctor_points_to_the_log_of_a_failing_ca_publisher() {
    let server = installed(|state| {
        put(state, PODS, list(&[unready_pod("ichor-webhook-ca", HOUR)]));
        put(state, WEBHOOK, json!({"webhooks": [{}]}));
    });
    let logs = "kubectl logs -n ichor-system ichor-webhook-ca-1";
    expect(ichor(&server, "doctor"), 4, &[logs], &["restart"]);
}

#[test]
fn doctor_notices_changes_that_the_agent_ignores() {
    let deleted = installed(|state| {
        state.machines.get_mut("cp-4").unwrap()["metadata"]["deletionTimestamp"] = json!(ago(150));
    });
    let declared = installed(|state| *machine_status(state, "cp-4") = Value::Null);
    let patched = installed(|state| {
        let patch = json!({"metadata": {"name": "ttl", "creationTimestamp": ago(150)}});
        put(
            state,
            "/apis/ichor.maesh.dev/v1alpha1/talosconfigpatches",
            list(&[patch]),
        );
    });
    let admitted = installed(|state| {
        let status = json!({"admission": {"machineUID": "", "requestedBy": "alice"}});
        let metadata = json!({"name": "reboot", "creationTimestamp": ago(150)});
        put(
            state,
            "/apis/ichor.maesh.dev/v1alpha1/talosoperations",
            list(&[json!({"metadata": metadata, "status": status})]),
        );
    });
    for server in [deleted, declared, patched, admitted] {
        expect(
            ichor(&server, "doctor"),
            4,
            &["reconciliation:", "rollout restart"],
            &[],
        );
    }
}

#[test]
fn a_firewalled_machine_with_a_ready_node_is_not_treated_as_down() {
    let unreachable = |node_ready| {
        installed(|state| {
            shrink(state, 3);
            machine_status(state, "cp-3")["conditions"] = json!([
                condition("Ready", "False", "NodeUnreachable"),
                condition("NodeReady", node_ready, "Kubelet"),
            ]);
            let cluster = cluster_status(state);
            cluster["etcd"]["members"][2]["healthy"] = json!(false);
            cluster["conditions"] = json!([condition("Healthy", "False", "EtcdUnhealthy")]);
            let pod = json!({"spec": {"containers": [{"command": ["--cluster-cidr=10.244.0.0/16,fd00::/56"]}]}});
            put(state, "/api/v1/namespaces/kube-system/pods", list(&[pod]));
        })
    };
    let server = unreachable("True");
    for command in [
        "why",
        "why cp-3",
        "plan remove cp-3",
        "plan remove cp-1",
        "plan reboot cp-3",
        "plan reboot cp-1",
    ] {
        expect(
            ichor(&server, command),
            4,
            &["kubectl ichor doctor"],
            &["ichor remove"],
        );
    }
    let rule = "{subnet: 10.244.0.0/16}, {subnet: fd00::/56}";
    expect(
        ichor(&server, "doctor"),
        4,
        &["NetworkRuleConfig", rule],
        &[],
    );
    expect(
        ichor(&unreachable("False"), "why"),
        4,
        &["ichor remove cp-3"],
        &["kubectl ichor doctor"],
    );
}

const BOTH_PATCHES: [&str; 4] = [
    "kubernetesTalosAPIAccess",
    "KubeTalosAPIAccessConfig",
    "Warning:",
    "kubectl delete serviceaccounts.talos.dev",
];

fn rejected_account() -> Value {
    json!({"metadata": {"namespace": "default", "name": "t"}, "status": {"failureReason": "Namespace is not allowed: default"}})
}

#[test]
fn doctor_reports_a_talos_account_that_is_no_longer_renewed() {
    let server = installed(|state| {
        put(
            state,
            "/apis/talos.dev/v1alpha1/serviceaccounts",
            list(&[rejected_account()]),
        );
    });
    expect(ichor(&server, "doctor --timeout=0"), 4, &BOTH_PATCHES, &[]);
}

#[test]
fn init_prints_the_patches_only_if_talos_rejects_the_account() {
    let init = |answers| {
        let server = Server::start();
        server.with(|state| {
            put(state, "/api/v1/nodes", list(&[node()]));
            put(state, "/apis/talos.dev/v1alpha1", json!({}));
            at_first(state, answers);
        });
        ichor(&server, "init --apply")
    };
    expect(init(Vec::new()), 0, &[], &["talosctl"]);
    let path = "/serviceaccounts/main-talosconfig";
    let rejected = vec![
        (path, 404, status(404, "NotFound", "")),
        (path, 200, rejected_account()),
    ];
    expect(init(rejected), 0, &BOTH_PATCHES, &[]);
}

#[test]
fn the_reboot_plan_of_a_sole_control_plane_offers_the_override() {
    let plan = |nodes: &[Value]| {
        let server = installed(|state| {
            shrink(state, 1);
            put(state, "/api/v1/nodes", list(nodes));
        });
        let plan = document(&server, "plan reboot cp-1", 4);
        assert_eq!(
            plan["next"]["command"],
            "kubectl ichor reboot cp-1 --allow-downtime -w"
        );
        item(&plan["checks"], "rule", "drain")
    };
    // The only Node is not drained, so no pods are counted.
    assert_eq!(plan(&[node()])["before"], Value::Null);
    let worker = json!({"metadata": {"name": "worker-1"}});
    assert_eq!(plan(&[node(), worker])["before"], 0);
}

#[test]
fn a_control_plane_with_an_unready_static_pod_is_not_healthy() {
    let server = installed(|state| {
        machine_status(state, "cp-4")["conditions"] = json!([
            condition("Ready", "True", "Healthy"),
            condition("ControlPlaneReady", "False", "StaticPodNotReady"),
        ]);
    });
    let cause = ["StaticPodNotReady"];
    for command in ["status", "status cp-4"] {
        expect(ichor(&server, command), 0, &cause, &["healthy"]);
    }
    for command in ["why", "doctor", "plan remove cp-1"] {
        expect(ichor(&server, command), 4, &cause, &[]);
    }
    expect(ichor(&server, "plan remove cp-4"), 0, &[], &cause);
}

#[test]
fn a_container_is_not_advised_to_write_its_meta_partition() {
    let server = installed(|state| {
        let machine = machine_status(state, "cp-4");
        machine["platform"] = json!("container");
        machine["conditions"] = json!([condition("Ready", "True", "NoHardwareUUID")]);
    });
    for command in ["plan remove cp-4", "why cp-4"] {
        expect(ichor(&server, command), 4, &["skip-reset"], &["meta write"]);
    }
}

#[test]
fn the_verdict_and_the_counts_agree_after_adoption() {
    let server = installed(|state| {
        cluster_status(state)["controlPlanes"] = json!({"approved": 4, "healthy": 0});
    });
    expect(
        ichor(&server, "status -o wide"),
        0,
        &["demo: healthy", "4 approved, 4 healthy"],
        &[],
    );
    server.with(|state| {
        state
            .machines
            .values_mut()
            .for_each(|m| m["status"] = Value::Null);
    });
    expect(
        ichor(&server, "status -o wide"),
        0,
        &["demo: new", "4 approved, 0 healthy"],
        &[],
    );
}

#[test]
fn following_a_reboot_survives_a_restart_of_the_api_server() {
    let server = installed(|state| {
        let mut created = None;
        let mut failures = vec![403, 502];
        state.fault = Some(Box::new(move |asked| {
            if asked.method == "POST" && asked.uri.contains("/talosoperations") {
                let mut operation = asked.body.clone();
                operation["metadata"]["name"] = json!("reboot");
                return Some((201, created.insert(operation).clone()));
            }
            let Some(operation) = &mut created else {
                return asked
                    .uri
                    .contains("/talosoperations")
                    .then(|| (200, list(&[])));
            };
            operation["status"] = json!({"phase": "Complete"});
            Some(match failures.pop() {
                Some(code) => (code, status(code, "", "starting")),
                None => (200, list(std::slice::from_ref(operation))),
            })
        }));
    });
    expect(ichor(&server, "reboot cp-1 -w"), 0, &["starting"], &[]);
}

#[test]
fn a_failing_control_plane_stays_only_if_it_may_run_the_last_api_server() {
    for (own, peer, code) in [
        ("scheduler", "apiserver", 4),
        ("scheduler", "scheduler", 0),
        ("apiserver", "apiserver", 0),
    ] {
        let server = installed(|state| {
            for (name, pod) in [("cp-1", own), ("cp-2", peer)] {
                let cause = format!("kube-system/kube-{pod}-{name} not ready");
                machine_status(state, name)["apiServerReady"] = json!(pod != "apiserver");
                machine_status(state, name)["conditions"] = json!([
                    condition("Ready", "True", "Healthy"),
                    condition("ControlPlaneReady", "False", &cause),
                ]);
            }
        });
        expect(ichor(&server, "plan remove cp-1"), code, &[], &[]);
    }
}

#[test]
fn remove_retries_while_admission_is_unavailable() {
    let server = installed(|state| {
        let unreachable = "failed calling webhook \"gate.ichor.maesh.dev\"";
        let mut patch = Some((500, status(500, "InternalError", unreachable)));
        let mut delete = Some((503, refusal(503, "cannot-tell", "no answer")));
        state.fault = Some(Box::new(move |asked| match asked.method.as_str() {
            "PATCH" => patch.take(),
            "DELETE" => delete.take(),
            _ => None,
        }));
    });
    expect(ichor(&server, "remove cp-1 --yes"), 0, &[], &[]);
    let deletes = server
        .writes()
        .into_iter()
        .filter(|write| write.starts_with("DELETE"));
    assert!(deletes.count() >= 2);
    assert!(server.machine("cp-1")["metadata"]["deletionTimestamp"].is_string());
}

#[test]
fn doctor_prints_the_role_that_a_health_check_needs() {
    for (kind, allowed, state, command) in [
        ("Pool", true, "Ok", None),
        (
            "Pool",
            false,
            "Wrong",
            Some(
                "kubectl create clusterrole ichor-health-pools.example.com --verb=list --resource=pools.example.com",
            ),
        ),
        ("Typo", true, "Wrong", Some("kubectl api-resources")),
    ] {
        let server = installed(|state| {
            let check = json!({"apiVersion": "example.com/v1", "kind": kind, "namespace": "a", "expression": "true"});
            state.cluster.as_mut().unwrap()["spec"]["rollout"] = json!({"healthChecks": [check]});
            let resources = ["pools/status", "pools"]
                .map(|name| json!({"name": name, "kind": "Pool", "namespaced": true}));
            put(
                state,
                "/apis/example.com/v1",
                json!({"resources": resources}),
            );
            put(state, POOLS, list(&[json!({})]));
            state.fault = Some(Box::new(move |asked| {
                let expected = json!({"verb": "list", "group": "example.com", "resource": "pools", "namespace": "a"});
                (asked.body["spec"]["resourceAttributes"] == expected)
                    .then(|| (201, json!({"spec": {}, "status": {"allowed": allowed}})))
            }));
        });
        let checks = document(&server, "doctor", if state == "Ok" { 0 } else { 4 });
        let check = item(
            &checks,
            "check",
            &format!("health check {kind} in namespace a"),
        );
        assert_eq!(check["state"], state);
        assert_eq!(check["commands"][0].as_str(), command);
        assert_eq!(
            check
                .to_string()
                .contains(ichor_api::names::AGGREGATE_TO_HEALTH_CHECKS),
            !allowed
        );
    }
}

#[test]
fn doctor_reports_a_health_check_that_matches_nothing() {
    let more = json!({"metadata": {"continue": "next"}, "items": []});
    let forbidden = status(403, "Forbidden", "no");
    for (allow_empty, has_namespace, first_page, expected, text) in [
        (false, true, (200, list(&[])), "Wrong", "set allowEmpty"),
        (true, true, (200, list(&[])), "Ok", "no object matches"),
        (false, false, (200, list(&[])), "Wrong", "does not exist"),
        (true, false, (200, list(&[])), "Warning", "always passes"),
        (false, true, (200, more), "Ok", "can list"),
        (false, true, (403, forbidden), "Warning", "is unknown"),
    ] {
        let server = installed(|state| {
            let check = json!({"apiVersion": "example.com/v1", "kind": "Pool", "namespace": "a",
                "name": "main", "selector": "tier=1", "expression": "true", "allowEmpty": allow_empty});
            state.cluster.as_mut().unwrap()["spec"]["rollout"] = json!({"healthChecks": [check]});
            let pools = json!({"name": "pools", "kind": "Pool", "namespaced": true});
            put(state, "/apis/example.com/v1", json!({"resources": [pools]}));
            put(state, POOLS, list(&[json!({})]));
            if has_namespace {
                put(state, "/api/v1/namespaces/a", json!({}));
            }
            at_first(state, vec![(POOLS, first_page.0, first_page.1)]);
        });
        let checks = document(&server, "doctor", if expected == "Wrong" { 4 } else { 0 });
        let check = item(
            &checks,
            "check",
            "health check Pool a/main with labels tier=1",
        );
        assert_eq!(check["state"], expected, "{check}");
        assert!(check["message"].as_str().unwrap().contains(text), "{check}");
        let selectors = "labelSelector=tier%3D1&fieldSelector=metadata.name%3Dmain";
        assert!(server.asked().iter().any(|a| a.uri.contains(selectors)));
    }
}

#[test]
fn doctor_warns_about_a_cluster_without_backups_and_succeeds() {
    let checks = document(&installed(|_| {}), "doctor", 0);
    let check = item(&checks, "check", "backups of demo in default");
    assert_eq!(check["state"], "Warning");
}
