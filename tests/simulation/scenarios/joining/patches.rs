//! A new machine receives its established patches in its first configuration.

use ichor_talos::ApplyMode;
use ichor_test_host::secrets::MARK;
use serde_json::{Value, json};

use super::discover_spare;
use crate::api::items;
use crate::api::resources::{MACHINE, NODE, PATCH};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::steps::{
    condition, delete, healthy, joined, manifest, on_workers, prints, put_secret, unlocked,
    with_workers, without_workers,
};
use crate::world::Resumed::BySamePod;
use crate::world::World;

const WORKER: &str = "worker-2";

/// Creates a patch for the workers, and waits until it is applied.
async fn apply(world: &World, name: &str, mut spec: Value) {
    spec["target"] = json!({"role": "worker"});
    world.create(PATCH, name, spec);
    reports(world, name, "Applied").await;
}

async fn reports(world: &World, name: &str, reason: &str) {
    let holds = || {
        let patch = world.object(PATCH, name).unwrap();
        patch.reason("Ready") == reason
            && patch.condition("Ready")["observedGeneration"] == patch["metadata"]["generation"]
    };
    world.until(30, &format!("{name} is {reason}"), holds).await;
    unlocked(world).await;
}

/// Deletes a patch, and waits until no machine has a recorded or pending change.
async fn unpatch(world: &World, name: &str) {
    delete(world, PATCH, name);
    let is_unpatched = || {
        world.api.list(MACHINE).iter().all(|machine| {
            items(&machine["status"]["configuration"]).is_empty()
                && items(&machine["status"]["pendingBootChanges"]).is_empty()
        })
    };
    world.until(30, "all records are empty", is_unpatched).await;
    unlocked(world).await;
}

async fn wipe(world: &World) {
    remove(world, WORKER);
    world.gone(MACHINE, WORKER).await;
}

fn rejoin(world: &World) {
    let mut spec = manifest(world, WORKER);
    spec["join"] = "Any".into();
    world.create(MACHINE, WORKER, spec);
}

async fn config_applied(world: &World, status: &str, reason: &str) {
    condition(
        world,
        MACHINE,
        WORKER,
        ["ConfigApplied", status, reason],
        "",
    )
    .await;
}

#[test]
fn a_held_edit_leaves_a_new_machine_with_the_value_of_the_others() {
    with_workers(async |world| {
        let domain = |name: &str| {
            format!("{{apiVersion: v1alpha1, kind: KubeNetworkConfig, dnsDomain: {name}}}")
        };
        let allowed = json!({"patch": domain("old.example"), "allow": ["KubeNetworkConfig"]});
        apply(world, "network", allowed).await;
        let held = json!({"patch": domain("new.example"), "allow": null});
        world.edit(PATCH, "network", json!({"spec": held}));
        reports(world, "network", "Refused").await;

        wipe(world).await;
        rejoin(world);
        config_applied(world, "False", "Refused").await;
        let config = world.machine(WORKER).config();
        assert!(config.contains("old.example"), "{config}");
        unpatch(world, "network").await;
    });
}

#[test]
fn a_join_and_a_replacement_wait_while_a_patch_is_unusable() {
    with_workers(async |world| {
        let long = MARK.repeat(200);
        let store = |text: &str| put_secret(world, "note", "configuration", "patch", text);
        let valid = format!("machine: {{nodeAnnotations: {{note: {long}}}}}");
        store(&valid);
        let source = json!({"secretKeyRef": {"name": "note", "key": "patch"}});
        apply(world, "note", json!({"patchFrom": source})).await;
        store("machine: [");
        reports(world, "note", "Unusable").await;
        let refused = world
            .run_command(&format!("kubectl ichor replace {WORKER}"))
            .await;
        assert!(
            refused.code != 0 && refused.stderr.contains("note"),
            "{refused:?}"
        );
        assert_eq!(world.calls("Reset"), [""; 0]);

        wipe(world).await;
        rejoin(world);
        clock::minutes(1).await;
        let approve = format!("kubectl ichor approve {WORKER} --dry-run");
        let warning = "the join waits until TalosConfigPatch note";
        crate::scenarios::steps::prints(world, &approve, 0, &[warning]).await;
        assert!(
            !world
                .within(10, || world.machine(WORKER).now().configured)
                .await
        );
        crate::scenarios::steps::prints(world, "kubectl ichor why", 4, &["note", "unusable"]).await;
        store(&valid);
        healthy(world, WORKER).await;
        assert!(world.machine(WORKER).config().contains(&long));
        unpatch(world, "note").await;
        assert!(!world.machine(WORKER).config().contains(MARK));
    });
}

