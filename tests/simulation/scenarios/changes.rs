//! What a change records when it begins, and what every reader makes of that record.

use ichor_fake_talos::installer::ImageFault;
use serde_json::{Value, json};

use super::steps::{
    assert_mentions, break_network, crash_agents, create, delete, end_request_faults,
    fail_requests, on_workers, prints, put_secret, voters, without_workers,
};
use super::undo::{last_upgrade, undo_last};
use super::{Topology, World, closed_window, scenario};
use crate::api::resources::{CLUSTER, HISTORY, MACHINE, OPERATION, PATCH};
use crate::api::{RequestFault, items, text};
use crate::clock;
use crate::world::Resumed::BySamePod;

/// The stored records of the object `name`, oldest first.
async fn records(world: &World, name: &str) -> Vec<Value> {
    clock::minutes(1).await;
    let history = world.object(HISTORY, "demo").unwrap();
    let changes = items(&history["status"]["changes"]).iter();
    changes.filter(|c| c["name"] == name).cloned().collect()
}

fn sysctls(values: Value) -> Value {
    json!({"machine": {"sysctls": values}})
}

async fn edit_patch(world: &World, name: &str, patch: &Value) {
    world.edit(PATCH, name, json!({"spec": {"patch": patch.to_string()}}));
    world.settle().await;
}

#[test]
fn a_quick_undo_keeps_the_cause_and_the_upgrade_is_not_complete() {
    scenario(Topology::AllPurpose, async |world| {
        world.faults().network_fails_with = Some("kubelet:v1.36.4");
        world.edit_cluster(json!({"kubernetes": {"version": "v1.36.4"}}));
        let has_loss = || {
            let machines = world.api.list(MACHINE);
            let mut all = machines.iter();
            all.any(|m| m["status"]["recovery"]["losses"].is_array())
        };
        world.until(30, "a machine has a loss", has_loss).await;
        let upgrade = last_upgrade(world);
        world.types(&undo_last(world)).await;
        world.settle().await;
        let record = records(world, &upgrade).await.remove(0);
        assert_eq!(record["cause"]["reason"], "NotRecovered", "{record}");
        assert_ne!(record["result"], "Complete");
        let story = ["kube-system/cni", "undoes Kubernetes v1.36.3 to v1.36.4"];
        prints(world, "kubectl ichor history", 0, &story).await;
    });
}

#[test]
fn an_upgrade_that_a_rollback_stops_ends_as_canceled_and_needs_no_action() {
    scenario(Topology::AllPurpose, async |world| {
        break_network(world, Some("v1.14.2"));
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        let upgrade = world.operation_with("AwaitingDaemonSets").await;
        let canary = &world.calls("Upgrade")[0];
        world
            .types(&format!("kubectl ichor rollback {canary} -w"))
            .await;
        let end = world.end_of(upgrade.name()).await;
        assert_mentions(&end, &["Canceled: ", "stopped after 0 of 3 machines"]);
        let ended = world.object(OPERATION, upgrade.name()).unwrap();
        assert!(ended.condition("Complete").is_null());
        world.edit_cluster(json!({"talos": {"version": "v1.14.1"}}));
        world.settle().await;
        prints(world, "kubectl ichor why", 0, &["Nothing is blocked"]).await;
    });
}

#[test]
fn a_skipped_control_plane_that_is_broken_is_not_up_to_date() {
    without_workers(async |world| {
        let broken = world.machine("cp-3");
        broken.break_image(Some("kube-controller-manager:v1.36.4"));
        world.edit_cluster(json!({"kubernetes": {"version": "v1.36.4"}}));
        let upgrade = world.operation_with("ComponentNotReady").await;
        world.excuse(crate::world::Invariant::AdviceSparesHealthyMachines);
        world.types("kubectl ichor resume --skip cp-3").await;
        world.end_of(upgrade.name()).await;
        clock::minutes(10).await;
        assert_eq!(world.cluster().reason("UpToDate"), "MachineSkipped");
        let why = world.run_command("kubectl ichor why").await.stdout;
        assert!(!why.contains("two minutes"), "{why}");
        let undo = world.follow_advice("MachineSkipped").await;
        assert!(undo.starts_with("kubectl ichor undo"), "{undo}");
        world.settle().await;
        assert_eq!(world.cluster().reason("UpToDate"), "VersionsMatch");
    });
}

