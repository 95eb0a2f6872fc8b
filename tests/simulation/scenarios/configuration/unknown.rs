//! Documents that only a newer Talos has.

use ichor_fake_talos::TalosVersion::V1_14;
use serde_json::json;

use super::fixture::{on_cluster, stays};
use super::{delete, document, having, replace, until, until_not_applied, until_unpatched};
use crate::api::resources::PATCH;
use crate::api::text;
use crate::clock;
use crate::scenarios::steps::assert_mentions;
use crate::world::Topology::{self, AllPurpose, Single};
use crate::world::World;

fn create(world: &World, role: &str, value: &str) {
    let spec = json!({"target": {"role": role}, "patch": future(value), "allow": ["FutureConfig"]});
    world.create(PATCH, "future", spec);
}

fn future(value: &str) -> String {
    document("FutureConfig", &format!("mode: {value}"))
}

fn on_1_15(topology: Topology, workers: usize, test: impl AsyncFnOnce(&World) + Send) {
    on_cluster(topology, workers, V1_14, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.15.0"}}));
        world.settle().await;
        test(world).await;
    });
}

#[test]
fn a_second_machine_gets_the_document_only_after_a_healthy_boot() {
    for (topology, workers, role) in [(AllPurpose, 0, "controlplane"), (Single, 3, "worker")] {
        on_1_15(topology, workers, async |world| {
            create(world, role, "first");
            until(world, "future", "RebootPending").await;
            clock::minutes(30).await;
            let canary = having(world, "mode: first");
            assert_eq!(
                (canary.len(), world.trials().last()),
                (1, Some(&canary[0].to_owned()))
            );
            let why = world.run_command("kubectl ichor why").await.text();
            assert!(
                why.contains("reboot --pending") && !why.contains("mode"),
                "{why}"
            );

            replace(world, "future", &future("second"));
            clock::minutes(30).await;
            assert_eq!(having(world, "FutureConfig"), canary);
            assert_eq!(having(world, "mode: second"), canary);

            let reboots = world.calls("Reboot").len();
            world.types("kubectl ichor reboot --pending").await;
            clock::minutes(3).await;
            assert_eq!(having(world, "mode: second"), canary);
            for command in ["why", "status tcp/future"] {
                let output = world.run_command(&format!("kubectl ichor {command}")).await;
                assert!(!output.text().contains("reboot --pending"), "{output:?}");
            }
            let has_spread = || having(world, "mode: second").len() == 3;
            world
                .until(30, "all machines have the document", has_spread)
                .await;
            assert_eq!(world.calls("Reboot")[reboots..], canary);

            // The machines that have yet to boot with the proven value are no canaries.
            replace(world, "future", &future("third"));
            clock::minutes(30).await;
            assert_eq!(having(world, "mode: third").len(), 1);
            replace(world, "future", &future("second"));
            world
                .until(30, "the proven value is back", has_spread)
                .await;
            clock::minutes(5).await;
            world.types("kubectl ichor reboot --pending").await;
            until(world, "future", "Applied").await;

            delete(world, "future");
            let is_gone = || having(world, "FutureConfig").is_empty();
            world.until(30, "the document is gone", is_gone).await;
            clock::minutes(5).await;
            world.types("kubectl ichor reboot --pending").await;
            until_unpatched(world).await;
        });
    }
}

#[test]
fn automatic_reboots_spread_the_document_without_a_command() {
    for (topology, machines) in [(Single, 1), (AllPurpose, 3)] {
        on_1_15(topology, 0, async |world| {
            world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
            let reboots = world.calls("Reboot").len();
            create(world, "controlplane", "first");
            clock::minutes(60).await;
            until(world, "future", "Applied").await;
            assert_eq!(having(world, "mode: first").len(), machines);
            assert_eq!(world.calls("Reboot").len() - reboots, machines);
        });
    }
}

#[test]
fn damage_after_the_boot_stays_on_the_canary() {
    on_1_15(Single, 2, async |world| {
        create(world, "worker", "harmful");
        until(world, "future", "RebootPending").await;
        clock::minutes(10).await;
        let canary = having(world, "harmful");
        tokio::join!(world.types("kubectl ichor reboot --pending"), async {
            world.reach("call-Reboot", canary[0]).await;
            world.faults().network_fails_with = Some("harmful");
        });
        clock::minutes(40).await;
        stays(world, "one machine has the value", || {
            having(world, "harmful") == canary
        })
        .await;
        delete(world, "future");
        world
            .until(30, "the document is gone", || {
                having(world, "harmful").is_empty()
            })
            .await;
        world.faults().network_fails_with = None;
    });
}

#[test]
fn the_document_waits_for_a_newer_talos() {
    on_cluster(Single, 0, V1_14, async |world| {
        create(world, "controlplane", "first");
        until_not_applied(world, "cp-1", "NeedsUpgrade").await;
        let why = world.run_command("kubectl ichor why").await.text();
        assert_mentions(&why, &["requires Talos 1.15"]);
        world.edit_cluster(json!({"talos": {"version": "v1.15.0"}}));
        until(world, "future", "RebootPending").await;
        assert_eq!(having(world, "mode: first"), ["cp-1"]);
    });
}

#[test]
fn a_pinned_worker_gets_the_document_only_with_a_newer_pin_whose_undo_needs_its_deletion() {
    on_cluster(Single, 1, V1_14, async |world| {
        let pin = async |version: &str| {
            let line = format!("kubectl ichor upgrade --machine worker-1 --talos {version}");
            world.types(&line).await;
        };
        pin("v1.14.1").await;
        create(world, "worker", "first");
        until_not_applied(world, "worker-1", "NeedsUpgrade").await;
        let why = world.run_command("kubectl ichor why").await.text();
        assert_mentions(&why, &["spec.talos.pins"]);
        pin("v1.15.0").await;
        until(world, "future", "RebootPending").await;

        let history = &world.cluster()["status"]["upgrade"]["history"];
        let undo = format!("kubectl ichor undo {}", text(&history[0]["operation"]));
        let refusal = world.run_command(&undo).await;
        assert_eq!(refusal.code, 3);
        world
            .types(refusal.stderr.lines().last().unwrap().trim())
            .await;
        clock::minutes(10).await;
        world.types(&undo).await;
        let is_back = || world.machine("worker-1").system().version == "v1.14.1";
        world.until(30, "worker-1 is back", is_back).await;
    });
}
