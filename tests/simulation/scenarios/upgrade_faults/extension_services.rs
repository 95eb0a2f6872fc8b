//! Extensions whose service keeps a machine from finishing its boot until it has a configuration.

use ichor_fake_talos::TalosVersion::V1_14;
use ichor_talos::ApplyMode;
use serde_json::json;

use crate::api::resources::{CLUSTER, MACHINE, OPERATION, PATCH};
use crate::api::text;
use crate::clock;
use crate::scenarios::configuration::fixture::{on_cluster, stays, until_current};
use crate::scenarios::operations::{next_operation, until_message};
use crate::scenarios::steps::{assert_mentions, delete, holder, prints, put_secret};
use crate::world::Topology::{AllPurpose, Single};
use crate::world::World;

fn install(world: &World, extensions: &[&str]) {
    let schematic =
        json!({"customization": {"systemExtensions": {"officialExtensions": extensions}}});
    let id = world
        .sim
        .registry()
        .factory
        .register(&schematic.to_string())
        .unwrap();
    let entry = json!({"target": {"role": "controlplane"}, "repository": format!("factory.test/metal-installer/{id}"), "extensions": extensions});
    world.edit_cluster(json!({"upgrades": {"installers": [entry]}}));
}

fn configure(world: &World) {
    let document = "{apiVersion: v1alpha1, kind: ExtensionServiceConfig, name: tailscale, environment: [TS_AUTHKEY=key]}";
    put_secret(world, "tailscale", "configuration", "patch", document);
    world.create(
        PATCH,
        "tailscale",
        json!({"target": {"role": "controlplane"}, "patchFrom": {"secretKeyRef": {"name": "tailscale", "key": "patch"}}}),
    );
}

fn is_configured(world: &World) -> bool {
    world.machine("cp-1").config().contains("TS_AUTHKEY")
}

async fn until_installed(world: &World) {
    until_current(world, (CLUSTER, "demo"), "UpToDate", "VersionsMatch").await;
    assert!(
        world
            .versions(OPERATION)
            .iter()
            .all(|o| o["status"]["phase"] != "Paused")
    );
}

#[test]
fn one_commit_adds_an_extension_and_one_removes_it_with_its_configuration() {
    for topology in [Single, AllPurpose] {
        on_cluster(topology, 0, V1_14, async |world| {
            world.edit_cluster(json!({"configuration": {"settle": null}}));
            configure(world);
            install(world, &["siderolabs/tailscale"]);
            until_installed(world).await;
            for machine in world.sim.nodes() {
                assert!(
                    world.booted_config(&machine.name).contains("TS_AUTHKEY"),
                    "{}",
                    machine.name
                );
            }

            world.edit_cluster(json!({"configuration": {"settle": "10s"}}));
            delete(world, PATCH, "tailscale");
            let message = world.machine_with("cp-1", "ConfigApplied", "Refused").await;
            assert_mentions(&message, &["extensions remove tailscale --machine cp-1"]);
            stays(world, "the configuration is kept", || is_configured(world)).await;
            install(world, &[]);
            prints(
                world,
                "kubectl ichor plan upgrade --factory none",
                0,
                &["may remove tailscale"],
            )
            .await;
            until_installed(world).await;
            world
                .until(10, "the configuration is removed", || !is_configured(world))
                .await;
        });
    }
}

#[test]
fn a_booting_machine_names_the_service_and_receives_its_patch_under_the_upgrades_lock() {
    for topology in [Single, AllPurpose] {
        on_cluster(topology, 0, V1_14, async |world| {
            install(world, &["siderolabs/tailscale"]);
            prints(
                world,
                "kubectl ichor plan upgrade --factory none",
                0,
                &["ExtensionServiceConfig named tailscale"],
            )
            .await;
            let name = next_operation(world).await;
            until_message(
                world,
                &name,
                "service ext-tailscale: Waiting for extension service config",
            )
            .await;
            let first = world.calls("Reboot").remove(0);
            let is_named = || {
                text(&world.object(MACHINE, &first).unwrap().condition("Ready")["message"])
                    .contains("ext-tailscale")
            };
            world
                .until(2, "the machine names the service", is_named)
                .await;
            assert_mentions(
                &world.run_command("kubectl ichor why").await.stdout,
                &["add a patch"],
            );

            configure(world);
            world.reach("call-ApplyConfiguration", &first).await;
            assert_mentions(&holder(world), &[&name]);
            until_installed(world).await;
        });
    }
}

#[test]
fn only_a_boot_that_is_stuck_receives_a_paused_patch() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        let manual = "---\napiVersion: v1alpha1\nkind: ExtensionServiceConfig\nname: tailscale\nenvironment: [A=b]\n";
        for machine in world.sim.nodes() {
            machine.reconfigure(machine.config() + manual, ApplyMode::Now);
        }
        install(world, &["siderolabs/tailscale"]);
        until_installed(world).await;
        world.edit_cluster(json!({"rollout": {"paused": true}}));
        configure(world);
        clock::minutes(2).await;
        // The agents have left the machine that was drained last.
        let machine = world.machine(&world.calls("Reboot")[2]);
        let has_patch = || machine.config().contains("TS_AUTHKEY");
        machine.reconfigure(machine.config().replace(manual, ""), ApplyMode::Staged);
        machine.power_cycle().await;
        let is_waiting =
            || !world.object(MACHINE, &machine.name).unwrap()["status"]["bootWait"].is_null();
        world.until(5, "the service waits", is_waiting).await;
        clock::seconds(50).await;
        assert!(!has_patch());
        world.until(5, "the patch is applied", has_patch).await;
    });
}