#[test]
fn why_warns_that_a_machine_that_is_off_keeps_an_undone_release() {
    on_workers(2, async |world| {
        let upgrade = "kubectl ichor upgrade --talos v1.14.2 -w";
        world.types(upgrade).await;
        world.annotate(MACHINE, "worker-2", ichor_api::names::MAY_BE_OFF, "true");
        clock::minutes(30).await;
        world.cut_power("worker-2").await;
        clock::minutes(5).await;
        prints(world, "kubectl ichor why", 0, &["catches up"]).await;
        world.types(&undo_last(world)).await;
        world.settle().await;
        prints(world, "kubectl ichor status", 0, &["has Talos v1.14.2"]).await;
        let (_, found) = world.why().await;
        let advice = &found[0]["advice"];
        assert_mentions(text(&advice["text"]), &["boots Talos v1.14.2"]);
        world.restore_power("worker-2").await;
        world.up_to_date("Downgrade").await;
        world.types(text(&advice["command"])).await;
        world.settle().await;
        prints(world, "kubectl ichor why", 0, &["Nothing is blocked"]).await;
    });
}

#[test]
fn observe_mode_reports_a_refused_patch_and_consent_resolves_it() {
    on_workers(1, async |world| {
        world.edit_cluster(json!({"mode": "Observe"}));
        clock::minutes(1).await;
        let link =
            json!({"apiVersion": "v1alpha1", "kind": "LinkConfig", "name": "eth0", "mtu": 9000});
        world.create_patch("jumbo", "worker", &link);
        // The machine then reports the mode, for which this patch waits.
        world.create_patch("good", "worker", &sysctls(json!({"user.good": "1"})));
        clock::minutes(3).await;
        world.check_states().await;
        prints(world, "kubectl ichor status", 0, &["needs action: jumbo"]).await;
        prints(world, "kubectl ichor why", 4, &["jumbo: Refused"]).await;

        world.edit(PATCH, "jumbo", json!({"spec": {"allow": ["mtu"]}}));
        world.edit_cluster(json!({"mode": "Manage"}));
        world.settle().await;
        let applied = records(world, "jumbo").await.pop().unwrap();
        assert_eq!(applied["result"], "Complete");
        assert_eq!(applied["paths"], json!(["LinkConfig eth0"]));
        assert!(applied["cause"].is_null(), "{applied}");
    });
}

#[test]
fn the_rows_of_a_patch_name_its_changed_paths_and_what_an_edit_undoes() {
    on_workers(1, async |world| {
        let first = sysctls(json!({"user.kept": "1", "user.edited": "1", "user.dropped": "1"}));
        world.create_patch("tuning", "worker", &first);
        world.settle().await;
        crash_agents(world);
        clock::minutes(2).await;
        let second = sysctls(json!({"user.kept": "1", "user.edited": "2"}));
        edit_patch(world, "tuning", &second).await;
        edit_patch(world, "tuning", &first).await;
        delete(world, PATCH, "tuning");
        world.settle().await;
        let all = records(world, "tuning").await;
        let counts: Vec<_> = all.iter().map(|c| items(&c["paths"]).len()).collect();
        assert_eq!(counts, [3, 2, 2, 3], "{all:?}");
        assert!(!all[1]["paths"].to_string().contains("kept"));
        let reverted: Vec<_> = all.iter().map(|c| &c["reverts"]).collect();
        assert_eq!(
            reverted,
            [&Value::Null, &Value::Null, &all[1]["id"], &Value::Null]
        );
        let story = ["user.edited", "undoes the change of"];
        prints(world, "kubectl ichor history tcp/tuning", 0, &story).await;
        let ended = r#"type="PatchDeletion",change="deletion of patch tuning",result="Complete"}"#;
        assert_mentions(&world.agents.scrape(), &[ended]);
    });
}

#[test]
fn only_a_new_value_in_a_secret_is_a_change_of_its_patch() {
    on_workers(1, async |world| {
        let store = async |text: String| {
            put_secret(world, "tuning", "configuration", "patch", &text);
            clock::minutes(10).await;
        };
        let value = |edited| sysctls(json!({"user.kept": "1", "user.edited": edited})).to_string();
        let source = json!({"secretKeyRef": {"name": "tuning", "key": "patch"}});
        let spec = json!({"target": {"role": "worker"}, "patchFrom": source});
        world.create(PATCH, "tuning", spec);
        clock::minutes(2).await;
        store(value("1")).await;
        store(value("1") + "\n# a comment").await;
        store(value("424242")).await;
        let all = records(world, "tuning").await;
        let counts: Vec<_> = all.iter().map(|c| items(&c["paths"]).len()).collect();
        assert_eq!(counts, [2, 1], "{all:?}");
        let status = &world.object(PATCH, "tuning").unwrap()["status"];
        assert!(!json!([all, status]).to_string().contains("424242"));
    });
}

