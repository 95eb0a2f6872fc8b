//! `undo` and its advice, on clusters that have had earlier changes.

mod random;

use ichor_fake_talos::TalosVersion::{V1_13, V1_14};
use ichor_test_host::advice::first_command;
use serde_json::{Value, json};

use super::closed_window;
use super::configuration::fixture::on_cluster;
use super::steps::{assert_mentions, break_network, delete, on_workers, prints};
use crate::api::resources::{EVENT, OPERATION, PATCH};
use crate::api::{items, text};
use crate::clock;
use crate::world::Topology::{AllPurpose, Single};
use crate::world::{World, component_version};

async fn upgrade(world: &World, component: &str, version: &str) -> String {
    world.edit_cluster(json!({component: {"version": version}}));
    world.settle().await;
    last_upgrade(world)
}

/// The name of the last upgrade that the agent has created.
pub fn last_upgrade(world: &World) -> String {
    let all = world.versions(OPERATION);
    let mut created = all.iter().filter(|o| o["status"].is_null());
    let is_automatic = |o: &&crate::api::Stored| {
        !o["metadata"]["annotations"][ichor_api::names::AUTOMATIC].is_null()
            && !o["spec"]["upgrade"].is_null()
    };
    created.rfind(is_automatic).unwrap().name().to_owned()
}

/// The command that undoes that upgrade.
pub fn undo_last(world: &World) -> String {
    format!("kubectl ichor undo {}", last_upgrade(world))
}

/// The entry of `spec.upgrades.installers` that gives `role` these extensions.
fn entry(world: &World, role: &str, extensions: &[&str]) -> Value {
    let schematic =
        json!({"customization": {"systemExtensions": {"officialExtensions": extensions}}});
    let id = world
        .sim
        .registry()
        .factory
        .register(&schematic.to_string());
    json!({"target": {"role": role}, "repository": format!("factory.talos.dev/metal-installer/{}", id.unwrap())})
}

/// Does what `talosctl upgrade` does.
pub async fn by_hand(world: &World, name: &str, version: &str, keeps_extensions: bool) {
    world.machine(name).edit_system(|system| {
        version.clone_into(&mut system.version);
        if !keeps_extensions {
            system.schematic = Some(ichor_upgrade::EMPTY_SCHEMATIC.to_owned());
            system.extensions.clear();
        }
    });
    world.cut_power(name).await;
    clock::seconds(1).await;
    world.restore_power(name).await;
    clock::minutes(3).await;
}

fn versions(world: &World) -> Vec<String> {
    let members = world.sim.nodes().iter().filter(|m| m.now().configured);
    members.map(|m| m.system().version).collect()
}

/// The first command of `why`, without its namespace.
async fn advice(world: &World) -> String {
    let why = world.run_command("kubectl ichor why").await.text();
    let command = first_command(&why).expect(&why);
    command.trim_end_matches(" -n default").to_owned()
}

async fn document(world: &World, arguments: &str) -> Value {
    let output = world
        .run_command(&format!("kubectl ichor {arguments} -o json"))
        .await;
    assert_eq!(output.code, 0);
    serde_json::from_str(&output.stdout).unwrap()
}

#[test]
fn a_bad_kubernetes_patch_release_is_undone_and_talos_stays() {
    for is_reverted in [false, true] {
        on_workers(2, async |world| {
            world.edit_cluster(json!({"kubernetes": {"version": "v1.36.3"}}));
            let talos = upgrade(world, "talos", "v1.14.2").await;
            world.faults().network_fails_with = Some("kubelet:v1.36.4");
            world.edit_cluster(json!({"kubernetes": {"version": "v1.36.4"}}));
            world.operation_with("NotRecovered").await;
            clock::minutes(5).await;
            let undo = undo_last(world);
            prints(
                world,
                &format!("kubectl ichor undo {talos} --dry-run"),
                0,
                &[
                    "Talos v1.14.1 to v1.14.2",
                    "These later changes stay: Kubernetes v1.36.3 to v1.36.4",
                ],
            )
            .await;
            if is_reverted {
                world.edit_cluster(json!({"kubernetes": {"version": "v1.36.3"}}));
                clock::minutes(2).await;
            }
            assert_eq!(advice(world).await, undo);
            let line = format!("{undo} -w --context responder");
            prints(world, &line, 0, &["will return to Kubernetes v1.36.3"]).await;
            world.settle().await;
            for machine in world.sim.nodes() {
                assert_eq!(component_version(machine, "kubelet").unwrap(), "v1.36.3");
            }
            assert_eq!(world.calls("Upgrade").len(), 3);
            assert_eq!(world.why().await.0, 0);
        });
    }
}

