//! Tests the checks against a healthy installation and single faults.

use ichor_api::ConditionStatus;
use ichor_api::cluster::Mode;
use serde_json::json;

use super::installation::covers;
use super::*;
use crate::testing::{ago, clock, cluster, control_plane};

const ARGO: &str = "system:serviceaccount:argocd:argocd-application-controller";

fn from<T: serde::de::DeserializeOwned>(value: Value) -> T {
    serde_json::from_value(value).unwrap()
}

fn account(namespace: &str, name: &str) -> ServiceAccount {
    from(json!({"metadata": {"namespace": namespace, "name": name}}))
}

fn certificate_authority() -> k8s_openapi::ByteString {
    let mut params = rcgen::CertificateParams::default();
    params.not_before = rcgen::date_time_ymd(2026, 1, 1);
    params.not_after = rcgen::date_time_ymd(2027, 1, 1);
    let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap());
    k8s_openapi::ByteString(certificate.unwrap().pem().into_bytes())
}

/// A healthy installation without backups.
pub(super) fn well() -> Found {
    let container = json!({"name": "agent", "image": format!("ghcr.io/maesh-dev/ichor-agent:{OWN}"),
        "env": [{"name": EXEMPT, "value": ARGO}]});
    let agent = json!({
        "spec": {"replicas": 2, "selector": {}, "template": {"spec": {"containers": [container]}}},
        "status": {"readyReplicas": 2},
    });
    let webhook = json!({"webhooks": [{"name": "gate", "admissionReviewVersions": ["v1"], "sideEffects": "None",
        "clientConfig": {"caBundle": certificate_authority()}}]});
    let mut demo = cluster(&["cp-1"]);
    demo.spec.talos.config_secret_ref = Some(from(json!({"name": "base"})));
    demo.status.as_mut().unwrap().talosconfig_expires_at = Some(ago(-265 * DAY));
    Found {
        agent: Ok(Some(from(agent))),
        shipped: shipped()
            .into_iter()
            .map(|one| (one.clone(), Ok(Some(one))))
            .collect(),
        webhook: Ok(Some(from(webhook))),
        silence: Ok(None),
        gitops: Ok(Some(vec![
            account("argocd", "argocd-application-controller"),
            account("argocd", "argocd-server"),
        ])),
        talos_accounts: Ok(None),
        clusters: Ok(Some(vec![demo])),
        machines: Ok(Some(vec![control_plane("cp-1")])),
        listed: [("default".to_owned(), Ok(Some(())))].into(),
        health_checks: Vec::new(),
        given: Given::default(),
        evidence: Evidence::default(),
    }
}

#[test]
fn healthy_installation_passes_every_check() {
    let checks = checks(&well(), clock());
    assert_eq!(checks[0].state, State::Warning);
    assert!(checks[1..].iter().all(|check| check.state == State::Ok));
    insta::assert_snapshot!(lines(&checks).join("\n").replace(OWN, "VERSION"));
}

#[test]
fn ready_pods_without_a_leader_are_reported_instead_of_the_talosconfig() {
    let mut found = well();
    let lease = json!({"spec": {"renewTime": k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime(ago(600).0), "leaseDurationSeconds": 15}});
    found.evidence.election = Some(from(lease));
    let clusters = found.clusters.as_mut().unwrap().as_mut().unwrap();
    let etcd = clusters[0].status.as_mut().unwrap().etcd.as_mut().unwrap();
    etcd.observed_at = Some(ago(600));
    let mut checks = checks(&found, clock());
    checks.retain(|check| check.state == State::Wrong);
    assert_eq!(checks.len(), 1, "{checks:?}");
    assert_eq!(checks[0].check, "agent");
    assert!(checks[0].commands[0].starts_with("kubectl logs -n ichor-system"));
}

