//! Kubernetes upgrades with crashes, lost responses, concurrent edits and broken components.

use std::time::Duration;

use ichor_api::kubernetes::{KubernetesStep, UnappliedReason};
use ichor_api::operation::OperationPhase;
use ichor_talos::ApplyMode;
use ichor_tests::shared::SharedBed;
use ichor_tests::sim::Fault;
use ichor_upgrade::kubernetes::Component;
use kube::ResourceExt as _;
use serde_json::json;

use super::{
    MACHINES, NEW, OLD, configured, each_step_once, edit, on_old_version, request, system,
};
use crate::common::{SOON, Stage};
use crate::in_cluster::all_purpose;
use crate::rollout::{kubectl, until, until_complete, until_reason};

#[test]
#[ignore = "make proof: restarts the agent at each fail point"]
fn a_crash_at_any_point_repeats_no_call() {
    on_old_version(async |stage| {
        let agents = stage.bed.agents().unwrap();
        for point in [
            "step",
            "start",
            "intent",
            "permit",
            "call",
            "settled",
            "manifests",
        ] {
            let name = format!("kubernetes-after-{point}");
            agents.failpoint(&name, None).await.unwrap();
            if point == "step" {
                agents.wait_ready(1, SOON).await.unwrap();
                request(stage, "crashes", NEW).await;
            }
            stage.until_stopped(&name).await;
        }
        agents.start_again(None).await.unwrap();
        until_complete(stage, "crashes").await;
        assert_eq!(configured(stage), each_step_once());
    });
}

#[test]
#[ignore = "make proof: waits for the deadlines of lost responses"]
fn lost_responses_and_other_clients_cost_no_configuration() {
    on_old_version(async |stage| {
        let [cp_1, cp_2, cp_3, worker, _] = MACHINES.map(|name| stage.machine_of(name));
        cp_1.fault("ApplyConfiguration", Fault::AnswerLate);
        cp_2.fault("ApplyConfiguration", Fault::ActLate(Duration::from_secs(6)));
        let concurrent = cp_3.config() + "# a concurrent edit\n";
        cp_3.write_before_next_apply(concurrent.clone());
        let staged = worker.config() + "# a staged edit\n";
        worker.reconfigure(staged.clone(), ApplyMode::Staged);

        request(stage, "lost", NEW).await;
        until_reason(stage, "lost", "ConfigurationInProgress").await;
        assert!(configured(stage).is_empty());
        kubectl(stage, "ichor reboot worker-1 --queue -w").await;
        until(stage, "lost", "the kubelets", |o| {
            o.kubernetes_step() >= KubernetesStep::Kubelet
        })
        .await;
        until_complete(stage, "lost").await;

        let mut expected = each_step_once();
        expected.insert(3, "cp-3");
        assert_eq!(configured(stage), expected);
        assert_eq!(cp_3.config(), concurrent.replace(OLD, NEW));
        assert_eq!(worker.config(), staged.replace(OLD, NEW));
        assert_eq!(
            stage
                .machine("cp-3")
                .await
                .status
                .unwrap()
                .overwritten_configuration,
            None
        );
    });
}

#[test]
#[ignore = "make proof: waits for a component's time limit"]
fn a_broken_api_server_pauses_the_upgrade_and_a_dead_worker_can_be_skipped() {
    on_old_version(async |stage| {
        let [cp_1, .., worker] = MACHINES.map(|name| stage.machine_of(name));
        cp_1.break_image(Some(NEW));
        worker.power_off().await;
        request(stage, "broken", NEW).await;
        until_reason(stage, "broken", "NodeUnreachable").await;
        kubectl(stage, "ichor resume broken --skip worker-2").await;

        until(stage, "broken", "a pause", |o| {
            o.phase() == OperationPhase::Paused
        })
        .await;
        until_reason(stage, "broken", "ComponentNotReady").await;
        stage.until_unlocked().await;
        assert_eq!(configured(stage), ["cp-1"]);
        let mut upgraded = cp_1.kubernetes_images();
        upgraded.retain(|_, image| image.ends_with(NEW));
        assert_eq!(
            upgraded.into_keys().collect::<Vec<_>>(),
            [Component::ApiServer]
        );

        cp_1.break_image(None);
        worker.power_on().await;
        kubectl(stage, "ichor resume broken").await;
        assert_eq!(until_complete(stage, "broken").await, ["worker-2"]);
        assert_eq!(configured(stage), each_step_once()[..10]);
    });
}

#[test]
#[ignore = "make proof: variants of a blocked upgrade"]
fn an_unhealthy_control_plane_blocks_the_others_and_cancellation_changes_nothing() {
    on_old_version(async |stage| {
        stage.machine_of("cp-3").hold_api_server(true);
        for (name, version, reason) in [
            ("downgrade", "v1.35.0", "PreflightFailed"),
            ("peer", NEW, "ComponentNotReady"),
        ] {
            request(stage, name, version).await;
            until_reason(stage, name, reason).await;
            kubectl(stage, &format!("delete top {name}")).await;
            let ended = stage.history.operations.ever(stage, name, "the end", |o| {
                Some(o.phase())
                    .filter(|p| p.is_over())
                    .ok_or_else(String::new)
            });
            assert_eq!(ended.await, OperationPhase::Failed);
        }
        stage.machine_of("cp-3").hold_api_server(false);
        stage.until_unlocked().await;
        assert!(stage.changing_calls().is_empty());
    });
}

