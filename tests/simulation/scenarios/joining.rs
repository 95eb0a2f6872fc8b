//! Adding machines to the cluster.

mod patches;

use serde_json::json;

use crate::api::resources::MACHINE;
use crate::scenarios::steps::{changes, unlocked, voters, without_workers};
use crate::world::World;

/// Declares `cp-4` without approving it, and waits until the agent has seen it.
async fn discover_spare(world: &World) {
    world.declare("cp-4", false);
    let is_seen = || !world.object(MACHINE, "cp-4").unwrap()["status"]["maintenance"].is_null();
    world.until(5, "cp-4 is seen", is_seen).await;
}

#[test]
fn a_dead_control_plane_leaves_etcd_before_the_new_one_joins() {
    without_workers(async |world| {
        discover_spare(world).await;
        world.cut_power("cp-2").await;
        let output = world
            .run_command("kubectl ichor replace cp-2 --with=cp-4")
            .await;
        assert_eq!(output.code, 0);
        assert!(output.stdout.contains("cp-2") && output.stdout.contains("cp-4"));
        assert_eq!(voters(world), ["cp-1", "cp-3", "cp-4"]);
        assert_eq!(world.sim.etcd_members().await.unwrap().len(), 3);
        assert!(changes(world)[0].starts_with("EtcdRemoveMemberByID"));
        assert_eq!(world.calls("ApplyConfiguration"), ["cp-4"]);
        // The old machine still awaits its wipe but does not hold the lock.
        unlocked(world).await;
        world.restore_power("cp-2").await;
        world.gone(MACHINE, "cp-2").await;
    });
}

#[test]
fn join_resumes_after_a_power_failure() {
    without_workers(async |world| {
        discover_spare(world).await;
        world.machine("cp-4").hold_learner(true);
        world.edit(
            MACHINE,
            "cp-4",
            json!({"spec": {"approved": true, "join": "Any"}}),
        );
        world.machine_with("cp-4", "Joining", "CatchingUp").await;
        world.cut_power("cp-4").await;
        world.machine_with("cp-4", "Joining", "Starting").await;
        // A powered-off learner blocks nothing and is reported as slow.
        world.machine_with("cp-4", "Joining", "TakesLong").await;
        world.machine("cp-4").hold_learner(false);
        world.restore_power("cp-4").await;
        let has_joined = || {
            let machine = world.object(MACHINE, "cp-4").unwrap();
            machine.reason("Ready") == "Healthy" && machine.condition("Joining").is_null()
        };
        world.until(10, "cp-4 has joined", has_joined).await;
        assert_eq!(world.calls("ApplyConfiguration"), ["cp-4"]);
        unlocked(world).await;
    });
}
