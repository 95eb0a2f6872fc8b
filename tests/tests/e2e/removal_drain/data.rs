//! Tests the removal of a machine that holds the only copy of a volume.

use ichor_api::names;
use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::PersistentVolume;
use kube::Api;
use kube::api::{Patch, PatchParams, PostParams};
use serde_json::json;

use super::BED;
use crate::common::{Stage, WORK, on_stage};

/// A StatefulSet of one pod, whose claim is bound to a `local` volume of worker-1.
async fn database(stage: &Stage) {
    let volumes: Api<PersistentVolume> = Api::all(stage.admin.clone());
    let volume = json!({
        "metadata": {"name": "disk-1"},
        "spec": {
            "capacity": {"storage": "1Gi"},
            "accessModes": ["ReadWriteOnce"],
            "persistentVolumeReclaimPolicy": "Retain",
            "claimRef": {"namespace": WORK, "name": "data-db-0"},
            "local": {"path": "/var/mnt/db"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [
                {"key": "kubernetes.io/hostname", "operator": "In", "values": ["worker-1"]}]}]}},
        },
    });
    let volume = serde_json::from_value(volume).unwrap();
    volumes
        .create(&PostParams::default(), &volume)
        .await
        .unwrap();
    let set = json!({
        "metadata": {"name": "db"},
        "spec": {
            "replicas": 1,
            "serviceName": "db",
            "selector": {"matchLabels": {"app": "db"}},
            "template": {
                "metadata": {"labels": {"app": "db"}},
                "spec": {
                    "terminationGracePeriodSeconds": 0,
                    "containers": [{"name": "main", "image": "none"}],
                },
            },
            "volumeClaimTemplates": [{"metadata": {"name": "data"}, "spec": {
                "accessModes": ["ReadWriteOnce"],
                "resources": {"requests": {"storage": "1Gi"}}}}],
        },
    });
    let sets: Api<StatefulSet> = Api::namespaced(stage.admin.clone(), WORK);
    let set = serde_json::from_value(set).unwrap();
    sets.create(&PostParams::default(), &set).await.unwrap();
    until_on(stage, Some("worker-1")).await;
}

async fn until_on(stage: &Stage, node: Option<&str>) {
    let what = format!("db-0 to be on {node:?}");
    stage
        .wait(&what, async || {
            let pod = stage.pods().get("db-0").await.map_err(|e| e.to_string())?;
            let found = pod.spec.and_then(|s| s.node_name);
            if found.as_deref() == node && pod.metadata.deletion_timestamp.is_none() {
                Ok(())
            } else {
                Err(format!("it is on {found:?}"))
            }
        })
        .await;
}

#[test]
fn local_data_is_reported_and_wiped_only_once_its_loss_is_accepted() {
    on_stage(&BED, async |stage| {
        database(stage).await;
        let plan = stage
            .kubectl(&["ichor", "plan", "remove", "worker-1", "-o", "wide"])
            .await;
        assert_eq!(plan.code, 4, "{plan:?}");
        let named = ["local-data", "work/data-db-0", "disk-1", "pod db-0"];
        for word in named {
            assert!(plan.stdout.contains(word), "{word}: {plan:?}");
        }

        stage.delete("worker-1").await;
        let message = stage.stands("worker-1", "LocalData").await;
        for word in named {
            assert!(message.contains(word), "{word}: {message}");
        }
        stage.until_unlocked().await;
        // The time counts, but accepting the loss is fresh consent however long the block lasted.
        let removal = stage.machine("worker-1").await.status.unwrap().removal;
        assert!(removal.unwrap().blocked_since.is_some());
        let long_ago =
            Patch::Merge(json!({"status": {"removal": {"blockedSince": "2026-01-01T00:00:00Z"}}}));
        stage
            .machines()
            .patch_status("worker-1", &PatchParams::default(), &long_ago)
            .await
            .unwrap();
        // Accepting the loss of another claim does not cover this one.
        stage
            .annotate("worker-1", names::ACCEPT_DATA_LOSS, Some("work/other"))
            .await;
        stage
            .stays("nothing is done to the machine", async || {
                let node = stage.nodes().get("worker-1").await.unwrap();
                if node.spec.unwrap().unschedulable == Some(true) {
                    return Err("the Node is cordoned".to_owned());
                }
                match stage.lock_holder().await {
                    None => Ok(()),
                    Some(holder) => Err(format!("{holder} holds the lock")),
                }
            })
            .await;
        assert_eq!(stage.changing_calls(), [""; 0]);

        let asked = ["ichor", "remove", "worker-1", "--yes"];
        let unsaid = stage.kubectl(&asked).await;
        assert_eq!(unsaid.code, 4, "{unsaid:?}");
        let flag = "--accept-data-loss=work/data-db-0";
        assert!(unsaid.stderr.contains(flag), "{unsaid:?}");
        let accepted = stage.kubectl(&[&asked[..], &[flag]].concat()).await;
        assert_eq!(accepted.code, 0, "{accepted:?}");
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
        // The pod cannot be scheduled on another Node.
        until_on(stage, None).await;
    });
}
