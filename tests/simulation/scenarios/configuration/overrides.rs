//! Overrides of a patch: `--start`, and a sync that reverts them.

use ichor_api::names::START;
use serde_json::{Value, json};

use super::{SYSCTL, create, delete, having, replace, until};
use crate::api::resources::PATCH;
use crate::clock;
use crate::scenarios::scenario;
use crate::world::{Topology, World};

const FIXED: &str = "machine: {sysctls: {vm.swappiness: \"4321\"}}";

async fn with_bad_patch(world: &World) {
    create(world, "bad", "controlplane", SYSCTL);
    until(world, "bad", "Applied").await;
    world.edit_cluster(json!({"configuration": {"settle": "10m"}}));
}

async fn fix(world: &World, flags: &str) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, FIXED).unwrap();
    world
        .types(&format!(
            "kubectl ichor config update-patch bad -f {} {flags}",
            file.path().display()
        ))
        .await
}

#[test]
fn start_skips_the_settle_time_of_one_generation_but_not_the_canary() {
    scenario(Topology::AllPurpose, async |world| {
        with_bad_patch(world).await;
        fix(world, "--override --start").await;
        clock::seconds(2).await;
        assert_eq!(having(world, "4321").len(), 1);
        clock::seconds(50).await;
        assert_eq!(having(world, "4321").len(), 1);
        world
            .until(3, "all machines have the fix", || {
                having(world, "4321").len() == 3
            })
            .await;
        replace(world, "bad", SYSCTL);
        clock::minutes(9).await;
        assert_eq!(having(world, "4321").len(), 3);
    });
}

#[test]
fn an_override_states_its_wait_and_can_be_repeated_with_start() {
    scenario(Topology::Single, async |world| {
        with_bad_patch(world).await;
        assert!(fix(world, "--override").await.contains("changes in 10m"));
        clock::minutes(1).await;
        assert!(having(world, "4321").is_empty());
        fix(world, "--override --start").await;
        clock::seconds(2).await;
        assert_eq!(having(world, "4321").len(), 1);
    });
}

#[test]
fn start_does_not_hasten_a_change_of_labels() {
    scenario(Topology::Single, async |world| {
        let target = json!({"selector": {"matchLabels": {"rack": "a"}}});
        world.create(
            PATCH,
            "rack",
            json!({"target": target, "patch": "machine: {sysctls: {user.rack: \"1\"}}"}),
        );
        with_bad_patch(world).await;
        clock::minutes(10).await;
        fix(world, "--override --start").await;
        clock::minutes(2).await;
        world.edit(
            crate::api::resources::MACHINE,
            "cp-1",
            json!({"metadata": {"labels": {"rack": "a"}}}),
        );
        clock::minutes(5).await;
        assert_eq!(
            (
                having(world, "4321").len(),
                having(world, "user.rack").len()
            ),
            (1, 0)
        );
        clock::minutes(6).await;
        assert_eq!(having(world, "user.rack").len(), 1);
    });
}

#[test]
fn start_waits_for_other_patches_to_settle() {
    scenario(Topology::Single, async |world| {
        create(
            world,
            "other",
            "controlplane",
            "machine: {sysctls: {user.other: \"1\"}}",
        );
        with_bad_patch(world).await;
        delete(world, "other");
        clock::minutes(5).await;
        fix(world, "--override --start").await;
        clock::minutes(4).await;
        assert!(having(world, "4321").is_empty() && having(world, "user.other").len() == 1);
        clock::minutes(2).await;
        assert_eq!(having(world, "4321").len(), 1);
    });
}

#[test]
fn start_deletes_the_last_patch_without_a_wait() {
    scenario(Topology::AllPurpose, async |world| {
        with_bad_patch(world).await;
        world.edit_cluster(json!({"configuration": {"settle": null}}));
        assert_eq!(
            world
                .run_command("kubectl ichor config delete-patch bad --start")
                .await
                .code,
            2
        );
        let denied = world
            .run_command(
                "kubectl ichor config delete-patch bad --override --start --context editor",
            )
            .await;
        assert!(
            denied.code == 3 && denied.stderr.contains("ichor-admin"),
            "{denied:?}"
        );
        assert!(!world.cluster().json().contains(START));
        world
            .types("kubectl ichor config delete-patch bad --override --start")
            .await;
        clock::seconds(2).await;
        assert_eq!(having(world, "vm.swappiness").len(), 2);
        // The canary is monitored for a minute.
        clock::seconds(65).await;
        assert!(having(world, "vm.swappiness").is_empty());
        let audit = &world.cluster()["status"]["audit"][0];
        assert_eq!([&audit["action"], &audit["user"]], ["Started", "admin"]);
    });
}

async fn listed(world: &World) -> Value {
    serde_json::from_str(
        &world
            .run_command("kubectl ichor override list -o json")
            .await
            .stdout,
    )
    .unwrap()
}

async fn override_with(world: &World, text: &str) {
    world
        .types(&format!(
            "kubectl patch tcp/bad -p '{}'",
            json!({"spec": {"patch": text}})
        ))
        .await;
    clock::minutes(1).await;
}

