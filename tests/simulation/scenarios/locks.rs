//! Waiting for the cluster lock, and for calls whose sender is gone.

use serde_json::json;

use super::scenario;
use crate::api::resources::{DAEMON_SET, LEASE, MACHINE, OPERATION, POD};
use crate::api::text;
use crate::cases::procedures::{Request, join, reboot, remove};
use crate::clock;
use crate::world::Topology::Dedicated;
use crate::world::workload;

#[test]
fn release_wakes_a_waiting_operation() {
    scenario(Dedicated, async |world| {
        world.set_budget(0);
        reboot(world, "first", "worker-1");
        world.operation_with("DrainFailed").await;
        reboot(world, "second", "cp-1");
        world.operation_with("ClusterLockHeld").await;
        world.types("kubectl delete talosoperation first").await;
        let holder = || {
            text(&world.object(LEASE, "ichor-demo").unwrap()["spec"]["holderIdentity"]).to_owned()
        };
        world
            .until(1, "the lock is released", || !holder().contains("/first/"))
            .await;
        clock::seconds(1).await;
        assert!(holder().contains("/second/"));
    });
}

#[test]
fn operation_does_not_name_itself_as_the_holder_after_a_crash() {
    scenario(Dedicated, async |world| {
        world.set_budget(0);
        reboot(world, "first", "worker-1");
        world.operation_with("DrainFailed").await;
        let leader = world.leader().unwrap();
        world.agents.crash(leader.uid());
        world.api.delete(POD, &leader, true);
        let waiting = world.operation_with("ClusterLockHeld").await;
        assert!(
            text(&waiting["status"]["message"])
                .contains("a previous agent's lock for this operation expires within 5 minutes")
        );
    });
}

#[test]
fn blocked_reboot_yields_to_a_join_and_to_a_patch() {
    scenario(Dedicated, async |world| {
        world.set_budget(0);
        reboot(world, "first", "worker-1");
        world.operation_with("DrainFailed").await;
        join(world, "worker-4").await;
        world.machine_with("worker-4", "Ready", "Healthy").await;
        world.create_patch(
            "live",
            "worker-2",
            &json!({"machine": {"sysctls": {"user.live": "1"}}}),
        );
        world
            .machine_with("worker-2", "ConfigApplied", "Applied")
            .await;
        world.operation_with("DrainFailed").await;
        assert!(
            world
                .follow_advice("DrainFailed")
                .await
                .starts_with("kubectl patch pdb db")
        );
        world.settle().await;
    });
}

#[test]
fn rollout_passes_two_blocked_removals() {
    scenario(Dedicated, async |world| {
        world.set_budget(0);
        remove(world, "worker-1");
        remove(world, "worker-2");
        clock::seconds(30).await;
        let target = json!({"role": "controlplane"});
        world.create(OPERATION, "rolling", json!({"reboot": {"target": target}}));
        world
            .until(15, "a control plane reboots", || {
                !world.calls("Reboot").is_empty()
            })
            .await;
    });
}

#[test]
fn why_names_the_pod_that_may_still_send_a_call() {
    scenario(Dedicated, async |world| {
        let leader = world.leader().unwrap();
        remove(world, "worker-3");
        world.reach("intent-Reset", "worker-3").await;
        world.cut_power(text(&leader["spec"]["nodeName"])).await;
        clock::minutes(30).await;
        assert_eq!(world.calls("Reset"), [""; 0]);
        let command = world.follow_advice("OutcomeUnknown").await;
        assert_eq!(
            command,
            format!(
                "kubectl delete pod {} --force -n ichor-system",
                leader.name()
            )
        );
        world
            .until(10, "the removal has ended", || {
                world.object(MACHINE, "worker-3").is_none()
            })
            .await;
    });
}

#[test]
fn requested_reboot_goes_before_the_next_machine_of_an_upgrade() {
    scenario(Dedicated, async |world| {
        Request::TalosUpgrade.make(world, "").await;
        world.reach("call-Reboot", "worker-1").await;
        reboot(world, "urgent", "cp-1");
        world.settle().await;
        assert_eq!(
            world.calls("Reboot")[3..],
            ["worker-1", "cp-1", "worker-2", "worker-3"]
        );
    });
}

#[test]
fn stalled_watch_does_not_hide_a_machine_that_waits_for_its_daemon_set() {
    scenario(Dedicated, async |world| {
        let mut driver = workload("driver", None);
        driver["spec"]["template"]["metadata"]["annotations"] = json!({"broken-on": "v1.14.2"});
        world.api.create(DAEMON_SET, "default", driver);
        let upgrade = json!({"talos": "v1.14.2", "target": {"machines": ["worker-1"]}});
        world.create(OPERATION, "up", json!({"upgrade": upgrade}));
        world.reach("call-Reboot", "worker-1").await;
        world.api.stall_watches(OPERATION);
        world.operation_with("AwaitingDaemonSets").await;

        remove(world, "worker-2");
        let message = world.machine_with("worker-2", "Removal", "Yielded").await;
        let why = world.run_command("kubectl ichor why worker-2").await.stdout;
        assert!(why.starts_with("worker-2: Yielded"), "{why}");
        assert!(message.contains("worker-1"));
        clock::minutes(1).await;
        assert_eq!(world.calls("Reset"), [""; 0]);
        assert!(world.journal().matches("intent-Reset").count() < 10);
    });
}

#[test]
fn the_lock_of_an_interrupted_workstation_command_is_released_once_it_has_expired() {
    for purpose in ["defrag", "rotate-ca"] {
        super::steps::on_workers(2, async |world| {
            let reboot = "kubectl ichor reboot worker-1";
            world.types(reboot).await;
            world.settle().await;
            let holder = format!(
                "{purpose}/TalosCluster/demo/{}@workstation",
                world.cluster().uid()
            );
            for renewal in 0..12 {
                let spec = json!({"holderIdentity": holder, "leaseDurationSeconds": 300, "leaseTransitions": renewal});
                world.edit(LEASE, "ichor-demo", json!({"spec": spec}));
                clock::minutes(1).await;
                // Once renewTime is old, only the agent knows that the holder still writes.
                let refusal = if renewal < 4 {
                    "the cluster lock is held"
                } else {
                    "(cluster lock held since"
                };
                super::steps::prints(world, reboot, 4, &[refusal]).await;
            }
            clock::minutes(7).await;
            world.types(reboot).await;
        });
    }
}

#[test]
fn the_lock_of_a_replaced_agent_does_not_delay_the_next_upgrade_of_the_only_node() {
    super::steps::on_workers(0, async |world| {
        let versions =
            json!({"talos": {"version": "v1.14.2"}, "kubernetes": {"version": "v1.36.4"}});
        world.edit_cluster(versions);
        let has_ended = || {
            let mut all = world.api.list(OPERATION).into_iter();
            all.any(|o| {
                o["spec"]["upgrade"]["talos"].is_string() && o["status"]["phase"] == "Complete"
            })
        };
        world.until(20, "Talos is upgraded", has_ended).await;
        let has_begun = || !world.calls("ApplyConfiguration").is_empty();
        world.until(1, "Kubernetes follows", has_begun).await;
        world.settle().await;
    });
}
