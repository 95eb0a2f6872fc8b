//! Adding machines to the cluster.

mod fit;
pub mod new_disk;
mod patches;

use std::time::Duration;

use ichor_api::names::CHECK_REJOIN;
use ichor_fake_talos::{Role, configuration};
use ichor_talos::ApplyMode;
use serde_json::{Value, json};

use super::configuration::fixture::status;
use super::steps::{assert_mentions, healthy, joined, manifest, on_workers, prints};
use crate::api::resources::{MACHINE, NODE};
use crate::api::text;
use crate::cases::procedures::remove;
use crate::clock;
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
        world.machine_with("cp-2", "Ready", "NodeUnreachable").await;
        fit::provide(world, "cp-4", Some(&configuration(Role::Worker)));
        let line = "kubectl ichor replace cp-2 --with=cp-4";
        prints(world, line, 3, &["cp-2 was not removed", "machine.type"]).await;
        fit::provide(world, "cp-4", None);
        let declined = world
            .run_on_terminal(&["replace", "cp-2", "--with=cp-4"], "no\n")
            .await;
        assert_mentions(
            &declined.stderr,
            &[
                "Checking the join configuration for cp-4.",
                "cp-2 is therefore removed first, once it has been unhealthy for 5 minutes.",
                "cp-4 replaces cp-2. cp-2 will be REMOVED and WIPED.\nType cp-2 to continue: error: not confirmed",
            ],
        );
        assert!(!world.object(MACHINE, "cp-2").unwrap().is_deleted());
        assert!(
            world.object(MACHINE, "cp-4").unwrap()["metadata"]["annotations"][CHECK_REJOIN]
                .is_null()
        );
        let output = world.run_command(line).await;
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

#[test]
fn a_booting_control_plane_joins_with_one_approval_and_inherits_talos_api_access() {
    without_workers(async |world| {
        let access = "---\napiVersion: v1alpha1\nkind: KubeTalosAPIAccessConfig\nallowedRoles: [os:admin]\nallowedKubernetesNamespaces: [default]\n";
        for name in voters(world) {
            let node = world.machine(&name);
            node.reconfigure(node.config() + access, ApplyMode::Now);
        }
        discover_spare(world).await;
        world.cut_power("cp-4").await;
        world
            .until(5, "cp-4 has no fingerprint", || {
                status(world, "cp-4")["maintenance"].is_null()
            })
            .await;
        tokio::join!(world.types("kubectl ichor approve cp-4"), async {
            world.machine_with("cp-4", "Ready", "NodeUnreachable").await;
            world.restore_power("cp-4").await;
        });
        assert_eq!(voters(world).len(), 4);
        assert_mentions(
            &world.machine("cp-4").config(),
            &["KubeTalosAPIAccessConfig", "os:admin"],
        );
    });
}

#[test]
fn a_join_waits_for_the_api_server_until_its_deadline() {
    without_workers(async |world| {
        discover_spare(world).await;
        world.machine("cp-4").hold_api_server(true);
        let started = clock::elapsed();
        prints(world, "kubectl ichor approve cp-4", 4, &[]).await;
        assert!(clock::elapsed() >= started + Duration::from_mins(15));
        joined(world, "cp-4").await;
        prints(
            world,
            "kubectl ichor plan remove cp-1",
            4,
            &["kube-apiserver"],
        )
        .await;
        world.machine("cp-4").hold_api_server(false);
        world
            .machine_with("cp-4", "ControlPlaneReady", "StaticPodsReady")
            .await;
    });
}

#[test]
fn a_control_plane_that_joins_after_an_upgrade_does_not_restart_its_api_server() {
    without_workers(async |world| {
        discover_spare(world).await;
        world
            .types("kubectl ichor upgrade --kubernetes v1.36.4 -w")
            .await;
        let machine = world.machine("cp-4");
        tokio::join!(world.types("kubectl ichor approve cp-4"), async {
            world
                .until(10, "cp-4 serves", || machine.serves_api())
                .await;
            assert!(!world.within(1, || !machine.serves_api()).await);
        });
    });
}

#[test]
fn a_machine_whose_talos_api_is_unreachable_still_reports_its_ready_node() {
    on_workers(1, async |world| {
        world.machine("worker-1").slow(Duration::from_mins(5));
        world
            .machine_with("worker-1", "Ready", "NodeUnreachable")
            .await;
        assert_eq!(
            world
                .object(MACHINE, "worker-1")
                .unwrap()
                .condition("NodeReady")["status"],
            "True"
        );
        prints(
            world,
            "kubectl ichor why worker-1",
            4,
            &["kubectl ichor doctor"],
        )
        .await;
    });
}

#[test]
fn join_requires_the_approve_verb_and_a_matching_fingerprint() {
    without_workers(async |world| {
        discover_spare(world).await;
        let shown = status(world, "cp-4")["maintenance"]["fingerprint"].take();
        let is_denied = async |spec: Value| {
            let line = format!(
                "kubectl patch tm cp-4 --context editor -p '{}'",
                json!({"spec": spec})
            );
            prints(world, &line, 1, &["needs-approve"]).await;
        };
        is_denied(json!({"join": "Any"})).await;
        is_denied(json!({"join": shown})).await;
        world.edit(
            MACHINE,
            "cp-4",
            json!({"spec": {"approved": true, "join": "A".repeat(43) + "="}}),
        );
        assert_mentions(
            &world
                .machine_with("cp-4", "Joining", "FingerprintChanged")
                .await,
            &[text(&shown)],
        );
        // A new address redirects the configuration, so it also requires `approve`.
        world.edit(MACHINE, "cp-4", json!({"spec": {"join": "Any"}}));
        is_denied(json!({"address": "127.0.0.99"})).await;
        joined(world, "cp-4").await;
        assert_eq!(world.calls("ApplyConfiguration"), ["cp-4"]);
    });
}

#[test]
fn a_wiped_worker_joins_under_a_new_name() {
    on_workers(2, async |world| {
        remove(world, "worker-2");
        world.gone(MACHINE, "worker-2").await;
        let mut spec = manifest(world, "worker-2");
        (spec["nodeName"], spec["join"]) = ("renamed".into(), "Any".into());
        world.create(MACHINE, "renamed", spec);
        healthy(world, "renamed").await;
        assert!(world.object(NODE, "renamed").is_some());
        assert!(world.object(NODE, "worker-2").is_none());
    });
}
