//! Tests `kubectl ichor report`.

use std::collections::BTreeMap;
use std::io::Read as _;

use base64::Engine as _;
use ichor_fake_kubernetes::RequestFault;
use ichor_fake_kubernetes::objects::object;
use ichor_fake_kubernetes::resources::{CORE_EVENT, LEASE, POD, SECRET};
use proptest::prelude::*;
use serde_json::json;

use crate::diagnosis::ago;
use crate::support::{Cluster, Ran};

const MESSAGE: &str = "failed to drain w-1 after 2m30s: 3 pods remain on Talos v1.14.1";

/// Runs the command, and unpacks its archive.
fn report(cluster: &Cluster) -> (Ran, BTreeMap<String, String>) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("report.tar.gz");
    let ran = cluster.exits(0, &format!("report --file {}", path.display()));
    let file = flate2::read::GzDecoder::new(std::fs::File::open(path).unwrap());
    let mut files = BTreeMap::new();
    for entry in tar::Archive::new(file).entries().unwrap() {
        let (mut entry, mut text) = (entry.unwrap(), String::new());
        entry.read_to_string(&mut text).unwrap();
        let name = entry.path().unwrap().display().to_string();
        files.insert(name.strip_prefix("ichor-report/").unwrap().to_owned(), text);
    }
    (ran, files)
}

/// Puts `message` wherever the agent, Talos or Kubernetes write free text.
fn quote_everywhere(cluster: &Cluster, message: &str) {
    let conditions = json!([{"type": "Ready", "status": "False", "reason": "NodeNotReady", "message": message, "lastTransitionTime": "2026-01-01T00:00:00Z"}]);
    cluster.patch_status(
        "talosmachines/w-1",
        json!({"conditions": conditions, "fieldOfALaterRelease": message}),
    );
    cluster.patch_status("talosconfigpatches/p1", json!({"conditions": conditions}));
    cluster.roll(json!({"phase": "Paused", "message": message}));
    let recent = json!({"metadata": {"creationTimestamp": ago(0)}});
    cluster.patch("top/rolling", recent);
    for namespace in ["default", "ichor-system"] {
        let involved = json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine", "name": "w-1"});
        let event = json!({"metadata": {"namespace": namespace}, "involvedObject": involved, "type": "Warning", "reason": "DrainFailed", "message": message});
        cluster.api.put(object(CORE_EVENT, "drain", event));
    }
    let lease = json!({"metadata": {"annotations": {"ichor.maesh.dev/note": message}}});
    cluster.api.put(object(LEASE, "ichor-demo", lease));
    let container = json!({"name": "agent", "args": ["run", message], "env": [{"name": "A", "value": message}]});
    let state = json!({"name": "agent", "restartCount": 1, "lastState": {"terminated": {"message": message}}});
    let metadata =
        json!({"namespace": "ichor-system", "labels": {"app.kubernetes.io/name": "ichor-agent"}});
    let pod = json!({"metadata": metadata, "spec": {"containers": [container]}, "status": {"containerStatuses": [state]}});
    cluster.api.put(object(POD, "agent-1", pod));
    let record = json!({"timestamp": "2026-01-01T00:00:00.123456Z", "level": "WARN", "target": "ichor_agent::drain", "fields": {"message": message, "name": message, "error": format!("{message:?}")}});
    let log = format!("{record}\nthread panicked: {message}\n");
    cluster.always("/pods/agent-1/log", RequestFault::Respond(200, log));
}

/// Puts `value` in a patch, and wherever a patch is copied or recorded.
fn patch_with(cluster: &Cluster, value: &str) {
    let text = json!({"machine": {"env": {"A": value}}}).to_string();
    let applied = json!({"spec": {"patch": text}}).to_string();
    let metadata = json!({
        "annotations": {"kubectl.kubernetes.io/last-applied-configuration": applied, "name": value},
        "labels": {"name": value},
        "managedFields": [{"manager": value, "fieldsV1": {value: {}}}],
    });
    cluster.patch(
        "talosconfigpatches/p1",
        json!({"metadata": metadata, "spec": {"patch": text}}),
    );
}

/// Puts `value` in the configuration records, which outlive a patch.
fn record(cluster: &Cluster, value: &str) {
    let change = json!({"map": "machine.certSANs", "key": value, "value": value});
    let entry = json!({"map": "machine.env", "key": value, "value": value, "before": value, "found": value, "replaces": [value], "saved": [value], "previous": {"value": value}, "state": "Applied"});
    let status = json!({"configuration": [entry], "pendingBootChanges": [change], "installer": {"endangeredKernelArgs": [value]}});
    cluster.patch_status("talosmachines/w-2", status);
}

fn secret() -> impl Strategy<Value = String> {
    prop_oneof![
        "[a-z]{16}",
        "[0-9]{12}",
        "(admin|root):[0-9]{5}",
        "2001:[0-9]{4}:[0-9]{4}::[0-9]{4}",
        "[0-9a-f]{32}",
        "[A-Za-z0-9+/]{43}=",
        r"[a-z0-9]{6}\.[a-z0-9]{16}",
        "[A-Za-z0-9]{8}[!-~][A-Za-z0-9]{8}",
        "[a-z]{10} [a-z]{10}\n[a-zäöü]{10}",
    ]
}

