//! Repairs one of three control planes without a spare machine.

use std::time::Duration;

use ichor_fake_talos::Fault;
use serde_json::json;

use crate::api::resources::MACHINE;
use crate::clock;
use crate::scenarios::scenario_with;
use crate::scenarios::steps::{
    assert_mentions, changes, condition, healthy, prints, ready, unlocked, voters, without_workers,
};
use crate::world::Topology::AllPurpose;
use crate::world::World;

pub async fn replace_disk(world: &World, name: &str) {
    world.cut_power(name).await;
    world.machine(name).disk_gone();
    world.machine(name).disk_replaced();
    clock::minutes(1).await;
    world.restore_power(name).await;
    ready(world, name, "False", "Maintenance").await;
}

/// Writes the spec as a merged pull request would, with the member ID of `owner`.
pub fn request(world: &World, name: &str, owner: &str) {
    let status = |name| world.object(MACHINE, name).unwrap()["status"].clone();
    let spec = json!({"join": status(name)["maintenance"]["fingerprint"], "replaceMember": status(owner)["identity"]["etcdMemberID"]});
    world.edit(MACHINE, name, json!({"spec": spec}));
}

pub async fn is_repaired(world: &World, name: &str) {
    world
        .until(30, "the machine is configured", || {
            world.machine(name).now().configured
        })
        .await;
    healthy(world, name).await;
    unlocked(world).await;
    assert_eq!(voters(world), ["cp-1", "cp-2", "cp-3"]);
    assert_eq!(world.sim.etcd_members().await.unwrap().len(), 3);
    assert_eq!(world.calls("EtcdRemoveMemberByID").len(), 1);
    assert_eq!(world.calls("ApplyConfiguration"), [name]);
}

#[test]
fn the_advised_command_brings_back_any_control_plane_with_a_new_disk() {
    for name in ["cp-1", "cp-2", "cp-3"] {
        without_workers(async |world| {
            let started = clock::elapsed();
            replace_disk(world, name).await;
            prints(
                world,
                &format!("kubectl ichor approve {name}"),
                4,
                &["--replace-member"],
            )
            .await;
            assert_mentions(
                &world.follow_advice("EtcdUnhealthy").await,
                &["--replace-member"],
            );
            assert!(clock::elapsed() >= started + Duration::from_mins(5));
            is_repaired(world, name).await;
            clock::minutes(15).await;
            prints(world, "kubectl ichor why", 0, &["Nothing is blocked"]).await;
        });
    }
}

#[test]
fn the_prompt_does_not_warn_of_the_fault_that_the_command_fixes() {
    without_workers(async |world| {
        replace_disk(world, "cp-3").await;
        clock::minutes(10).await;
        let said = world
            .run_on_terminal(&["approve", "cp-3", "--replace-member"], "y\n")
            .await
            .stderr;
        assert!(
            said.contains("Is this the fingerprint") && !said.contains("may be blocked"),
            "{said}"
        );
        is_repaired(world, "cp-3").await;
    });
}

fn assert_never_stale(world: &World) {
    for machine in world.versions(MACHINE) {
        assert_ne!(machine.reason("Ready"), "StaleEtcdData");
    }
}

#[test]
fn new_data_is_not_stale_if_etcd_uses_another_network() {
    // Talos reports the new member's ID only after its first health check.
    scenario_with(
        AllPurpose,
        |options, _| options.timings.etcd_check = Duration::from_secs(20),
        async |world| {
            let (machine, address) = (world.machine("cp-3"), world.sim.spare_address());
            machine.change_address(address).await.unwrap();
            world.edit(MACHINE, "cp-3", json!({"spec": {"address": address}}));
            replace_disk(world, "cp-3").await;
            // The new member cannot report its ID for a while.
            machine.etcd_stop();
            request(world, "cp-3", "cp-3");
            condition(
                world,
                MACHINE,
                "cp-3",
                ["Joined", "False", "MemberGone"],
                "",
            )
            .await;
            machine.etcd_freeze();
            machine.etcd_start();
            clock::minutes(2).await;
            assert_eq!(world.sim.etcd_members().await.unwrap().len(), 3);
            assert_ne!(world.cluster().reason("Healthy"), "UnknownMember");
            machine.etcd_thaw();
            is_repaired(world, "cp-3").await;
            assert_never_stale(world);
        },
    );
}

#[test]
fn new_data_is_not_stale_if_the_member_joins_during_a_probe() {
    // The agent probes a joining machine every five seconds, so one of these starts is during the call.
    for start in [2, 4, 6] {
        without_workers(async |world| {
            let machine = world.machine("cp-3");
            replace_disk(world, "cp-3").await;
            machine.etcd_stop();
            request(world, "cp-3", "cp-3");
            condition(
                world,
                MACHINE,
                "cp-3",
                ["Joined", "False", "MemberGone"],
                "",
            )
            .await;
            clock::seconds(30).await;
            assert_eq!(voters(world), ["cp-1", "cp-2"]);
            for command in ["kubectl ichor why", "kubectl ichor why cp-3"] {
                let advice = world.run_command(command).await.text();
                assert!(!advice.contains("Reboot it"), "{advice}");
            }
            machine.fault("List", Fault::ActLate(Duration::from_secs(3)));
            clock::seconds(start).await;
            machine.etcd_start();
            is_repaired(world, "cp-3").await;
            assert_never_stale(world);
        });
    }
}

