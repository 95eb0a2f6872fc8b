//! Applying an export, or running `make deploy` again, must lose no setting.
//!
//! Needs kubectl: its client-side and server-side apply decide which fields remain.

use std::process::Command;

use ichor_test_env::bed_playground::Playground;
use proptest::prelude::*;
use serde_json::{Value, json};

const INSTANCE: &str = "app.kubernetes.io/instance";

fn playground() -> Playground {
    Playground::up(&["--control-planes", "1", "--workers", "1"])
}

fn kubectl(playground: &Playground, line: &str) -> String {
    let output = playground.kubectl(&line.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// A client-side apply also removes the fields that only the previous one had.
fn apply(playground: &Playground, manifests: &str) {
    let file = playground.state.join("manifests");
    std::fs::write(&file, manifests).unwrap();
    kubectl(playground, &format!("apply -f {}", file.display()));
}

fn stored(playground: &Playground) -> Vec<Value> {
    let mut list: Value =
        serde_json::from_str(&kubectl(playground, "get tcl,tm,tcp -o json")).unwrap();
    let objects = list["items"]
        .as_array_mut()
        .unwrap()
        .iter_mut()
        .map(|object| {
            let mut meta = object["metadata"].take();
            meta["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] = Value::Null;
            json!([
                meta["name"],
                meta["generation"],
                meta["labels"],
                meta["annotations"],
                object["spec"]
            ])
        });
    objects.collect()
}

fn text() -> impl Strategy<Value = String> {
    prop_oneof![
        any::<String>(),
        "[a1 :#'\"\\\\|\t\r\n\u{200b}\u{2028}\u{1b}-]{0,12}",
        "no|y|~|1e3|0o7|1_0|2027-01-02|---\n"
    ]
}

#[test]
fn applying_an_export_changes_no_object() {
    let playground = playground();
    let original: Value =
        serde_json::from_str(&kubectl(&playground, "ichor export -o json")).unwrap();
    let config = ProptestConfig {
        cases: 48,
        max_shrink_iters: 16,
        failure_persistence: None,
        ..ProptestConfig::default()
    };
    proptest!(config, |(note in text(), label in "no|y|1e3|010|a", room in "[a1 :#\u{200b}é]{1,8}", end in "\n{0,2}|\r\n", flags in any::<[bool; 3]>())| {
        let mut list = original.clone();
        let items = list["items"].as_array_mut().unwrap();
        let selector = if flags[0] {
            json!({"matchExpressions": [{"key": INSTANCE, "operator": "In", "values": [label]}]})
        } else {
            json!({"matchLabels": {INSTANCE: label}})
        };
        let patch = format!("machine:\n  nodeAnnotations:\n    example.test/room: '{room}'{end}");
        let spec = json!({"clusterRef": {"name": "demo"}, "target": {"selector": selector}, "patch": patch, "adopt": flags[1]});
        items.push(json!({"apiVersion": items[0]["apiVersion"], "kind": "TalosConfigPatch", "metadata": {"name": "room"}, "spec": spec}));
        for item in items.iter_mut() {
            item["metadata"]["annotations"] = json!({"example.test/note": note});
        }
        let [cluster, .., worker, _] = &mut items[..] else { panic!("{items:?}") };
        cluster["metadata"]["annotations"][ichor_api::names::SKIP_STORAGE_WAIT] = json!("true");
        cluster["spec"]["talos"]["pins"] = json!([{"target": {"machines": ["absent"]}, "version": "v1.13.9"}]);
        cluster["spec"]["configuration"] = json!({"settle": "24h"});
        cluster["spec"]["rollout"] = json!({"paused": flags[2].then_some(true), "allowDowntime": flags[1], "windows": [{"schedule": "*/5 2 * * 0", "duration": "4h"}]});
        worker["metadata"]["annotations"][ichor_api::names::MAY_BE_OFF] = json!("true");
        worker["metadata"]["labels"] = json!({INSTANCE: label});
        apply(&playground, &list.to_string());

        let (before, export) = (stored(&playground), kubectl(&playground, "ichor export"));
        apply(&playground, &export);
        prop_assert_eq!(stored(&playground), before, "{}", export);
    });

    // In Git, this value would end an emergency pause.
    kubectl(
        &playground,
        r#"patch tcl/demo --type merge -p {"spec":{"rollout":{"paused":false}}}"#,
    );
    assert!(!kubectl(&playground, "ichor export").contains("paused"));
}

#[test]
fn make_deploy_discards_local_settings_only_on_request() {
    let playground = playground();
    let path = format!(
        "{}/bin:{}",
        playground.state.display(),
        std::env::var("PATH").unwrap()
    );
    let output = Command::new("bash")
        .arg("tests/variants/reapply/deploy.sh")
        .current_dir(ichor_bed::docs::root())
        .env("KUBECONFIG", playground.state.join("kubeconfig"))
        .env("PATH", path)
        .output()
        .unwrap();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
}
