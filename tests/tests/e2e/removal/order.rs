//! Tests the order of a removal's steps and the machine's final state.

use ichor_api::cluster::RemovalOutcome;
use ichor_api::{ConditionStatus, TalosMachine, names};
use ichor_talos::Stage as At;
use k8s_openapi::api::admissionregistration::v1::ValidatingWebhookConfiguration;
use k8s_openapi::api::events::v1::Event;
use kube::Api;
use kube::api::{ListParams, Patch, PatchParams, PostParams};
use serde_json::json;

use super::BED;
use crate::common::{Stage, on_stage};

#[test]
fn drain_comes_before_leave_and_leave_before_reset() {
    on_stage(&BED, async |stage| {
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

#[test]
#[ignore = "make proof: needs the full log of Talos calls"]
fn leader_forfeits_leadership_before_leaving() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let leader = stage.leader().await;
        stage.delete(&leader).await;
        stage.gone(&leader).await;
        let of = |method: &str| format!("{method} of {leader}");
        assert_eq!(
            stage.changing_calls(),
            [
                of("EtcdForfeitLeadership"),
                of("EtcdLeaveCluster"),
                of("Reset")
            ]
        );
    });
}

#[test]
fn worker_is_drained_and_reset_without_an_etcd_leave() {
    on_stage(&BED, async |stage| {
        stage.run(stage.pod("web", "web", "worker-2").await).await;
        stage.delete("worker-2").await;
        stage.gone("worker-2").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-2"]);
        assert_eq!(stage.pods().get_opt("web").await.unwrap(), None);
        let reset = &stage.calls_of("Reset")[0];
        let evicted = stage
            .requests()
            .into_iter()
            .find(|r| r.resource == "pods/eviction" && r.code == 201)
            .expect("the pod was evicted");
        assert!(evicted.time < reset.time, "{evicted:?} {reset:?}");
        assert_eq!(reset.request["graceful"], false);
        assert_eq!(stage.machine_of("worker-2").now().stage, At::Maintenance);
        stage.until_unlocked().await;
    });
}

#[test]
#[ignore = "make proof: needs admission"]
fn each_step_is_recorded_with_its_times_and_the_wipe_is_confirmed() {
    on_stage(&BED, async |stage| {
        // A second finalizer keeps the object readable after the removal.
        let target = "worker-1";
        stage
            .patch(
                target,
                json!({"metadata": {"finalizers": [names::MACHINE_FINALIZER, "example.org/reader"]}}),
            )
            .await;
        stage.delete(target).await;
        let machine = stage
            .until_machine(target, "lose our finalizer", |machine| {
                if machine.has_finalizer() {
                    Err("it has it".to_owned())
                } else {
                    Ok(machine.clone())
                }
            })
            .await;
        assert_eq!(
            machine.metadata.finalizers.as_deref(),
            Some(["example.org/reader".to_owned()].as_slice())
        );
        let removal = machine.status.unwrap().removal.unwrap();
        let finished: Vec<&str> = removal
            .steps
            .iter()
            .filter(|s| s.finished_at.is_some())
            .map(|s| s.name.as_str())
            .collect();
        assert_eq!(finished, ["Lock", "Check", "Drain", "Reset", "Confirm"]);
        assert_eq!(removal.confirmed, Some(true));
        assert_eq!(removal.wiped, ["STATE", "EPHEMERAL"]);
        assert!(!removal.not_wiped);
        assert_eq!(removal.requested_by.as_deref(), Some("admin"));

        // The cluster status and the Events outlive the object.
        let cluster = stage.cluster().await.status.unwrap();
        let ended = cluster.removals.last().unwrap();
        assert_eq!(ended.machine, target);
        assert_eq!(ended.outcome, RemovalOutcome::Wiped);
        assert_eq!(ended.requested_by, removal.requested_by);
        let events: Api<Event> = Api::all(stage.admin.clone());
        stage
            .wait("the Events of the removal", async || {
                let all = events.list(&ListParams::default()).await.unwrap();
                let of_removal =
                    |e: &&Event| e.metadata.name.iter().any(|n| n.ends_with(&ended.uid));
                let reasons = all
                    .iter()
                    .filter(of_removal)
                    .filter_map(|e| e.reason.as_deref());
                let mut reasons: Vec<&str> = reasons.collect();
                reasons.sort_unstable();
                if reasons == ["RemovalFinished", "RemovalStarted", "Wiped"] {
                    Ok(())
                } else {
                    Err(format!("{reasons:?}"))
                }
            })
            .await;
        stage
            .patch(target, json!({"metadata": {"finalizers": null}}))
            .await;
        stage.gone(target).await;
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
    on_stage(&BED, async |stage| {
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