fn track(world: &World) {
    let id = json!({"argocd.argoproj.io/tracking-id": "infra:ichor.maesh.dev/TalosConfigPatch:default/bad"});
    world.edit(PATCH, "bad", json!({"metadata": {"annotations": id}}));
}

#[test]
fn a_reverted_override_raises_the_alert_until_the_next_change() {
    scenario(Topology::Single, async |world| {
        with_bad_patch(world).await;
        track(world);
        // The sync restores the value from before both attempts.
        override_with(world, &FIXED.replace("4321", "99")).await;
        override_with(world, FIXED).await;
        assert_eq!(listed(world).await[0]["state"], "Pending");
        replace(world, "bad", SYSCTL);
        world
            .until(30, "the alert fires", || world.is_alert_firing())
            .await;
        let rows = listed(world).await;
        assert_eq!(
            [&rows[0]["state"], &rows[1]["state"]],
            ["Reverted", "Superseded"]
        );
        assert_eq!(world.run_command("kubectl ichor why tcp/bad").await.code, 4);
        let events = world.versions(crate::api::resources::EVENT);
        assert_eq!(
            events
                .iter()
                .filter(|event| event.json().contains("OverrideReverted"))
                .count(),
            1
        );
        assert!(
            world
                .run_command("kubectl ichor status")
                .await
                .text()
                .contains("OverrideReverted")
        );
        override_with(world, FIXED).await;
        world
            .until(5, "the alert ends", || !world.is_alert_firing())
            .await;
        // A user who restores the old value loses nothing.
        override_with(world, SYSCTL).await;
        assert!(!listed(world).await.to_string().contains("Reverted"));
    });
}

#[test]
fn a_recreated_patch_needs_action_for_a_day() {
    scenario(Topology::Single, async |world| {
        with_bad_patch(world).await;
        track(world);
        world.types("kubectl delete tcp/bad").await;
        clock::minutes(2).await;
        assert_eq!(listed(world).await[0]["machines"], "1 left");
        create(world, "bad", "controlplane", SYSCTL);
        track(world);
        clock::minutes(2).await;
        assert_eq!(world.why().await.0, 4);
        for _ in 0..2 {
            clock::skip_to_next(
                std::time::Duration::from_hours(24),
                std::time::Duration::ZERO,
            );
            clock::minutes(2).await;
        }
        assert_eq!(world.why().await.0, 0);
        assert_eq!(listed(world).await[0]["state"], "Reverted");
    });
}

#[test]
fn a_machine_that_is_added_with_an_override_is_listed() {
    scenario(Topology::Single, async |world| {
        let id = json!({"argocd.argoproj.io/tracking-id": "infra:ichor.maesh.dev/TalosCluster:default/demo"});
        world.edit(
            crate::api::resources::CLUSTER,
            "demo",
            json!({"metadata": {"annotations": id}}),
        );
        world
            .types(
                "kubectl ichor add new --address 127.0.1.99 --role worker --no-approve --override",
            )
            .await;
        clock::minutes(2).await;
        let rows = listed(world).await;
        assert_eq!(
            [&rows[0]["verb"], &rows[0]["name"], &rows[0]["state"]],
            ["create", "new", "Pending"]
        );
    });
}

#[test]
fn a_reverted_approval_does_not_keep_a_patch_pending() {
    scenario(Topology::Dedicated, async |world| {
        world.declare("worker-4", true);
        clock::minutes(1).await;
        for name in ["worker-3", "worker-4"] {
            world.edit(
                crate::api::resources::MACHINE,
                name,
                json!({"spec": {"approved": false}}),
            );
        }
        create(world, "tuning", "worker", SYSCTL);
        until(world, "tuning", "Applied").await;
    });
}

#[test]
fn entering_observe_mode_is_audited() {
    scenario(Topology::Single, async |world| {
        world
            .types(r#"kubectl patch tcl/demo -p '{"spec":{"mode":"Observe"}}'"#)
            .await;
        world
            .until(1, "the record is stored", || {
                world.cluster().json().contains("ObserveModeEntered")
            })
            .await;
    });
}

#[test]
fn an_export_has_only_what_belongs_in_git() {
    scenario(Topology::Single, async |world| {
        with_bad_patch(world).await;
        fix(world, "--override --start").await;
        track(world);
        world.types("kubectl annotate tm/cp-1 ichor.maesh.dev/allow-delete=true ichor.maesh.dev/skip-reset=true").await;
        // A controller may have substituted or decrypted a value of the patch.
        let export = world.run_command("kubectl ichor export").await;
        assert!(!export.text().contains("4321") && export.stdout.contains("approved: true"));
        assert!(export.stderr.contains("--include-managed"));
        let export = world
            .run_command("kubectl ichor export --include-managed")
            .await
            .stdout;
        for absent in [
            "status",
            "uid",
            "finalizers",
            "allow-delete",
            START,
            "tracking-id",
        ] {
            assert!(!export.contains(absent), "{absent}");
        }
        for present in ["kind: TalosCluster", "approved: true", "skip-reset", "4321"] {
            assert!(export.contains(present), "{present}");
        }
        assert!(
            !world
                .types("kubectl ichor export --only cluster --include-managed")
                .await
                .contains("TalosMachine")
        );
    });
}
