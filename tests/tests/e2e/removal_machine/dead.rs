//! Tests the removal of a machine whose power, Talos API or etcd has failed.

use std::time::Duration;

use ichor_api::conditions::{HEALTHY, READY, REMOVAL};
use ichor_api::{ConditionStatus, names};
use ichor_tests::kubelet::ENDS;
use ichor_tests::proxy::faults::{Fault, Matcher};
use ichor_tests::sim::Fault as CallFault;
use kube::api::DeleteParams;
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

#[test]
#[ignore = "make proof: additional scenario"]
fn node_that_dies_during_a_long_grace_period_is_detected() {
    on_stage(&BED, async |stage| {
        // The grace period is far longer than the agent should wait between probes.
        let mut pod = stage.pod("slow", "slow", "worker-1").await;
        pod["spec"]["terminationGracePeriodSeconds"] = json!(3600);
        pod["metadata"]["annotations"] = json!({ENDS: "never"});
        stage.run(pod).await;
        stage.delete("worker-1").await;
        stage
            .wait("the pod to be evicted", async || {
                let pod = stage.pods().get("slow").await.map_err(|e| e.to_string())?;
                pod.metadata
                    .deletion_timestamp
                    .map(drop)
                    .ok_or("it runs".into())
            })
            .await;
        stage.moves("worker-1", "Drain").await;

        stage.machine_of("worker-1").power_off().await;
        let message = stage.stands("worker-1", "SkipResetNeeded").await;
        assert!(message.contains(names::SKIP_RESET), "{message}");
        stage.until_unlocked().await;
        assert_eq!(stage.changing_calls(), [""; 0]);
        // Force-delete the pod, because the drain waits for it again once the Node is back.
        let force = DeleteParams {
            grace_period_seconds: Some(0),
            ..DeleteParams::default()
        };
        stage.pods().delete("slow", &force).await.unwrap();
        stage.machine_of("worker-1").power_on().await;
        stage.gone("worker-1").await;
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn dead_worker_is_wiped_when_it_returns() {
    on_stage(&BED, async |stage| {
        let node = stage.machine_of("worker-1");
        node.vanish().await.unwrap();
        // While it powers off, connections are refused instead of timing out.
        stage
            .until_machine("worker-1", "be silent", |machine| {
                let ready = machine.condition(READY).ok_or("nothing yet")?;
                let silent = ready.message.contains("timed out");
                let said = format!("{}: {}", ready.reason, ready.message);
                (silent && ready.reason == "NodeUnreachable")
                    .then_some(())
                    .ok_or(said)
            })
            .await;
        // Kubernetes notices later, which changes the status once more.
        stage
            .until_machine("worker-1", "report its Node as not Ready", |machine| {
                let node = machine.condition("NodeReady").ok_or("nothing yet")?;
                (node.status != ConditionStatus::True)
                    .then_some(())
                    .ok_or(node.reason.clone())
            })
            .await;
        // Wait past the dead threshold. The unreachable status must not be rewritten.
        let before = stage.requests().len();
        tokio::time::sleep(Duration::from_secs(15)).await;
        let path = "/talosmachines/worker-1/status";
        let written = stage.requests().split_off(before);
        let written = written.iter().filter(|r| r.path.contains(path)).count();
        assert_eq!(written, 0, "writes of a silent machine's status");
        stage.delete("worker-1").await;
        stage
            .until_machine("worker-1", "need consent at once", |machine| {
                let removal = machine.condition(REMOVAL).ok_or("nothing yet")?;
                assert_ne!(removal.reason, "NodeUnreachable", "{}", removal.message);
                let stands = removal.reason == "SkipResetNeeded";
                stands.then_some(()).ok_or(removal.reason.clone())
            })
            .await;
        stage.until_unlocked().await;
        node.power_on().await;
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
        assert_eq!(node.now().stage, ichor_talos::Stage::Maintenance);
        assert_eq!(stage.cluster().await.status.unwrap().not_wiped, []);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn machine_that_recovers_during_its_removal_is_ready_again() {
    on_stage(&BED, async |stage| {
        stage.blocked_pod("worker-1").await;
        stage.delete("worker-1").await;
        stage.stands("worker-1", "DrainFailed").await;
        let node = stage.machine_of("worker-1");
        node.power_off().await;
        stage
            .until_condition("worker-1", READY, ConditionStatus::False, "NodeUnreachable")
            .await;
        node.power_on().await;
        stage
            .until_condition("worker-1", READY, ConditionStatus::True, "Healthy")
            .await;
        stage.free("worker-1").await;
        stage.gone("worker-1").await;
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn skip_reset_is_ignored_while_the_machine_is_reachable() {
    on_stage(&BED, async |stage| {
        stage
            .annotate("worker-1", names::SKIP_RESET, Some("true"))
            .await;
        stage.delete("worker-1").await;
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
        assert_eq!(stage.cluster().await.status.unwrap().not_wiped, []);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn member_with_etcd_down_is_removed_by_id_through_a_peer() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[1].as_str();
        stage.machine_of(name).etcd_stop();
        // The call takes effect although it returns an error. The agent must check the result
        // instead of retrying.
        for other in [&stage.voters[0], &stage.voters[2], &stage.spare] {
            let stopped = CallFault::ServerStopped;
            stage
                .machine_of(other)
                .fault("EtcdRemoveMemberByID", stopped);
        }
        stage.delete(name).await;
        stage.gone(name).await;
        assert_eq!(stage.calls_of("EtcdLeaveCluster").len(), 0);
        let removed = stage.calls_of("EtcdRemoveMemberByID");
        assert_eq!(removed.len(), 1);
        assert_ne!(removed[0].node, name);
        let resets = stage.calls_of("Reset");
        assert_eq!(resets.len(), 1);
        assert_eq!(resets[0].node, name);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn rejected_member_removal_is_retried_before_any_reset() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[1].as_str();
        stage.machine_of(name).etcd_stop();
        let others = [&stage.voters[0], &stage.voters[2], &stage.spare];
        for refusals in 1..=3 {
            for other in others {
                stage
                    .machine_of(other)
                    .fault("EtcdRemoveMemberByID", CallFault::UnhealthyCluster);
            }
            if refusals == 1 {
                stage.delete(name).await;
            }
            stage
                .wait(&format!("refusal {refusals}"), async || {
                    let calls = stage.calls_of("EtcdRemoveMemberByID");
                    if calls.len() >= refusals {
                        Ok(())
                    } else {
                        Err(format!("{calls:?}"))
                    }
                })
                .await;
            let message = stage.stands(name, "LeaveFailed").await;
            assert!(message.contains("unhealthy cluster"), "{message}");
            assert_eq!(stage.calls_of("Reset").len(), 0);
        }
        stage.gone(name).await;
        let removed = stage.calls_of("EtcdRemoveMemberByID");
        assert!(removed.len() > 3, "{removed:?}");
        let resets = stage.calls_of("Reset");
        assert_eq!(resets.len(), 1);
        assert!(resets[0].time > removed.last().unwrap().time);
    });
}

#[test]
#[ignore = "make proof: additional scenario"]
fn unreachable_talos_api_on_a_ready_node_blocks_without_the_lock() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[2].as_str();
        stage.machine_of(name).slow(Duration::from_mins(5));
        stage.delete(name).await;
        let message = stage.stands(name, "NodeUnreachable").await;
        assert!(message.contains("--cancel"), "{message}");
        stage.until_unlocked().await;
        let taken = stage.lock_transitions().await;
        stage
            .stays(
                "nothing is sent, and the lock not taken for it",
                async || {
                    assert_eq!(stage.lock_transitions().await, taken);
                    let node = stage.nodes().get(name).await.unwrap();
                    let ready = node.status.unwrap().conditions.unwrap_or_default();
                    assert!(
                        ready
                            .iter()
                            .any(|c| c.type_ == "Ready" && c.status == "True")
                    );
                    match stage.changing_calls().as_slice() {
                        [] => Ok(()),
                        calls => Err(format!("{calls:?}")),
                    }
                },
            )
            .await;
        // Each round covers at least two reconciles.
        for _ in 0..2 {
            stage
                .stays("the lock is left alone", async || {
                    let now = stage.lock_transitions().await;
                    (now == taken)
                        .then_some(())
                        .ok_or(format!("{taken:?}, then {now:?}"))
                })
                .await;
        }
        stage.machine_of(name).slow(Duration::ZERO);
        stage.gone(name).await;
    });
}