#[test]
#[ignore = "make proof: needs a single-node bed"]
fn a_single_node_needs_consent_and_survives_the_loss_of_its_api_server() {
    static BED: SharedBed = SharedBed::slow(|| {
        let mut options = all_purpose(1);
        // Talos 1.13 has the older configuration layout.
        "1.13".clone_into(&mut options.talos);
        // As on real Talos, the restart outlasts the agent's leadership.
        options.timings.static_pod_restart = Duration::from_secs(16);
        options
            .agent_args
            .push("--configuration-boot=2m".to_owned());
        options
    });
    BED.run(async |bed| {
        let stage = &Stage::unrestored(bed).await;
        let before = stage.machine_of("cp-1").config();
        let spec = json!({"kubernetes": {"version": "v1.36.4"}, "rollout": {"paused": true, "allowDowntime": true}});
        stage.patch_cluster(json!({"spec": spec})).await;
        stage.stays("a paused cluster", async || configured(stage).pop().map_or(Ok(()), Err)).await;
        stage.patch_cluster(json!({"spec": {"rollout": null}})).await;
        stage.stays("a cluster without consent", async || configured(stage).pop().map_or(Ok(()), Err)).await;

        stage.patch_cluster(json!({"spec": {"rollout": {"allowDowntime": true}}})).await;
        let operation = stage.wait("the operation", async || stage.history.operations.versions().pop().ok_or_else(String::new)).await;
        until_complete(stage, &operation.name_any()).await;
        assert_eq!(configured(stage), ["cp-1"; 3]);
        assert_eq!(stage.machine_of("cp-1").config(), before.replace(OLD, "v1.36.4"));
        let events = kubectl(stage, "get events --field-selector reason=APIDowntime -o jsonpath={.items[*].message}").await;
        assert!(events.contains("talosctl"), "{events}");
    });
}

#[test]
#[ignore = "make proof: waits for a workload's time limit"]
fn removed_resources_block_a_stalled_workload_pauses_and_deleted_objects_stay_deleted() {
    on_old_version(async |stage| {
        for name in MACHINES {
            edit(stage.machine_of(name), OLD, "v1.34.3");
        }
        let apply = async |object: serde_json::Value| {
            let path = stage.bed.state().join("object.json");
            std::fs::write(&path, object.to_string()).unwrap();
            system(stage, &format!("apply -f {}", path.display())).await;
        };
        // A CRD stands in for the alpha API, which the bed no longer has.
        let crd = "storageversionmigrations.storagemigration.k8s.io";
        apply(json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": crd, "annotations": {"api-approved.kubernetes.io": "unapproved"}},
            "spec": {
                "group": "storagemigration.k8s.io", "scope": "Namespaced",
                "names": {"kind": "StorageVersionMigration", "plural": "storageversionmigrations"},
                "versions": [{"name": "v1alpha1", "served": true, "storage": true,
                    "schema": {"openAPIV3Schema": {"type": "object"}}}],
            },
        }))
        .await;
        let migrations =
            "/apis/storagemigration.k8s.io/v1alpha1/namespaces/default/storageversionmigrations";
        let migration = json!({"apiVersion": "storagemigration.k8s.io/v1alpha1", "kind": "StorageVersionMigration", "metadata": {"name": "old"}});
        stage
            .wait("the StorageVersionMigration", async || {
                let request = http::Request::post(migrations)
                    .header("content-type", "application/json")
                    .body(migration.to_string().into_bytes());
                stage
                    .admin
                    .request_text(request.unwrap())
                    .await
                    .map_err(|e| e.to_string())
            })
            .await;
        system(
            stage,
            "delete ds/kube-proxy deploy/coredns --ignore-not-found",
        )
        .await;
        apply(json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": "talos-bootstrap-manifests-inventory"},
            "data": {"kube-system_kube-proxy_apps_DaemonSet": ""},
        }))
        .await;
        kubectl(stage, "cordon worker-1 worker-2").await;

        request(stage, "objects", "v1.35.0").await;
        let blocked = until_reason(stage, "objects", "RemovedFeatureInUse").await;
        assert!(
            blocked
                .status
                .unwrap()
                .message
                .contains("storageversionmigrations")
        );
        assert!(configured(stage).is_empty());
        kubectl(stage, &format!("delete --raw {migrations}/old")).await;

        until(stage, "objects", "the manifests", |o| {
            o.kubernetes_step() == KubernetesStep::Manifests
        })
        .await;
        let paused = until_reason(stage, "objects", "ManifestFailed").await;
        assert_eq!(paused.phase(), OperationPhase::Paused);
        kubectl(stage, "uncordon worker-1 worker-2").await;
        kubectl(stage, "ichor resume objects").await;
        until_complete(stage, "objects").await;
        let ended = until(stage, "objects", "the report", |_| true).await;
        let report = ended
            .status
            .unwrap()
            .kubernetes
            .unwrap()
            .unapplied_manifests;
        assert_eq!(report[0].reason, UnappliedReason::Deleted, "{report:?}");
        assert_eq!(system(stage, "get ds -o name").await, "");
    });
}
