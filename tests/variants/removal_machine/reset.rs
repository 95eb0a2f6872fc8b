//! Tests resets that do not start, and interruptions of the agent around a reset.

use ichor_api::names;
use ichor_talos::Stage as At;
use ichor_test_env::on_stage;
use serde_json::json;

use super::BED;

#[test]
fn platform_configured_machine_is_reset_without_a_reboot() {
    on_stage(&BED, async |stage| {
        let node = stage.machine_of("worker-1");
        node.set_platform_config(true);
        // A second finalizer keeps the status readable.
        let finalizers = json!([names::MACHINE_FINALIZER, "example.org/reader"]);
        stage
            .patch("worker-1", json!({"metadata": {"finalizers": finalizers}}))
            .await;
        // The agent that saw the services stop exits before the machine has been off long enough.
        stage
            .stop_at("reset-after-services-stopped", "worker-1")
            .await;
        stage.bed.agents().unwrap().start_again(None).await.unwrap();
        let machine = stage
            .until_machine("worker-1", "lose our finalizer", |m| {
                if m.has_finalizer() {
                    Err("it has it".to_owned())
                } else {
                    Ok(m.clone())
                }
            })
            .await;
        let calls = stage.calls_of("Reset");
        assert_eq!(calls.len(), 1);
        assert_eq!(calls[0].request["reboot"], false, "{:?}", calls[0]);
        let removal = machine.status.unwrap().removal.unwrap();
        assert_eq!(removal.confirmed, Some(false));
        assert!(!removal.not_wiped);
        assert!(!node.now().powered);
        stage
            .patch("worker-1", json!({"metadata": {"finalizers": null}}))
            .await;
        stage.gone("worker-1").await;
    });
}

#[test]
fn removal_of_a_rejoined_machine_can_be_canceled_until_it_leaves_again() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[0].as_str();
        let node = stage.machine_of(name);
        stage.stop_at("after-leave-confirmed", name).await;
        node.power_cycle().await;
        stage
            .wait("it to be a member again", async || {
                let voters = stage.etcd_voters().await;
                if node.now().in_cluster && voters.iter().any(|voter| voter == name) {
                    Ok(())
                } else {
                    Err(format!("{:?}, {voters:?}", node.now()))
                }
            })
            .await;
        stage.blocked_pod(name).await;
        stage.bed.agents().unwrap().start_again(None).await.unwrap();
        stage.stands(name, "DrainFailed").await;
        let removal = stage.machine(name).await.status.unwrap().removal.unwrap();
        assert_eq!(
            (removal.left_member_id, removal.leave_boot_id),
            (None, None)
        );

        let before = stage.machine(name).await;
        let cancelled = stage.kubectl(&["ichor", "remove", name, "--cancel"]).await;
        assert_eq!(cancelled.code, 0, "{cancelled:?}");
        stage.managed_again(&before).await;
        stage.until_unlocked().await;
        stage.until_cordoned(name, false).await;
        let mut calls = stage.changing_calls();
        // The machine may have been the etcd leader.
        calls.retain(|call| !call.starts_with("EtcdForfeitLeadership"));
        assert_eq!(
            calls,
            [format!("EtcdLeaveCluster of {name}")],
            "only what was done before"
        );
        assert!(stage.etcd_voters().await.contains(&name.to_owned()));
    });
}

#[test]
fn member_removed_by_id_cannot_rejoin_after_a_reboot_and_is_wiped() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[0].as_str();
        let node = stage.machine_of(name);
        node.etcd_stop();
        stage.stop_at("after-leave-confirmed", name).await;
        // etcd rejects removals for a few seconds after a member connects. The agent retries, so
        // count only successful calls.
        let removed = || {
            let calls = stage.calls_of("EtcdRemoveMemberByID");
            calls.iter().filter(|c| c.code == "OK").count()
        };
        assert_eq!(removed(), 1);
        // The machine still has its old etcd data, so etcd exits on every start.
        node.etcd_start();
        node.power_cycle().await;
        stage.bed.agents().unwrap().start_again(None).await.unwrap();
        stage.gone(name).await;
        assert_eq!(removed(), 1);
        assert_eq!(stage.calls_of("Reset").len(), 1);
        assert_eq!(node.now().stage, At::Maintenance);
    });
}
