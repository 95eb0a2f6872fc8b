//! Work that meets no fault never needs action.

use std::time::Duration;

use ichor_agent::Settings;
use ichor_fake_talos::SimOptions;
use serde_json::json;

use super::states::add_extension;
use super::steps::{delete, joined};
use super::{scenario, scenario_with};
use crate::api::resources::{CLUSTER, MACHINE, PATCH};
use crate::cases::procedures::{Request, join, remove};
use crate::clock;
use crate::seed::{in_parallel, milliseconds};
use crate::world::{Topology, World};

/// Runs `work` on each topology, in a cluster whose versions Ichor manages.
fn everywhere(work: impl AsyncFn(&World) + Sync) {
    in_parallel(&Topology::ALL, |topology| {
        scenario_with(*topology, vary_timings, async |world| {
            for machine in world.sim.nodes() {
                machine.slow(milliseconds(1..=200));
            }
            world.edit_cluster(json!({"talos": {"version": "v1.14.1"}}));
            world.up_to_date("VersionsMatch").await;
            world.undisturbed(work(world)).await;
        });
    });
}

/// Lets the seed decide how fast the machines are.
fn vary_timings(options: &mut SimOptions, _: &mut Settings) {
    options.timings.phase = milliseconds(500..=4000);
    options.timings.boot = milliseconds(10_000..=60_000);
    options.timings.static_pod_restart = milliseconds(10_000..=40_000);
}

async fn finish(world: &World) {
    clock::seconds(30).await;
    world
        .until(90, "the work is done", || world.unfinished().is_none())
        .await;
    tokio::time::sleep(milliseconds(45_000..=75_000)).await;
}

async fn each(world: &World, requests: &[Request]) {
    for request in requests
        .iter()
        .filter(|request| request.fits(world.topology))
    {
        request
            .make(world, &format!("{request:?}").to_lowercase())
            .await;
        finish(world).await;
    }
}

#[test]
fn joins_removals_and_replacements() {
    everywhere(async |world| {
        join(world, "worker-4").await;
        joined(world, "worker-4").await;
        finish(world).await;
        remove(world, "worker-4");
        finish(world).await;
        if world.topology != Topology::Single {
            world.declare("cp-4", false);
            clock::minutes(1).await;
            world.types("kubectl ichor replace cp-3 --with cp-4").await;
            finish(world).await;
        }
    });
}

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

#[test]
fn reboots_and_backups() {
    everywhere(async |world| {
        each(
            world,
            &[Request::RebootControlPlane, Request::RollingReboot],
        )
        .await;
        world.types("kubectl ichor backup create demo -w").await;
    });
}

#[test]
fn patches() {
    use Request::{ApiServerPatch, BootPatch, KubeletPatch, LivePatch};
    everywhere(async |world| {
        each(world, &[LivePatch, KubeletPatch, ApiServerPatch, BootPatch]).await;
        delete(world, PATCH, "kubeletpatch");
        delete(world, PATCH, "apiserverpatch");
        clock::minutes(10).await;
    });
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

#[test]
fn upgrades() {
    everywhere(async |world| {
        add_extension(world);
        world.up_to_date("Upgrading").await;
        finish(world).await;
        each(world, &[Request::KubernetesUpgrade]).await;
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

#[test]
fn an_upgrade_and_its_rollback() {
    everywhere(async |world| {
        each(world, &[Request::TalosUpgrade]).await;
        world.types("kubectl ichor rollback --revert").await;
        finish(world).await;
    });
}
