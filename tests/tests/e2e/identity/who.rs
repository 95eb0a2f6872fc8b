//! Tests machines whose identity differs from their TalosMachine.

use ichor_api::conditions::READY;
use ichor_api::{ConditionStatus, names};
use ichor_tests::bed::AGENT_NODE;
use serde_json::json;

use super::BED;
use crate::common::{denied, on_stage};

#[test]
fn identity_mismatch_blocks_the_removal_until_the_address_is_corrected() {
    on_stage(&BED, async |stage| {
        // DHCP gave worker-1 another address, and its old one to worker-2.
        let (one, two) = (stage.machine_of("worker-1"), stage.machine_of("worker-2"));
        let old = one.address();
        one.change_address(stage.bed.sim().spare_address())
            .await
            .unwrap();
        two.change_address(old).await.unwrap();
        let message = stage
            .until_condition(
                "worker-1",
                READY,
                ConditionStatus::False,
                "IdentityMismatch",
            )
            .await;
        assert!(message.contains(&two.hardware_uuid), "{message}");
        assert!(message.contains(&one.hardware_uuid), "{message}");

        stage.delete("worker-1").await;
        let message = stage.stands("worker-1", "IdentityMismatch").await;
        assert!(message.contains(&two.hardware_uuid), "{message}");
        assert!(message.contains("spec.address"), "{message}");
        stage.until_unlocked().await;
        stage.until_cordoned("worker-1", false).await;
        assert_eq!(stage.changing_calls(), [""; 0]);

        // The recorded identity is still that of the adopted machine.
        let recorded = stage.machine("worker-1").await.identity().hardware_uuid;
        assert_eq!(recorded.as_ref(), Some(&one.hardware_uuid));

        // The address can be corrected during deletion, and the right machine is then removed.
        let moved = one.address().to_string();
        stage
            .patch("worker-1", json!({"spec": {"address": moved}}))
            .await;
        // While worker-2 is unreachable, worker-1 is the last worker.
        stage
            .patch("worker-2", json!({"spec": {"address": old.to_string()}}))
            .await;
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
        stage
            .until_condition("worker-2", READY, ConditionStatus::True, "Healthy")
            .await;
    });
}

#[test]
#[ignore = "make proof: needs admission"]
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
