//! The current agent finishes work from the objects that earlier releases stored.
//!
//! Each test brings the machines into a situation, replaces the objects with those in
//! `tests/releases`, and starts a new agent on them.

mod stored_files;
mod stored_work;

use ichor_api::conditions::{CONFIG_APPLIED, JOINED};
use ichor_api::operation::OperationPhase;
use ichor_api::{ConditionStatus, TalosMachine, TalosOperation, names};
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use ichor_bed::proxy::faults::{Fault, Matcher};
use ichor_bed::secrets::MARK;
use ichor_talos::ApplyMode;
use ichor_test_env::compatibility::fixture::{load, upgrade};
use ichor_test_env::compatibility::{
    LOCK, create, kubectl, object, patch, until_phase, until_reconciled, until_unpatched,
};
use ichor_test_env::{TestEnv, patches, with_env};
use jiff::Timestamp;
use kube::Api;
use kube::api::PostParams;
use serde_json::{Value, json};

use crate::beds;

/// The old agent sent the etcd leave, and stopped with the lock held before it recorded the result.
fn finishes_a_removal(release: &str) {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        let [a, old, c] = &env.voters;
        env.join_spare().await;
        env.stop_at("leave-after-call", old).await;
        load(
            env,
            release,
            "removal",
            &[("TalosCluster", CLUSTER), ("TalosMachine", old), LOCK],
        )
        .await;
        assert!(env.lock_holder().await.is_some());

        upgrade(env).await;
        env.gone(old).await;
        env.until_voters(&[a, c, &env.spare]).await;
        env.until_stage(old, ichor_talos::Stage::Maintenance).await;
        env.until_unlocked().await;
        let mut calls = env.changing_calls();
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
#[ignore = "make proof: an earlier release"]
fn a_removal_of_2bda4db_finishes() {
    finishes_a_removal("2bda4db");
}

#[test]
fn a_removal_of_b68d1e0_finishes() {
    finishes_a_removal("b68d1e0");
}

#[test]
#[ignore = "make proof: an earlier release"]
fn a_paused_reboot_of_b68d1e0_resumes_at_the_next_machine() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        env.blocked_pod("worker-2").await;
        env.patch("worker-2", json!({"spec": {"drain": {"timeout": 1}}}))
            .await;
        let reboot = json!({"reboot": {"target": {"machines": ["worker-1", "worker-2"]}}});
        create(env, &[object("TalosOperation", "rolling", reboot)], &[]).await;
        until_phase(env, "rolling", OperationPhase::Paused).await;
        env.until_unlocked().await;
        load(
            env,
            "b68d1e0",
            "paused-reboot",
            &[("TalosOperation", "rolling"), LOCK],
        )
        .await;
        env.free("worker-2").await;

        upgrade(env).await;
        env.patch("worker-2", json!({"spec": {"drain": null}}))
            .await;
        env.observed_after(Timestamp::now()).await;
        until_phase(env, "rolling", OperationPhase::Paused).await;
        assert_eq!(env.changing_calls(), ["Reboot of worker-1"]);
        kubectl(env, &["ichor", "resume", "tcl/demo"]).await;
        kubectl(env, &["ichor", "resume", "rolling"]).await;
        until_phase(env, "rolling", OperationPhase::Complete).await;
        assert_eq!(
            env.changing_calls(),
            ["Reboot of worker-1", "Reboot of worker-2"]
        );
        env.until_cordoned("worker-2", false).await;

        // Released reasons that `ichor-api` does not declare.
        for reason in ["Sent", "Complete"] {
            let reported = |o: &TalosOperation| {
                let mut conditions = o.status.iter().flat_map(|status| &status.conditions);
                conditions
                    .any(|c| c.reason.as_str() == reason)
                    .then_some(())
                    .ok_or(format!("{:?}", o.status))
            };
            env.history
                .operations
                .ever(env, "rolling", reason, reported)
                .await;
        }
        for (name, reason) in [("worker-2", "Node"), (env.voters[0].as_str(), "Member")] {
            env.until_condition(name, JOINED, ConditionStatus::True, reason)
                .await;
        }
    });
}

