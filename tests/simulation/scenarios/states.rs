//! Every command sees the same changes, under the same names and in the same states.

use serde_json::{Value, json};

use super::closed_window;
use super::steps::{
    assert_mentions, delete, on_workers, prints, put_secret, remove_blocked, with_workers,
};
use crate::api::resources::{MACHINE, PATCH};
use crate::api::text;
use crate::cases::procedures::join;
use crate::clock;
use crate::world::{Topology, World};

fn kubelet() -> Value {
    json!({"machine": {"kubelet": {"extraArgs": {"max-pods": "25"}}}})
}

fn sysctl(key: &str) -> Value {
    json!({"machine": {"sysctls": {key: "4096"}}})
}

/// Gives one machine the installer that `extensions add iscsi-tools` would.
pub fn add_extension(world: &World) {
    let schematic =
        "customization: {systemExtensions: {officialExtensions: [siderolabs/iscsi-tools]}}";
    let id = world.sim.registry().factory.register(schematic).unwrap();
    let entry = json!({
        "target": {"machines": [world.topology.first_target()]},
        "repository": format!("factory.test/metal-installer/{id}"),
        "extensions": ["siderolabs/iscsi-tools"],
    });
    world.edit_cluster(json!({"upgrades": {"installers": [entry]}}));
}

/// The type, the state and the cause of each change of `object`, sorted.
async fn rows(world: &World, object: &str) -> Vec<String> {
    let line = format!("kubectl ichor history {object} -o json");
    let rows: Vec<Value> = serde_json::from_str(&world.run_quietly(&line).await.stdout).unwrap();
    let describe = |row: &Value| {
        let words = [&row["type"], &row["state"], &row["cause"]["reason"]].map(text);
        words.join(" ").trim_end().to_owned()
    };
    let mut rows: Vec<_> = rows.iter().map(describe).collect();
    rows.sort();
    rows
}

/// Runs the command at `index` among those that `kubectl ichor ARGUMENTS` prints.
async fn follow(world: &World, arguments: &str, index: usize) {
    let output = world
        .run_command(&format!("kubectl ichor {arguments}"))
        .await
        .text();
    let mut commands = output.lines().filter(|line| line.starts_with("  kubectl "));
    world.types(commands.nth(index).unwrap()).await;
}

fn has_loss(world: &World) -> bool {
    world.object(MACHINE, "worker-1").unwrap()["status"]["recovery"]["losses"].is_array()
}

async fn damage(world: &World, setting: &'static str, patch: &Value) {
    clock::minutes(2).await;
    world.faults().network_fails_with = Some(setting);
    world.create_patch("bad", "worker", patch);
    world
        .until(10, "the worker has a loss", || has_loss(world))
        .await;
}

#[test]
fn a_patch_shows_its_loss_and_the_fix_does_not() {
    on_workers(1, async |world| {
        world.create_patch("proven", "worker", &sysctl("user.proven"));
        clock::minutes(20).await;
        damage(world, "max-pods", &kubelet()).await;
        for (code, row) in [
            (0, "Patch Done NotRecovered"),
            (4, "Patch NeedsAction NotRecovered"),
        ] {
            world.check_states().await;
            prints(world, "kubectl ichor why", code, &["kube-system/cni"]).await;
            prints(
                world,
                "kubectl ichor why tcp/bad",
                code,
                &["bad: NotRecovered", "kube-system/cni"],
            )
            .await;
            prints(
                world,
                "kubectl ichor status tcp/bad",
                0,
                &["kube-system/cni"],
            )
            .await;
            assert_eq!(rows(world, "tcp/bad").await, [row]);
            assert_eq!(rows(world, "tcp/proven").await, ["Patch Done"]);
            clock::minutes(12).await;
        }
        prints(
            world,
            "kubectl ichor status",
            0,
            &["patch bad (needs action)"],
        )
        .await;
        let limit = Some(std::time::Duration::from_secs(5));
        let watch = world
            .run_for("kubectl ichor status tcp/bad -w", limit)
            .await;
        assert_mentions(&watch.stdout, &["kube-system/cni"]);
        follow(world, "why tcp/bad", 0).await;
        clock::minutes(10).await;
        assert_eq!(
            rows(world, "tcp/bad").await,
            ["Patch Done NotRecovered", "PatchDeletion Done"]
        );
    });
}

