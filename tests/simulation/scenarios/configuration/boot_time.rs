//! Changes that take effect at the next boot.
//!
//! Each change contains `BOOT_`, by which the safety checks recognize that a reboot is useful.

use ichor_fake_talos::TalosVersion::{V1_13, V1_14};
use serde_json::json;

use super::fixture::{changes, on_cluster, status, until_unlocked};
use super::{
    CONTROL_PLANES, SYSCTL, create, create_from_secret, delete, document, entries, example, having,
    machine, until, until_not_applied, until_unpatched,
};
use crate::api::resources::PATCH;
use crate::api::{User, items};
use crate::clock;
use crate::scenarios::operations::{most_cordoned, rebooted};
use crate::scenarios::scenario;
use crate::scenarios::steps::advises;
use crate::scenarios::steps::{assert_mentions, assert_unchanged, cordoned, on_workers};
use crate::world::Resumed::{ByAnotherPod, BySamePod};
use crate::world::Topology::{AllPurpose, Dedicated, Single};
use crate::world::World;

const ETCD: &str = "cluster: {etcd: {extraArgs: {log-outputs: /var/log/BOOT_etcd.log}}}";
const AUTHENTICATION: &str = "\
machine:
  files:
    - {path: /var/lib/oidc/config.yaml, op: create, permissions: 0o444, content: 'jwt: [] # BOOT_'}
cluster:
  apiServer:
    extraArgs: {authentication-config: /etc/oidc/config.yaml}
    extraVolumes:
      - {hostPath: /var/lib/oidc, mountPath: /etc/oidc, readonly: true}
";

async fn stage_etcd_argument(world: &World) -> String {
    create(world, "etcd", "controlplane", ETCD);
    until(world, "etcd", "RebootPending").await
}

async fn remove_etcd_argument(world: &World) {
    delete(world, "etcd");
    let all_wait = || CONTROL_PLANES.map(|name| machine(world, name).waits_for_boot()) == [true; 3];
    world.until(5, "the removal needs a reboot", all_wait).await;
    world.types("kubectl ichor reboot --pending -w").await;
    until_unpatched(world).await;
}

#[test]
fn etcd_argument_waits_for_a_requested_reboot() {
    on_cluster(AllPurpose, 1, V1_14, async |world| {
        let message = stage_etcd_argument(world).await;
        assert_mentions(&message, &["reboot required on 3"]);
        advises(world, "why tcp/etcd", "kubectl ichor reboot --pending").await;
        assert!(!machine(world, "worker-1").waits_for_boot());
        world.types("kubectl ichor reboot --pending -w").await;
        until(world, "etcd", "Applied").await;
        assert_eq!(rebooted(world), CONTROL_PLANES);
        remove_etcd_argument(world).await;
    });
}

#[test]
fn automatic_reboots_apply_pending_changes() {
    on_cluster(AllPurpose, 1, V1_14, async |world| {
        stage_etcd_argument(world).await;
        world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
        until(world, "etcd", "Applied").await;
        assert_eq!(rebooted(world), CONTROL_PLANES);
        delete(world, "etcd");
        until_unpatched(world).await;
        assert_eq!(rebooted(world).len(), 6);
    });
}

#[test]
fn one_rolling_reboot_applies_a_change_even_if_the_canary_comes_last() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        stage_etcd_argument(world).await;
        let (canary, mut order) = (having(world, "BOOT_")[0], CONTROL_PLANES);
        order.sort_by_key(|name| *name == canary);
        let reboot = format!("kubectl ichor reboot {} -w", order.join(" "));
        world.types(&reboot).await;
        until(world, "etcd", "Applied").await;
        assert_eq!(world.calls("Reboot"), order);
        // The former canary gave the change up before the first machine received it.
        assert_eq!(
            world.calls("ApplyConfiguration")[..3],
            [canary, canary, order[0]]
        );
        remove_etcd_argument(world).await;
        assert_eq!(rebooted(world).len(), 6);
    });
}