#[test]
fn failures_are_listed_first_with_a_fix() {
    fn there<T>(seen: &mut Seen<T>) -> &mut T {
        seen.as_mut().unwrap().as_mut().unwrap()
    }
    fn status(found: &mut Found) -> &mut ichor_api::TalosClusterStatus {
        there(&mut found.clusters)[0].status.as_mut().unwrap()
    }
    type Fault = fn(&mut Found);
    let faults: [(Fault, &str, &str); 13] = [
        (|f| f.agent = Ok(None), "agent:", INSTALL),
        (
            |f| there(&mut f.agent).status = None,
            "0/2",
            "describe -n ichor-system deployment/ichor-agent",
        ),
        (
            |f| {
                let spec = there(&mut f.agent).spec.as_mut().unwrap();
                let image = "registry:5000/agent:v99.0.0@sha256:0";
                spec.template.spec.as_mut().unwrap().containers[0].image = Some(image.into());
            },
            "v99.0.0",
            "make install",
        ),
        (
            |f| f.shipped[0].1 = Ok(Some(json!({"kind": "CustomResourceDefinition"}))),
            "talosclusters.ichor.maesh.dev",
            INSTALL,
        ),
        (|f| f.webhook = Ok(None), "webhook:", INSTALL),
        (
            |f| {
                let webhooks = there(&mut f.webhook).webhooks.as_mut().unwrap();
                webhooks[0].client_config.ca_bundle = None;
            },
            "webhook:",
            "deployment/ichor-webhook-ca",
        ),
        (
            |f| f.silence = Ok(Some("no endpoints".into())),
            "no endpoints",
            RESTART,
        ),
        (
            |f| f.gitops = Ok(Some(vec![account("flux", "kustomize-controller")])),
            "system:serviceaccount:flux:kustomize-controller",
            "",
        ),
        (
            |f| f.listed = [("default".to_owned(), Ok(None))].into(),
            "namespace default:",
            "kubectl ichor init --only-namespace --apply -n default",
        ),
        (
            |f| f.machines = Ok(None),
            "machines:",
            "kubectl ichor init --apply",
        ),
        (
            |f| status(f).talosconfig_expires_at = Some(ago(3 * DAY)),
            "talosconfig of demo in default:",
            "talosctl -n 192.0.2.1 config new --roles os:admin --crt-ttl 43800h ichor.talosconfig",
        ),
        (
            |f| status(f).etcd.as_mut().unwrap().observed_at = Some(ago(600)),
            "10m ago",
            RESTART,
        ),
        (
            |f| {
                let status = there(&mut f.machines)[0].status.as_mut().unwrap();
                status.conditions[0].status = ConditionStatus::False;
                status.conditions[0].reason = ichor_api::reason::Reason::NodeUnreachable;
                status.conditions[0].message = "connection refused".into();
            },
            "machine cp-1 in default: connection refused",
            "talosctl -n 192.0.2.1 version",
        ),
    ];
    for (fault, told, command) in faults {
        let mut found = well();
        fault(&mut found);
        let lines = lines(&checks(&found, clock()));
        assert!(lines[0].starts_with("WRONG"), "{lines:#?}");
        assert!(lines[0].contains(told), "{told}: {lines:#?}");
        assert!(lines[1].contains(command), "{command}: {lines:#?}");
    }
}

#[test]
fn forbidden_reads_are_reported_as_unknown() {
    let mut found = well();
    found.gitops = Err("User \"eve\" cannot list resource \"serviceaccounts\"".into());
    let checks = checks(&found, clock());
    assert_eq!(
        (checks[0].state, checks[1].state),
        (State::Unknown, State::Warning)
    );
    assert!(checks[0].message.contains("eve"));
}

#[test]
fn expiring_talosconfig_fails_unless_talos_renews_it() {
    let mut found = well();
    let state = |found: &Found| clusters(found, clock())[0].clone();
    let expire = |found: &mut Found, left: i64| {
        let cluster = &mut found.clusters.as_mut().unwrap().as_mut().unwrap()[0];
        cluster.status.as_mut().unwrap().talosconfig_expires_at = Some(ago(-left));
    };
    expire(&mut found, 31 * DAY);
    assert_eq!(state(&found).state, State::Ok);
    expire(&mut found, 29 * DAY);
    let due = state(&found);
    assert_eq!(due.state, State::Warning);
    expire(&mut found, 3600);
    assert_eq!(due.commands, state(&found).commands);
    assert_eq!(state(&found).state, State::Wrong);
    let mut account = json!({"metadata": {"namespace": "default", "name": "talosconfig"}});
    found.talos_accounts = Ok(Some(vec![account.clone()]));
    assert_eq!(state(&found).state, State::Ok);
    expire(&mut found, 0);
    assert_eq!(state(&found).state, State::Wrong);
    account["status"] = json!({"failureReason": "namespace is not allowed"});
    found.talos_accounts = Ok(Some(vec![account]));
    let check = state(&found);
    assert!(check.message.contains("namespace is not allowed"));
    assert!(
        check.commands[0].contains("kubernetesTalosAPIAccess"),
        "{check:?}"
    );
}