/// Damages the worker with one of two patches that it receives together.
async fn two_suspects(world: &World, setting: &'static str, patch: &Value) {
    world.edit_cluster(json!({"configuration": {"settle": "3m"}}));
    world.create_patch("harmless", "worker", &sysctl("user.harmless"));
    damage(world, setting, patch).await;
    clock::minutes(12).await;
    prints(
        world,
        "kubectl ichor why tcp/harmless",
        4,
        &["bad or harmless"],
    )
    .await;
}

#[test]
fn a_harmless_patch_is_not_blamed_after_the_bad_one_is_deleted() {
    for (setting, patch) in [("max-pods", kubelet()), ("user.bad", sysctl("user.bad"))] {
        on_workers(1, async |world| {
            two_suspects(world, setting, &patch).await;
            delete(world, PATCH, "bad");
            for _ in 0..40 {
                let why = world.run_quietly("kubectl ichor why").await.stdout;
                assert!(!why.contains("harmless"), "{why}");
                assert_eq!(rows(world, "tcp/harmless").await, ["Patch Done"]);
                clock::seconds(10).await;
            }
            assert!(!has_loss(world));
        });
    }
}

#[test]
fn the_bad_patch_is_blamed_again_if_deleting_another_does_not_help() {
    on_workers(1, async |world| {
        two_suspects(world, "user.bad", &sysctl("user.bad")).await;
        delete(world, PATCH, "harmless");
        clock::minutes(12).await;
        world.check_states().await;
        follow(world, "why tcp/bad", 0).await;
        world
            .until(10, "the worker recovers", || !has_loss(world))
            .await;
    });
}

#[test]
fn the_views_agree_on_each_kind_of_blocked_change() {
    super::scenario(Topology::Dedicated, async |world| {
        let source = json!({"secretKeyRef": {"name": "absent", "key": "patch"}});
        world.create(
            PATCH,
            "unusable",
            json!({"target": {"role": "worker"}, "patchFrom": source}),
        );
        clock::minutes(1).await;
        world.check_states().await;
        delete(world, PATCH, "unusable");

        world.faults().pressure_on = Some("v1.14.2");
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        let upgrade = world.operation_with("NotRecovered").await;
        clock::minutes(2).await;
        world.check_states().await;
        clock::minutes(10).await;
        world.check_states().await;
        assert_eq!(
            rows(world, upgrade.name()).await,
            ["Upgrade NeedsAction NotRecovered"]
        );

        put_secret(world, "configuration", "configuration", "other", "");
        join(world, "worker-4").await;
        world.cut_power("worker-3").await;
        world.create_patch("late", "worker-3", &kubelet());
        clock::minutes(5).await;
        world.check_states().await;
        assert_eq!(
            rows(world, "worker-4").await,
            ["Join NeedsAction NoConfiguration"]
        );
    });
}

#[test]
fn pause_and_cancel_of_a_patch_print_the_command_that_stops_it() {
    on_workers(1, async |world| {
        world.create_patch("kubelet", "worker", &kubelet());
        follow(world, "pause tcp/kubelet", 1).await;
        clock::minutes(5).await;
        world.check_states().await;
        delete(world, PATCH, "kubelet");
        prints(
            world,
            "kubectl ichor pause tcl/demo",
            0,
            &["restart nothing"],
        )
        .await;
        prints(world, "kubectl ichor status", 0, &["restart nothing"]).await;
        for arguments in ["pause", "pause tcp/backlog", "cancel", "cancel backlog"] {
            world.create_patch("backlog", "worker", &sysctl("net.core.netdev_max_backlog"));
            clock::seconds(10).await;
            follow(world, arguments, 0).await;
            clock::minutes(3).await;
        }
        let config = world.machine("worker-1").config();
        assert!(!config.contains("max-pods") && !config.contains("netdev_max_backlog"));
    });
}

