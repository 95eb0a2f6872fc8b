//! Tests the order of a removal's steps and the machine's final state.

use ichor_api::{ConditionStatus, TalosMachine};
use ichor_talos::Stage as At;
use ichor_test_env::{TestEnv, with_env};
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;

use crate::beds;

#[test]
fn drain_comes_before_leave_and_leave_before_reset() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        env.join_spare().await;
        let target = &env.voters[0];
        env.run(env.pod("web", "web", target).await).await;
        let node = env.nodes().get(target).await.unwrap();

        env.delete(target).await;
        env.gone(target).await;

        // The only mutating calls are one leave and then one reset.
        let mut calls = env.changing_calls();
        calls.retain(|call| !call.starts_with("EtcdForfeitLeadership"));
        let leave = format!("EtcdLeaveCluster of {target}");
        assert_eq!(calls, [leave, format!("Reset of {target}")]);

        // The Node was empty before the leave was sent.
        let leave = &env.calls_of("EtcdLeaveCluster")[0];
        let evicted = env
            .requests()
            .into_iter()
            .find(|r| r.resource == "pods/eviction" && r.path.contains("/web/") && r.code == 201);
        let evicted = evicted.expect("the pod was evicted");
        assert!(evicted.time < leave.time, "{evicted:?} {leave:?}");
        assert_eq!(env.pods().get_opt("web").await.unwrap(), None);

        // The reset is not graceful and lists the partitions to wipe.
        let reset = env.calls_of("Reset").remove(0);
        assert_eq!(reset.code, "OK");
        assert_eq!(reset.request["graceful"], false, "{}", reset.request);
        assert_eq!(reset.request["reboot"], true, "{}", reset.request);
        let partitions = reset.request["system_partitions_to_wipe"]
            .as_array()
            .unwrap();
        let mut labels: Vec<&str> = partitions
            .iter()
            .map(|p| {
                assert_eq!(p["wipe"], true, "{p}");
                p["label"].as_str().unwrap()
            })
            .collect();
        labels.sort_unstable();
        assert_eq!(labels, ["EPHEMERAL", "STATE"]);

        // The end state: a wiped machine, no Node, three voters and a free lock.
        assert_eq!(env.machine_of(target).now().stage, At::Maintenance);
        let left = env.nodes().get_opt(target).await.unwrap();
        assert_ne!(
            left.map(|n| n.metadata.uid),
            Some(node.metadata.uid),
            "its Node is still there"
        );
        let mut three = vec![env.voters[1].as_str(), &env.voters[2], &env.spare];
        three.sort_unstable();
        env.until_voters(&three).await;
        env.until_unlocked().await;
        let transitioning = env
            .until_cluster(
                "Transitioning",
                ConditionStatus::False,
                "StableControlPlaneCount",
            )
            .await;
        assert!(transitioning.contains('3'), "{transitioning}");
    });
}

/// Sends admission reviews to this port of the webhook's Service.
async fn webhook_port(env: &TestEnv, port: i32) {
    let api: Api<ValidatingWebhookConfiguration> = Api::all(env.admin.clone());
    let mut configuration = api.get("ichor").await.unwrap();
    for webhook in configuration.webhooks.iter_mut().flatten() {
        webhook.client_config.service.as_mut().unwrap().port = Some(port);
    }
    api.replace("ichor", &PostParams::default(), &configuration)
        .await
        .unwrap();
}

#[test]
fn agent_writes_succeed_with_the_webhook_down() {
    with_env(&beds::SEPARATE_ETCD, async |env| {
        env.blocked_pod("worker-1").await;
        env.delete("worker-1").await;
        env.stands("worker-1", "DrainFailed").await;
        // Nothing listens on this port, and the webhook fails closed for users without `override`.
        webhook_port(env, 444).await;
        let editor: Api<TalosMachine> =
            Api::default_namespaced(env.bed.client("editor").await.unwrap());
        // The API server loads the port with a delay. A stored annotation would make every later
        // attempt a write without a change, which admission skips.
        let dry_run = PatchParams::default().dry_run();
        let refused = env
            .wait("a person's write to be refused", async || {
                let note =
                    Patch::Merge(json!({"metadata": {"annotations": {"example.org/note": "x"}}}));
                match editor.patch("worker-2", &dry_run, &note).await {
                    Err(kube::Error::Api(status)) => Ok(status.message),
                    other => Err(format!("{other:?}")),
                }
            })
            .await;
        assert!(refused.contains("failed calling webhook"), "{refused}");
        env.free("worker-1").await;
        env.gone("worker-1").await;
        webhook_port(env, 443).await;
        assert_eq!(env.changing_calls(), ["Reset of worker-1"]);
    });
}