#[test]
fn roles_are_described_and_fail_only_if_the_spec_needs_more() {
    use Mode::{Manage, Observe};
    use State::{Ok as Passes, Wrong};

    let both = "os:reader os:etcd:backup";
    for (mode, roles, has_backup, state, text) in [
        (Manage, "os:admin", true, Passes, "allow everything"),
        (Observe, both, true, Passes, "Manage mode need os:admin"),
        (Observe, "os:reader", false, Passes, "need os:etcd:backup"),
        (Observe, "os:reader", true, Wrong, "role os:etcd:backup"),
        (Observe, "os:etcd:backup", true, Wrong, "role os:reader"),
        (Manage, both, false, Wrong, "role os:admin"),
    ] {
        let mut found = well();
        let cluster = &mut found.clusters.as_mut().unwrap().as_mut().unwrap()[0];
        let s3 = json!({"bucket": "b", "credentialsSecretRef": {"name": "s"}});
        cluster.spec.mode = Some(mode);
        cluster.spec.backup = has_backup.then(|| from(json!({"s3": s3, "recipients": ["a"]})));
        cluster.status.as_mut().unwrap().talosconfig_roles =
            roles.split(' ').map(str::to_owned).collect();
        let check = clusters(&found, clock()).remove(0);
        assert!(
            check.state == state && check.message.contains(text),
            "{check:?}"
        );

        let account = json!({"metadata": {"namespace": "default", "name": "talos"}});
        found.talos_accounts = Ok(Some(vec![account]));
        for check in [check, clusters(&found, clock()).remove(0)] {
            let commands = check.commands.concat();
            let asks_for = ["os:admin", "os:etcd:backup"].map(|role| commands.contains(role));
            let repairs_observe = state == Wrong && mode == Observe;
            let expected = [!repairs_observe && roles != "os:admin", repairs_observe];
            assert_eq!(asks_for, expected, "{check:?}");
        }
    }
}

#[test]
fn tuppr_is_only_a_warning_beside_an_observed_cluster() {
    for (mode, state) in [
        (Mode::Manage, State::Wrong),
        (Mode::Observe, State::Warning),
    ] {
        let mut found = well();
        found.evidence.tuppr = vec!["TalosUpgrade talos".to_owned()];
        found.clusters.as_mut().unwrap().as_mut().unwrap()[0]
            .spec
            .mode = Some(mode);
        assert_eq!(tuppr::conflict(&found).unwrap().state, state);
    }
}

#[test]
fn comparison_ignores_server_defaults_but_detects_missing_fields() {
    let shipped = json!({"rules": [{"verbs": ["get", "list"], "minimum": 0.0, "properties": {}}]});
    let there = json!({"rules": [{"verbs": ["x"]}, {"verbs": ["list", "get"], "minimum": 0}], "status": {}});
    assert!(covers(&there, &shipped));
    assert!(!covers(
        &json!({"rules": [{"verbs": ["get"], "minimum": 0}]}),
        &shipped
    ));
    assert!(self::shipped().len() > 8);
}

#[test]
fn default_gitops_accounts_are_exempt_under_the_shipped_webhook_configuration() {
    let mut found = well();
    found.gitops = Ok(Some(vec![account("flux-system", "kustomize-controller")]));
    assert_eq!(gitops(&found).state, State::Wrong);
    let shipped: Vec<Value> =
        serde_saphyr::from_multiple(include_str!("../../../../../deploy/base/webhook.yaml"))
            .unwrap();
    found.webhook = Ok(shipped
        .into_iter()
        .find(|object| object["webhooks"].is_array())
        .map(from));
    assert_eq!(gitops(&found).state, State::Ok);
}

#[test]
fn a_crd_may_differ_only_in_descriptions_and_additions() {
    let state = |edit: fn(&mut Value)| {
        let mut found = well();
        let mut crd = found.shipped[0].0.clone();
        edit(&mut crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"]);
        found.shipped[0].1 = Ok(Some(crd));
        in_step(&found).state
    };
    assert_eq!(
        state(|spec| spec["properties"]["talos"]["description"] = json!("Reworded.")),
        State::Ok
    );
    assert_eq!(state(|spec| spec["required"] = json!([])), State::Wrong);
    let renamed = |spec: &mut Value| {
        let fields = spec["properties"].as_object_mut().unwrap();
        let talos = fields.remove("talos").unwrap();
        fields.extend([("one".to_owned(), talos.clone()), ("two".to_owned(), talos)]);
    };
    assert_eq!(state(renamed), State::Wrong);
}