#[test]
fn start_and_cancel_need_a_name_beside_any_other_change() {
    with_workers(async |world| {
        world.edit_cluster(
            json!({"rollout": closed_window(), "kubernetes": {"version": "v1.36.4"}}),
        );
        let upgrade = world.operation_with("WindowClosed").await;
        let configurations = || {
            ["cp-1", "cp-2", "cp-3", "worker-1", "worker-2"]
                .map(|name| world.machine(name).active_config())
        };
        let before = configurations();
        let refuses = async |other: &str| {
            let listed = ["Kubernetes v1.36.3 to v1.36.4", upgrade.name(), other];
            prints(world, "kubectl ichor cancel", 2, &listed).await;
            prints(world, "kubectl ichor start", 2, &listed).await;
            world.check_states().await;
        };
        world.create_patch("kubelet", "worker", &kubelet());
        clock::seconds(30).await;
        refuses("patch kubelet").await;
        delete(world, PATCH, "kubelet");
        remove_blocked(world, "worker-1").await;
        refuses("removal of worker-1").await;
        assert!(!world.unfinished_operations()[0].is_deleted());
        assert_eq!(world.trials(), [""; 0]);
        assert_eq!(configurations(), before);
    });
}

#[test]
fn an_extension_change_is_named_by_its_request() {
    on_workers(0, async |world| {
        world.edit_cluster(json!({"rollout": closed_window()}));
        add_extension(world);
        world.operation_with("WindowClosed").await;
        for view in [
            "status",
            "history",
            "plan upgrade",
            "start",
            "upgrade -w",
            "status",
            "history",
        ] {
            prints(
                world,
                &format!("kubectl ichor {view}"),
                0,
                &["add iscsi-tools"],
            )
            .await;
        }
        let history = world.types("kubectl ichor history").await;
        assert!(
            history.contains("started") && !history.contains("resumed"),
            "{history}"
        );
    });
}

#[test]
fn status_shows_the_window_of_a_settling_patch() {
    on_workers(1, async |world| {
        world.edit_cluster(json!({"rollout": closed_window(), "configuration": {"settle": "10m"}}));
        world.create_patch("kubelet", "worker", &kubelet());
        clock::minutes(1).await;
        prints(
            world,
            "kubectl ichor status",
            0,
            &["Next: patch kubelet,", "03:00 UTC"],
        )
        .await;
    });
}

#[test]
fn a_paused_patch_promises_no_start_and_is_paused_in_status() {
    on_workers(1, async |world| {
        world.edit_cluster(json!({"rollout": {"paused": true}}));
        world.create_patch("kubelet", "worker", &kubelet());
        clock::seconds(3).await;
        prints(world, "kubectl ichor status", 0, &["no earlier than"]).await;
        clock::minutes(1).await;
        prints(world, "kubectl ichor status", 0, &["Paused: worker-1 for"]).await;
    });
}

#[test]
fn an_upgrade_after_a_rollback_starts_without_progress() {
    with_workers(async |world| {
        world
            .types("kubectl ichor upgrade --talos v1.14.2 -w")
            .await;
        world.edit_cluster(json!({"rollout": closed_window()}));
        world.types("kubectl ichor rollback worker-2 -w").await;
        clock::seconds(30).await;
        world.types("kubectl ichor resume tcl/demo").await;
        world.operation_with("WindowClosed").await;
        let status = world.types("kubectl ichor status").await;
        assert!(!status.contains("Progress:"), "{status}");
    });
}

#[test]
fn start_warns_of_a_damaged_machine() {
    on_workers(1, async |world| {
        damage(world, "max-pods", &kubelet()).await;
        world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.2"}}));
        clock::minutes(10).await;
        let warning = "only a fix can start, because worker-1 has not recovered";
        prints(world, "kubectl ichor start --dry-run", 0, &[warning]).await;
    });
}

#[test]
fn an_edit_that_replaces_a_setting_is_blamed_at_once() {
    on_workers(1, async |world| {
        world.create_patch("bad", "worker", &sysctl("user.good"));
        clock::minutes(20).await;
        world.faults().network_fails_with = Some("user.bad");
        world.edit(
            PATCH,
            "bad",
            json!({"spec": {"patch": sysctl("user.bad").to_string()}}),
        );
        clock::minutes(2).await;
        prints(
            world,
            "kubectl ichor why tcp/bad",
            0,
            &["bad: NotRecovered"],
        )
        .await;
    });
}