#[test]
fn a_sole_control_plane_is_staged_only_by_an_authorized_reboot() {
    on_cluster(Single, 0, V1_14, async |world| {
        world.edit_cluster(json!({"rollout": null}));
        stage_etcd_argument(world).await;
        assert_eq!(changes(world), [""; 0]);
        world
            .types("kubectl ichor reboot --pending --allow-downtime")
            .await;
        until(world, "etcd", "Applied").await;
        assert_eq!(
            changes(world),
            ["cp-1: call-ApplyConfiguration", "cp-1: call-Reboot"]
        );
    });
}

#[test]
fn three_nodes_try_the_argument_after_they_have_booted_with_the_file() {
    on_cluster(AllPurpose, 0, V1_13, async |world| {
        let reboot = "kubectl ichor reboot --pending";
        create(world, "oidc", "controlplane", AUTHENTICATION);
        until(world, "oidc", "RebootPending").await;
        advises(world, "why tcp/oidc", reboot).await;
        let held = |name| items(&status(world, name)["heldChanges"]).len();
        let all_hold = || CONTROL_PLANES.map(held) == [2; 3];
        world.until(5, "each holds two changes", all_hold).await;
        assert_eq!(world.trials(), [""; 0]);

        for command in ["why", "why tcp/oidc", "config diff"] {
            let output = world.run_command(&format!("kubectl ichor {command}")).await;
            let last = output
                .stdout
                .lines()
                .rfind(|line| line.contains("kubectl ichor reboot"));
            assert!(last.is_some_and(|line| line.contains(reboot)), "{output:?}");
        }
        world.types(reboot).await;
        for name in CONTROL_PLANES {
            world.machine_with(name, "ConfigApplied", "Applied").await;
            let node = world.machine(name);
            assert!(node.config().contains("authentication-config") && node.serves_api());
        }
        until(world, "oidc", "Applied").await;
        assert_eq!((rebooted(world).len(), world.trials().len()), (3, 3));
    });
}

#[test]
fn a_staged_file_survives_a_live_change_and_needs_one_reboot() {
    on_cluster(Single, 1, V1_13, async |world| {
        let reboot = async || {
            until_not_applied(world, "worker-1", "RebootPending").await;
            world.types("kubectl ichor reboot worker-1 -w").await;
        };
        let worker = world.machine("worker-1");
        let active = || worker.active_config().matches("20-customization").count();
        let file = example("01-machine-files").replace("= 7", "= 7 # BOOT_");
        create(world, "file", "worker-1", &file);
        until(world, "file", "RebootPending").await;
        create(world, "live", "worker-1", SYSCTL);
        until(world, "live", "Applied").await;
        assert_eq!(active(), 0);
        reboot().await;
        until(world, "file", "Applied").await;
        assert_eq!(active(), 1);
        delete(world, "live");
        delete(world, "file");
        reboot().await;
        until_unpatched(world).await;
    });
}

#[test]
fn workers_that_reboot_together_are_all_staged_first() {
    on_cluster(Single, 4, V1_14, async |world| {
        let workers = ["worker-1", "worker-2", "worker-3", "worker-4"];
        world.edit_cluster(json!({"workers": {"maxUnavailable": 3}}));
        let proxy = document("EnvironmentConfig", "variables: {BOOT_proxy: example.com}");
        create_from_secret(world, "proxy", &proxy);
        until(world, "proxy", "RebootPending").await;
        let hold = |is_held| {
            for name in &workers[1..] {
                world.machine(name).hold_boot(is_held);
            }
        };
        hold(true);
        world
            .types("kubectl ichor reboot --role worker --queue")
            .await;
        let operation = world.unfinished_operations().remove(0);
        let all_sent = || rebooted(world) == workers;
        world
            .until(10, "three workers reboot together", all_sent)
            .await;
        hold(false);
        assert!(world.end_of(operation.name()).await.starts_with("Complete"));
        until_unlocked(world).await;
        until(world, "proxy", "Applied").await;
        assert_eq!(rebooted(world), workers);
    });
}