#[test]
fn the_steps_of_one_upgrade_stay_together_across_a_long_wait() {
    on_workers(1, async |world| {
        world.edit_cluster(
            json!({"talos": {"version": "v1.14.2"}, "kubernetes": {"version": "v1.36.4"}}),
        );
        world.operation_with("Drain").await;
        let talos = last_upgrade(world);
        prints(
            world,
            "kubectl ichor status",
            0,
            &["step 1 of 2, 0 of 2 machines"],
        )
        .await;
        world.end_of(&talos).await;
        world.stop_agents();
        world.edit_cluster(json!({"rollout": closed_window()}));
        clock::minutes(30).await;
        world.start_agents(BySamePod);
        world.operation_with("WindowClosed").await;
        prints(
            world,
            "kubectl ichor status",
            0,
            &["step 2 of 2, 0 of 2 machines"],
        )
        .await;
        world.check_states().await;
    });
}

#[test]
fn a_hold_after_a_power_cut_claims_no_restore() {
    without_workers(async |world| {
        world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.2"}}));
        world.operation_with("WindowClosed").await;
        clock::minutes(2).await;
        world.stop_agents();
        for name in voters(world) {
            world.machine(&name).power_cycle().await;
        }
        clock::minutes(30).await;
        world.start_agents(BySamePod);
        clock::minutes(3).await;
        world.check_states().await;
        for view in ["status", "why", "history", "plan upgrade"] {
            let shown = world.run_command(&format!("kubectl ichor {view}")).await;
            let shown = shown.text();
            assert!(shown.contains("ebooted"), "{shown}");
            for claim in ["Restored", "was restored", "been restored", "possible etcd"] {
                assert!(!shown.contains(claim), "{shown}");
            }
        }
        world.follow_choice("AllControlPlanesRebooted", 2).await;
    });
}

#[test]
fn the_preview_of_an_undo_keeps_warnings_that_contain_the_name_of_the_upgrade() {
    on_workers(2, async |world| {
        let spec = json!({"clusterRef": {"name": "demo"}, "upgrade": {"talos": "v1.14.2"}});
        world.edit_cluster(json!({"rollout": {"delay": "2h"}}));
        create(world, OPERATION, "drain", json!({}), spec);
        world.operation_with("Delay").await;
        let upgraded = &world.calls("Upgrade")[0];
        super::steps::protect(world, upgraded).await;
        let preview = "kubectl ichor undo drain --dry-run";
        prints(world, preview, 0, &["is blocked", "drain"]).await;
    });
}

#[test]
fn the_name_of_an_unusable_patch_does_not_select_the_reboot_for_another_patch() {
    on_workers(2, async |world| {
        let settings =
            json!({"configuration": {"reboots": "Automatic"}, "rollout": {"delay": "2h"}});
        world.edit_cluster(settings);
        let env = json!({"machine": {"env": {"BOOT_a": "1"}}});
        world.create_patch("env", "worker", &env);
        let reboot = world.operation_with("Delay").await;
        let source = json!({"secretKeyRef": {"name": "absent", "key": "patch"}});
        let spec = json!({"target": {"role": "controlplane"}, "patchFrom": source});
        world.create(PATCH, "unusable", spec);
        clock::minutes(1).await;
        let refusal = ["cannot cancel the patch unusable"];
        prints(world, "kubectl ichor cancel tcp/unusable", 2, &refusal).await;
        prints(world, "kubectl ichor cancel --dry-run", 0, &[reboot.name()]).await;
        assert!(!world.unfinished_operations()[0].is_deleted());
    });
}

#[test]
fn a_release_installs_after_the_undo_of_its_failed_installation() {
    for topology in Topology::ALL {
        scenario(topology, async |world| {
            let (registry, upgrade) = (
                world.sim.registry(),
                "kubectl ichor upgrade --talos v1.14.2",
            );
            registry.set_fault("v1.14.2", Some(ImageFault::InstallerFails));
            world.types(upgrade).await;
            world.operation_with("InstallFailed").await;
            world.types(&undo_last(world)).await;
            clock::minutes(15).await;
            // Only a reboot shows whether the installer has changed the boot entry.
            world.excuse(crate::world::Invariant::RebootIsUseful);
            let [canary] = world.calls("Reboot").try_into().unwrap();
            let mut versions = world.versions(OPERATION).into_iter();
            let undo = versions
                .rfind(|o| o["spec"]["rollback"].is_object())
                .unwrap();
            let entry = &undo["status"]["machines"][0];
            assert_eq!(
                (text(&entry["phase"]), text(&entry["reason"])),
                ("Complete", "Complete"),
                "{entry}"
            );

            registry.set_fault("v1.14.2", None);
            world.types(upgrade).await;
            world.settle().await;
            assert_eq!(world.machine(&canary).system().version, "v1.14.2");
        });
    }
}

