//! Dropping a value from a patch, and changes while the number of control planes is even.

use serde_json::json;

use super::fixture::until_current;
use crate::api::resources::{NODE, PATCH};
use crate::cases::procedures::{Request, join};
use crate::clock;
use crate::scenarios::scenario;
use crate::world::Topology::{AllPurpose, Dedicated};
use crate::world::World;

async fn applied(world: &World, name: &str) {
    until_current(world, (PATCH, name), "Ready", "Applied").await;
}

#[test]
fn dropping_an_image_from_a_patch_keeps_the_kubernetes_version() {
    let image = |version: &str| format!("ghcr.io/siderolabs/kubelet:{version}");
    for (adopt, version) in [(true, "v1.36.3"), (false, "v1.36.4")] {
        scenario(Dedicated, async |world| {
            let mut patch = json!({
                "apiVersion": "v1alpha1", "kind": "KubeletConfig",
                "image": image(version), "defaultRuntimeSeccompProfileEnabled": true,
            });
            let target = json!({"machines": ["worker-1"]});
            let spec = json!({"target": target, "adopt": adopt, "patch": patch.to_string()});
            world.create(PATCH, "kubelet", spec);
            applied(world, "kubelet").await;
            let keeps_version = || {
                let node = world.object(NODE, "worker-1").unwrap();
                node["status"]["nodeInfo"]["kubeletVersion"] == version
                    && world.machine("worker-1").config().contains(&image(version))
            };

            patch.as_object_mut().unwrap().remove("image");
            world.edit(
                PATCH,
                "kubelet",
                json!({"spec": {"patch": patch.to_string()}}),
            );
            applied(world, "kubelet").await;
            assert!(keeps_version());

            world.types("kubectl delete tcp kubelet").await;
            clock::minutes(3).await;
            assert!(keeps_version());
        });
    }
}

#[test]
fn patch_is_not_applied_until_the_machines_have_lost_a_dropped_value() {
    scenario(AllPurpose, async |world| {
        let patch = |sysctls| json!({"machine": {"sysctls": sysctls}});
        let has = |machine, key| world.machine(machine).config().contains(key);
        world.create_patch(
            "two",
            "controlplane",
            &patch(json!({"user.kept": "1", "user.dropped": "1"})),
        );
        applied(world, "two").await;

        let one = patch(json!({"user.kept": "1"})).to_string();
        world.edit(PATCH, "two", json!({"spec": {"patch": one}}));
        applied(world, "two").await;
        assert!(
            ["cp-1", "cp-2", "cp-3"]
                .iter()
                .all(|name| !has(name, "user.dropped"))
        );

        let target = json!({"role": null, "machines": ["cp-1"]});
        world.edit(PATCH, "two", json!({"spec": {"target": target}}));
        applied(world, "two").await;
        assert_eq!(
            ["cp-1", "cp-2", "cp-3"].map(|name| has(name, "user.kept")),
            [true, false, false]
        );

        world.edit(PATCH, "two", json!({"spec": {"patch": "machine: {}"}}));
        applied(world, "two").await;
        assert!(!has("cp-1", "user.kept"));
    });
}

#[test]
fn four_control_planes_block_only_the_changes_that_restart_something() {
    scenario(Dedicated, async |world| {
        join(world, "cp-4").await;
        world.machine_with("cp-4", "Ready", "Healthy").await;
        let patch = json!({"machine": {"sysctls": {"user.live": "1"}}});
        for role in ["worker", "controlplane"] {
            world.create_patch(role, role, &patch);
            applied(world, role).await;
        }
        Request::KubeletPatch.make(world, "pods").await;
        // A control plane keeps the lock between the live part of this patch and its trial.
        let both =
            json!({"sysctls": {"user.both": "1"}, "kubelet": {"extraArgs": {"max-pods": "150"}}});
        world.create_patch("both", "cp-1", &json!({"machine": both}));
        clock::minutes(3).await;
        assert!(world.machine("cp-1").config().contains("user.both"));
        assert_eq!(world.trials(), [""; 0]);
    });
}

#[test]
fn patch_does_not_wait_for_the_staged_removal_of_another_patch() {
    scenario(AllPurpose, async |world| {
        world.create_patch(
            "proxy",
            "cp-1",
            &json!({"machine": {"env": {"BOOT_proxy": "1"}}}),
        );
        until_current(world, (PATCH, "proxy"), "Ready", "RebootPending").await;
        world.types("kubectl ichor reboot --pending -w").await;
        applied(world, "proxy").await;
        world.create_patch(
            "live",
            "cp-2",
            &json!({"machine": {"sysctls": {"user.live": "1"}}}),
        );
        world.types("kubectl delete tcp proxy").await;
        world
            .machine_with("cp-1", "ConfigApplied", "RebootPending")
            .await;
        world.create_patch(
            "other",
            "cp-1",
            &json!({"machine": {"sysctls": {"user.other": "1"}}}),
        );
        applied(world, "other").await;
    });
}