#[test]
fn a_value_that_other_machines_adopted_outlives_the_patch_on_a_new_machine() {
    with_workers(async |world| {
        let mirror = "{apiVersion: v1alpha1, kind: RegistryMirrorConfig, name: a.example, endpoints: [{url: 'https://mirror.example'}]}";
        let other = world.machine("worker-1");
        other.reconfigure(format!("{}---\n{mirror}\n", other.config()), ApplyMode::Now);
        wipe(world).await;
        apply(world, "mirror", json!({"patch": mirror, "adopt": true})).await;

        rejoin(world);
        config_applied(world, "True", "Applied").await;
        unpatch(world, "mirror").await;
        for machine in [other, world.machine(WORKER)] {
            assert!(machine.config().contains("mirror.example"));
        }
    });
}

#[test]
fn an_installation_setting_can_be_removed_from_a_machine_with_the_clusters_installer() {
    with_workers(async |world| {
        wipe(world).await;
        let machine = world.machine(WORKER);
        machine.disk_replaced();
        let text = "{apiVersion: v1alpha1, kind: UnattendedInstallConfig, reboot: false}";
        apply(world, "install", json!({"patch": text})).await;
        let installer =
            json!({"target": {"machines": [WORKER]}, "repository": "registry.example/installer"});
        world.edit_cluster(
            json!({"upgrades": {"installers": [installer]}, "rollout": {"paused": true}}),
        );

        rejoin(world);
        config_applied(world, "True", "Applied").await;
        let has =
            || ["reboot: false", "registry.example"].map(|part| machine.config().contains(part));
        assert_eq!(has(), [true, true]);
        unpatch(world, "install").await;
        assert_eq!(has(), [false, true]);
    });
}

#[test]
fn labels_and_taints_of_workers_survive_a_replacement() {
    with_workers(async |world| {
        const ROLE: &str = "node-role.kubernetes.io/worker";
        let has_both = |name: &str| {
            let node = world.object(NODE, name).unwrap();
            let taint = json!([{"key": "batch", "value": "yes", "effect": "PreferNoSchedule"}]);
            node["metadata"]["labels"][ROLE] == "" && node["spec"]["taints"] == taint
        };
        world.edit(
            NODE,
            "worker-1",
            json!({"metadata": {"labels": {ROLE: ""}}}),
        );
        let patch = json!({
            "apiVersion": "v1alpha1", "kind": "KubeNodeConfig",
            "labels": {ROLE: ""}, "taints": {"batch": "yes:PreferNoSchedule"},
        });
        apply(world, "role", json!({"patch": patch.to_string()})).await;
        assert!(has_both("worker-1") && has_both(WORKER));

        wipe(world).await;
        rejoin(world);
        healthy(world, WORKER).await;
        world
            .until(10, "the Node is labeled", || has_both(WORKER))
            .await;
        assert!(!world.machine(WORKER).config().contains(ROLE));

        unpatch(world, "role").await;
        for (name, keeps_label) in [("worker-1", true), (WORKER, false)] {
            let node = world.object(NODE, name).unwrap();
            assert_eq!(node["metadata"]["labels"][ROLE] == "", keeps_label);
            assert!(items(&node["spec"]["taints"]).is_empty());
        }
    });
}

