//! Tests machines whose identity differs from their TalosMachine.

use ichor_api::conditions::READY;
use ichor_api::{ConditionStatus, names};
use ichor_bed::bed::AGENT_NODE;
use ichor_test_env::{BED, denied, with_env};
use serde_json::json;

#[test]
fn wrong_node_name_is_detected() {
    with_env(&BED, async |env| {
        let to = |node: Option<&str>| json!({"spec": {"nodeName": node}});
        let refused = denied(env.try_patch("worker-1", to(Some("worker-2"))).await);
        assert!(
            refused.contains("spec.nodeName") && refused.contains("TalosMachine worker-2"),
            "{refused}"
        );

        // No TalosMachine claims this Node, so only the Talos API reveals the mismatch.
        env.patch("worker-1", to(Some(AGENT_NODE))).await;
        let message = env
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
        env.delete("worker-1").await;
        let message = env.stands("worker-1", "NodeUnknown").await;
        let why = env.kubectl(&["ichor", "why"]).await.stdout;
        assert!(
            message.contains("spec.nodeName") && why.contains("ichor cancel"),
            "{why}"
        );
        env.until_cordoned(AGENT_NODE, false).await;
        assert_eq!(env.changing_calls(), [""; 0]);

        let before = env.machine("worker-1").await;
        env.annotate("worker-1", names::CANCEL_REMOVAL, Some("true"))
            .await;
        env.created_again(&before).await;
        assert!(env.nodes().get_opt(AGENT_NODE).await.unwrap().is_some());
    });
}
