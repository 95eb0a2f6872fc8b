//! Each scenario forces a timing at which healthy work could appear to need action.

use std::time::Duration;

use serde_json::json;

use super::steps::{delete, etcd_leader};
use super::undisturbed::{each, finish};
use super::{scenario, scenario_with};
use crate::api::resources::{CLUSTER, MACHINE, PATCH};
use crate::cases::procedures::{Request, join};
use crate::clock;
use crate::world::Topology;

/// A worker's join ends with its boot, and its kubelet then needs time to pull its image.
#[test]
fn a_new_worker_registers_its_node_after_its_join() {
    scenario(Topology::Single, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.14.1"}}));
        world.up_to_date("VersionsMatch").await;
        let slow_start = async {
            let mut state = world.machine("worker-4").state();
            let boot = async {
                let boot_id = state
                    .wait_for(|s| s.in_cluster)
                    .await
                    .unwrap()
                    .boot_id
                    .clone();
                world.faults().hung_boots.insert(boot_id);
            };
            tokio::join!(join(world, "worker-4"), boot);
            world.up_to_date("MachineUnknown").await;
            clock::seconds(95).await;
            assert!(
                world
                    .object(MACHINE, "worker-4")
                    .unwrap()
                    .condition("Joining")
                    .is_null()
            );
            world.faults().hung_boots.clear();
            world.up_to_date("VersionsMatch").await;
        };
        world.undisturbed(slow_start).await;
    });
}

/// Talos stops the API server first, so the agent cannot store that the Talos API is gone.
#[test]
fn the_only_control_plane_is_checked_throughout_its_shutdown() {
    scenario(Topology::Single, async |world| {
        let reboot = async {
            Request::RebootControlPlane.make(world, "reboot").await;
            world.reach("after-Reboot", "cp-1").await;
            while world.serves_api() {
                let time = clock::now().to_string();
                world.annotate(CLUSTER, "demo", "example.com/time", time);
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            finish(world).await;
        };
        world.undisturbed(reboot).await;
    });
}

/// An agent that outlives the only control plane sees etcd go down.
#[test]
fn the_reboot_of_the_only_control_plane_is_seen_from_elsewhere() {
    scenario_with(
        Topology::Single,
        |options, _| options.workers = 2,
        async |world| {
            world.faults().is_api_elsewhere = true;
            let reboot = async {
                Request::RebootControlPlane.make(world, "reboot").await;
                world.reach("after-Reboot", "cp-1").await;
                while !world.unfinished_operations().is_empty() {
                    let time = clock::now().to_string();
                    world.annotate(CLUSTER, "demo", "example.com/time", time);
                    clock::seconds(2).await;
                }
                finish(world).await;
            };
            world.undisturbed(reboot).await;
        },
    );
}

/// The API server returns between the regular check and the patch's check in one reconcile.
#[test]
fn a_removal_ends_only_after_the_status_shows_the_restarted_api_server() {
    scenario(Topology::AllPurpose, async |world| {
        let patch = json!({"cluster": {"apiServer": {"extraArgs": {"event-ttl": "2h"}}}});
        world.create_patch("flag", "cp-1", &patch);
        world.settle().await;
        let machine = world.machine("cp-1");
        machine.slow(Duration::from_millis(400));
        let removal = async {
            delete(world, PATCH, "flag");
            world.reach("after-Configure", "cp-1").await;
            machine.hold_api_server(true);
            clock::seconds(40).await;
            // The next regular check corrects this field when it ends.
            world.edit(MACHINE, "cp-1", json!({"status": {"apiServerReady": true}}));
            while world.object(MACHINE, "cp-1").unwrap()["status"]["apiServerReady"] == true {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            machine.hold_api_server(false);
            clock::minutes(2).await;
        };
        world.undisturbed(removal).await;
        assert!(!machine.active_config().contains("event-ttl"));
    });
}

/// A regular check sees each API server down, and the next check takes seconds.
#[test]
fn a_step_ends_only_after_the_status_shows_the_restarted_api_server() {
    scenario_with(
        Topology::AllPurpose,
        |options, _| options.timings.static_pod_restart = Duration::from_secs(40),
        async |world| {
            for machine in world.sim.nodes() {
                machine.slow(Duration::from_millis(400));
            }
            let upgrade = each(world, &[Request::KubernetesUpgrade]);
            world.undisturbed(upgrade).await;
        },
    );
}

/// One member responds to a check before the leader forfeits, and another member afterward.
#[test]
fn a_check_spans_the_transfer_of_etcd_leadership() {
    scenario(Topology::AllPurpose, async |world| {
        world.machine("cp-2").slow(Duration::from_millis(900));
        let transfer = async {
            world.annotate(CLUSTER, "demo", "example.com/check", "now");
            tokio::time::sleep(Duration::from_millis(500)).await;
            world.machine("cp-1").etcd_forfeit().await.unwrap();
            clock::minutes(1).await;
        };
        world.undisturbed(transfer).await;
        assert_ne!(etcd_leader(world).await, "cp-1");
    });
}
