//! Verifies the extensions of an installer entry after the boot.

use ichor_fake_talos::TalosVersion::V1_14;
use serde_json::json;

use super::until_complete;
use crate::api::resources::{CLUSTER, OPERATION};
use crate::scenarios::configuration::fixture::{on_cluster, stays, until_current};
use crate::world::Topology::Single;

#[test]
fn an_installer_without_a_listed_extension_reaches_only_one_machine() {
    on_cluster(Single, 2, V1_14, async |world| {
        let schematic = "customization: {systemExtensions: {officialExtensions: [siderolabs/zfs]}}";
        let id = world.sim.registry().factory.register(schematic).unwrap();
        let list = |extensions: &[&str]| {
            let repository = format!("factory.test/metal-installer/{id}");
            let entry = json!({"target": {"role": "worker"}, "repository": repository, "extensions": extensions});
            world.edit_cluster(json!({"upgrades": {"installers": [entry]}}));
        };
        let installations =
            || ["worker-1", "worker-2"].map(|name| world.machine(name).installations().len());
        let wrong = ["siderolabs/gvisor", "siderolabs/zfs"];

        list(&wrong);
        world.operation_with("ExtensionMissing").await;
        let only_one = || installations().iter().sum::<usize>() == 1;
        stays(world, "no further machine is installed", only_one).await;
        let why = world.run_command("kubectl ichor why").await;
        assert_eq!(why.code, 4);
        assert!(
            why.stdout
                .contains("extensions add siderolabs/gvisor --role worker"),
            "{}",
            why.stdout
        );

        list(&["siderolabs/zfs"]);
        until_current(world, (CLUSTER, "demo"), "UpToDate", "VersionsMatch").await;
        assert_eq!(installations(), [1, 1]);

        // Without an upgrade, the cluster's condition reports the difference.
        list(&wrong);
        until_current(world, (CLUSTER, "demo"), "UpToDate", "ExtensionMissing").await;
        assert_eq!(installations(), [1, 1]);

        // An explicit image may be the repair, although it comes from the same repository.
        let image = format!("factory.test/metal-installer/{id}:v1.14.2");
        let upgrade = json!({"image": image, "target": {"machines": ["worker-1"]}});
        world.create(OPERATION, "up", json!({"upgrade": upgrade}));
        assert_eq!(until_complete(world, "up").await, [""; 0]);
        world.create(
            OPERATION,
            "back",
            json!({"rollback": {"target": {"machines": ["worker-1"]}}}),
        );
        assert_eq!(until_complete(world, "back").await, [""; 0]);
        assert_eq!(installations(), [3, 1]);
    });
}
