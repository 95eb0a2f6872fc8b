//! Commands check their permissions first, outlast status updates, and follow the work that they start.

use serde_json::json;

use super::closed_window;
use super::steps::{
    assert_mentions, assert_unchanged, fail_requests, on_workers, prints, with_workers,
};
use crate::api::RequestFault;
use crate::api::resources::{MACHINE, PATCH};
use crate::clock;
use crate::world::World;

async fn follows(world: &World, arguments: &str, code: u8, parts: &[&str]) {
    let line = format!("kubectl ichor {arguments} -w");
    let ended = tokio::time::timeout(
        std::time::Duration::from_hours(1),
        prints(world, &line, code, parts),
    );
    ended.await.expect(arguments);
}

async fn edit(world: &World, text: &str, code: u8, parts: &[&str]) {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, text).unwrap();
    let arguments = format!("config update-patch tune -f {}", file.path().display());
    follows(world, &arguments, code, parts).await;
}

#[test]
fn a_user_who_cannot_approve_wipes_nothing() {
    with_workers(async |world| {
        world.declare("cp-4", false);
        world.cut_power("cp-3").await;
        clock::minutes(6).await;
        for (old, with) in [("worker-1", "--queue"), ("cp-3", "--with cp-4")] {
            let line = format!("kubectl ichor replace {old} {with} --context editor");
            let refused = prints(world, &line, 3, &["cannot approve"]);
            tokio::time::timeout(std::time::Duration::from_mins(1), refused)
                .await
                .unwrap();
            assert!(!world.object(MACHINE, old).unwrap().is_deleted());
        }
        assert_unchanged(world);
    });
}

#[test]
fn a_user_who_cannot_change_the_spec_reverts_nothing() {
    with_workers(async |world| {
        world.edit_cluster(json!({"rollout": closed_window(), "talos": {"version": "v1.14.2"}}));
        let upgrade = world.operation_with("WindowClosed").await;
        for flags in ["--context editor", "--context viewer --dry-run=server"] {
            let line = format!("kubectl ichor undo {} {flags}", upgrade.name());
            prints(world, &line, 3, &["permission denied"]).await;
        }
        clock::seconds(30).await;
        assert_eq!(world.unfinished_operations()[0].uid(), upgrade.uid());
    });
}

#[test]
fn a_write_outlasts_a_burst_of_conflicts() {
    with_workers(async |world| {
        for (arguments, object) in [
            ("upgrade --talos v1.14.2", "demo"),
            ("remove worker-1", "worker-1"),
        ] {
            let pattern = format!(
                "PATCH .*/{object}\\?.*fieldManager={}",
                ichor_api::names::FIELD_MANAGER
            );
            let conflicts = fail_requests(world, &[&pattern], RequestFault::Status(409), 30);
            world.types(&format!("kubectl ichor {arguments}")).await;
            assert_eq!(conflicts(), 30);
            world.settle().await;
        }
        assert_eq!(world.cluster()["spec"]["talos"]["version"], "v1.14.2");
    });
}

#[test]
fn a_patch_is_followed_until_every_machine_has_it() {
    for workers in [0, 2] {
        on_workers(workers, async |world| {
            let (role, last) = if workers == 0 {
                ("controlplane", "cp-1")
            } else {
                ("worker", "worker-2")
            };
            let has = |key| world.machine(last).active_config().contains(key);
            world.create_patch(
                "tune",
                role,
                &json!({"machine": {"sysctls": {"user.a": "1"}}}),
            );
            world.settle().await;
            edit(
                world,
                "machine: {sysctls: {user.b: '2'}}",
                0,
                &["[100%] demo: patch tune done"],
            )
            .await;
            assert!(has("user.b"));
            let screen = world.screen("config delete-patch tune -w").await;
            assert_mentions(
                &screen,
                &["deletion of patch tune done", "####] 100%", "MACHINE", last],
            );
            assert!(!has("user.b"));
        });
    }
}

#[test]
fn the_watch_of_a_patch_ends_at_damage_or_at_a_needed_reboot() {
    on_workers(2, async |world| {
        world.create_patch(
            "tune",
            "worker",
            &json!({"machine": {"sysctls": {"user.a": "1"}}}),
        );
        clock::minutes(20).await;
        world.faults().network_fails_with = Some("user.bad");
        edit(
            world,
            "machine: {sysctls: {user.bad: '1'}}",
            4,
            &["needs action", "kube-system/cni"],
        )
        .await;
        edit(
            world,
            "machine: {sysctls: {user.a: '1'}}",
            0,
            &["patch tune done"],
        )
        .await;
        edit(
            world,
            "machine: {env: {BOOT_LEVEL: info}}",
            4,
            &["kubectl ichor reboot"],
        )
        .await;
        follows(world, "reboot --pending", 0, &[]).await;
        clock::minutes(10).await;
        follows(
            world,
            "config delete-patch tune",
            4,
            &["kubectl ichor reboot"],
        )
        .await;
    });
}

#[test]
fn start_and_resume_follow_the_work_that_they_release() {
    with_workers(async |world| {
        world.types("kubectl ichor pause demo").await;
        world.create_patch(
            "tune",
            "worker",
            &json!({"machine": {"kubelet": {"extraArgs": {"v": "3"}}}}),
        );
        clock::minutes(1).await;
        follows(world, "start", 0, &["patch tune done"]).await;
        assert_eq!(
            world.object(PATCH, "tune").unwrap().reason("Ready"),
            "Applied"
        );
        world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
        world.operation_with("RolloutPaused").await;
        follows(world, "resume demo", 0, &["upgrade done"]).await;
        world
            .types("kubectl ichor reboot --role worker --of demo --queue")
            .await;
        world.types("kubectl ichor pause").await;
        clock::minutes(10).await;
        follows(world, "resume", 0, &["reboot done"]).await;
        assert!(world.unfinished_operations().is_empty());
    });
}

#[test]
fn an_approval_is_followed_only_with_a_confirmed_fingerprint() {
    super::scenario(crate::world::Topology::Dedicated, async |world| {
        // An approved control plane would block other work until it joins.
        for (name, code, is_approved) in [("worker-4", 4, true), ("cp-4", 2, false)] {
            world.declare(name, false);
            clock::seconds(10).await;
            let arguments = ["approve", name, "-w"];
            let limit = std::time::Duration::from_mins(5);
            let ended = tokio::time::timeout(limit, world.run_unconfirmed(&arguments)).await;
            assert_eq!(ended.unwrap().code, code);
            let machine = world.object(crate::api::resources::MACHINE, name).unwrap();
            assert_eq!(machine["spec"]["approved"] == true, is_approved);
            follows(
                world,
                &format!("approve {name}"),
                0,
                &[&format!("{name} has joined")],
            )
            .await;
        }
    });
}