#[test]
fn a_new_machine_joins_with_its_own_address_and_never_with_that_of_another() {
    with_workers(async |world| {
        let link = |address: &str| {
            format!(
                "---\n{{apiVersion: v1alpha1, kind: LinkConfig, name: eth0, addresses: [{{address: {address}/24}}]}}\n"
            )
        };
        let create = |name: &str, address| {
            world.create(
                PATCH,
                name,
                json!({"target": {"machines": [name]}, "patch": link(address)}),
            );
        };
        create("worker-1", "192.0.2.11");
        reports(world, "worker-1", "Applied").await;
        let shared = world.machine(WORKER).config();
        wipe(world).await;
        create(WORKER, "192.0.2.14");
        let store =
            |text: &str| put_secret(world, "configuration", "configuration", "worker.yaml", text);
        store(&(shared.clone() + &link("192.0.2.11")));
        let sent = world.calls("ApplyConfiguration").len();
        rejoin(world);
        let is_refused = || {
            let machine = world.object(MACHINE, WORKER).unwrap();
            machine.json().contains("192.0.2.11 belongs to worker-1")
        };
        world.until(10, "the join is refused", is_refused).await;

        store(&shared);
        reports(world, WORKER, "Applied").await;
        assert!(world.machine(WORKER).config().contains("192.0.2.14/24"));
        assert_eq!(world.calls("ApplyConfiguration")[sent..], [WORKER]);
    });
}

#[test]
fn a_replaced_worker_starts_with_its_patches_and_can_lose_them_again() {
    on_workers(2, async |world| {
        let trim = "{apiVersion: v1alpha1, kind: FilesystemTrimConfig, interval: 24h}";
        let login = format!(
            "{{apiVersion: v1alpha1, kind: RegistryAuthConfig, name: a.example, password: {MARK}}}"
        );
        put_secret(world, "login", "configuration", "patch", &login);
        world.create_patch(
            "own",
            WORKER,
            &json!({"machine": {"sysctls": {"vm.swappiness": 10}}}),
        );
        apply(world, "trim", json!({"patch": trim})).await;
        apply(
            world,
            "login",
            json!({"patchFrom": {"secretKeyRef": {"name": "login", "key": "patch"}}}),
        )
        .await;
        let earlier = world.calls("ApplyConfiguration").len();
        wipe(world).await;
        rejoin(world);
        config_applied(world, "True", "Applied").await;
        assert_eq!(world.calls("ApplyConfiguration")[earlier..], [WORKER]);
        let has = || {
            ["24h", MARK, "swappiness", "168h"]
                .map(|part| world.machine(WORKER).config().contains(part))
        };
        assert_eq!(has(), [true, true, true, false]);
        delete(world, PATCH, "trim");
        delete(world, PATCH, "login");
        unpatch(world, "own").await;
        assert_eq!(has(), [false, false, false, true]);
    });
}

#[test]
fn a_join_waits_for_the_network_settings_that_its_role_shares() {
    for fix in ["mtu: 9000", "$patch: delete"] {
        on_workers(3, async move |world| {
            let link = |fields| {
                format!("{{apiVersion: v1alpha1, kind: LinkConfig, name: eth1, {fields}}}")
            };
            for other in ["worker-1", "worker-3"].map(|name| world.machine(name)) {
                other.reconfigure(
                    format!("{}---\n{}\n", other.config(), link("mtu: 9000")),
                    ApplyMode::Now,
                );
            }
            wipe(world).await;
            rejoin(world);
            let waits = || {
                world
                    .object(MACHINE, WORKER)
                    .unwrap()
                    .json()
                    .contains("of this role have: LinkConfig eth1")
            };
            world.until(10, "the join names the link", waits).await;
            assert!(world.calls("ApplyConfiguration").is_empty());

            world.create(
                PATCH,
                "link",
                json!({"target": {"machines": [WORKER]}, "patch": link(fix)}),
            );
            healthy(world, WORKER).await;
            assert_eq!(
                world.machine(WORKER).config().contains("eth1"),
                fix.contains("mtu")
            );
        });
    }
}

