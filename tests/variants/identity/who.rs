//! Tests machines whose identity differs from their TalosMachine.

use ichor_api::conditions::READY;
use ichor_api::{ConditionStatus, names};
use ichor_bed::bed::AGENT_NODE;
use ichor_test_env::{BED, denied, on_stage};
use serde_json::json;

#[test]
fn wrong_node_name_is_detected() {
    on_stage(&BED, async |stage| {
        let to = |node: Option<&str>| json!({"spec": {"nodeName": node}});
        let refused = denied(stage.try_patch("worker-1", to(Some("worker-2"))).await);
        assert!(
            refused.contains("spec.nodeName") && refused.contains("TalosMachine worker-2"),
            "{refused}"
        );

        // No TalosMachine claims this Node, so only the Talos API reveals the mismatch.
        stage.patch("worker-1", to(Some(AGENT_NODE))).await;
        let message = stage
            .until_condition(
                "worker-1",
                READY,
                ConditionStatus::False,
                "IdentityMismatch",
            )
            .await;
        assert!(
            message.contains("spec.nodeName") && message.contains("worker-1"),
            "{message}"
        );
        stage.delete("worker-1").await;
        let message = stage.stands("worker-1", "NodeUnknown").await;
        assert!(
            message.contains("spec.nodeName") && message.contains("--cancel"),
            "{message}"
        );
        stage.until_cordoned(AGENT_NODE, false).await;
        assert_eq!(stage.changing_calls(), [""; 0]);

        let before = stage.machine("worker-1").await;
        stage
            .annotate("worker-1", names::CANCEL_REMOVAL, Some("true"))
            .await;
        stage.created_again(&before).await;
        assert!(stage.nodes().get_opt(AGENT_NODE).await.unwrap().is_some());
    });
}
