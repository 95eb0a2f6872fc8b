//! What the commands report and advise in states that occur on real clusters.

mod reports;

use ichor_fake_kubernetes::RequestFault;
use ichor_fake_kubernetes::objects::{self, object, patched};
use ichor_fake_kubernetes::resources::{
    DEPLOYMENT, NAMESPACE, POD, Resource, SECRET, TALOS_ACCOUNT, WEBHOOKS,
};
use k8s_openapi::jiff::{SignedDuration, Timestamp};
use kubectl_ichor::internal::shipped;
use serde_json::{Value, json};

use crate::support::cluster::{DEMO, node};
use crate::support::{Cluster, Ran, ichor, refusal, response, status};

const POOL: Resource = Resource {
    plural: "pools",
    kind: "Pool",
    api_version: "example.com/v1",
    is_namespaced: true,
};
const READY: [&str; 3] = ["Ready", "True", "Healthy"];
const HOUR: i64 = 3600;

pub fn ago(seconds: i64) -> String {
    (Timestamp::now() - SignedDuration::from_secs(seconds)).to_string()
}

fn list(items: &[Value]) -> RequestFault {
    response(json!({"metadata": {"resourceVersion": "1"}, "items": items}))
}

/// A condition that has just changed.
pub fn condition(type_: &str, status: &str, reason: &str) -> Value {
    let fields = json!({"message": reason, "lastTransitionTime": ago(0)});
    patched(objects::condition(type_, status, reason), fields)
}

/// Replaces the conditions with ones that have just changed.
fn report(server: &Cluster, key: &str, conditions: &[[&str; 3]]) {
    let conditions = conditions.iter().map(|[a, b, c]| condition(a, b, c));
    server.patch_status(key, json!({"conditions": conditions.collect::<Value>()}));
}

/// A healthy installation with four control planes.
pub fn installed() -> Cluster {
    let server = Cluster::with_control_planes(4);
    for name in ["cp-1", "cp-2", "cp-3", "cp-4"] {
        server.patch_status(&format!("tm/{name}"), json!({"identity": {"nodeID": name}}));
    }
    server.patch_status(DEMO, json!({"talosconfigExpiresAt": ago(-1000 * HOUR)}));
    for object in shipped() {
        server.api.put(object);
    }
    let agent = json!({"metadata": {"namespace": "ichor-system"}, "status": {"readyReplicas": 1}});
    server.api.put(object(DEPLOYMENT, "ichor-agent", agent));
    server.api.put(object(WEBHOOKS, "ichor", json!({})));
    server
}

fn fail_webhook_once(server: &Cluster) {
    let failure = status(500, "InternalError", "failed calling webhook");
    server.once("/ichor-system/talosoperations", failure);
}

fn unready_pod(app: &str, age: i64) -> Value {
    let pod = json!({
        "metadata": {"namespace": "ichor-system", "labels": {"app.kubernetes.io/name": app}, "creationTimestamp": ago(age)},
        "spec": {"nodeName": "node-cp-1"},
        "status": {"containerStatuses": [{"state": {"running": {"startedAt": ago(age)}}}]},
    });
    object(POD, &format!("{app}-1"), pod)
}

/// The item of `list` whose `field` is `value`.
#[track_caller]
pub fn item(list: &Value, field: &str, value: &str) -> Value {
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
    let ran = ichor(&installed(), "doctor");
    assert_eq!((ran.code, ran.err.as_str()), (0, ""));
}

#[test]
fn doctor_waits_for_starting_pods() {
    let starting = |words| {
        let server = installed();
        let pods = ["ichor-agent", "ichor-webhook-ca"].map(|app| unready_pod(app, 3));
        server.once("/deployments/ichor-agent", response(json!({})));
        server.once("/ichor-system/pods", list(&pods));
        server.once("/validatingwebhook", response(json!({"webhooks": [{}]})));
        fail_webhook_once(&server);
        ichor(&server, words)
    };
    let wrong = ["WRONG", "restart"];
    expect(starting("doctor"), 0, &["Waiting for"], &wrong);
    let unknown = ["unknown", "ichor-agent-1"];
    expect(starting("doctor --timeout=0"), 4, &unknown, &wrong);
}