/// By default, the agent waits for minutes before it reverts the last patches of a cluster.
async fn delete_patches(env: &ichor_test_env::TestEnv, [first, second]: [&str; 2]) {
    env.patch_cluster(json!({"spec": {"configuration": {"settle": "1s"}}}))
        .await;
    kubectl(env, &["delete", "tcp", first, second]).await;
}

#[test]
fn records_of_b68d1e0_restore_a_plain_and_an_encrypted_value() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        let service = |key: &str| {
            format!(
                "---\napiVersion: v1alpha1\nkind: ExtensionServiceConfig\nname: vpn\nenvironment: [KEY={MARK}-{key}]\n"
            )
        };
        let node = env.machine_of("worker-1");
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
            env,
            &[
                secret,
                object("TalosConfigPatch", "vpn", from),
                patch("tuning", "worker-1", tuning),
            ],
            &[],
        )
        .await;
        patches::until(env, "vpn", "Applied").await;
        patches::until(env, "tuning", "Applied").await;
        env.until_unlocked().await;
        let objects = [
            ("Secret", "ichor-records"),
            ("TalosConfigPatch", "tuning"),
            ("TalosConfigPatch", "vpn"),
            ("TalosMachine", "worker-1"),
        ];
        load(env, "b68d1e0", "configuration", &objects).await;
        // That release replaced a document from a Secret as a whole.
        let released = own
            .replace(&service("own"), &service("patched"))
            .replace("\"60\"", "\"10\"\n        fs.file-max: \"500000\"")
            .replace("machine:\n", "machine:\n    certSANs: [node.example]\n");
        node.reconfigure(released, ApplyMode::Now);
        // The fixture's ciphertext is now the only copy of the machine's own value.
        assert!(!node.config().contains(&format!("{MARK}-own")));
        let calls = env.changing_calls();

        upgrade(env).await;
        until_reconciled(env, "worker-1").await;
        env.until_condition("worker-1", CONFIG_APPLIED, ConditionStatus::True, "Applied")
            .await;
        let is_migrated = |m: &TalosMachine| {
            let entries = ichor_machine_config::on_record(m);
            let is_done = entries.len() == 4
                && entries
                    .iter()
                    .all(|own| own.version.is_some() && !own.is_open());
            is_done.then_some(()).ok_or(format!("{entries:?}"))
        };
        env.until_machine("worker-1", "have a migrated record", is_migrated)
            .await;
        env.stays("nothing is sent", async || {
            let now = env.changing_calls();
            (now == calls).then_some(()).ok_or(format!("{now:?}"))
        })
        .await;
        patches::until(env, "vpn", "Applied").await;
        patches::until(env, "tuning", "Applied").await;
        delete_patches(env, ["tuning", "vpn"]).await;
        until_unpatched(env, "worker-1").await;
        let parsed = |text: &str| serde_saphyr::from_multiple::<Value>(text).unwrap();
        assert_eq!(parsed(&node.config()), parsed(&own));
        node.reconfigure(original, ApplyMode::Now);
    });
}

/// Stores an operation that only an earlier webhook admitted, such as a reset without a UID.
async fn create_unreviewed(env: &TestEnv, mut operation: Value) {
    let select = async |selector: Value| {
        let gate = json!({"name": "gate.ichor.maesh.dev", "objectSelector": selector});
        let patch = json!({"webhooks": [gate]}).to_string();
        let configuration = "validatingwebhookconfiguration/ichor";
        kubectl(env, &["patch", configuration, "-p", &patch]).await;
    };
    select(json!({"matchExpressions": [{"key": "unreviewed", "operator": "DoesNotExist"}]})).await;
    operation["metadata"]["labels"] = json!({"unreviewed": "true"});
    let operation: TalosOperation = serde_json::from_value(operation).unwrap();
    let api = Api::namespaced(env.admin.clone(), NAMESPACE);
    let store = async || {
        let created = api.create(&PostParams::default(), &operation).await;
        created.map_err(|error| error.to_string())
    };
    env.wait("the API server to skip the webhook", store).await;
    select(Value::Null).await;
}