#[test]
fn the_advised_watch_shows_a_viewer_the_end_of_the_join() {
    without_workers(async |world| {
        let machine = world.machine("cp-3");
        replace_disk(world, "cp-3").await;
        machine.etcd_stop();
        request(world, "cp-3", "cp-3");
        let gone = ["Joined", "False", "MemberGone"];
        condition(world, MACHINE, "cp-3", gone, "").await;
        clock::seconds(30).await;
        let why = world.run_command("kubectl ichor why").await.text();
        let (_, advice) = why.split_once("To watch the join:\n").expect(&why);
        let command = format!("{} --context viewer", advice.lines().next().unwrap());
        let join = async {
            clock::seconds(10).await;
            machine.etcd_start();
            is_repaired(world, "cp-3").await;
        };
        let watch = world.run_for(&command, Some(Duration::from_mins(5)));
        let (output, ()) = tokio::join!(watch, join);
        assert_eq!(output.code, 130, "{output:?}");
        assert_mentions(&output.stdout, &["cp-3 is joining etcd"]);
        let last: Vec<_> = output.stdout.lines().rev().take(2).collect();
        assert!(
            last[1] == "cp-3 is healthy." && last[0].contains("etcd voter"),
            "{output:?}"
        );
    });
}

#[test]
fn a_lost_response_removes_the_member_once() {
    without_workers(async |world| {
        replace_disk(world, "cp-3").await;
        for peer in ["cp-1", "cp-2"] {
            world
                .machine(peer)
                .fault("EtcdRemoveMemberByID", Fault::AnswerLate);
        }
        world.types("kubectl ichor replace cp-3").await;
        is_repaired(world, "cp-3").await;
    });
}

#[test]
fn no_member_is_removed_unless_the_machine_is_verified_and_can_join() {
    without_workers(async |world| {
        let is_blocked = async |reason| {
            clock::minutes(10).await;
            condition(world, MACHINE, "cp-3", ["Joining", "False", reason], "").await;
            assert_eq!(changes(world), [""; 0]);
        };
        prints(
            world,
            "kubectl ichor approve cp-3 --replace-member",
            3,
            &["maintenance mode"],
        )
        .await;
        replace_disk(world, "cp-3").await;
        request(world, "cp-3", "cp-2");
        is_blocked("NameTaken").await;
        request(world, "cp-3", "cp-3");
        world.edit(MACHINE, "cp-3", json!({"spec": {"join": "Any"}}));
        is_blocked("FingerprintChanged").await;
        world.edit_cluster(json!({"talos": {"configSecretRef": {"name": "missing"}}}));
        request(world, "cp-3", "cp-3");
        is_blocked("NoConfiguration").await;
    });
}

#[test]
fn the_advised_command_reinstalls_a_control_plane_whose_etcd_does_not_start() {
    without_workers(async |world| {
        prints(
            world,
            "kubectl ichor replace cp-3",
            4,
            &["Add another control plane"],
        )
        .await;
        world.machine("cp-3").etcd_stop();
        clock::minutes(2).await;
        let cure = async {
            world
                .until(30, "the wipe", || !world.machine("cp-3").now().configured)
                .await;
            world.machine("cp-3").etcd_start();
        };
        let (command, ()) = tokio::join!(world.follow_advice("EtcdUnhealthy"), cure);
        assert_mentions(&command, &["replace cp-3"]);
        is_repaired(world, "cp-3").await;
    });
}

#[test]
fn doctor_warns_if_a_machine_could_not_be_rebuilt() {
    crate::scenarios::scenario(AllPurpose, async |world| {
        let doctor = async || {
            world
                .run_command("kubectl ichor doctor --timeout 0")
                .await
                .text()
        };
        assert!(!doctor().await.contains("could not be rebuilt"));
        for (name, talosconfig) in [
            ("current", world.sim.talosconfig().unwrap()),
            ("old", world.sim.foreign_talosconfig().unwrap()),
        ] {
            let ca = talosconfig
                .lines()
                .find_map(|line| line.trim().strip_prefix("ca: "))
                .unwrap();
            let file = json!({"version": "v1alpha1", "machine": {"ca": {"crt": ca}}}).to_string();
            crate::scenarios::steps::put_secret(
                world,
                name,
                "configuration",
                "controlplane.yaml",
                &file,
            );
        }
        world.edit_cluster(json!({"talos": {"configSecretRef": {"name": "current"}}}));
        assert!(!doctor().await.contains("could not be rebuilt"));
        for (secret, cause) in [
            (json!({"name": "old"}), "another Talos CA"),
            (json!({"name": "gone"}), "Secret gone does not exist"),
            (json!({"name": "talos"}), "lacks the label"),
            (json!(null), "is not set"),
        ] {
            world.edit_cluster(json!({"talos": {"configSecretRef": secret}}));
            crate::scenarios::steps::assert_mentions(
                &doctor().await,
                &["could not be rebuilt", cause],
            );
        }
    });
}

#[test]
fn approve_warns_of_a_disk_that_no_patch_names_in_a_migrated_cluster() {
    crate::scenarios::scenario(AllPurpose, async |world| {
        let warns = async || {
            world
                .types("kubectl ichor approve cp-4 --dry-run")
                .await
                .contains("no patch names the install disk of cp-4")
        };
        world.declare("cp-4", false);
        clock::minutes(1).await;
        assert!(!warns().await);
        let spec = json!({"adopt": true, "target": {"role": "controlplane"}, "patch": "machine: {sysctls: {vm.swappiness: '1'}}"});
        world.create(crate::api::resources::PATCH, "imported", spec);
        assert!(warns().await);
    });
}
