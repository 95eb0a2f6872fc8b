//! Tests each possible outcome of a reset.

use ichor_api::{ConditionStatus, names};
use ichor_talos::Stage as At;
use ichor_tests::sim::AfterWipe;
use serde_json::json;

use super::BED;
use crate::common::{Stage, leave_by_hand, on_stage, reset_by_hand};

/// Waits until the machine has responded to `times` Reset calls in total.
async fn told_to_reset(stage: &Stage, name: &str, times: usize) {
    stage
        .wait(&format!("reset {times} of {name}"), async || {
            let calls = stage.calls_of("Reset");
            let told = calls
                .iter()
                .filter(|c| c.node == name && !c.code.is_empty())
                .count();
            if told >= times {
                Ok(())
            } else {
                Err(format!("{calls:?}"))
            }
        })
        .await;
}

#[test]
fn locked_reset_is_retried_because_it_never_started() {
    on_stage(&BED, async |stage| {
        let node = stage.machine_of("worker-1");
        let boot = node.now().boot_id;
        node.lock_next_reset();
        stage.delete("worker-1").await;
        told_to_reset(stage, "worker-1", 1).await;
        // The call succeeded, but the reset did not start.
        assert_eq!(stage.calls_of("Reset")[0].code, "OK");
        assert_eq!(node.now().boot_id, boot);
        stage.gone("worker-1").await;
        assert_eq!(stage.calls_of("Reset").len(), 2);
        assert_eq!(node.now().stage, At::Maintenance);
    });
}

