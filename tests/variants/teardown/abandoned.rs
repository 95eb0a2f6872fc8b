//! Tests removals whose finalizer was removed, or that lack consent.

use ichor_api::conditions::HEALTHY;
use ichor_api::{ConditionStatus, TalosMachine};
use ichor_test_env::{BED, denied, on_stage};
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

#[test]
fn a_stripped_finalizer_leaves_a_record_that_names_the_node() {
    on_stage(&BED, async |stage| {
        let address = stage.machine("worker-1").await.spec.address;
        stage.blocked_pod("worker-1").await;
        stage.delete("worker-1").await;
        stage.stands("worker-1", "DrainFailed").await;
        let strip = Patch::Merge(json!({"metadata": {"finalizers": null}}));
        let editor: Api<TalosMachine> =
            Api::default_namespaced(stage.bed.client("editor").await.unwrap());
        let refused = denied(
            editor
                .patch("worker-1", &PatchParams::default(), &strip)
                .await,
        );
        assert!(refused.contains("override"), "{refused}");

        stage
            .machines()
            .patch("worker-1", &PatchParams::default(), &strip)
            .await
            .unwrap();
        stage.gone("worker-1").await;
        let message = stage
            .until_cluster(HEALTHY, ConditionStatus::False, "AbandonedRemoval")
            .await;
        assert!(
            message.contains("Node worker-1 is still cordoned"),
            "{message}"
        );
        let abandoned = stage.cluster().await.status.unwrap().abandoned;
        assert_eq!(abandoned.len(), 1, "{abandoned:?}");
        assert_eq!(abandoned[0].node.as_deref(), Some("worker-1"));
        assert_eq!(
            abandoned[0].hardware_uuid.as_ref(),
            Some(&stage.machine_of("worker-1").hardware_uuid)
        );
        assert_eq!(abandoned[0].address.as_ref(), Some(&address));
        assert_eq!(abandoned[0].step, "Drain");
        stage.until_unlocked().await;
        stage.until_cordoned("worker-1", true).await;
        assert_eq!(stage.changing_calls(), [""; 0]);

        // Adopting the machine with a new object clears the record.
        stage.create(stage.object("worker-1", true)).await;
        stage
            .until_cluster(HEALTHY, ConditionStatus::True, "AllHealthy")
            .await;
        stage.until_cordoned("worker-1", false).await;
    });
}