#[test]
fn a_pending_reboot_of_one_machine_applies_its_change_while_an_upgrade_is_due() {
    scenario(Dedicated, async |world| {
        let rollout = crate::scenarios::closed_window();
        world.edit_cluster(json!({"rollout": rollout, "talos": {"version": "v1.14.2"}}));
        create(world, "env", "worker-1", "machine: {env: {BOOT_A: b}}");
        until(world, "env", "RebootPending").await;
        world.types("kubectl ichor reboot --pending -w").await;
        assert!(world.booted_config("worker-1").contains("BOOT_A"));
    });
}

#[test]
fn one_node_tries_the_argument_after_it_has_booted_with_the_file() {
    on_cluster(Single, 0, V1_13, async |world| {
        let command = "kubectl ichor reboot cp-1 --allow-downtime";
        create(world, "oidc", "controlplane", AUTHENTICATION);
        until(world, "oidc", "RebootPending").await;
        assert_eq!(items(&status(world, "cp-1")["heldChanges"]).len(), 2);
        assert_eq!(world.trials(), [""; 0]);
        for view in ["why", "why tcp/oidc", "config diff"] {
            let output = world
                .run_command(&format!("kubectl ichor {view}"))
                .await
                .stdout;
            assert_mentions(
                output
                    .lines()
                    .rfind(|line| line.contains("kubectl ichor reboot"))
                    .unwrap(),
                &[command],
            );
        }
        world.types(command).await;
        until(world, "oidc", "Applied").await;
        assert!(having(world, "authentication-config") == ["cp-1"] && world.serves_api());
        assert_eq!((rebooted(world).len(), world.trials().len()), (1, 1));
    });
}

#[test]
fn a_single_node_reboots_automatically_only_with_allow_downtime() {
    on_workers(0, async |world| {
        world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}, "rollout": null}));
        stage_etcd_argument(world).await;
        clock::minutes(2).await;
        assert_unchanged(world);
        world.edit_cluster(json!({"rollout": {"allowDowntime": true}}));
        until(world, "etcd", "Applied").await;
        assert_eq!(
            [world.calls("ApplyConfiguration"), rebooted(world)],
            [["cp-1"]; 2]
        );
        assert_eq!(most_cordoned(world), 0);
    });
}

#[test]
fn admission_rejects_values_that_etcd_cannot_parse() {
    on_workers(0, async |world| {
        for (name, value) in [("quota-backend-bytes", "8Gi"), ("election-timeout", "2s")] {
            let patch = format!("cluster: {{etcd: {{extraArgs: {{{name}: {value}}}}}}}");
            let spec = json!({"target": {"role": "controlplane"}, "patch": patch});
            let refusal = world
                .submit(User::Admin, PATCH, "invalid", spec)
                .await
                .unwrap_err();
            assert_mentions(&refusal.to_string(), &["denied", name]);
        }
    });
}

#[test]
fn after_a_power_cycle_the_revert_survives_crashes_and_reboots_once() {
    on_cluster(AllPurpose, 0, V1_14, async |world| {
        create(
            world,
            "etcd",
            "controlplane",
            &ETCD.replace("etcd.log", "breaks-whole-boot"),
        );
        until(world, "etcd", "RebootPending").await;
        let canary = having(world, "BOOT_")[0];
        world.machine(canary).power_cycle().await;
        world.stop_at("configure-after-call").await;
        world.start_agents(BySamePod);
        world.stop_at("reboot-after-call").await;
        world.start_agents(ByAnotherPod);
        let is_reverted = || {
            status(world, canary)["bootFailure"]["reverted"] == true
                && entries(world, canary).is_empty()
        };
        world.until(30, "the boot is reverted", is_reverted).await;
        cordoned(world, canary, false).await;
        until_unlocked(world).await;
        assert_eq!(world.calls("Reboot"), [canary]);
        assert_eq!(world.calls("ApplyConfiguration"), [canary; 2]);
        delete(world, "etcd");
        until_unpatched(world).await;
    });
}
