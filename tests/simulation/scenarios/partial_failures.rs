//! Failures in which a process runs without working, or only some connections fail.

use serde_json::json;

use super::configuration::fixture::{pin_agents, status, stays};
use super::operations::until_complete;
use super::steps::{assert_mentions, fail_requests, prints, without_workers};
use crate::api::resources::{CLUSTER, MACHINE};
use crate::api::{RequestFault, text};
use crate::cases::procedures::{Request, reboot};
use crate::clock;
use crate::world::Resumed::BySamePod;
use crate::world::{Partial, World};

fn leading_node(world: &World) -> String {
    world
        .leader()
        .map(|pod| text(&pod["spec"]["nodeName"]).to_owned())
        .unwrap_or_default()
}

#[test]
fn a_hung_api_server_blocks_its_peers_until_the_advised_reboot() {
    without_workers(async |world| {
        world.inject(Partial::HungApiServer, "cp-2");
        clock::minutes(2).await;
        prints(world, "kubectl ichor why", 4, &["cp-2", "/readyz"]).await;
        prints(world, "kubectl ichor plan reboot cp-1", 4, &["cp-2"]).await;
        reboot(world, "peer", "cp-1");
        stays(world, "cp-1 keeps serving", || {
            world.calls("Reboot").is_empty()
        })
        .await;
        let commands = world.converge().await;
        assert_eq!(commands.len(), 1);
        assert_eq!(world.calls("Reboot"), ["cp-2", "cp-1"]);
    });
}

#[test]
fn a_port_that_was_closed_on_purpose_can_be_accepted() {
    without_workers(async |world| {
        world.faults().blocks_readyz = true;
        clock::minutes(20).await;
        for _ in 0..3 {
            let command = text(&world.why().await.1[0]["advice"]["command"]).to_owned();
            assert_mentions(
                &world
                    .run_command(&format!("{command} --context editor"))
                    .await
                    .stderr,
                &["needs-override"],
            );
            world.types(&format!("{command} --context responder")).await;
            clock::minutes(1).await;
        }
        prints(world, "kubectl ichor why", 0, &["Nothing is blocked"]).await;
        reboot(world, "reboot", "cp-1");
        until_complete(world, "reboot").await;
    });
}

#[test]
fn a_failed_read_does_not_hide_a_hung_api_server() {
    without_workers(async |world| {
        world.inject(Partial::HungApiServer, "cp-2");
        clock::minutes(1).await;
        world
            .machine("cp-2")
            .set_unreadable(Some("APIServerConfigs.kubernetes.talos.dev"));
        stays(world, "the probe stays in force", || {
            let status = status(world, "cp-2");
            status["apiServer"]["probed"] == true && status["apiServerReady"] != true
        })
        .await;
    });
}

#[test]
fn a_member_that_is_cut_off_from_its_peers_gets_no_advice_to_wipe_it() {
    without_workers(async |world| {
        world.inject(Partial::BlockedPeerPort, "cp-3");
        clock::minutes(10).await;
        let why = world.run_command("kubectl ichor why").await.stdout;
        assert_mentions(&why, &["has no leader", "port 2380"]);
        assert!(!why.contains("kubectl"), "{why}");
        assert_mentions(&world.follow_advice("EtcdUnhealthy").await, &["logs etcd"]);
    });
}

#[test]
fn a_full_etcd_gets_no_all_clear() {
    without_workers(async |world| {
        reboot(world, "earlier", "cp-3");
        until_complete(world, "earlier").await;
        Request::LivePatch.make(world, "patch").await;
        world.settle().await;
        world.inject(Partial::FullEtcd, "cp-1");
        clock::seconds(32).await;
        for subject in ["", "cp-1", "earlier", "patch"] {
            prints(
                world,
                &format!("kubectl ichor why {subject} --context viewer"),
                4,
                &["stale"],
            )
            .await;
        }
        prints(
            world,
            "kubectl ichor status --context viewer",
            0,
            &["NO CONTACT"],
        )
        .await;
        prints(
            world,
            "kubectl ichor status -o json",
            0,
            &["\"stale\": true"],
        )
        .await;
        let watch = world
            .run_for(
                "kubectl ichor status -w",
                Some(std::time::Duration::from_secs(5)),
            )
            .await;
        assert_mentions(&watch.stdout, &["NO CONTACT"]);
        assert_mentions(&world.agents.scrape(), &["\nichor_etcd_full 1"]);
        world.heal();
        clock::minutes(1).await;
        prints(world, "kubectl ichor why", 0, &["Nothing is blocked"]).await;
        assert!(!world.agents.scrape().contains("\nichor_etcd_full 1"));
    });
}