#[test]
fn an_extension_that_never_starts_is_undone_only_on_its_machine() {
    for is_reverted in [false, true] {
        on_workers(2, async |world| {
            upgrade(world, "talos", "v1.14.2").await;
            let entry = entry(world, "worker", &["siderolabs/tailscale"]);
            world.edit_cluster(json!({"upgrades": {"installers": [entry]}}));
            clock::minutes(20).await;
            let undo = undo_last(world);
            if is_reverted {
                world.edit_cluster(json!({"upgrades": {"installers": null}}));
                clock::minutes(2).await;
            }
            assert_eq!(advice(world).await, undo);
            let stuck = world.calls("Upgrade").pop().unwrap();
            for command in ["kubectl ichor rollback --all", &undo] {
                let preview = world.types(&format!("{command} --dry-run")).await;
                assert!(
                    preview.contains(&format!("\n{stuck} will return to:"))
                        || preview.starts_with(&stuck)
                );
                assert_eq!(preview.matches("will return to:").count(), 1);
            }
            world.types(&undo).await;
            world.settle().await;
            assert_eq!(world.calls("Upgrade")[3..], [stuck.as_str(); 2]);
            assert_eq!(versions(world), ["v1.14.2"; 3]);
            assert_eq!(world.machine(&stuck).system().extensions, [""; 0]);
            assert!(items(&world.cluster()["spec"]["upgrades"]["installers"]).is_empty());
        });
    }
}

#[test]
fn a_downgrade_outside_ichor_is_listed_and_is_not_spread() {
    on_workers(2, async |world| {
        let name = upgrade(world, "talos", "v1.14.2").await;
        by_hand(world, "worker-1", "v1.14.1", true).await;
        world.up_to_date("RolledBack").await;
        let parts = [
            "worker-1 was changed outside Ichor",
            &format!("undo {name}"),
        ];
        prints(world, "kubectl ichor why", 4, &parts).await;
        prints(
            world,
            "kubectl ichor history",
            0,
            &["v1.14.2 to v1.14.1 on worker-1"],
        )
        .await;
        let entries = document(world, "history").await;
        let changes = items(&entries)
            .iter()
            .filter(|e| e["type"] == "ImageChange");
        assert_eq!(changes.count(), 1);
        world.types(&advice(world).await).await;
        world.settle().await;
        assert_eq!(world.calls("Upgrade")[3..], ["worker-1"]);
    });
}

#[test]
fn an_upgrade_outside_ichor_returns_to_the_spec() {
    on_workers(2, async |world| {
        upgrade(world, "talos", "v1.14.2").await;
        by_hand(world, "worker-1", "v1.14.3", true).await;
        world.up_to_date("Downgrade").await;
        let undo = advice(world).await;
        assert_eq!(undo, "kubectl ichor undo tcl/demo");
        world.types(&undo).await;
        world.settle().await;
        assert_eq!(world.calls("Upgrade")[3..], ["worker-1"]);
        assert_eq!(versions(world), ["v1.14.2"; 3]);
    });
}

