//! Tests that a refused removal sends nothing and leaves no cordon or lock.

use ichor_api::cluster::AlarmKind;
use ichor_api::conditions::HEALTHY;
use ichor_api::{ConditionStatus, TalosCluster, TalosMachine, names};
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use kube::api::{DeleteParams, Patch, PatchParams, PostParams};
use serde_json::json;

use super::BED;
use crate::common::{Stage, denied, on_stage};

/// Asserts that the blocked removal holds no lock and has changed nothing.
async fn nothing_is_begun(stage: &Stage, name: &str) {
    stage.until_unlocked().await;
    stage.until_cordoned(name, false).await;
    assert_eq!(stage.changing_calls(), [""; 0]);
}

#[test]
fn deletion_requires_the_allow_delete_annotation() {
    on_stage(&BED, async |stage| {
        let name = stage.voters[0].as_str();
        let editor: Api<TalosMachine> =
            Api::default_namespaced(stage.bed.client("editor").await.unwrap());
        let refused = denied(editor.delete(name, &DeleteParams::default()).await);
        assert!(
            refused.contains(&format!(
                "kubectl annotate tm {name} -n default {}=true",
                names::ALLOW_DELETE
            )),
            "{refused}"
        );
        assert_eq!(stage.refused_delete(name).await, refused.clone());
        assert!(!stage.machine(name).await.is_being_deleted());
    });
}

#[test]
fn removal_below_the_declared_count_waits_for_a_fourth_control_plane() {
    on_stage(&BED, async |stage| {
        let name = stage.voters[0].as_str();
        stage.delete(name).await;
        let message = stage.stands(name, "BelowDeclaredCount").await;
        assert!(
            message.contains("2 of 3") && message.contains("spec.controlPlane.count is 3"),
            "{message}"
        );
        nothing_is_begun(stage, name).await;

        // A second concurrent deletion is denied, because it would leave one of three.
        stage.allow_delete(&stage.voters[1]).await;
        let refused = stage.refused_delete(&stage.voters[1]).await;
        assert!(refused.contains("1 of 2"), "{refused}");

        stage.join_spare().await;
        stage.gone(name).await;
        stage
            .until_voters(&[&stage.voters[1], &stage.voters[2], &stage.spare])
            .await;
    });
}

#[test]
#[ignore = "make proof: needs an API server that outlives etcd's quorum"]
fn lost_quorum_blocks_removal_and_suggests_a_restore() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let [one, two, three] = &stage.voters;
        stage.machine_of(one).etcd_stop();
        stage.machine_of(two).etcd_stop();
        stage.delete(one).await;
        // At first, the message only lists the machines that were queried and their errors.
        let message = stage.stands(one, "EtcdUnreachable").await;
        for name in [three, &stage.spare] {
            let address = stage.machine_of(name).address().to_string();
            assert!(message.contains(&address), "{message}");
        }
        let message = stage.stands(one, "QuorumLost").await;
        assert!(message.contains("snapshot"), "{message}");
        nothing_is_begun(stage, one).await;

        // The removal resumes automatically when they return.
        stage.machine_of(one).etcd_start();
        stage.machine_of(two).etcd_start();
        stage.gone(one).await;
    });
}

#[test]
#[ignore = "make proof: needs the alarms of real etcd"]
fn full_etcd_blocks_removal_and_suggests_commands() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let [going, full, _] = &stage.voters;
        let node = stage.machine_of(full);
        node.etcd_alarm("NOSPACE", true).await.unwrap();
        stage.delete(going).await;
        let defrag = format!("talosctl -n {} etcd defrag", node.address());
        let message = stage.stands_saying(going, "EtcdUnhealthy", &defrag).await;
        assert!(!message.contains("restore"), "{message}");
        nothing_is_begun(stage, going).await;
        let message = stage
            .until_cluster(HEALTHY, ConditionStatus::False, "EtcdUnhealthy")
            .await;
        assert!(message.contains("etcd alarm disarm"), "{message}");
        let etcd = stage.cluster().await.status.unwrap().etcd.unwrap();
        assert_eq!(etcd.alarms.len(), 1, "{:?}", etcd.alarms);
        assert_eq!(etcd.alarms[0].alarm, AlarmKind::NoSpace);
        node.etcd_alarm("NOSPACE", false).await.unwrap();
        stage.gone(going).await;
    });
}

#[test]
#[ignore = "make proof: needs admission"]
fn deleting_the_last_worker_requires_override() {
    on_stage(&BED, async |stage| {
        stage.delete("worker-1").await;
        stage.gone("worker-1").await;
        stage
            .patch_cluster(json!({"spec": {"schedulable": "false"}}))
            .await;
        let editor: Api<TalosMachine> =
            Api::default_namespaced(stage.bed.client("editor").await.unwrap());
        stage.allow_delete("worker-2").await;
        let refused = denied(editor.delete("worker-2", &DeleteParams::default()).await);
        assert!(refused.contains("[rule: last-worker]"), "{refused}");

        // A user with `override` can delete it, and the override is recorded.
        stage.try_delete("worker-2").await.unwrap();
        stage.gone("worker-2").await;
        let overrides = stage.cluster().await.status.unwrap().overrides;
        assert!(
            overrides
                .iter()
                .any(|o| o.name == "worker-2" && o.user == "admin"),
            "{overrides:?}"
        );
    });
}