#[test]
fn stale_status_gets_no_command_that_changes_a_machine() {
    without_workers(async |world| {
        world.cut_power("cp-3").await;
        clock::minutes(2).await;
        world.stop_agents();
        world.restore_power("cp-3").await;
        clock::minutes(3).await;
        let (code, found) = world.why().await;
        assert!(code == 4 && found.len() > 1);
        for item in found {
            assert_eq!(item["advice"]["command"], "kubectl ichor doctor");
        }
    });
}

#[test]
fn a_trial_is_kept_after_a_power_cut_of_the_leader() {
    without_workers(async |world| {
        let node = leading_node(world);
        world.create_patch(
            "flag",
            "cp-3",
            &json!({"cluster": {"apiServer": {"extraArgs": {"event-ttl": "2h"}}}}),
        );
        world.reach("after-Trial", "cp-3").await;
        clock::seconds(75).await;
        world.cut_power(&node).await;
        clock::seconds(45).await;
        world.restore_power(&node).await;
        world.settle().await;
        assert_eq!(world.trials(), ["cp-3"]);
    });
}

#[test]
fn a_reboot_continues_within_a_minute_of_the_former_leaders_restart() {
    without_workers(async |world| {
        let (node, pod) = (leading_node(world), world.leader().unwrap());
        reboot(world, "reboot", "cp-3");
        world.reach("cordon", "cp-3").await;
        world.cut_power(&node).await;
        clock::seconds(45).await;
        world.restore_power(&node).await;
        world
            .until(5, "the pod has restarted", || {
                world.agents.is_running(pod.uid())
            })
            .await;
        world
            .until(1, "the reboot continues", || {
                world.calls("Reboot") == ["cp-3"]
            })
            .await;
    });
}

#[test]
fn a_new_boot_settles_any_configuration_call() {
    for (request, point) in [
        (Request::LivePatch, "configure-after-permit"),
        (Request::KubernetesUpgrade, "kubernetes-after-permit"),
    ] {
        without_workers(async |world| {
            request.make(world, "change").await;
            world.stop_at(point).await;
            let target = world
                .api
                .list(MACHINE)
                .into_iter()
                .find(|m| !m["status"]["intent"].is_null())
                .unwrap();
            world.cut_power(target.name()).await;
            world.restore_power(target.name()).await;
            world.start_agents(BySamePod);
            world
                .until(2, "the call is settled", || {
                    status(world, target.name())["intent"] != target["status"]["intent"]
                })
                .await;
            world.settle().await;
        });
    }
}

#[test]
fn a_leader_that_cannot_reach_talos_steps_down_once_an_hour() {
    without_workers(async |world| {
        let first = leading_node(world);
        world.inject(Partial::BlockedTalosPort, &first);
        clock::seconds(90).await;
        let status = world.types("kubectl ichor status").await;
        assert!(!status.contains("lose quorum"), "{status}");
        prints(world, "kubectl ichor why", 4, &["the agent's own Node"]).await;
        clock::minutes(2).await;
        prints(world, "kubectl ichor why", 0, &["Nothing is blocked"]).await;

        let second = leading_node(world);
        world.inject(Partial::BlockedTalosPort, &second);
        assert!(!world.within(55, || leading_node(world) != second).await);
        world
            .until(10, "the leader has changed", || {
                leading_node(world) == first
            })
            .await;
    });
}

#[test]
fn a_leader_without_a_standby_on_another_node_stays() {
    without_workers(async |world| {
        pin_agents(world).await;
        let leaders = world.agents.leaders();
        world.inject(Partial::BlockedTalosPort, "cp-1");
        assert!(!world.within(6, || world.agents.leaders() != leaders).await);
    });
}

#[test]
fn one_failed_read_of_a_secret_does_not_invalidate_the_credentials() {
    without_workers(async |world| {
        let failed = fail_requests(
            world,
            &["GET .*/secrets/backup", "GET .*/secrets/talos"],
            RequestFault::Status(500),
            1,
        );
        world.types("kubectl ichor backup create demo").await;
        clock::minutes(2).await;
        assert_eq!(failed(), 2);
        for object in [world.versions(CLUSTER), world.versions(MACHINE)].concat() {
            assert!(
                !object.json().contains("CredentialsInvalid"),
                "{}",
                object.json()
            );
        }
    });
}

