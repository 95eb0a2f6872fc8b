//! The current agent finishes work from the objects that earlier releases stored.
//!
//! Each test brings the machines into a situation, replaces the objects with those in
//! `tests/releases`, and starts a new agent on them.

mod stored_files;
mod stored_work;

use std::collections::BTreeMap;
use std::fs;

use ichor_api::conditions::{CONFIG_APPLIED, JOINED};
use ichor_api::operation::OperationPhase;
use ichor_api::{ConditionStatus, TalosMachine, TalosOperation, names};
use ichor_bed::bed::objects::CLUSTER;
use ichor_bed::proxy::faults::{Fault, Matcher};
use ichor_bed::secrets::MARK;
use ichor_talos::ApplyMode;
use ichor_test_env::compatibility::fixture::{load, upgrade};
use ichor_test_env::compatibility::{
    LOCK, create, kubectl, object, patch, until_phase, until_reconciled, until_unpatched,
};
use ichor_test_env::{on_stage, patches};
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::beds;

/// Serves each release's schemas under a separate API group, so that the API server validates.
#[test]
fn every_fixture_is_valid_under_the_schema_of_its_release() {
    let placeholder = regex::Regex::new(r"\$\{([A-Za-z.]+)\}").unwrap();
    let directory = |path: &std::path::Path| {
        fs::read_dir(path)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .collect::<Vec<_>>()
    };
    on_stage(&beds::SEPARATE_ETCD, async |stage| {
        for release in directory(&ichor_test_env::compatibility::fixture::releases())
            .iter()
            .filter(|path| path.is_dir())
        {
            let group = format!("{}.example", release.file_name().unwrap().display());
            let schemas = fs::read_to_string(release.join("schemas.json")).unwrap();
            let schemas: BTreeMap<String, Value> = serde_json::from_str(&schemas).unwrap();
            let crds = schemas.iter().map(|(kind, schema)| {
                let plural = format!("old{}s", kind.to_lowercase());
                let version = json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": schema}});
                json!({
                    "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
                    "metadata": {"name": format!("{plural}.{group}")},
                    "spec": {"group": group, "scope": "Namespaced", "versions": [version],
                             "names": {"kind": format!("Old{kind}"), "plural": plural}},
                })
            });
            create(stage, &crds.collect::<Vec<_>>(), &[]).await;
            kubectl(
                stage,
                &[
                    "wait",
                    "crd",
                    "--all",
                    "--for=condition=Established",
                    "--timeout=2m",
                ],
            )
            .await;

            let name = |found: &regex::Captures<'_>| found[1].to_lowercase();
            let mut objects = Vec::new();
            let clusters = release.join("clusters");
            let files = directory(if clusters.exists() {
                &clusters
            } else {
                release
            });
            for file in files.iter().filter(|file| {
                file.extension() == Some("json".as_ref()) && !file.ends_with("schemas.json")
            }) {
                for mut old in ichor_test_env::compatibility::fixture::read(file, &[]) {
                    let kind = old["kind"].as_str().unwrap().to_owned();
                    if schemas.contains_key(&kind) {
                        old["apiVersion"] = json!(format!("{group}/v1"));
                        old["kind"] = json!(format!("Old{kind}"));
                        old["metadata"]["resourceVersion"].take();
                        let text = old.to_string();
                        objects.push(
                            serde_json::from_str(&placeholder.replace_all(&text, name)).unwrap(),
                        );
                    }
                }
            }
            assert!(!objects.is_empty());
            create(stage, &objects, &["--dry-run=server"]).await;
        }
    });
}

/// The old agent sent the etcd leave, and stopped with the lock held before it recorded the result.
fn finishes_a_removal(release: &str) {
    on_stage(&beds::SEPARATE_ETCD, async |stage| {
        let [a, old, c] = &stage.voters;
        stage.join_spare().await;
        stage.stop_at("leave-after-call", old).await;
        load(
            stage,
            release,
            "removal",
            &[("TalosCluster", CLUSTER), ("TalosMachine", old), LOCK],
        )
        .await;
        assert!(stage.lock_holder().await.is_some());

        upgrade(stage).await;
        stage.gone(old).await;
        stage.until_voters(&[a, c, &stage.spare]).await;
        stage
            .until_stage(old, ichor_talos::Stage::Maintenance)
            .await;
        stage.until_unlocked().await;
        let mut calls = stage.changing_calls();
        calls.retain(|call| !call.starts_with("EtcdForfeitLeadership"));
        assert_eq!(
            calls,
            [
                format!("EtcdLeaveCluster of {old}"),
                format!("Reset of {old}")
            ]
        );
    });
}

#[test]
fn a_removal_of_2bda4db_finishes() {
    finishes_a_removal("2bda4db");
}