#[test]
fn lost_extensions_cause_an_event_and_a_warning() {
    on_workers(1, async |world| {
        let image = entry(world, "worker", &["siderolabs/iscsi-tools"]);
        world.edit_cluster(json!({"upgrades": {"installers": [image]}}));
        clock::minutes(1).await;
        world.settle().await;
        world.edit_cluster(json!({"upgrades": {"installers": null}}));
        by_hand(world, "worker-1", "v1.14.1", false).await;
        let events = world.api.list(EVENT);
        let mut events = events
            .iter()
            .filter(|event| event["reason"] == "ExtensionsLost");
        let (event, parts) = (
            events.next().unwrap(),
            ["iscsi-tools", text(&image["repository"])],
        );
        assert!(event["type"] == "Warning" && events.next().is_none());
        assert_mentions(&event.to_string(), &parts);
        let doctor = world.run_command("kubectl ichor doctor --timeout 0").await;
        assert_mentions(&doctor.text(), &parts);
    });
}

#[test]
fn a_spec_that_is_two_releases_back_takes_one_command() {
    on_workers(1, async |world| {
        let first = upgrade(world, "talos", "v1.14.2").await;
        let second = upgrade(world, "talos", "v1.14.3").await;
        prints(
            world,
            &format!("kubectl ichor undo {first}"),
            3,
            &[&format!("undo {second}")],
        )
        .await;
        world.edit_cluster(json!({"talos": {"version": "v1.14.1"}}));
        world.up_to_date("Downgrade").await;
        clock::minutes(10).await;
        assert_eq!(world.calls("Upgrade").len(), 4);
        world.types(&advice(world).await).await;
        world.settle().await;
        assert_eq!(versions(world), ["v1.14.1"; 2]);
        assert_eq!(world.calls("Upgrade").len(), 6);
    });
}

#[test]
fn without_a_name_a_waiting_target_is_only_withdrawn() {
    on_workers(0, async |world| {
        let installed = upgrade(world, "talos", "v1.14.2").await;
        delete(world, OPERATION, &installed);
        world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.3"}}));
        world.operation_with("WindowClosed").await;
        let waiting = format!("undo {} --yes", last_upgrade(world));
        prints(world, "kubectl ichor undo", 2, &[&waiting]).await;
        for _ in 0..2 {
            let output = world.run_on_terminal(&["undo"], "y\n").await;
            assert_eq!(output.code, 0, "{output:?}");
            assert_mentions(&output.text(), &[&format!("undo {installed}")]);
            world.settle().await;
            assert_eq!(world.cluster()["spec"]["talos"]["version"], "v1.14.2");
        }
        world
            .types(&format!("kubectl ichor undo {installed} -w"))
            .await;
        world.settle().await;
        assert_eq!(versions(world), ["v1.14.1"]);
        let again = world.run_on_terminal(&["undo"], "y\n").await;
        assert_mentions(&again.stdout, &["Nothing is left to undo"]);
    });
}

#[test]
fn overlapping_changes_are_listed_and_an_edited_patch_needs_git() {
    on_workers(1, async |world| {
        let sysctl = |value: &str| json!({"machine": {"sysctls": {"user.a": value}}});
        world.create_patch("tune", "worker", &sysctl("1"));
        world.settle().await;
        world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.2"}}));
        world.operation_with("WindowClosed").await;
        world.edit(
            PATCH,
            "tune",
            json!({"spec": {"patch": sysctl("2").to_string()}}),
        );
        clock::minutes(2).await;
        let choices = ["undo tcp/tune", &format!("undo {}", last_upgrade(world))];
        prints(world, "kubectl ichor undo --dry-run", 2, &choices).await;
        let missing = ["TalosConfigPatch typo"];
        prints(world, "kubectl ichor undo tcp/typo", 1, &missing).await;
        prints(
            world,
            "kubectl ichor undo tcp/tune",
            3,
            &["user.a", "config update-patch tune"],
        )
        .await;
    });
}