#[test]
fn an_unreadable_node_does_not_turn_an_edit_into_a_repair() {
    without_workers(async |world| {
        let pods =
            |count: &str| json!({"machine": {"kubelet": {"extraArgs": {"max-pods": count}}}});
        world.create_patch("pods", "cp-3", &pods("150"));
        world.settle().await;
        world.edit_cluster(json!({"rollout": super::closed_window()}));
        let _ = fail_requests(
            world,
            &["GET /api/v1/nodes/cp-3"],
            RequestFault::Status(500),
            usize::MAX,
        );
        world.edit(
            crate::api::resources::PATCH,
            "pods",
            json!({"spec": {"patch": pods("160").to_string()}}),
        );
        stays(world, "the window applies", || world.trials().len() == 1).await;
    });
}

#[test]
fn a_patch_waits_for_the_hung_api_server_of_its_own_machine() {
    without_workers(async |world| {
        world.inject(Partial::HungApiServer, "cp-2");
        Request::KubeletPatch.make(world, "pods").await;
        stays(world, "no trial starts", || world.trials().is_empty()).await;
        world.heal();
        world.settle().await;
    });
}

#[test]
fn a_healthy_trial_that_an_outage_leaves_no_time_to_prove_is_repeated() {
    without_workers(async |world| {
        world.create_patch(
            "pods",
            "cp-3",
            &json!({"machine": {"kubelet": {"extraArgs": {"max-pods": "150"}}}}),
        );
        world.reach("after-Trial", "cp-3").await;
        world.stop_agents();
        clock::seconds(320).await;
        world.start_agents(BySamePod);
        world.settle().await;
        assert_eq!(world.trials(), ["cp-3"; 2]);
    });
}

/// Leaves cp-3 with a staged change and a trial that waits for the end of a pause.
async fn with_waiting_trial(world: &World) {
    world.create_patch(
        "boot",
        "cp-3",
        &json!({"machine": {"env": {"BOOT_value": "1"}}}),
    );
    world
        .machine_with("cp-3", "ConfigApplied", "RebootPending")
        .await;
    world.create_patch(
        "pods",
        "cp-3",
        &json!({"machine": {"kubelet": {"extraArgs": {"max-pods": "150"}}}}),
    );
    world.reach("after-Trial", "cp-3").await;
    world.edit_cluster(json!({"rollout": {"paused": true}}));
    world.stop_agents();
    clock::seconds(320).await;
    world.start_agents(BySamePod);
    world
        .until(5, "the trial waits", || {
            status(world, "cp-3")["trial"]["waiting"] == true
        })
        .await;
}

#[test]
fn a_trial_that_waits_to_be_repeated_does_not_block_the_verification_of_a_boot() {
    without_workers(async |world| {
        with_waiting_trial(world).await;
        reboot(world, "reboot", "cp-3");
        until_complete(world, "reboot").await;
        world.edit_cluster(json!({"rollout": {"paused": false}}));
        world.settle().await;
    });
}

#[test]
fn the_revert_of_a_failed_boot_does_not_start_a_waiting_trial() {
    without_workers(async |world| {
        with_waiting_trial(world).await;
        let machine = world.machine("cp-3");
        let before = machine.now().boot_id;
        reboot(world, "reboot", "cp-3");
        world
            .until(10, "cp-3 boots", || machine.now().boot_id != before)
            .await;
        world.faults().hung_boots.insert(machine.now().boot_id);
        world
            .until(40, "the boot is reverted", || {
                status(world, "cp-3")["bootFailure"]["reverted"] == true
            })
            .await;
        clock::minutes(5).await;
        assert_eq!(world.trials(), ["cp-3"]);
        world.edit_cluster(json!({"rollout": {"paused": false}}));
        world
            .until(15, "the trial is kept", || {
                machine.config().contains("max-pods") && !machine.is_on_trial()
            })
            .await;
    });
}

#[test]
fn an_old_alarm_does_not_hide_that_etcd_has_no_leader() {
    without_workers(async |world| {
        world.stop_agents();
        let alarm = json!({"memberID": world.cluster()["status"]["etcd"]["members"][0]["id"], "alarm": "NOSPACE"});
        let mut lost = world.cluster().condition("Healthy").clone();
        (lost["status"], lost["reason"]) = (json!("False"), json!("QuorumLost"));
        let status = json!({"etcd": {"leader": null, "alarms": [alarm]}, "conditions": [lost]});
        world.edit(
            crate::api::resources::CLUSTER,
            "demo",
            json!({"status": status}),
        );
        super::steps::advises(world, "why", "service etcd").await;
        super::steps::advises(world, "doctor --timeout 0", "alarms may be outdated").await;
    });
}
