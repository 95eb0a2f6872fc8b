//! Work that meets no fault never needs action.

use ichor_agent::Settings;
use ichor_fake_talos::SimOptions;
use serde_json::json;

use super::scenario_with;
use super::states::add_extension;
use super::steps::{delete, joined};
use crate::api::resources::PATCH;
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

pub(super) async fn finish(world: &World) {
    clock::seconds(30).await;
    world
        .until(90, "the work is done", || world.unfinished().is_none())
        .await;
    tokio::time::sleep(milliseconds(45_000..=75_000)).await;
}

pub(super) async fn each(world: &World, requests: &[Request]) {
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
        let are_removed = || {
            let mut configs = world.sim.nodes().iter().map(|m| m.active_config());
            configs.all(|text| !text.contains("max-pods") && !text.contains("max-requests"))
        };
        world.until(15, "the values are removed", are_removed).await;
        finish(world).await;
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

#[test]
fn an_upgrade_and_its_rollback() {
    everywhere(async |world| {
        each(world, &[Request::TalosUpgrade]).await;
        world.types(&super::undo::undo_last(world)).await;
        finish(world).await;
    });
}