#[test]
fn the_undo_of_the_last_patch_names_its_wait_and_how_to_skip_it() {
    on_workers(1, async |world| {
        world.edit_cluster(json!({"configuration": {"settle": null}}));
        let sysctl = json!({"machine": {"sysctls": {"user.a": "1"}}});
        world.create_patch("tune", "worker", &sysctl);
        world.settle().await;
        let has_value = || world.machine("worker-1").config().contains("user.a");
        assert!(has_value());
        for dry_run in ["client", "server"] {
            let line = format!("kubectl ichor undo tcp/tune --yes --dry-run={dry_run}");
            let preview = world.run_command(&line).await;
            assert_eq!(preview.code, 0, "{preview:?}");
            assert!(!preview.text().contains("ichor start"), "{preview:?}");
        }
        let undone = world.run_command("kubectl ichor undo tcp/tune --yes").await;
        let text = undone.text();
        let (_, advice) = text.split_once("changes in 15m").expect(&text);
        clock::minutes(3).await;
        assert!(has_value());
        let start = first_command(advice).unwrap();
        world.types(&format!("{start} --yes")).await;
        world
            .until(3, "the value is removed", || !has_value())
            .await;
    });
}

#[test]
fn the_undo_of_a_patch_that_reached_no_machine_announces_no_change() {
    on_workers(1, async |world| {
        world.edit_cluster(json!({"configuration": {"settle": null}}));
        let sysctl = json!({"machine": {"sysctls": {"user.a": "1"}}});
        world.create_patch("tune", "worker", &sysctl);
        clock::minutes(1).await;
        let undo = "kubectl ichor undo tcp/tune --yes";
        prints(world, undo, 0, &["No machine is waiting"]).await;
    });
}

#[test]
fn the_machines_can_return_without_the_spec() {
    on_workers(0, async |world| {
        let name = upgrade(world, "talos", "v1.14.2").await;
        world
            .types(&format!("kubectl ichor undo {name} --keep-spec -w"))
            .await;
        world.up_to_date("RolledBack").await;
        clock::minutes(10).await;
        assert_eq!(versions(world), ["v1.14.1"]);
        world.types(&advice(world).await).await;
        world.settle().await;
        assert_eq!(world.calls("Upgrade").len(), 2);
    });
}

#[test]
fn a_machine_that_is_off_stays_until_the_command_is_repeated() {
    on_workers(2, async |world| {
        let undo = format!(
            "kubectl ichor undo {}",
            upgrade(world, "talos", "v1.14.2").await
        );
        world
            .types("kubectl annotate tm worker-2 ichor.maesh.dev/may-be-off=true")
            .await;
        clock::minutes(30).await;
        world.cut_power("worker-2").await;
        clock::minutes(5).await;
        prints(world, &undo, 0, &["worker-2 keeps its Talos image"]).await;
        world.settle().await;
        world.restore_power("worker-2").await;
        world.up_to_date("Downgrade").await;
        assert_eq!(advice(world).await, undo);
        world.types(&undo).await;
        world.settle().await;
        assert_eq!(versions(world), ["v1.14.1"; 3]);
    });
}

#[test]
fn the_printed_commands_lead_back_across_a_minor_version_of_etcd() {
    on_cluster(AllPurpose, 0, V1_13, async |world| {
        let old = versions(world);
        let undo = format!(
            "kubectl ichor undo {}",
            upgrade(world, "talos", "v1.14.1").await
        );
        clock::minutes(2).await;
        let refused = world.run_command(&undo).await;
        assert_eq!(refused.code, 3);
        let commands = refused
            .stderr
            .lines()
            .filter_map(|line| line.strip_prefix("  "));
        let commands: Vec<_> = commands.take(3).collect();
        assert!(commands[2].starts_with(&undo), "{commands:?}");
        for command in commands {
            world.types(command).await;
            clock::minutes(1).await;
        }
        world.settle().await;
        assert_eq!(versions(world), old);
    });
}

