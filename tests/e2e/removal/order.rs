//! Tests the order of a removal's steps and the machine's final state.

use ichor_api::{ConditionStatus, TalosMachine};
use ichor_talos::Stage as At;
use ichor_test_env::{Stage, on_stage};
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;

use crate::beds;

#[test]
fn drain_comes_before_leave_and_leave_before_reset() {
    on_stage(&beds::SEPARATE_ETCD, async |stage| {
        stage.join_spare().await;
        let target = &stage.voters[0];
        stage.run(stage.pod("web", "web", target).await).await;
        let node = stage.nodes().get(target).await.unwrap();

        stage.delete(target).await;
        stage.gone(target).await;

        // The only mutating calls are one leave and then one reset.
        let mut calls = stage.changing_calls();
        calls.retain(|call| !call.starts_with("EtcdForfeitLeadership"));
        let leave = format!("EtcdLeaveCluster of {target}");
        assert_eq!(calls, [leave, format!("Reset of {target}")]);

        // The Node was empty before the leave was sent.
        let leave = &stage.calls_of("EtcdLeaveCluster")[0];
        let evicted = stage
            .requests()
            .into_iter()
            .find(|r| r.resource == "pods/eviction" && r.path.contains("/web/") && r.code == 201);
        let evicted = evicted.expect("the pod was evicted");
        assert!(evicted.time < leave.time, "{evicted:?} {leave:?}");
        assert_eq!(stage.pods().get_opt("web").await.unwrap(), None);

        // The reset is not graceful and lists the partitions to wipe.
        let reset = stage.calls_of("Reset").remove(0);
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
        assert_eq!(stage.machine_of(target).now().stage, At::Maintenance);
        let left = stage.nodes().get_opt(target).await.unwrap();
        assert_ne!(
            left.map(|n| n.metadata.uid),
            Some(node.metadata.uid),
            "its Node is still there"
        );
        let mut three = vec![stage.voters[1].as_str(), &stage.voters[2], &stage.spare];
        three.sort_unstable();
        stage.until_voters(&three).await;
        stage.until_unlocked().await;
        let transitioning = stage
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
async fn webhook_port(stage: &Stage, port: i32) {
    let api: Api<ValidatingWebhookConfiguration> = Api::all(stage.admin.clone());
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
    on_stage(&beds::SEPARATE_ETCD, async |stage| {
        stage.blocked_pod("worker-1").await;
        stage.delete("worker-1").await;
        stage.stands("worker-1", "DrainFailed").await;
        // Nothing listens on this port, and the webhook fails closed for users without `override`.
        webhook_port(stage, 444).await;
        let editor: Api<TalosMachine> =
            Api::default_namespaced(stage.bed.client("editor").await.unwrap());
        let refused = stage
            .wait("a person's write to be refused", async || {
                let note =
                    Patch::Merge(json!({"metadata": {"annotations": {"example.org/note": "x"}}}));
                match editor
                    .patch("worker-2", &PatchParams::default(), &note)
                    .await
                {
                    Err(kube::Error::Api(status)) => Ok(status.message),
                    other => Err(format!("{other:?}")),
                }
            })
            .await;
        assert!(refused.contains("failed calling webhook"), "{refused}");
        stage.free("worker-1").await;
        stage.gone("worker-1").await;
        webhook_port(stage, 443).await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
    });
}