#[test]
#[ignore = "make proof: needs admission"]
fn last_worker_removal_is_blocked_until_waived_with_override() {
    on_stage(&BED, async |stage| {
        // Under `auto`, the tainted control planes would already protect the last worker.
        stage
            .patch_cluster(json!({"spec": {"schedulable": "true"}}))
            .await;
        stage.delete("worker-1").await;
        stage.gone("worker-1").await;
        stage.blocked_pod("worker-2").await;
        stage.delete("worker-2").await;
        stage.stands("worker-2", "DrainFailed").await;
        // Make the control planes unschedulable.
        stage
            .patch_cluster(json!({"spec": {"schedulable": "false"}}))
            .await;
        let message = stage.stands("worker-2", "LastWorker").await;
        assert!(message.contains(names::ALLOW_LAST_WORKER), "{message}");
        stage.until_unlocked().await;
        stage.until_cordoned("worker-2", false).await;
        stage.free("worker-2").await;

        let waive = json!({"metadata": {"annotations": {names::ALLOW_LAST_WORKER: "true"}}});
        let editor: Api<TalosMachine> =
            Api::default_namespaced(stage.bed.client("editor").await.unwrap());
        let refused = denied(
            editor
                .patch("worker-2", &PatchParams::default(), &Patch::Merge(&waive))
                .await,
        );
        assert!(refused.contains("override"), "{refused}");
        stage.patch("worker-2", waive).await;
        stage.gone("worker-2").await;
    });
}

#[test]
fn single_control_plane_cluster_denies_its_deletion_and_a_second_approval() {
    on_stage(&BED, async |stage| {
        let namespace = "single";
        let namespaces: Api<Namespace> = Api::all(stage.admin.clone());
        let made = serde_json::from_value(json!({"metadata": {"name": namespace}})).unwrap();
        namespaces
            .create(&PostParams::default(), &made)
            .await
            .unwrap();
        let clusters: Api<TalosCluster> = Api::namespaced(stage.admin.clone(), namespace);
        let machines: Api<TalosMachine> = Api::namespaced(stage.admin.clone(), namespace);
        let cluster = json!({
            "metadata": {"name": "one"},
            "spec": {
                "controlPlane": {"count": 1},
                "talos": {"credentialsSecretRef": {"name": "none"}},
            },
        });
        clusters
            .create(
                &PostParams::default(),
                &serde_json::from_value(cluster).unwrap(),
            )
            .await
            .unwrap();
        let machine = |name: &str, host: u8, approved: bool| -> TalosMachine {
            serde_json::from_value(json!({
                "metadata": {"name": name, "annotations": {names::ALLOW_DELETE: "true"}},
                "spec": {
                    "clusterRef": {"name": "one"},
                    "role": "controlplane",
                    "approved": approved,
                    "address": format!("127.0.2.{host}"),
                },
            }))
            .unwrap()
        };
        let post = PostParams::default();
        machines
            .create(&post, &machine("first", 1, true))
            .await
            .unwrap();
        let refused = denied(machines.create(&post, &machine("second", 2, true)).await);
        assert!(refused.contains("count is 1"), "{refused}");
        machines
            .create(&post, &machine("second", 2, false))
            .await
            .unwrap();
        let approve = Patch::Merge(json!({"spec": {"approved": true}}));
        let refused = denied(
            machines
                .patch("second", &PatchParams::default(), &approve)
                .await,
        );
        assert!(refused.contains("first"), "{refused}");

        stage
            .wait("the first one to be adopted", async || {
                let first = machines.get("first").await.map_err(|e| e.to_string())?;
                if first.has_finalizer() {
                    Ok(())
                } else {
                    Err("no finalizer".to_owned())
                }
            })
            .await;
        let refused = denied(machines.delete("first", &DeleteParams::default()).await);
        assert!(refused.contains("1 now, 0 after"), "{refused}");

        // The cluster itself can be deleted, because none of its machines was ever reached.
        let allow =
            Patch::Merge(json!({"metadata": {"annotations": {names::ALLOW_DELETE: "true"}}}));
        clusters
            .patch("one", &PatchParams::default(), &allow)
            .await
            .unwrap();
        clusters
            .delete("one", &DeleteParams::default())
            .await
            .unwrap();
        stage
            .wait("the cluster to be gone", async || {
                match clusters.get_opt("one").await {
                    Ok(None) => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            })
            .await;
        namespaces
            .delete(namespace, &DeleteParams::default())
            .await
            .unwrap();
    });
}

#[test]
fn reducing_the_count_to_one_and_revoking_approval_are_denied() {
    on_stage(&BED, async |stage| {
        let count = Patch::Merge(json!({"spec": {"controlPlane": {"count": 1}}}));
        let answer = stage
            .clusters()
            .patch("demo", &PatchParams::default(), &count)
            .await;
        let refused = answer.expect_err("three to one").to_string();
        assert!(refused.contains("spec.controlPlane.count"), "{refused}");
        let answer = stage
            .try_patch(&stage.voters[0], json!({"spec": {"approved": false}}))
            .await;
        let refused = answer.expect_err("un-approved").to_string();
        assert!(refused.contains("kubectl ichor remove"), "{refused}");
        let answer = stage
            .try_patch(&stage.voters[0], json!({"spec": {"role": "worker"}}))
            .await;
        assert!(answer.is_err(), "{answer:?}");
    });
}