#[test]
fn a_permanent_obstacle_is_named_before_etcd_and_a_refusal_leads_with_pause() {
    on_cluster(Single, 1, V1_13, async |world| {
        let talos = upgrade(world, "talos", "v1.14.1").await;
        world.edit_cluster(json!({"kubernetes": {"version": "v1.37.0"}}));
        world.reach("after-UpgradeKubernetes", "cp-1").await;
        let kubernetes = last_upgrade(world);
        let refused = world
            .run_command(&format!("kubectl ichor undo {kubernetes}"))
            .await;
        assert!(refused.code == 3 && refused.stderr.contains("older minor version"));
        assert!(
            first_command(&refused.stderr)
                .unwrap()
                .starts_with(&format!("kubectl ichor pause {kubernetes}"))
        );
        world.settle().await;
        let refused = world
            .run_command(&format!("kubectl ichor undo {talos}"))
            .await;
        assert!(
            refused.code == 3
                && refused.stderr.contains("1.37")
                && !refused.stderr.contains("etcd")
        );
    });
}

#[test]
fn a_dead_etcd_after_an_upgrade_is_undone_before_any_wipe() {
    on_cluster(AllPurpose, 0, V1_13, async |world| {
        let old = versions(world);
        world.edit_cluster(json!({"talos": {"version": "v1.14.1"}}));
        let upgraded = || {
            world
                .sim
                .nodes()
                .iter()
                .find(|m| m.system().version == "v1.14.1" && m.now().powered)
        };
        world
            .until(30, "a machine runs the new version", || {
                upgraded().is_some()
            })
            .await;
        let machine = upgraded().unwrap();
        let is_dead = async {
            while machine.system().version == "v1.14.1" {
                machine.etcd_stop();
                clock::seconds(1).await;
            }
            machine.etcd_start();
        };
        let undone = async {
            clock::minutes(20).await;
            let undo = undo_last(world);
            for view in ["why".to_owned(), format!("why {}", machine.name)] {
                let why = world
                    .run_command(&format!("kubectl ichor {view}"))
                    .await
                    .text();
                assert!(
                    why.find(&undo)
                        .is_some_and(|at| why.find("ichor replace").is_none_or(|wipe| at < wipe))
                );
            }
            world.types(&undo).await;
            world
                .until(30, "the machine has returned", || versions(world) == old)
                .await;
        };
        futures::join!(is_dead, undone);
        world.settle().await;
    });
}

#[test]
fn the_only_control_plane_returns_and_the_next_upgrade_is_withdrawn() {
    on_cluster(Single, 0, V1_14, async |world| {
        break_network(world, Some("v1.14.2"));
        world.edit_cluster(
            json!({"talos": {"version": "v1.14.2"}, "kubernetes": {"version": "v1.36.4"}}),
        );
        world.operation_with("AwaitingDaemonSets").await;
        clock::minutes(5).await;
        let undo = advice(world).await;
        let preview = world.types(&format!("{undo} --dry-run")).await;
        assert!(
            !preview.contains("is blocked") && preview.contains("API"),
            "{preview}"
        );
        let result = document(world, undo.trim_start_matches("kubectl ichor ")).await;
        assert_eq!(
            result["spec"],
            json!({"talos.version": "v1.14.1", "kubernetes.version": "v1.36.3"})
        );
        assert!(
            world
                .object(OPERATION, text(&result["operations"][0]))
                .is_some()
        );
        world.settle().await;
        assert_eq!(
            component_version(world.machine("cp-1"), "kubelet").unwrap(),
            "v1.36.3"
        );
    });
}

#[test]
fn the_undo_of_a_late_machine_leaves_the_others_however_often_it_is_repeated() {
    on_workers(2, async |world| {
        upgrade(world, "talos", "v1.14.2").await;
        by_hand(world, "worker-1", "v1.14.1", true).await;
        world.types("kubectl ichor resume tcl/demo").await;
        world.settle().await;
        let undo = format!("kubectl ichor undo {} -w", last_upgrade(world));
        for _ in 0..3 {
            world.types(&undo).await;
            clock::minutes(10).await;
            assert_eq!(versions(world), ["v1.14.2", "v1.14.1", "v1.14.2"]);
        }
    });
}

