//! What holds an automatic upgrade.

use ichor_fake_talos::TalosVersion::V1_13;
use ichor_fake_talos::installer::ImageFault;
use serde_json::json;

use super::cancel;
use crate::api::resources::{CLUSTER, OPERATION};
use crate::api::text;
use crate::scenarios::configuration::fixture::{on_cluster, stays, until_current};
use crate::world::Topology::Single;
use crate::world::World;

const MACHINES: [&str; 3] = ["cp-1", "worker-1", "worker-2"];

fn current_operation(world: &World) -> String {
    text(&world.cluster()["status"]["upgrade"]["operation"]).to_owned()
}

/// Waits for `reason`, and checks that the machines keep these numbers of installations.
async fn stops(world: &World, reason: &str, expected: [usize; 3]) {
    until_current(world, (CLUSTER, "demo"), "UpToDate", reason).await;
    stays(world, "nothing else is installed", || {
        MACHINES.map(|name| world.machine(name).installations().len()) == expected
    })
    .await;
}

#[test]
fn a_cancellation_a_skip_and_a_rollback_each_hold_until_they_are_resumed() {
    on_cluster(Single, 2, V1_13, async |world| {
        // Correcting a mistyped version is enough.
        let registry = world.sim.registry();
        registry.set_fault(":v1.13.100", Some(ImageFault::Missing));
        world.edit_cluster(json!({"talos": {"version": "v1.13.100"}, "upgrades": null}));
        stops(world, "UpgradeStalled", [0; 3]).await;
        assert_eq!(world.run_command("kubectl ichor why").await.code, 4);
        world.types("kubectl ichor pause tcl/demo").await;
        world.types("kubectl ichor upgrade --talos v1.13.10").await;
        let is_corrected = || {
            current_operation(world).starts_with("talos-v1.13.10-")
                && world.cluster().reason("UpToDate") == "UpgradeWaiting"
        };
        world
            .until(5, "the corrected upgrade waits", is_corrected)
            .await;

        cancel(world, &current_operation(world)).await;
        world.edit_cluster(json!({"rollout": {"paused": false}, "workers": {"maxUnavailable": 0}}));
        stops(world, "UpgradeCanceled", [0; 3]).await;
        world.types("kubectl ichor resume tcl/demo").await;

        stops(world, "UpgradeStalled", [1, 0, 0]).await;
        let skip = format!(
            "kubectl ichor resume {} --skip worker-2",
            current_operation(world)
        );
        world.types(&skip).await;
        world.edit_cluster(json!({"workers": null, "kubernetes": {"version": "v1.36.4"}}));
        stops(world, "MachineSkipped", [1, 1, 0]).await;
        // A skipped worker holds only the Talos upgrade.
        let kubelets = MACHINES.map(|name| world.machine(name).now().kubelet_version);
        assert_eq!(kubelets, ["v1.36.4", "v1.36.4", "v1.36.3"]);
        world.edit_cluster(json!({"kubernetes": null}));
        world.types("kubectl ichor resume tcl/demo").await;
        world.types("kubectl ichor upgrade -w").await;

        let rollback = json!({"rollback": {"target": {"machines": ["worker-1"]}}});
        world.create(OPERATION, "back", rollback);
        stops(world, "RolledBack", [1, 2, 1]).await;
        assert_eq!(world.run_command("kubectl ichor why").await.code, 4);

        // A new schematic is a new target.
        let schematic = "b".repeat(64);
        let repository = format!("factory.example/metal-installer/{schematic}");
        let entry = json!({"target": {"role": "worker"}, "repository": repository});
        world.edit_cluster(json!({"upgrades": {"installers": [entry]}}));
        stops(world, "VersionsMatch", [1, 3, 2]).await;
        assert_eq!(
            world.machine("worker-2").system().schematic,
            Some(schematic)
        );
        world.types("kubectl ichor history").await;
    });
}
