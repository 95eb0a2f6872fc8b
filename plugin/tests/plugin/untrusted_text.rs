//! Text from objects cannot control the terminal, add lines or change a suggested command.

use std::path::Path;

use ichor_fake_kubernetes::objects::{self, object, patched};
use ichor_fake_kubernetes::resources::{BUDGET, POD};
use ichor_text::is_unprintable;
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use serde_json::{Value, json};

use crate::diagnosis::{ago, condition, installed};
use crate::support::cluster::DEMO;
use crate::support::{Cluster, ichor, status};

/// Names that combine shell, terminal and URL syntax.
fn hostile_names() -> impl Iterator<Item = String> {
    const PARTS: &[&str] = &[
        "$(echo x)",
        "`echo x`",
        "; echo x",
        "'",
        "\"",
        "\\",
        " ",
        "*",
        "?a#",
        "$PATH",
        "{a,b}",
        "\nFORGED",
        "\rFORGED",
        "\t",
        "\x1b[31m",
        "\x1b[2J",
        "\x1b]0;t\x07",
        "\u{9b}2J",
        "\u{202e}",
        "\u{2028}",
    ];
    let mut random = StdRng::seed_from_u64(1);
    [PARTS.len(), 1, 2, 3, 4, 5, 6, 8]
        .into_iter()
        .map(move |length| {
            let parts: String = PARTS
                .choose_multiple(&mut random, length)
                .copied()
                .collect();
            format!("hostile{parts}")
        })
}