#[test]
fn doctor_waits_until_the_agent_has_read_a_new_secret() {
    let doctor = |age| {
        let server = installed();
        let secret = json!({"metadata": {"creationTimestamp": ago(age)}});
        server.api.put(object(SECRET, "talosconfig", secret));
        report(&server, DEMO, &[["Ready", "True", "AllHealthy"]]);
        let invalid =
            json!({"status": {"conditions": [condition("Ready", "False", "CredentialsInvalid")]}});
        let stale = |key| list(&[patched(server.get(key), invalid.clone())]);
        server.once("/talosclusters", stale(DEMO));
        // The machine's status follows one poll after the cluster's.
        server.once("/talosmachines", stale("tm/cp-1"));
        server.once("/talosmachines", stale("tm/cp-1"));
        ichor(&server, "doctor")
    };
    expect(doctor(1), 0, &["Waiting for"], &["config new"]);
    expect(doctor(HOUR), 4, &["config new"], &["Waiting for"]);
}

#[test]
fn doctor_points_to_the_kubelet_when_the_agents_node_is_not_ready() {
    let server = installed();
    server.api.put(node("node-cp-1", true, 1));
    server.set_conditions("nodes/node-cp-1", &[["Ready", "Unknown", ""]]);
    server.patch_status("ichor-system/deployments/ichor-agent", Value::Null);
    server.api.put(unready_pod("ichor-agent", HOUR));
    fail_webhook_once(&server);
    report(&server, "tm/cp-1", &[["Ready", "False", "NodeNotReady"]]);
    let entry = json!({"map": "machine.kubelet.extraArgs", "key": "max-pod", "value": "1", "state": "Applied"});
    server.patch_status("tm/cp-1", json!({"configuration": [entry]}));
    let advice = ["talosctl -n 192.0.2.1 logs kubelet", "kubectl edit tcp"];
    for command in ["doctor", "why"] {
        expect(ichor(&server, command), 4, &advice, &["restart"]);
    }
}

#[test]
fn doctor_points_to_the_log_of_a_failing_ca_publisher() {
    let server = installed();
    server.api.put(unready_pod("ichor-webhook-ca", HOUR));
    server
        .api
        .put(object(WEBHOOKS, "ichor", json!({"webhooks": [{}]})));
    let logs = "kubectl logs -n ichor-system ichor-webhook-ca-1";
    expect(ichor(&server, "doctor"), 4, &[logs], &["restart"]);
}

#[test]
fn doctor_notices_changes_that_the_agent_ignores() {
    let [deleted, declared, patched, admitted] = [(); 4].map(|()| installed());
    deleted.patch(
        "tm/cp-4",
        json!({"metadata": {"deletionTimestamp": ago(150)}}),
    );
    declared.patch_status("tm/cp-4", Value::Null);
    patched.api.put(objects::config_patch("ttl"));
    admitted.roll(json!({"admission": {"machineUID": "", "requestedBy": "alice"}}));
    for server in [deleted, declared, patched, admitted] {
        let advice = ["reconciliation:", "rollout restart"];
        expect(ichor(&server, "doctor"), 4, &advice, &[]);
    }
}