#[test]
fn requests_that_either_release_declined_stay_inactive() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        // Admission needs a running agent, which must not start the operations.
        let faults = env.bed.proxy().faults();
        let unavailable = Fault::Status {
            code: 503,
            after: false,
        };
        faults.set(
            unavailable,
            Matcher::parse("PATCH /talosoperations/").unwrap(),
            None,
        );
        let operation = |name, action| {
            let node = json!({"machineRef": {"name": "worker-1"}, "action": action});
            object("TalosOperation", name, json!({"node": node}))
        };
        create(env, &[operation("shutdown", "Shutdown")], &[]).await;
        create_unreviewed(env, operation("reset", "Reset")).await;
        load(env, "b68d1e0", "declined", &[("TalosOperation", "reset")]).await;
        let text = "machine:\n  sysctls:\n    fs.file-max: \"1000\"\n";
        create(env, &[patch("dormant", "worker-1", text)], &[]).await;
        load(
            env,
            "2bda4db",
            "declined",
            &[
                ("TalosOperation", "shutdown"),
                ("TalosConfigPatch", "dormant"),
            ],
        )
        .await;
        faults.clear();

        upgrade(env).await;
        until_phase(env, "shutdown", OperationPhase::Failed).await;
        until_phase(env, "reset", OperationPhase::Failed).await;
        // A later patch for the same machine proves that the rollout has run.
        create(
            env,
            &[patch(
                "later",
                "worker-1",
                "machine: {sysctls: {vm.swappiness: \"10\"}}",
            )],
            &[],
        )
        .await;
        patches::until(env, "later", "Applied").await;
        assert!(!env.machine_of("worker-1").config().contains("fs.file-max"));
        patches::until(env, "dormant", "NotActedOn").await;
        assert_eq!(env.changing_calls(), ["ApplyConfiguration of worker-1"]);

        let warning = async || {
            let ran = env
                .kubectl(&["ichor", "why", "tcp/dormant", "-o", "json"])
                .await;
            let report: Value = serde_json::from_str(&ran.stdout).unwrap();
            let mut items = report["items"].as_array().unwrap().iter();
            items.find(|item| item["name"] == "dormant").cloned()
        };
        let check = warning().await.unwrap();
        assert_eq!(check["needsAttention"], true);
        let advised = check["advice"]["command"]
            .as_str()
            .unwrap()
            .split(' ')
            .skip(1);
        let file = env.bed.state().join("reviewed.yaml");
        std::fs::write(&file, format!("# Reviewed\n{text}")).unwrap();
        let advised: Vec<_> = advised.chain(["-f", file.to_str().unwrap()]).collect();
        let ran = env.kubectl(&advised).await;
        assert_eq!(ran.code, 0, "{ran:?}");
        patches::until(env, "dormant", "Applied").await;
        assert_eq!(warning().await.unwrap()["needsAttention"], false);
        delete_patches(env, ["dormant", "later"]).await;
        until_unpatched(env, "worker-1").await;
    });
}

#[test]
#[ignore = "make proof: an earlier release"]
fn a_cluster_with_a_text_alarm_of_2bda4db_is_read_and_updated() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        let path = "/spec/versions/0/schema/openAPIV3Schema/properties/status/properties/etcd/properties/alarms/items";
        let set_schema = async |schema: &Value| {
            let patch = json!([{"op": "replace", "path": path, "value": schema}]).to_string();
            kubectl(
                env,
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
        load(env, "2bda4db", "alarm", &[("TalosCluster", CLUSTER)]).await;
        let current = json!(<ichor_api::TalosCluster as kube::CustomResourceExt>::crd());
        set_schema(current.pointer(path).unwrap()).await;

        let ran = env.kubectl(&["ichor", "status", "-o", "wide"]).await;
        assert!(ran.stdout.contains("NOSPACE"), "{ran:?}");
        upgrade(env).await;
        let status = env.observed_after(Timestamp::now()).await;
        assert_eq!(status.etcd.unwrap().alarms, []);
    });
}