/// A cluster with `text` in a PodDisruptionBudget, a Secret reference, a patch key and messages.
fn cluster(text: &str, budget_spec: Value) -> Cluster {
    let server = installed();
    let failing = |type_, reason| {
        let message = json!({"message": format!("{reason} {text}")});
        patched(condition(type_, "False", reason), message)
    };
    let ready = condition("Ready", "True", "Healthy");
    let pod = json!({
        "metadata": {"namespace": "shop", "labels": {"app": "web"}, "ownerReferences": [
            {"apiVersion": "apps/v1", "kind": "ReplicaSet", "name": text, "uid": "r", "controller": true},
        ]},
        "spec": {
            "nodeName": "node-cp-1",
            "containers": [{"name": "web", "volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
            "volumes": [{"name": "data", "hostPath": {"path": format!("/var/{text}")}}],
        },
        "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
    });
    let budget = json!({
        "metadata": {"namespace": "shop", "generation": 1},
        "spec": patched(budget_spec, json!({"selector": {"matchLabels": {"app": "web"}}})),
        "status": {"observedGeneration": 1, "disruptionsAllowed": 0, "currentHealthy": 1, "desiredHealthy": 1, "expectedPods": 1},
    });
    server.api.put(object(POD, "web-1", pod));
    server.api.put(object(BUDGET, text, budget));

    let status = json!({
        "identity": null,
        "conditions": [ready, failing("Removal", "DrainFailed")],
        "talosVersion": text,
        "drain": {"total": 1, "evicted": 0, "remaining": 1, "pods": [{
            "namespace": "shop", "name": "web-1", "reason": "Budget", "message": text,
            "budget": {"name": text, "allowed": 0, "current": 1, "desired": 1},
        }]},
    });
    let removed = json!({"metadata": {"deletionTimestamp": ago(60)}, "status": status});
    server
        .api
        .put(patched(objects::worker("worker-1", 1), removed));

    let drifted = json!({
        "conditions": [ready, failing("ConfigApplied", "Conflict")],
        "configuration": [{"map": "machine.sysctls", "key": text, "value": text, "found": format!("{{{text}"), "state": "Conflict"}],
    });
    server.patch_status("tm/cp-2", drifted);

    let status = json!({
        "conditions": [failing("Ready", "CredentialsInvalid")],
        "etcd": {"message": text},
        "removals": [{"machine": "old", "uid": "old", "requestedBy": text, "requestedAt": ago(9), "finishedAt": ago(1), "outcome": "Wiped"}],
    });
    let spec = json!({"talos": {"credentialsSecretRef": {"name": text}}});
    server.patch(DEMO, json!({"spec": spec, "status": status}));
    server
}

#[track_caller]
fn assert_inert(server: &Cluster, command: &str) {
    let ran = ichor(server, command);
    let text = ran.out + &ran.err;
    assert!(text.contains("hostile"), "{command}: {text:?}");
    for line in text.split('\n') {
        let is_forged = line.trim_start().starts_with("FORGED");
        assert!(
            !is_forged && !line.contains(is_unprintable),
            "{command}: {line:?}"
        );
    }
}

#[test]
fn objects_and_errors_add_no_control_characters_or_lines() {
    for name in hostile_names() {
        let server = cluster(&name, json!({}));
        for command in [
            "plan remove cp-1",
            "plan remove cp-1 -o wide",
            "plan remove worker-1",
            "why",
            "why old",
            "why -o json",
            "status",
            "status -o wide",
            "status worker-1",
            "status cp-2",
            "status old",
            "drain worker-1",
            "config diff",
            "config diff -o json",
            "history",
            "doctor --timeout=0",
        ] {
            assert_inert(&server, command);
        }
        let yaml = ichor(&server, "config diff -o yaml").out;
        assert!(
            !yaml.contains(|c: char| c.is_control() && !"\n\t".contains(c)),
            "{yaml:?}"
        );

        server.always("", status(400, "BadRequest", &name));
        for command in [
            "plan remove cp-1",
            "why",
            "status",
            "drain cp-1",
            "config diff",
        ] {
            assert_inert(&server, command);
        }
    }
}

/// The arguments that bash passes to kubectl for the suggested line that starts with `start`.
fn pasted(server: &Cluster, command: &str, start: &str) -> Vec<String> {
    let out = ichor(server, command).out;
    let line = out
        .lines()
        .find(|line| line.trim_start().starts_with(start));
    let line = line
        .unwrap_or_else(|| panic!("{command}: {out}"))
        .trim_end_matches("&&");
    let script = format!(r#"kubectl() {{ printf '%s\0' "$@"; }}; {line}"#);
    let ran = std::process::Command::new("bash")
        .args(["-r", "-c", &script])
        .output()
        .unwrap();
    assert!(ran.status.success(), "{ran:?}");
    let words = String::from_utf8(ran.stdout).unwrap();
    words.split_terminator('\0').map(str::to_owned).collect()
}

#[test]
fn a_pasted_command_passes_each_name_as_one_argument() {
    const PATCH: &str = r#"{"spec":{"maxUnavailable":1,"minAvailable":null}}"#;
    for name in hostile_names() {
        let (other, never) = (
            cluster(&name, json!({})),
            cluster(&name, json!({"maxUnavailable": 0})),
        );
        for command in ["plan remove cp-1", "why worker-1"] {
            assert_eq!(
                pasted(&other, command, "kubectl describe"),
                ["describe", "pdb", &name, "-n", "shop"]
            );
            assert_eq!(
                pasted(&never, command, "kubectl patch"),
                [
                    "patch", "pdb", &name, "--type", "merge", "-p", PATCH, "-n", "shop"
                ]
            );
        }
        assert_eq!(
            pasted(&other, "doctor --timeout=0", "kubectl label")[..5],
            ["label", "secret", &name, "-n", "default"]
        );
    }
}

/// Whether a source line puts a format placeholder into a command as an argument. A placeholder
/// that directly follows a word is the suffix of connection flags, which is already quoted.
fn formats_a_command(line: &str) -> bool {
    ["kubectl ", "talosctl ", "flux suspend ", "argocd app "]
        .iter()
        .any(|program| {
            line.match_indices(program).any(|(at, _)| {
                let ends = ["\"", "\\n", ". ", ", ", "; ", ": ", ")", "`"];
                let rest = &line[at..];
                let end = ends.iter().filter_map(|end| rest.find(end)).min();
                let command = rest[..end.unwrap_or(rest.len())].replace("{{", "");
                command.match_indices('{').any(|(at, _)| {
                    command[..at].ends_with([' ', '=', '/', '\'']) && command[at..].contains('}')
                })
            })
        })
}

fn scan(path: &Path, found: &mut Vec<String>) {
    if path.file_stem().is_some_and(|stem| stem == "tests") {
        return;
    }
    if path.is_dir() {
        for entry in path.read_dir().unwrap() {
            scan(&entry.unwrap().path(), found);
        }
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let source = std::fs::read_to_string(path).unwrap();
        let product = source.split("\nmod tests {").next().unwrap();
        for (number, line) in (1..).zip(product.lines().map(str::trim)) {
            if !line.starts_with("//") && formats_a_command(line) {
                found.push(format!("{}:{number}: {line}", path.display()));
            }
        }
    }
}

#[test]
fn product_code_builds_commands_with_the_quoting_builder() {
    assert!(formats_a_command(
        r#"format!("kubectl describe pdb {name}{here}")"#
    ));
    assert!(!formats_a_command(r#"format!("kubectl ichor why{here}")"#));
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut found = Vec::new();
    for directory in ["agent", "crates", "plugin", "webhook"] {
        assert!(root.join(directory).is_dir());
        scan(&root.join(directory), &mut found);
    }
    assert!(
        found.is_empty(),
        "use ichor_text::shell::Command:\n{}",
        found.join("\n")
    );
}