#[test]
fn an_undo_that_reboots_the_only_control_plane_twice_is_not_taken_for_a_restore() {
    scenario(Topology::Single, async |world| {
        world.edit_cluster(
            json!({"talos": {"version": "v1.14.2"}, "rollout": {"allowDowntime": true}}),
        );
        world.operation_with("Installing").await;
        world.types(&undo_last(world)).await;
        // The record of boots lags behind the operation.
        world
            .until(10, "cp-1 reboots", || !world.calls("Reboot").is_empty())
            .await;
        let status = ["(PATCH|PUT) .*/talosclusters/demo/status"];
        let _ = fail_requests(world, &status, RequestFault::Status(500), usize::MAX);
        let is_requeued = || {
            let all = world.versions(OPERATION);
            let mut messages = all
                .iter()
                .map(|o| text(&o["status"]["machines"][0]["message"]));
            messages.any(|message| message.contains("returns next"))
        };
        world
            .until(10, "cp-1 gets a second turn", is_requeued)
            .await;
        // After a shorter outage, the raft index alone rules out a restore.
        clock::minutes(16).await;
        end_request_faults(world);
        world.settle().await;
        assert_eq!(world.calls("Reboot").len(), 2);
        for cluster in world.versions(CLUSTER) {
            let hold = &cluster["status"]["restoreDetection"]["hold"];
            assert!(hold.is_null(), "{}", cluster["status"]["conditions"]);
        }
    });
}

#[test]
fn an_upgrade_that_an_undo_has_stopped_is_listed_as_canceled() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.operation_with("Drain").await;
        let upgrade = last_upgrade(world);
        world
            .until(30, "a machine reboots", || {
                !world.calls("Reboot").is_empty()
            })
            .await;
        world.types(&undo_last(world)).await;
        world.settle().await;
        assert_eq!(records(world, &upgrade).await[0]["result"], "Canceled");
    });
}

#[test]
fn an_agent_that_records_an_undo_late_does_not_hold_the_restored_target() {
    on_workers(1, async |world| {
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.settle().await;
        let status = ["(PATCH|PUT) .*/talosclusters/demo/status"];
        let _ = fail_requests(world, &status, RequestFault::Status(500), usize::MAX);
        world.types(&undo_last(world)).await;
        assert_eq!(world.cluster()["spec"]["talos"]["version"], "v1.14.1");
        end_request_faults(world);
        world.up_to_date("VersionsMatch").await;
        for cluster in world.versions(CLUSTER) {
            assert!(cluster["status"]["upgrade"]["hold"].is_null());
        }
    });
}

#[test]
fn why_names_a_refused_patch_of_a_machine_that_awaits_a_reboot() {
    on_workers(1, async |world| {
        world.create_patch(
            "env",
            "worker",
            &json!({"machine": {"env": {"BOOT_a": "1"}}}),
        );
        clock::minutes(10).await;
        let guarded = json!({"machine": {"network": {"hostname": "other"}}});
        world.create_patch("name", "worker", &guarded);
        clock::minutes(10).await;
        prints(world, "kubectl ichor why worker-1", 4, &["hostname"]).await;
        delete(world, PATCH, "name");
    });
}

#[test]
fn the_name_of_a_patch_selects_its_reboot_although_a_target_is_off() {
    on_workers(3, async |world| {
        let settings =
            json!({"configuration": {"reboots": "Automatic"}, "rollout": {"delay": "2h"}});
        world.edit_cluster(settings);
        world.annotate(MACHINE, "worker-3", ichor_api::names::MAY_BE_OFF, "true");
        world.cut_power("worker-3").await;
        clock::minutes(3).await;
        world.create_patch(
            "env",
            "worker",
            &json!({"machine": {"env": {"BOOT_a": "1"}}}),
        );
        let reboot = world.operation_with("Delay").await;
        clock::minutes(10).await;
        prints(
            world,
            "kubectl ichor cancel tcp/env --dry-run",
            0,
            &[reboot.name()],
        )
        .await;
    });
}

#[test]
fn changes_that_wait_for_a_window_cause_no_status_write() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.2"}}));
        let kubelet = json!({"machine": {"kubelet": {"extraArgs": {"max-pods": "251"}}}});
        world.create_patch("pods", "worker", &kubelet);
        world.operation_with("WindowClosed").await;
        clock::minutes(10).await;
        let writes = || [MACHINE, OPERATION, PATCH, HISTORY].map(|kind| world.api.last_write(kind));
        let before = writes();
        clock::minutes(60).await;
        assert_eq!(writes(), before);
    });
}