#[test]
fn accepted_reset_is_not_repeated_while_it_may_be_running() {
    on_stage(&BED, async |stage| {
        // The agent exits after the call, so the restarted agent has only the recorded intent.
        stage.stop_at("reset-after-call", "worker-1").await;
        let agents = stage.bed.agents().unwrap();
        agents.start_again(None).await.unwrap();
        stage.gone("worker-1").await;
        assert_eq!(stage.calls_of("Reset").len(), 1);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn machine_reconfigured_by_its_platform_blocks_the_removal_as_rejoined() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[0].as_str();
        let node = stage.machine_of(name);
        let installed = node.now().node_id;
        stage.delete(name).await;
        told_to_reset(stage, name, 1).await;
        node.set_platform_config(true);
        let message = stage.stands(name, "Rejoined").await;
        assert!(message.contains(names::ACCEPT_REJOIN), "{message}");
        assert!(node.now().node_id.is_some());
        assert_ne!(node.now().node_id, installed);
        stage.until_unlocked().await;
        // accept-rejoin has no effect while the machine is an etcd member.
        stage
            .wait("it to be a member again", async || {
                let members = stage.bed.etcd_members().await.map_err(|e| e.to_string())?;
                let listed = members.iter().any(|m| m.name == name && m.started);
                if listed {
                    Ok(())
                } else {
                    Err(format!("{members:?}"))
                }
            })
            .await;
        stage
            .annotate(name, names::ACCEPT_REJOIN, Some("true"))
            .await;
        stage
            .stays("it is not let go", async || {
                let there = stage.machines().get_opt(name).await.unwrap();
                there.map(drop).ok_or_else(|| "it is gone".to_owned())
            })
            .await;
        stage.stands(name, "Rejoined").await;

        // After a manual reset, the agent finds it in maintenance mode and removes its new member.
        node.set_platform_config(false);
        reset_by_hand(stage.bed, name).await;
        stage.gone(name).await;
        stage
            .until_voters(&[&stage.voters[1], &stage.voters[2], &stage.spare])
            .await;
        assert_eq!(node.now().stage, At::Maintenance);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn accept_rejoin_releases_a_rejoined_worker_for_adoption() {
    on_stage(&BED, async |stage| {
        let node = stage.machine_of("worker-1");
        stage.delete("worker-1").await;
        told_to_reset(stage, "worker-1", 1).await;
        node.set_platform_config(true);
        stage.stands("worker-1", "Rejoined").await;
        stage
            .annotate("worker-1", names::ACCEPT_REJOIN, Some("true"))
            .await;
        stage.gone("worker-1").await;
        // The machine keeps running under its name and is schedulable.
        stage.until_cordoned("worker-1", false).await;
        let installed = node.now().node_id;
        stage.create(stage.object("worker-1", true)).await;
        let adopted = stage
            .until_machine("worker-1", "be adopted", |m| {
                m.identity().node_id.ok_or_else(|| "not yet".to_owned())
            })
            .await;
        assert_eq!(Some(adopted), installed);
        assert_eq!(stage.calls_of("Reset").len(), 1);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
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
#[ignore = "make proof: additional scenario"]
fn wipe_is_confirmed_at_the_new_address_after_a_static_one_is_lost() {
    on_stage(&BED, async |stage| {
        let elsewhere = stage.bed.sim().spare_address();
        let node = stage.machine_of("worker-1");
        node.set_after_wipe(AfterWipe::At(elsewhere));
        stage.delete("worker-1").await;
        let message = stage.stood("worker-1", "AwaitingWipe").await;
        assert!(
            message.contains("kubectl patch tm worker-1") && !message.contains("skip-reset"),
            "{message}"
        );
        stage.until_unlocked().await;
        stage
            .patch(
                "worker-1",
                json!({"spec": {"address": elsewhere.to_string()}}),
            )
            .await;
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn machine_that_never_returns_from_an_observed_reset_counts_as_wiped() {
    on_stage(&BED, async |stage| {
        stage.machine_of("worker-1").set_after_wipe(AfterWipe::Lost);
        stage.delete("worker-1").await;
        stage.gone("worker-1").await;
        assert_eq!(stage.cluster().await.status.unwrap().not_wiped, []);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn machine_with_a_broken_disk_is_released_as_the_message_suggests() {
    on_stage(&BED, async |stage| {
        let node = stage.machine_of("worker-1");
        node.disk_gone();
        stage
            .annotate("worker-1", names::SKIP_RESET, Some("true"))
            .await;
        stage.delete("worker-1").await;
        let message = stage.stands("worker-1", "NoPartitions").await;
        assert!(
            message.contains("get volumestatus") && message.matches("skip-reset").count() == 2,
            "{message}"
        );
        stage.until_unlocked().await;
        node.power_off().await;
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        assert_eq!(stage.cluster().await.status.unwrap().not_wiped.len(), 1);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn node_that_reboots_between_leave_and_reset_leaves_again() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[0].as_str();
        let node = stage.machine_of(name);
        let first = stage.machine(name).await.identity().etcd_member_id;
        stage.stop_at("after-leave-confirmed", name).await;
        // The machine boots, but etcd does not start yet.
        node.etcd_stop();
        node.power_cycle().await;
        stage
            .wait("it to answer again", async || {
                if node.now().in_cluster {
                    Ok(())
                } else {
                    Err(format!("{:?}", node.now()))
                }
            })
            .await;
        stage.bed.agents().unwrap().start_again(None).await.unwrap();
        stage.stands(name, "Rejoining").await;
        stage.until_unlocked().await;
        assert_eq!(stage.calls_of("Reset").len(), 0);

        // The machine rejoins etcd, leaves again and is then wiped.
        node.etcd_start();
        stage.gone(name).await;
        let left: Vec<String> = stage
            .changing_calls()
            .into_iter()
            .filter(|c| !c.starts_with("EtcdForfeit"))
            .collect();
        let of = |method: &str| format!("{method} of {name}");
        assert_eq!(
            left,
            [of("EtcdLeaveCluster"), of("EtcdLeaveCluster"), of("Reset")],
            "first member {first:?}"
        );
        stage
            .until_voters(&[&stage.voters[1], &stage.voters[2], &stage.spare])
            .await;
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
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
#[ignore = "make proof: additional scenario"]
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

#[test]
#[ignore = "make proof: additional scenario"]
fn two_machines_that_vanish_during_removal_do_not_block_each_other() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[0].as_str();
        for gone in [name, "worker-1"] {
            stage.delete(gone).await;
            told_to_reset(stage, gone, 1).await;
            stage.machine_of(gone).power_off().await;
            let message = stage.stood(gone, "AwaitingWipe").await;
            assert!(message.contains(names::SKIP_RESET), "{message}");
            stage.until_unlocked().await;
        }
        // The control plane has left etcd, so the cluster is stable with three.
        stage
            .until_cluster(
                "Transitioning",
                ConditionStatus::False,
                "StableControlPlaneCount",
            )
            .await;
        // One returns and is wiped. The other is released with skip-reset.
        stage.machine_of("worker-1").power_on().await;
        stage.gone("worker-1").await;
        stage.annotate(name, names::SKIP_RESET, Some("true")).await;
        stage.gone(name).await;
        let left = stage.cluster().await.status.unwrap().not_wiped;
        assert_eq!(left.len(), 1, "{left:?}");
        assert_eq!(left[0].machine, name);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn machine_in_maintenance_mode_is_removed_without_talos_calls() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[0].as_str();
        leave_by_hand(stage.bed, name).await.unwrap();
        for machine_ in [name, "worker-1"] {
            reset_by_hand(stage.bed, machine_).await;
            stage.until_stage(machine_, At::Maintenance).await;
        }
        let by_hand = stage.changing_calls().len();
        stage.delete(name).await;
        stage.gone(name).await;
        stage.delete("worker-1").await;
        stage.gone("worker-1").await;
        assert_eq!(
            stage.changing_calls().len(),
            by_hand,
            "{:?}",
            stage.changing_calls()
        );
        assert_eq!(stage.nodes().get_opt("worker-1").await.unwrap(), None);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn machine_that_never_joined_is_released_without_talos_calls() {
    on_stage(&BED, async |stage| {
        let name = stage.spare.as_str();
        stage.patch(name, json!({"spec": {"approved": true}})).await;
        stage
            .until_condition(name, "Ready", ConditionStatus::False, "Maintenance")
            .await;
        // The machine must not make the cluster unready.
        let well = async || {
            let status = stage.cluster().await.status.unwrap_or_default();
            let ready = status.conditions.into_iter().find(|c| c.type_ == "Ready");
            match ready {
                Some(c) if c.status == ConditionStatus::True => Ok(()),
                other => Err(format!("{other:?}")),
            }
        };
        stage.stays("the cluster is Ready", well).await;
        stage.delete(name).await;
        stage.gone(name).await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        assert_eq!(stage.machine_of(name).now().stage, At::Maintenance);
        stage
            .until_voters(&stage.voters.each_ref().map(String::as_str))
            .await;
    });
}
