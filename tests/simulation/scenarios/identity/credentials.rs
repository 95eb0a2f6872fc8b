//! Invalid and expired Talos credentials.

use std::time::Duration;

use ichor_api::names;
use ichor_fake_talos::{SimCluster, SimOptions};
use ichor_test_host::secrets::MARK;
use serde_json::json;

use crate::api::resources::{CLUSTER, MACHINE, SECRET};
use crate::cases::procedures::remove;
use crate::clock;
use crate::scenarios::advice::advised;
use crate::scenarios::steps::{
    assert_unchanged, changes, condition, crash_agents, delete, put_secret, unlocked, with_workers,
};

#[test]
fn invalid_credentials_block_a_removal_and_report_the_cause() {
    with_workers(async |world| {
        let day = Duration::from_hours(24);
        let issue = |sim: &SimCluster, until| sim.talosconfig_for("os:admin", until).unwrap();
        let foreign = issue(
            &SimCluster::start(SimOptions::in_memory()).await.unwrap(),
            clock::now() + day * 3650,
        );
        let expired = issue(&world.sim, clock::now() - day);
        let [ready, removal] =
            ["Ready", "Removal"].map(|kind| [kind, "False", "CredentialsInvalid"]);
        for (data, cause) in [
            (None, "Secret default/talos"),
            (Some(("other", "x".to_owned())), "key talosconfig"),
            (
                Some(("talosconfig", format!("context: [{MARK}"))),
                "malformed",
            ),
            (Some(("talosconfig", expired)), "expired"),
            (Some(("talosconfig", foreign)), "does not accept"),
        ] {
            match &data {
                Some((key, value)) => put_secret(world, "talos", "talos", key, value),
                None => delete(world, SECRET, "talos"),
            }
            crash_agents(world);
            condition(world, CLUSTER, "demo", ready, "").await;
            if data.is_none() {
                remove(world, "worker-1");
            }
            condition(world, MACHINE, "cp-1", ready, cause).await;
            let part = if cause == "does not accept" {
                ""
            } else {
                cause
            };
            condition(world, MACHINE, "worker-1", removal, part).await;
            clock::minutes(1).await;
            let why = world.run_command("kubectl ichor why worker-1").await.stdout;
            assert_eq!(why.lines().last(), Some("  kubectl ichor doctor"), "{why}");
            if data.is_none() {
                for name in ["demo", "worker-2"] {
                    let command = advised(world, name, "CredentialsInvalid").await;
                    assert_eq!(command, "kubectl ichor doctor");
                }
            }
            assert_unchanged(world);
            unlocked(world).await;
        }
        // Valid credentials, labeled for another purpose.
        let valid = issue(&world.sim, clock::now() + day * 3650);
        put_secret(world, "talos", "git", "talosconfig", &valid);
        crash_agents(world);
        let command =
            "kubectl label secret -n default talos ichor.maesh.dev/credentials=talos --overwrite";
        condition(world, MACHINE, "worker-1", removal, command).await;
        // With the correct label, the removal resumes automatically.
        let labels = json!({names::CREDENTIALS: "talos"});
        world.edit(SECRET, "talos", json!({"metadata": {"labels": labels}}));
        world.gone(MACHINE, "worker-1").await;
        assert_eq!(changes(world), ["Reset of worker-1"]);
    });
}
