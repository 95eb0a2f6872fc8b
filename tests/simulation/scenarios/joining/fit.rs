//! The join configuration is checked before it is applied, and before `replace` wipes a machine.

use super::discover_spare;
use crate::api::resources::{MACHINE, SECRET};
use crate::cases::procedures::remove;
use crate::scenarios::configuration::fixture::status;
use crate::scenarios::operations::most_cordoned;
use crate::scenarios::steps::{
    assert_mentions, assert_unchanged, blocked, changes, cordoned, free, joined, managed_again,
    on_workers, prints, protect, unlocked, without_workers,
};
use crate::world::World;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use ichor_api::names;
use ichor_fake_talos::installer::EMPTY_SCHEMATIC;
use ichor_fake_talos::{Role, configuration};
use serde_json::json;

/// The certificate in the configurations of the simulated control planes.
const ETCD_CA: &str = "c2ltdWxhdGVkLXB1YmxpYy12YWx1ZQ==";

/// Sets or removes the key `NAME.yaml` of the configuration Secret.
pub fn provide(world: &World, name: &str, config: Option<&str>) {
    let data = json!({format!("{name}.yaml"): config.map(|config| BASE64_STANDARD.encode(config))});
    world.api.patch(
        SECRET,
        &world.object(SECRET, "configuration").unwrap(),
        &json!({"data": data}),
    );
}

/// The layout that `talosctl gen config` writes for Talos 1.11.
fn legacy(role: &str, install: &str) -> String {
    format!(
        "version: v1alpha1\nmachine:\n    type: {role}\n    network: {{}}\n    install: {{{install}}}\n    features:\n        stableHostname: true\ncluster:\n    token: none\n    etcd: {{ca: {{crt: {ETCD_CA}, key: none}}}}\n"
    )
}

async fn approve_blank(world: &World, config: &str) {
    world.machine("cp-4").disk_replaced();
    discover_spare(world).await;
    provide(world, "cp-4", Some(config));
    world.edit(
        MACHINE,
        "cp-4",
        json!({"spec": {"approved": true, "join": "Any", "nodeName": "cp-4"}}),
    );
}

#[test]
fn a_blank_machine_joins_with_a_legacy_configuration_once_its_installer_is_current() {
    without_workers(async |world| {
        let config = legacy(
            "controlplane",
            "disk: /dev/vda, diskSelector: {type: ssd}, image: 'installer:v1.11.0'",
        );
        approve_blank(world, &config).await;
        assert_mentions(
            &world
                .machine_with("cp-4", "Joining", "NoConfiguration")
                .await,
            &["v1.11", "v1.14", "Secret"],
        );
        assert_eq!(world.recorded_calls(), []);
        provide(world, "cp-4", Some(&config.replace("v1.11.0", "v1.14.0")));
        joined(world, "cp-4").await;
        let applied = world.machine("cp-4").config();
        assert!(
            applied.contains("hostname: cp-4") && !applied.contains("HostnameConfig"),
            "{applied}"
        );
    });
}

#[test]
fn a_blank_machine_gets_the_factorys_installer_where_the_generic_one_is_not_published() {
    without_workers(async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.14.1"}}));
        let install = "disk: /dev/sda, image: 'ghcr.io/siderolabs/installer:v1.13.9'";
        approve_blank(world, &legacy("controlplane", install)).await;
        joined(world, "cp-4").await;
        let image = format!("factory.talos.dev/metal-installer/{EMPTY_SCHEMATIC}:v1.14.1");
        assert_mentions(&world.machine("cp-4").config(), &[&image]);
    });
}