#[test]
fn a_retried_upgrade_is_undone_with_its_spec() {
    on_workers(1, async |world| {
        upgrade(world, "talos", "v1.14.2").await;
        clock::minutes(1).await;
        world.types("kubectl ichor rollback --all -w").await;
        world.types("kubectl ichor resume tcl/demo").await;
        world.settle().await;
        world
            .types(&format!("kubectl ichor undo {}", last_upgrade(world)))
            .await;
        world.settle().await;
        assert_eq!(versions(world), ["v1.14.1"; 2]);
    });
}

#[test]
fn an_extension_after_an_upgrade_with_a_skipped_machine_is_undone_alone() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.2"}}));
        let first = world.operation_with("WindowClosed").await;
        world
            .types(&format!(
                "kubectl ichor resume {} --skip worker-2",
                first.name()
            ))
            .await;
        world.edit_cluster(json!({"rollout": {"windows": null}}));
        world.up_to_date("MachineSkipped").await;
        clock::minutes(1).await;
        let entry = entry(world, "controlplane", &["siderolabs/zfs"]);
        world.edit_cluster(json!({"upgrades": {"installers": [entry]}}));
        world.types("kubectl ichor resume tcl/demo").await;
        world.settle().await;
        world
            .types(&format!("kubectl ichor undo {}", last_upgrade(world)))
            .await;
        world.settle().await;
        assert_eq!(versions(world), ["v1.14.2"; 3]);
        assert_eq!(world.machine("cp-1").system().extensions, [""; 0]);
    });
}

#[test]
fn the_advice_knows_the_earlier_version_after_the_operation_was_deleted() {
    for (bad, can_return) in [("kubelet:v1.36.4", true), ("kubelet:v1.37.0", false)] {
        on_workers(1, async |world| {
            world.faults().network_fails_with = Some(bad);
            let version = bad.trim_start_matches("kubelet:");
            world.edit_cluster(json!({"kubernetes": {"version": version}}));
            world.operation_with("NotRecovered").await;
            delete(world, OPERATION, &last_upgrade(world));
            clock::minutes(5).await;
            let undo = undo_last(world);
            let preview = world.run_command(&format!("{undo} --dry-run")).await;
            assert_eq!(preview.code == 0, can_return);
            let why = world.run_command("kubectl ichor why -o json").await.stdout;
            assert_eq!(why.contains(&undo), can_return);
            assert_eq!(why.contains("to Kubernetes v1.36.3"), can_return);
        });
    }
}

#[test]
fn an_editor_who_cannot_set_the_spec_back_cancels_nothing() {
    on_workers(0, async |world| {
        world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.2"}}));
        let waiting = world.operation_with("WindowClosed").await;
        let undo = format!("kubectl ichor undo {} --context editor", waiting.name());
        prints(world, &undo, 3, &["cannot patch talosclusters"]).await;
        clock::minutes(1).await;
        assert!(world.object(OPERATION, waiting.name()).is_some());
    });
}

#[test]
fn a_revert_that_was_canceled_halfway_is_finished_by_a_rollback() {
    on_workers(3, async |world| {
        let install = |extension| {
            let installers = [entry(world, "worker", &[extension])];
            world.edit_cluster(json!({"upgrades": {"installers": installers}}));
        };
        let extensions = || {
            ["worker-1", "worker-2", "worker-3"].map(|name| world.machine(name).system().extensions)
        };
        install("siderolabs/iscsi-tools");
        clock::minutes(30).await;
        world.settle().await;
        let before = extensions();
        install("siderolabs/zfs");
        clock::minutes(30).await;
        world.settle().await;
        let undo = undo_last(world);
        install("siderolabs/iscsi-tools");
        let has_begun = || extensions().contains(&before[0]);
        world.until(30, "a worker has returned", has_begun).await;
        delete(world, OPERATION, &last_upgrade(world));
        clock::minutes(15).await;
        assert_ne!(extensions(), before);
        world.types(&undo).await;
        clock::minutes(30).await;
        assert_eq!(extensions(), before);
    });
}