#[test]
fn a_removal_of_b68d1e0_finishes() {
    finishes_a_removal("b68d1e0");
}

#[test]
fn a_paused_reboot_of_b68d1e0_resumes_at_the_next_machine() {
    on_stage(&beds::SEPARATE_ETCD, async |stage| {
        stage.blocked_pod("worker-2").await;
        stage
            .patch("worker-2", json!({"spec": {"drain": {"timeout": 1}}}))
            .await;
        let reboot = json!({"reboot": {"target": {"machines": ["worker-1", "worker-2"]}}});
        create(stage, &[object("TalosOperation", "rolling", reboot)], &[]).await;
        until_phase(stage, "rolling", OperationPhase::Paused).await;
        stage.until_unlocked().await;
        load(
            stage,
            "b68d1e0",
            "paused-reboot",
            &[("TalosOperation", "rolling"), LOCK],
        )
        .await;
        stage.free("worker-2").await;

        upgrade(stage).await;
        stage
            .patch("worker-2", json!({"spec": {"drain": null}}))
            .await;
        stage.observed_after(Timestamp::now()).await;
        until_phase(stage, "rolling", OperationPhase::Paused).await;
        assert_eq!(stage.changing_calls(), ["Reboot of worker-1"]);
        kubectl(stage, &["ichor", "resume", "rolling"]).await;
        until_phase(stage, "rolling", OperationPhase::Complete).await;
        assert_eq!(
            stage.changing_calls(),
            ["Reboot of worker-1", "Reboot of worker-2"]
        );
        stage.until_cordoned("worker-2", false).await;

        // Released reasons that `ichor-api` does not declare.
        for reason in ["Sent", "Complete"] {
            let reported = |o: &TalosOperation| {
                let mut conditions = o.status.iter().flat_map(|status| &status.conditions);
                conditions
                    .any(|c| c.reason == reason)
                    .then_some(())
                    .ok_or(format!("{:?}", o.status))
            };
            stage
                .history
                .operations
                .ever(stage, "rolling", reason, reported)
                .await;
        }
        for (name, reason) in [("worker-2", "Node"), (stage.voters[0].as_str(), "Member")] {
            stage
                .until_condition(name, JOINED, ConditionStatus::True, reason)
                .await;
        }
    });
}

/// By default, the agent waits for minutes before it reverts the last patches of a cluster.
async fn delete_patches(stage: &ichor_test_env::Stage, [first, second]: [&str; 2]) {
    stage
        .patch_cluster(json!({"spec": {"configuration": {"settle": "1s"}}}))
        .await;
    kubectl(stage, &["delete", "tcp", first, second]).await;
}

#[test]
fn records_of_b68d1e0_restore_a_plain_and_an_encrypted_value() {
    on_stage(&beds::SEPARATE_ETCD, async |stage| {
        let service = |key: &str| {
            format!(
                "---\napiVersion: v1alpha1\nkind: ExtensionServiceConfig\nname: vpn\nenvironment: [KEY={MARK}-{key}]\n"
            )
        };
        let node = stage.machine_of("worker-1");
        let original = node.config();
        // The fixture's machine had no such list.
        let own = original.replace("    certSANs: []\n", "").replacen(
            "machine:\n",
            "machine:\n    sysctls:\n        vm.swappiness: \"60\"\n",
            1,
        ) + &service("own");
        node.reconfigure(own.clone(), ApplyMode::Now);
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret",
            "metadata": {"name": "vpn", "labels": {names::CREDENTIALS: "configuration"}},
            "stringData": {"patch": service("patched")},
        });
        let from = json!({"target": {"machines": ["worker-1"]}, "patchFrom": {"secretKeyRef": {"name": "vpn", "key": "patch"}}});
        let tuning = "machine:\n  sysctls: {vm.swappiness: \"10\", fs.file-max: \"500000\"}\n  certSANs: [node.example]\n";
        create(
            stage,
            &[
                secret,
                object("TalosConfigPatch", "vpn", from),
                patch("tuning", "worker-1", tuning),
            ],
            &[],
        )
        .await;
        patches::until(stage, "vpn", "Applied").await;
        patches::until(stage, "tuning", "Applied").await;
        stage.until_unlocked().await;
        let objects = [
            ("Secret", "ichor-records"),
            ("TalosConfigPatch", "tuning"),
            ("TalosConfigPatch", "vpn"),
            ("TalosMachine", "worker-1"),
        ];
        load(stage, "b68d1e0", "configuration", &objects).await;
        // That release replaced a document from a Secret as a whole.
        let released = own
            .replace(&service("own"), &service("patched"))
            .replace("\"60\"", "\"10\"\n        fs.file-max: \"500000\"")
            .replace("machine:\n", "machine:\n    certSANs: [node.example]\n");
        node.reconfigure(released, ApplyMode::Now);
        // The fixture's ciphertext is now the only copy of the machine's own value.
        assert!(!node.config().contains(&format!("{MARK}-own")));
        let calls = stage.changing_calls();

        upgrade(stage).await;
        until_reconciled(stage, "worker-1").await;
        stage
            .until_condition("worker-1", CONFIG_APPLIED, ConditionStatus::True, "Applied")
            .await;
        let is_migrated = |m: &TalosMachine| {
            let entries = ichor_machine_config::on_record(m);
            let is_done = entries.len() == 4
                && entries
                    .iter()
                    .all(|own| own.version.is_some() && !own.is_open());
            is_done.then_some(()).ok_or(format!("{entries:?}"))
        };
        stage
            .until_machine("worker-1", "have a migrated record", is_migrated)
            .await;
        stage
            .stays("nothing is sent", async || {
                let now = stage.changing_calls();
                (now == calls).then_some(()).ok_or(format!("{now:?}"))
            })
            .await;
        patches::until(stage, "vpn", "Applied").await;
        patches::until(stage, "tuning", "Applied").await;
        delete_patches(stage, ["tuning", "vpn"]).await;
        until_unpatched(stage, "worker-1").await;
        let parsed = |text: &str| serde_saphyr::from_multiple::<Value>(text).unwrap();
        assert_eq!(parsed(&node.config()), parsed(&own));
        node.reconfigure(original, ApplyMode::Now);
    });
}