#[test]
fn a_firewalled_machine_with_a_ready_node_is_not_treated_as_down() {
    let unreachable = |node_ready| {
        let server = installed();
        server.keep_control_planes(3);
        let unreachable = ["Ready", "False", "NodeUnreachable"];
        report(
            &server,
            "tm/cp-3",
            &[unreachable, ["NodeReady", node_ready, "Kubelet"]],
        );
        server.fail_member(2);
        report(&server, DEMO, &[["Healthy", "False", "EtcdUnhealthy"]]);
        let pod = json!({
            "metadata": {"namespace": "kube-system", "labels": {"k8s-app": "kube-controller-manager"}},
            "spec": {"containers": [{"command": ["--cluster-cidr=10.244.0.0/16,fd00::/56"]}]},
        });
        server.api.put(object(POD, "manager", pod));
        server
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
    let status = json!({"failureReason": "Namespace is not allowed: default"});
    object(TALOS_ACCOUNT, "talosconfig", json!({"status": status}))
}

#[test]
fn doctor_reports_a_talos_account_that_is_no_longer_renewed() {
    let server = installed();
    server.api.put(rejected_account());
    expect(ichor(&server, "doctor --timeout=0"), 4, &BOTH_PATCHES, &[]);
}

#[test]
fn init_prints_the_patches_only_if_talos_rejects_the_account() {
    let [accepting, rejecting] = [(); 2].map(|()| {
        let server = Cluster::empty();
        server.api.put(node("node-cp-1", true, 1));
        server.api.serve(TALOS_ACCOUNT);
        server
    });
    expect(ichor(&accepting, "init --apply"), 0, &[], &["talosctl"]);
    let read = "GET .*/serviceaccounts/main-talosconfig";
    rejecting.once(read, status(404, "NotFound", ""));
    rejecting.once(read, response(rejected_account()));
    expect(ichor(&rejecting, "init --apply"), 0, &BOTH_PATCHES, &[]);
}

#[test]
fn the_reboot_plan_of_a_sole_control_plane_offers_the_override() {
    let server = installed();
    server.keep_control_planes(1);
    let plan_with = |node| {
        server.api.put(node);
        let plan = server.json(4, "plan reboot cp-1");
        assert_eq!(
            plan["next"]["command"],
            "kubectl ichor reboot cp-1 --allow-downtime -w"
        );
        item(&plan["checks"], "rule", "drain")
    };
    // The only Node is not drained, so no pods are counted.
    assert_eq!(plan_with(node("node-cp-1", true, 1))["before"], Value::Null);
    assert_eq!(plan_with(node("worker-1", false, 7))["before"], 0);
}

#[test]
fn a_control_plane_with_an_unready_static_pod_is_not_healthy() {
    let server = installed();
    let unready = ["ControlPlaneReady", "False", "StaticPodNotReady"];
    report(&server, "tm/cp-4", &[READY, unready]);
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
    let server = installed();
    server.patch_status("tm/cp-4", json!({"platform": "container"}));
    report(&server, "tm/cp-4", &[["Ready", "True", "NoHardwareUUID"]]);
    for command in ["plan remove cp-4", "why cp-4"] {
        expect(ichor(&server, command), 4, &["skip-reset"], &["meta write"]);
    }
}

#[test]
fn the_verdict_and_the_counts_agree_after_adoption() {
    let server = installed();
    let counts = json!({"approved": 4, "healthy": 0});
    server.patch_status(DEMO, json!({"controlPlanes": counts}));
    expect(
        ichor(&server, "status -o wide"),
        0,
        &["demo: healthy", "4 approved, 4 healthy"],
        &[],
    );
    for number in 1..=4 {
        server.patch_status(&format!("tm/cp-{number}"), Value::Null);
    }
    expect(
        ichor(&server, "status -o wide"),
        0,
        &["demo: new", "4 approved, 0 healthy"],
        &[],
    );
}

#[test]
fn following_a_reboot_survives_a_restart_of_the_api_server() {
    let server = installed();
    let spec = json!({"node": {"machineRef": {"name": "cp-1"}, "action": "Reboot"}});
    server.put_operation("reboot", spec, json!({"phase": "Running"}));
    let watch = "/talosoperations.*metadata.name%3Dreboot";
    server.once(watch, status(502, "", "starting"));
    server.once(watch, status(403, "", "starting"));
    let complete = json!({"status": {"phase": "Complete"}});
    server.race(watch, 1, "top/reboot", complete);
    expect(ichor(&server, "reboot cp-1 -w"), 0, &["starting"], &[]);
}

#[test]
fn a_failing_control_plane_stays_only_if_it_may_run_the_last_api_server() {
    for (own, peer, code) in [
        ("scheduler", "apiserver", 4),
        ("scheduler", "scheduler", 0),
        ("apiserver", "apiserver", 0),
    ] {
        let server = installed();
        for (name, pod) in [("cp-1", own), ("cp-2", peer)] {
            let (key, cause) = (
                format!("tm/{name}"),
                format!("kube-system/kube-{pod}-{name} not ready"),
            );
            server.patch_status(&key, json!({"apiServerReady": pod != "apiserver"}));
            report(
                &server,
                &key,
                &[READY, ["ControlPlaneReady", "False", &cause]],
            );
        }
        expect(ichor(&server, "plan remove cp-1"), code, &[], &[]);
    }
}

#[test]
fn remove_retries_while_admission_is_unavailable() {
    let server = installed();
    let unreachable = "failed calling webhook \"gate.ichor.maesh.dev\"";
    server.once("PATCH", status(500, "InternalError", unreachable));
    server.once("DELETE", refusal(503, "cannot-tell", "no answer"));
    server.exits(0, "remove cp-1 --yes");
    assert!(server.sent("DELETE").len() >= 2);
    assert!(server.get("tm/cp-1")["metadata"]["deletionTimestamp"].is_string());
}

/// An installation with a health check of the kind `Pool`, which the agent may list if `allowed`.
fn checking(check: Value, allowed: bool) -> Cluster {
    let server = installed();
    let base = json!({"apiVersion": "example.com/v1", "kind": "Pool", "namespace": "a", "expression": "true"});
    let rollout = json!({"healthChecks": [patched(base, check)]});
    server.patch_spec(DEMO, json!({"rollout": rollout}));
    server.api.serve(POOL);
    if allowed {
        let rule = json!({"verbs": ["list"], "apiGroups": ["example.com"], "resources": ["pools"], "namespace": "a"});
        server.api.allow_health_checks(rule);
    }
    server
}

fn pool() -> Value {
    let metadata = json!({"namespace": "a", "labels": {"tier": "1"}});
    object(POOL, "main", json!({"metadata": metadata}))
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
        let server = checking(json!({"kind": kind}), allowed);
        server.api.put(pool());
        // A subresource has the same kind.
        let resources = ["pools/status", "pools"]
            .map(|name| json!({"name": name, "kind": "Pool", "namespaced": true}));
        server.always(
            "/example.com/v1$",
            response(json!({"resources": resources})),
        );
        let checks = server.json(if state == "Ok" { 0 } else { 4 }, "doctor");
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
    let more = response(json!({"metadata": {"continue": "next"}, "items": []}));
    let forbidden = status(403, "Forbidden", "no");
    for (allow_empty, has_namespace, first_page, expected, text) in [
        (false, true, list(&[]), "Wrong", "set allowEmpty"),
        (true, true, list(&[]), "Ok", "no object matches"),
        (false, false, list(&[]), "Wrong", "does not exist"),
        (true, false, list(&[]), "Warning", "always passes"),
        (false, true, more, "Ok", "can list"),
        (false, true, forbidden, "Warning", "is unknown"),
    ] {
        let check = json!({"name": "main", "selector": "tier=1", "allowEmpty": allow_empty});
        let server = checking(check, true);
        server.api.put(pool());
        if has_namespace {
            server.api.put(object(NAMESPACE, "a", json!({})));
        }
        server.once("/namespaces/a/pools", first_page);
        let checks = server.json(if expected == "Wrong" { 4 } else { 0 }, "doctor");
        let check = item(
            &checks,
            "check",
            "health check Pool a/main with labels tier=1",
        );
        assert_eq!(check["state"], expected, "{check}");
        assert!(check["message"].as_str().unwrap().contains(text), "{check}");
        let selectors = "labelSelector=tier%3D1&fieldSelector=metadata.name%3Dmain";
        assert!(!server.sent(selectors).is_empty());
    }
}

#[test]
fn doctor_warns_about_a_cluster_without_backups_and_succeeds() {
    let checks = installed().json(0, "doctor");
    let check = item(&checks, "check", "backups of demo in default");
    assert_eq!(check["state"], "Warning");
}
