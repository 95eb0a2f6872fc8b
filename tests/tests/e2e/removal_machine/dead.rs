//! Tests the removal of a machine that has lost power.

use std::time::Duration;

use ichor_api::conditions::HEALTHY;
use ichor_api::{ConditionStatus, names};
use ichor_tests::proxy::faults::{Fault, Matcher};
use serde_json::json;

use super::BED;
use crate::common::on_stage;

#[test]
fn unreachable_node_is_removed_through_a_peer_and_waits_for_skip_reset() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[0].as_str();
        let node = stage.machine_of(name);
        stage.run(stage.pod("web", "web", name).await).await;
        node.vanish().await.unwrap();
        let slow = Fault::Delay(Duration::from_millis(100));
        let faults = stage.bed.proxy().faults();
        faults.set(slow, Matcher::default(), None);
        stage.delete(name).await;

        let message = stage.stands(name, "SkipResetNeeded").await;
        faults.clear();
        assert!(message.contains(names::SKIP_RESET), "{message}");
        stage.until_unlocked().await;
        let calls = stage.calls_of("EtcdRemoveMemberByID");
        assert_eq!(calls.len(), 1, "{calls:?}");
        assert_ne!(calls[0].node, name);
        assert_eq!(stage.changing_calls().len(), 1);
        // The pod stays terminating because it has no kubelet, and the drain does not wait for it.
        let pod = stage.pods().get_opt("web").await.unwrap();
        assert!(pod.is_none_or(|p| p.metadata.deletion_timestamp.is_some()));
        stage
            .until_voters(&[&stage.voters[1], &stage.voters[2], &stage.spare])
            .await;

        // With skip-reset, the machine is released and recorded as not wiped.
        stage.annotate(name, names::SKIP_RESET, Some("true")).await;
        stage.gone(name).await;
        assert_eq!(stage.calls_of("Reset").len(), 0);
        assert_eq!(stage.nodes().get_opt(name).await.unwrap(), None);
        let left = stage.cluster().await.status.unwrap().not_wiped;
        assert_eq!(left.len(), 1, "{left:?}");
        assert_eq!(left[0].machine, name);
        assert_eq!(left[0].hardware_uuid, node.hardware_uuid);

        // If the machine reappears, the cluster is unhealthy until a user clears the record.
        node.power_on().await;
        let message = stage
            .until_cluster(HEALTHY, ConditionStatus::False, "NotWipedSeenAgain")
            .await;
        assert!(message.contains(name), "{message}");
        stage
            .patch_cluster(
                json!({"metadata": {"annotations": {names::FORGET: node.hardware_uuid}}}),
            )
            .await;
        stage
            .wait("the entry to be gone", async || {
                let left = stage.cluster().await.status.unwrap().not_wiped;
                if left.is_empty() {
                    Ok(())
                } else {
                    Err(format!("{left:?}"))
                }
            })
            .await;
        assert_eq!(stage.calls_of("Reset").len(), 0);
    });
}