#[test]
fn a_patch_that_follows_a_deleted_one_replaces_the_values_left_behind() {
    on_workers(2, async |world| {
        let mirror = |host| {
            format!(
                "{{apiVersion: v1alpha1, kind: RegistryMirrorConfig, name: a.example, endpoints: [{{url: 'https://{host}'}}]}}"
            )
        };
        let machine = world.machine(WORKER);
        machine.reconfigure(
            format!("{}---\n{}\n", machine.config(), mirror("old.example")),
            ApplyMode::Now,
        );
        apply(
            world,
            "old",
            json!({"patch": mirror("old.example"), "adopt": true}),
        )
        .await;
        unpatch(world, "old").await;
        let left = || items(&world.object(MACHINE, WORKER).unwrap()["status"]["leftBehind"]).len();
        assert_eq!(left(), 1);

        apply(
            world,
            "new",
            json!({"patch": mirror("new.example"), "adopt": true}),
        )
        .await;
        assert_eq!(
            (
                left(),
                ["old.example", "new.example"].map(|host| machine.config().contains(host))
            ),
            (0, [false, true])
        );
    });
}

#[test]
fn the_only_healthy_worker_starts_with_its_imported_settings() {
    on_workers(2, async |world| {
        wipe(world).await;
        world.machine("worker-1").power_off().await;
        world
            .until(10, "worker-1 is down", || {
                world
                    .object(MACHINE, "worker-1")
                    .unwrap()
                    .condition("Ready")["status"]
                    != "True"
            })
            .await;
        let patch = "machine: {env: {https_proxy: 'http://proxy.example'}}";
        world.create(
            PATCH,
            "proxy",
            json!({"target": {"role": "worker"}, "adopt": true, "patch": patch}),
        );
        rejoin(world);
        config_applied(world, "True", "Applied").await;
        assert!(
            world
                .machine(WORKER)
                .active_config()
                .contains("proxy.example")
        );
        assert_eq!(world.calls("ApplyConfiguration"), [WORKER]);
    });
}

#[test]
fn after_a_crash_a_control_plane_has_only_proven_values_and_the_clusters_installer() {
    without_workers(async |world| {
        let reboot = async |name| {
            world
                .machine_with(name, "ConfigApplied", "RebootPending")
                .await;
            world
                .types(&format!("kubectl ichor reboot {name} -w"))
                .await;
        };
        // The safety checks recognize a useful reboot by `BOOT_`.
        let etcd = |name, machines: &[&str], argument| {
            let patch = format!("cluster: {{etcd: {{extraArgs: {{{argument}}}}}}}");
            world.create(
                PATCH,
                name,
                json!({"target": {"machines": machines}, "patch": patch}),
            );
        };
        let node = world.machine("cp-4");
        node.disk_replaced();
        discover_spare(world).await;
        etcd(
            "proven",
            &["cp-3", "cp-4"],
            "log-outputs: /var/log/BOOT_proven",
        );
        etcd("unproven", &["cp-4"], "heartbeat-interval: 200");
        reboot("cp-3").await;
        let installer =
            json!({"target": {"machines": ["cp-4"]}, "repository": "registry.example/installer"});
        world.edit_cluster(
            json!({"upgrades": {"installers": [installer]}, "rollout": {"paused": true}}),
        );

        world.edit(
            MACHINE,
            "cp-4",
            json!({"spec": {"approved": true, "join": "Any"}}),
        );
        world.stop_at("join-after-call").await;
        clock::seconds(1).await;
        let parts = [
            "BOOT_proven",
            "registry.example/installer:v1.14.1",
            "heartbeat",
        ];
        assert_eq!(
            parts.map(|part| node.config().contains(part)),
            [true, true, false]
        );
        world.edit_cluster(json!({"upgrades": null, "rollout": null}));
        world.start_agents(BySamePod);
        joined(world, "cp-4").await;
        reports(world, "proven", "Applied").await;

        // The other value cannot be staged among four control planes, so the removal must not wait for it.
        prints(world, "kubectl ichor replace cp-3 --with cp-4", 4, &[]).await;
        assert_eq!(world.calls("Reset"), ["cp-3"]);
        reports(world, "unproven", "RebootPending").await;
        delete(world, PATCH, "unproven");
        world.machine_with("cp-4", "ConfigApplied", "Applied").await;
        tokio::join!(unpatch(world, "proven"), reboot("cp-4"));
        assert!(!node.config().contains("BOOT_proven"));
    });
}
