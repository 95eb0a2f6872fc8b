//! Rollouts that restart the machines on which the agent runs.

use serde_json::json;

use super::{kubectl, most_cordoned, reboot, rebooted, until_complete};
use crate::common::patches::{apply, patch, until};
use crate::common::{History, SOON};
use crate::in_cluster::single_node::on_single_node;
use crate::in_cluster::three_nodes::on_three_nodes;

#[test]
fn three_all_purpose_nodes_reboot_one_at_a_time() {
    on_three_nodes(async |stage| {
        let nodes = History::record(stage.nodes()).await;
        stage
            .patch_cluster(json!({"spec": {"workers": {"maxUnavailable": 3}}}))
            .await;
        let name = reboot(stage, "--all").await;
        assert_eq!(until_complete(stage, &name).await, [""; 0]);
        assert_eq!(rebooted(stage), stage.voters);
        assert_eq!(most_cordoned(&nodes), 1);
        for name in &stage.voters {
            stage.until_cordoned(name, false).await;
        }
    });
}

#[test]
fn a_single_node_reboots_automatically_only_with_allow_downtime() {
    on_single_node(async |stage| {
        let nodes = History::record(stage.nodes()).await;
        stage
            .patch_cluster(json!({"spec": {"configuration": {"reboots": "Automatic"}}}))
            .await;
        let text = "cluster: {etcd: {extraArgs: {snapshot-count: 30000}}}";
        apply(stage, &patch("downtime", "controlplane", text)).await;
        until(stage, "downtime", "RebootPending").await;
        let is_untouched = async || {
            let calls = stage.changing_calls();
            calls.is_empty().then_some(()).ok_or(format!("{calls:?}"))
        };
        stage
            .stays("nothing is staged or rebooted", is_untouched)
            .await;

        stage
            .patch_cluster(json!({"spec": {"rollout": {"allowDowntime": true}}}))
            .await;
        until(stage, "downtime", "Applied").await;
        assert_eq!(
            stage.changing_calls(),
            ["ApplyConfiguration of cp-1", "Reboot of cp-1"]
        );
        assert_eq!(most_cordoned(&nodes), 0);
        stage.until_unlocked().await;
        stage
            .bed
            .agents()
            .unwrap()
            .wait_ready(2, SOON)
            .await
            .unwrap();
        stage
            .patch_cluster(
                json!({"spec": {"rollout": null, "configuration": {"reboots": "Manual"}}}),
            )
            .await;
        kubectl(stage, "delete talosoperations --all").await;
    });
}
