//! Tests removals whose finalizer was removed, or that lack consent.

use ichor_api::conditions::HEALTHY;
use ichor_api::{ConditionStatus, TalosMachine};
use ichor_test_env::{BED, denied, with_env};
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

#[test]
fn a_stripped_finalizer_leaves_a_record_that_names_the_node() {
    with_env(&BED, async |env| {
        let address = env.machine("worker-1").await.spec.address;
        env.blocked_pod("worker-1").await;
        env.delete("worker-1").await;
        env.stands("worker-1", "DrainFailed").await;
        let strip = Patch::Merge(json!({"metadata": {"finalizers": null}}));
        let editor: Api<TalosMachine> =
            Api::default_namespaced(env.bed.client("editor").await.unwrap());
        let refused = denied(
            editor
                .patch("worker-1", &PatchParams::default(), &strip)
                .await,
        );
        assert!(refused.contains("override"), "{refused}");

        env.machines()
            .patch("worker-1", &PatchParams::default(), &strip)
            .await
            .unwrap();
        env.gone("worker-1").await;
        let message = env
            .until_cluster(HEALTHY, ConditionStatus::False, "AbandonedRemoval")
            .await;
        assert!(
            message.contains("Node worker-1 is still cordoned"),
            "{message}"
        );
        let abandoned = env.cluster().await.status.unwrap().abandoned;
        assert_eq!(abandoned.len(), 1, "{abandoned:?}");
        assert_eq!(abandoned[0].node.as_deref(), Some("worker-1"));
        assert_eq!(
            abandoned[0].hardware_uuid.as_ref(),
            Some(&env.machine_of("worker-1").hardware_uuid)
        );
        assert_eq!(abandoned[0].address.as_ref(), Some(&address));
        assert_eq!(abandoned[0].step, "Drain");
        env.until_unlocked().await;
        env.until_cordoned("worker-1", true).await;
        assert_eq!(env.changing_calls(), [""; 0]);

        // Adopting the machine with a new object clears the record.
        env.create(env.object("worker-1", true)).await;
        env.until_cluster(HEALTHY, ConditionStatus::True, "AllHealthy")
            .await;
        env.until_cordoned("worker-1", false).await;
    });
}