#[test]
fn requests_that_either_release_declined_stay_inactive() {
    on_stage(&beds::SEPARATE_ETCD, async |stage| {
        // Admission needs a running agent, which must not start the operations.
        let faults = stage.bed.proxy().faults();
        let unavailable = Fault::Status {
            code: 503,
            after: false,
        };
        faults.set(
            unavailable,
            Matcher::parse("PATCH /talosoperations/").unwrap(),
            None,
        );
        let operations = [("shutdown", "Shutdown"), ("reset", "Reset")].map(|(name, action)| {
            object(
                "TalosOperation",
                name,
                json!({"node": {"machineRef": {"name": "worker-1"}, "action": action}}),
            )
        });
        create(stage, &operations, &[]).await;
        load(stage, "b68d1e0", "declined", &[("TalosOperation", "reset")]).await;
        let text = "machine:\n  sysctls:\n    fs.file-max: \"1000\"\n";
        create(stage, &[patch("dormant", "worker-1", text)], &[]).await;
        load(
            stage,
            "2bda4db",
            "declined",
            &[
                ("TalosOperation", "shutdown"),
                ("TalosConfigPatch", "dormant"),
            ],
        )
        .await;
        faults.clear();

        upgrade(stage).await;
        until_phase(stage, "shutdown", OperationPhase::Failed).await;
        until_phase(stage, "reset", OperationPhase::Failed).await;
        // A later patch for the same machine proves that the rollout has run.
        create(
            stage,
            &[patch(
                "later",
                "worker-1",
                "machine: {sysctls: {vm.swappiness: \"10\"}}",
            )],
            &[],
        )
        .await;
        patches::until(stage, "later", "Applied").await;
        assert!(
            !stage
                .machine_of("worker-1")
                .config()
                .contains("fs.file-max")
        );
        patches::until(stage, "dormant", "NotActedOn").await;
        assert_eq!(stage.changing_calls(), ["ApplyConfiguration of worker-1"]);
        delete_patches(stage, ["dormant", "later"]).await;
        until_unpatched(stage, "worker-1").await;
    });
}

#[test]
fn a_cluster_with_a_text_alarm_of_2bda4db_is_read_and_updated() {
    on_stage(&beds::SEPARATE_ETCD, async |stage| {
        let path = "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties/etcd/properties/alarms/items";
        let set_schema = async |schema: &Value| {
            let patch = json!([{"op": "replace", "path": path, "value": schema}]).to_string();
            kubectl(
                stage,
                &[
                    "patch",
                    "crd",
                    "talosclusters.ichor.maesh.dev",
                    "--type=json",
                    "-p",
                    &patch,
                ],
            )
            .await;
        };
        set_schema(&json!({"type": "string"})).await;
        load(stage, "2bda4db", "alarm", &[("TalosCluster", CLUSTER)]).await;
        let current = json!(<ichor_api::TalosCluster as kube::CustomResourceExt>::crd());
        set_schema(current.pointer(path).unwrap()).await;

        let ran = stage.kubectl(&["ichor", "status", "-o", "wide"]).await;
        assert!(ran.stdout.contains("NOSPACE"), "{ran:?}");
        upgrade(stage).await;
        let status = stage.observed_after(Timestamp::now()).await;
        assert_eq!(status.etcd.unwrap().alarms, []);
    });
}
