//! Tests how the agent applies and reports each risk class.

use super::{BED, create, document, has_failed_trial, trials};
use crate::common::patches::{delete, patch, until, until_unpatched};
use crate::common::{Stage, on_stage};

async fn assert_reverted(stage: &Stage, role: &str, text: &str, part: &str) {
    let earlier = trials(stage).len();
    create(stage, &patch("wrong", role, text)).await;
    until(stage, "wrong", "Refused").await;
    let tried = trials(stage).split_off(earlier);
    assert_eq!(tried.len(), 1, "{tried:?}");
    assert!(has_failed_trial(stage, &tried[0].node).await);
    for node in stage.bed.sim().nodes() {
        assert!(
            !(node.config() + &node.active_config()).contains(part),
            "{}",
            node.name
        );
    }
    delete(stage, "wrong").await;
    until_unpatched(stage).await;
}

#[test]
fn a_wrong_node_ip_subnet_is_reverted_although_the_node_stays_ready() {
    on_stage(&BED, async |stage| {
        let text = document("KubeNodeConfig", "nodeIP: {validSubnets: [192.0.2.0/24]}");
        assert_reverted(stage, "worker", &text, "validSubnets").await;
    });
}
