//! Tests resets that do not start, and interruptions of the agent around a reset.

use ichor_api::names;
use ichor_talos::Stage as At;
use ichor_test_env::with_env;
use serde_json::json;

use super::BED;

#[test]
fn platform_configured_machine_is_reset_without_a_reboot() {
    with_env(&BED, async |env| {
        let node = env.machine_of("worker-1");
        node.set_platform_config(true);
        // A second finalizer keeps the status readable.
        let finalizers = json!([names::MACHINE_FINALIZER, "example.org/reader"]);
        env.patch("worker-1", json!({"metadata": {"finalizers": finalizers}}))
            .await;
        // The agent that saw the services stop exits before the machine has been off long enough.
        env.stop_at("reset-after-services-stopped", "worker-1")
            .await;
        env.bed.agents().unwrap().start_again(None).await.unwrap();
        let machine = env
            .until_machine("worker-1", "lose our finalizer", |m| {
                if m.has_finalizer() {
                    Err("it has it".to_owned())
                } else {
                    Ok(m.clone())
                }
            })
            .await;
        let calls = env.calls_of("Reset");
        assert_eq!(calls.len(), 1);
        assert_eq!(calls[0].request["reboot"], false, "{:?}", calls[0]);
        let removal = machine.status.unwrap().removal.unwrap();
        assert_eq!(removal.confirmed, Some(false));
        assert!(!removal.not_wiped);
        assert!(!node.now().powered);
        env.patch("worker-1", json!({"metadata": {"finalizers": null}}))
            .await;
        env.gone("worker-1").await;
    });
}

#[test]
fn removal_of_a_rejoined_machine_can_be_canceled_until_it_leaves_again() {
    with_env(&BED, async |env| {
        env.join_spare().await;
        let name = env.voters[0].as_str();
        let node = env.machine_of(name);
        env.stop_at("after-leave-confirmed", name).await;
        node.power_cycle().await;
        env.wait("it to be a member again", async || {
            let voters = env.etcd_voters().await;
            if node.now().in_cluster && voters.iter().any(|voter| voter == name) {
                Ok(())
            } else {
                Err(format!("{:?}, {voters:?}", node.now()))
            }
        })
        .await;
        env.blocked_pod(name).await;
        env.bed.agents().unwrap().start_again(None).await.unwrap();
        env.stands(name, "DrainFailed").await;
        let removal = env.machine(name).await.status.unwrap().removal.unwrap();
        assert_eq!(
            (removal.left_member_id, removal.leave_boot_id),
            (None, None)
        );

        let before = env.machine(name).await;
        let cancelled = env.kubectl(&["ichor", "remove", name, "--cancel"]).await;
        assert_eq!(cancelled.code, 0, "{cancelled:?}");
        env.managed_again(&before).await;
        env.until_unlocked().await;
        env.until_cordoned(name, false).await;
        let mut calls = env.changing_calls();
        // The machine may have been the etcd leader.
        calls.retain(|call| !call.starts_with("EtcdForfeitLeadership"));
        assert_eq!(
            calls,
            [format!("EtcdLeaveCluster of {name}")],
            "only what was done before"
        );
        assert!(env.etcd_voters().await.contains(&name.to_owned()));
    });
}

#[test]
fn member_removed_by_id_cannot_rejoin_after_a_reboot_and_is_wiped() {
    with_env(&BED, async |env| {
        env.join_spare().await;
        let name = env.voters[0].as_str();
        let node = env.machine_of(name);
        node.etcd_stop();
        env.stop_at("after-leave-confirmed", name).await;
        // etcd rejects removals for a few seconds after a member connects. The agent retries, so
        // count only successful calls.
        let removed = || {
            let calls = env.calls_of("EtcdRemoveMemberByID");
            calls.iter().filter(|c| c.code == "OK").count()
        };
        assert_eq!(removed(), 1);
        // The machine still has its old etcd data, so etcd exits on every start.
        node.etcd_start();
        node.power_cycle().await;
        env.bed.agents().unwrap().start_again(None).await.unwrap();
        env.gone(name).await;
        assert_eq!(removed(), 1);
        assert_eq!(env.calls_of("Reset").len(), 1);
        assert_eq!(node.now().stage, At::Maintenance);
    });
}