#[test]
fn replace_deletes_nothing_until_the_machine_can_rejoin() {
    on_workers(2, async |world| {
        let with = |from, to| Some(configuration(Role::Worker).replace(from, to));
        for (config, cause) in [
            (None, "worker.yaml"),
            (Some(configuration(Role::ControlPlane)), "machine.type"),
            (with("auto: stable", "hostname: worker-1"), "worker-1"),
            (
                with("acceptedCAs:\n    - ", "acceptedCAs:\n    - another "),
                "Kubernetes CA",
            ),
            (with("clusterID: ", "clusterID: YW5v"), "cluster ID"),
        ] {
            provide(world, "worker", config.as_deref());
            for flag in ["", "--queue"] {
                let line = format!("kubectl ichor replace worker-2 {flag}");
                prints(world, &line, 3, &[cause]).await;
            }
            assert_unchanged(world);
            let machine = world.object(MACHINE, "worker-2").unwrap();
            assert!(
                !machine.is_deleted()
                    && machine["metadata"]["annotations"][names::CHECK_REJOIN].is_null()
            );
        }
        // Talos stays installed, so it uses neither this disk nor this installer.
        provide(
            world,
            "worker",
            Some(&legacy(
                "worker",
                "disk: /dev/vda, image: 'installer:v1.11.0'",
            )),
        );
        let before = world.object(MACHINE, "worker-2").unwrap();
        let output = world
            .run_on_terminal(&["replace", "worker-2"], "worker-2\ny\n")
            .await;
        assert_eq!(output.code, 0, "{output:?}");
        let after = world.object(MACHINE, "worker-2").unwrap();
        for (field, is_kept) in [
            ("/metadata/uid", false),
            ("/status/identity/nodeID", false),
            ("/status/identity/hardwareUUID", true),
            ("/spec/address", true),
        ] {
            assert_eq!(
                after.pointer(field).unwrap() == before.pointer(field).unwrap(),
                is_kept,
                "{field}"
            );
        }
        // Repeat the command, as after a lost connection.
        world.types("kubectl ichor replace worker-2").await;
        assert!(!world.object(MACHINE, "worker-2").unwrap().is_deleted());
        assert_eq!(
            changes(world),
            ["Reset of worker-2", "ApplyConfiguration of worker-2"]
        );
    });
}

#[test]
fn reinstalling_a_cloud_machine_says_to_power_it_on() {
    on_workers(2, async |world| {
        let machine = world.machine("worker-2");
        machine.set_platform_config(true);
        let is_known = || status(world, "worker-2")["powersOffAfterReset"] == true;
        world.until(5, "the platform is known", is_known).await;
        let replace = world.run_on_terminal(&["replace", "worker-2"], "worker-2\ny\n");
        let (output, ()) = tokio::join!(replace, async {
            let is_recreated = || {
                world
                    .object(MACHINE, "worker-2")
                    .is_some_and(|m| m["spec"]["approved"] != true)
            };
            world.until(30, "the machine is wiped", is_recreated).await;
            machine.set_platform_config(false);
            world.restore_power("worker-2").await;
        });
        assert_eq!(output.code, 0, "{output:?}");
        assert_mentions(
            &output.stderr,
            &[
                "You will need to power worker-2 on after the wipe. Ichor cannot do that.",
                "Ichor then reinstalls the machine into the same cluster.\nType worker-2 to continue:",
                "worker-2 is powered off. Power it on to continue.",
                "Is this the fingerprint on the machine's console? [y/N]",
            ],
        );
        joined(world, "worker-2").await;
    });
}

#[test]
fn a_reinstallation_is_blocked_before_and_during_the_drain_while_the_machine_cannot_rejoin() {
    on_workers(2, async |world| {
        let (name, wrong) = ("worker-2", configuration(Role::ControlPlane));
        let before = world.object(MACHINE, name).unwrap();
        protect(world, name).await;
        provide(world, name, Some(&wrong));
        world.annotate(MACHINE, name, names::JOIN_AGAIN, "true");
        remove(world, name);
        assert_mentions(
            &blocked(world, name, "CannotRejoin").await,
            &["[rule: rejoin]"],
        );
        assert_eq!(most_cordoned(world), 0);

        provide(world, name, None);
        blocked(world, name, "DrainFailed").await;
        provide(world, name, Some(&wrong));
        free(world, name);
        blocked(world, name, "CannotRejoin").await;
        cordoned(world, name, false).await;
        unlocked(world).await;
        world.annotate(MACHINE, name, names::CANCEL_REMOVAL, "true");
        managed_again(world, &before).await;
        assert_unchanged(world);
    });
}

#[test]
fn nothing_is_removed_on_the_result_of_an_earlier_check() {
    on_workers(2, async |world| {
        world.stop_agents();
        world.edit(
            MACHINE,
            "worker-1",
            json!({"status": {"rejoinCheck": {"token": "earlier", "passed": true}}}),
        );
        prints(
            world,
            "kubectl ichor replace worker-1",
            1,
            &["kubectl ichor doctor"],
        )
        .await;
        let writes = world.versions(MACHINE);
        assert!(
            writes
                .iter()
                .any(|m| !m["metadata"]["annotations"][names::CHECK_REJOIN].is_null())
        );
        assert!(
            writes
                .iter()
                .all(|m| m["metadata"]["annotations"][names::ALLOW_DELETE].is_null())
        );
    });
}