/// The ways in which a message can contain a value.
fn quoted(value: &str) -> String {
    let encoded = base64::engine::general_purpose::STANDARD.encode(value);
    format!(
        "{value} invalid value {value:?}, '{value}' (token={value}) https://admin:{value}@registry/path?token={value} Bearer {encoded} machine.env.{value}: w-1/{value}"
    )
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_planted_secret_is_in_a_report(secrets in prop::array::uniform4(secret())) {
        let [in_patch, in_record, in_secret, in_url] = &secrets;
        let cluster = Cluster::start();
        patch_with(&cluster, in_patch);
        record(&cluster, in_record);
        cluster.api.put(object(SECRET, "c", json!({"stringData": {"patch": in_secret}})));
        let gitops = json!({"repository": format!("https://git:{in_url}@git.example/infra.git")});
        cluster.patch_spec("talosclusters/demo", json!({"gitops": gitops}));
        quote_everywhere(&cluster, &secrets.each_ref().map(|secret| quoted(secret)).join(" "));

        let (ran, files) = report(&cluster);
        prop_assert!(!files.contains_key("missing.txt"), "{ran:?}");
        for secret in &secrets {
            let encoded = base64::engine::general_purpose::STANDARD.encode(secret);
            for form in [secret, &encoded] {
                // Any eight characters in a row count as a leak.
                for part in form.chars().collect::<Vec<_>>().windows(8).map(String::from_iter) {
                    for (name, text) in &files {
                        prop_assert!(!text.contains(&part), "{name} contains {part}: {text}");
                    }
                }
            }
        }
        // The result cannot depend on whether the user may read Secrets.
        prop_assert!(cluster.sent("secrets").is_empty());
    }
}

#[test]
fn values_that_are_ordinary_words_are_hidden_too() {
    let cluster = Cluster::start();
    patch_with(&cluster, "window");
    record(&cluster, "quorum is lost");
    let message = r#"window is invalid, quorum is lost, "schedule" `delay` 'drain' password=budget https://admin:drain@host"#;
    quote_everywhere(&cluster, message);
    let (_, files) = report(&cluster);
    let hidden = r#"*** is invalid, ***, "***" "***" '***' password=*** ***"#;
    assert!(
        files["agent/agent-1.log"].ends_with(&format!("{hidden}\n")),
        "{files:?}"
    );
    assert!(
        !files["talosconfigpatches.yaml"].contains("window"),
        "{files:?}"
    );
}

#[test]
fn a_schematic_cannot_be_downloaded_with_what_a_report_keeps() {
    let (cluster, id) = (Cluster::start(), "0123456789abcdef".repeat(4));
    let image = format!("factory.talos.dev/installer/{id}:v1.14.1");
    let installer = json!({"schematic": id, "installedImage": image});
    cluster.patch_status("talosmachines/w-2", json!({"installer": installer}));
    quote_everywhere(&cluster, &format!("failed to pull {image}"));
    let (_, files) = report(&cluster);
    assert!(
        files.values().all(|text| !text.contains(&id[..9])),
        "{files:?}"
    );
    let kept = "factory.talos.dev/installer/01234567:v1.14.1";
    assert!(files["talosmachines.yaml"].contains(kept), "{files:?}");
}

#[test]
fn a_report_keeps_what_a_maintainer_needs() {
    let cluster = Cluster::start();
    quote_everywhere(&cluster, MESSAGE);
    let (_, files) = report(&cluster);
    for (name, expected) in [
        ("versions.yaml", "v1.36.3"),
        ("why.txt", MESSAGE),
        ("why.txt", "kubectl ichor resume rolling"),
        ("talosclusters.yaml", "0000000000000001"),
        ("talosmachines.yaml", "192.0.2.7"),
        ("talosconfigpatches.yaml", "name: p1"),
        ("talosoperations.yaml", "phase: Paused"),
        ("events.yaml", "DrainFailed"),
        ("leases.yaml", "ichor-demo"),
        ("agent/pods.yaml", "restartCount: 1"),
        ("agent/agent-1.log", MESSAGE),
        ("agent/agent-1.log", "2026-01-01T00:00:00.123456Z"),
        ("agent/agent-1.previous.log", "ichor_agent::drain"),
    ] {
        assert!(files[name].contains(expected), "{name}: {}", files[name]);
    }
    assert_eq!(cluster.writes(), [""; 0]);
}

#[test]
fn forbidden_logs_are_reported_as_missing() {
    let cluster = Cluster::start();
    cluster.forbid("/log");
    quote_everywhere(&cluster, MESSAGE);
    let (ran, files) = report(&cluster);
    assert!(ran.err.contains("agent/agent-1.log is missing"), "{ran:?}");
    assert!(files["missing.txt"].contains("pods/log"), "{files:?}");
    assert!(files.contains_key("talosmachines.yaml") && !files.contains_key("agent/agent-1.log"));
}

#[test]
fn no_file_is_overwritten() {
    let (cluster, folder) = (Cluster::start(), tempfile::tempdir().unwrap());
    let path = folder.path().join("mine");
    std::fs::write(&path, "mine").unwrap();
    cluster.exits(1, &format!("report --file {}", path.display()));
    assert_eq!(std::fs::read_to_string(path).unwrap(), "mine");
    assert_eq!(folder.path().read_dir().unwrap().count(), 1);
}
