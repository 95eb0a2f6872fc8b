//! A patch from its creation to its deletion: adopted values, Secrets and earlier releases.

use ichor_api::names;
use ichor_talos::ApplyMode;
use ichor_test_host::secrets::MARK;
use serde_json::{Value, json};

use super::{
    SYSCTL, WORKERS, configs, create, delete, document, entries, having, replace, until,
    until_unpatched,
};
use crate::api::resources::PATCH;
use crate::api::{items, text};
use crate::clock;
use crate::scenarios::configuration::fixture::status;
use crate::scenarios::steps::advises;
use crate::scenarios::steps::{
    assert_mentions, assert_unchanged, left_as, on_workers, put_secret, unmark,
};
use crate::world::Resumed::{ByAnotherPod, BySamePod};
use crate::world::World;

#[test]
fn patch_that_breaks_the_first_machine_stops_and_is_reverted() {
    on_workers(2, async |world| {
        let before = configs(world, WORKERS);
        create(world, "breaks", "worker", SYSCTL);
        world
            .until(5, "one worker has the patch", || {
                !having(world, "swappiness").is_empty()
            })
            .await;
        let first = having(world, "swappiness")[0];
        world.machine(first).cut();
        clock::minutes(2).await;
        let patch = world.object(PATCH, "breaks").unwrap();
        let other = items(&patch["status"]["machines"])
            .iter()
            .find(|m| m["name"] != first)
            .unwrap();
        assert_eq!(other["reason"], "Waiting");
        assert_mentions(text(&other["message"]), &[first]);
        delete(world, "breaks");
        world.machine(first).heal();
        until_unpatched(world).await;
        assert_eq!(configs(world, WORKERS), before);
        assert_eq!(world.calls("ApplyConfiguration"), [first; 2]);
    });
}

fn refer_to_secret(world: &World, name: &str) {
    let source = json!({"secretKeyRef": {"name": name, "key": "patch"}});
    world.create(
        PATCH,
        name,
        json!({"target": {"role": "worker"}, "patchFrom": source}),
    );
}

#[test]
fn secret_patch_reaches_the_machines_without_leaking() {
    on_workers(2, async |world| {
        let (before, worker) = (configs(world, WORKERS), world.machine("worker-1"));
        let service = |name: &str, value: &str| {
            document(
                "ExtensionServiceConfig",
                &format!("name: {name}\nenvironment: ['{value}']"),
            )
        };
        let both_have = async |key: &str| {
            world
                .until(10, key, || {
                    having(world, &format!("{MARK}-{key}")) == WORKERS
                })
                .await;
            until(world, "vpn", "Applied").await;
        };
        refer_to_secret(world, "vpn");
        assert_mentions(
            &until(world, "vpn", "Unusable").await,
            &["vpn", names::CREDENTIALS],
        );
        for key in ["first", "second"] {
            put_secret(
                world,
                "vpn",
                "configuration",
                "patch",
                &service("vpn", &format!("KEY={MARK}-{key}")),
            );
            both_have(key).await;
        }
        worker.reconfigure(worker.config().replace("second", "third"), ApplyMode::Now);
        until(world, "vpn", "Conflict").await;
        assert_mentions(
            &world.run_command("kubectl ichor config diff").await.stdout,
            &["vpn"],
        );
        world.types("kubectl ichor config apply worker-1").await;
        both_have("second").await;

        let record: Value = serde_json::from_str(&entries(world, "worker-1")[0].value).unwrap();
        let sealed = record["sealed"].as_str().unwrap();
        delete(world, "vpn");
        until_unpatched(world).await;
        assert_eq!(configs(world, WORKERS), before);
        // The agent must not decrypt a ciphertext that someone has copied into a configuration.
        let copied = format!(
            "{}---\n{}",
            before[0],
            service("x", &json!({"sealed": sealed}).to_string())
        );
        worker.reconfigure(copied.clone(), ApplyMode::Now);
        create(world, "any", "worker", SYSCTL);
        until(world, "any", "Applied").await;
        assert!(worker.config().contains(sealed) && !worker.config().contains(MARK));
        delete(world, "any");
        until_unpatched(world).await;
        assert_eq!(worker.config(), copied);
    });
}

/// Every scenario ends with a search for secrets in all output and in all versions of the objects.
#[test]
fn neither_a_value_from_a_secret_nor_a_replaced_file_is_exposed() {
    on_workers(1, async |world| {
        let node = world.machine("worker-1");
        let own = format!(
            "machine:\n    env: {{TOKEN: {MARK}}}\n    files: [{{op: create, path: /var/a, content: {MARK}}}]\n"
        );
        node.reconfigure(
            node.config().replacen("machine:\n", &own, 1),
            ApplyMode::Now,
        );
        let hide = |patch: String| put_secret(world, "hidden", "configuration", "patch", &patch);
        hide(format!(
            "machine: {{nodeAnnotations: {{token: {MARK}-ours}}, certSANs: [{MARK}.example]}}"
        ));
        refer_to_secret(world, "hidden");
        until(world, "hidden", "Applied").await;
        assert!(node.config().contains(&format!("{MARK}-ours")));
        node.reconfigure(node.config().replace("-ours", "-theirs"), ApplyMode::Now);
        let inline =
            "machine: {env: {TOKEN: public}, files: [{op: create, path: /var/b, content: public}]}";
        create(world, "inline", "worker", inline);
        until(world, "hidden", "Conflict").await;
        world
            .until(5, "the file is staged", || node.config().contains("/var/b"))
            .await;
        for command in ["config diff", "config diff -o json", "why worker-1"] {
            assert_mentions(
                &world
                    .run_command(&format!("kubectl ichor {command}"))
                    .await
                    .stdout,
                &["worker-1"],
            );
        }
        hide(format!(
            "machine: {{install: {{wipe: {MARK}}}, token: {MARK}}}"
        ));
        until(world, "hidden", "Unusable").await;
        delete(world, "inline");
        delete(world, "hidden");
        until_unpatched(world).await;
        assert!(!node.config().contains("public"));
    });
}

#[test]
fn a_concurrent_write_survives_a_crash_of_the_agent() {
    on_workers(1, async |world| {
        let worker = world.machine("worker-1");
        let is_recorded = || !status(world, "worker-1")["overwrittenConfiguration"].is_null();
        worker.write_before_next_apply(format!("{}# {MARK}-theirs\n", worker.config()));
        create(world, "swap", "worker", SYSCTL);
        world.stop_at("configure-after-record").await;
        assert!(is_recorded() && !worker.config().contains(MARK));
        world.start_agents(BySamePod);
        until(world, "swap", "Applied").await;
        assert_mentions(&worker.config(), &[MARK, "swappiness"]);
        assert!(!is_recorded());
    });
}

#[test]
fn a_patch_that_an_earlier_release_declined_is_dormant_until_it_is_edited() {
    on_workers(1, async |world| {
        world.stop_agents();
        create(world, "old", "worker", SYSCTL);
        left_as(world, PATCH, "old", "NotActedOn");
        unmark(world, 5);
        world.start_agents(ByAnotherPod);
        create(world, "new", "worker", "machine: {sysctls: {a.b: c}}");
        until(world, "new", "Applied").await;
        assert_eq!(having(world, "swappiness"), [""; 0]);
        assert_mentions(
            &until(world, "old", "NotActedOn").await,
            &["adding a comment"],
        );
        advises(world, "why tcp/old", "update-patch old").await;
        advises(world, "why", "update-patch old").await;
        replace(world, "old", &format!("{SYSCTL} # reviewed"));
        until(world, "old", "Applied").await;
    });
}

/// b68d1e0 read only the last of two documents with one name.
#[test]
fn a_patch_that_an_earlier_release_read_differently_is_inactive_until_it_is_edited() {
    on_workers(1, async |world| {
        let hosts = ["first.example", "last.example"];
        let mirror = |host| {
            document(
                "RegistryMirrorConfig",
                &format!("name: a.example\nendpoints: [{{url: 'https://{host}'}}]"),
            )
        };
        let patch = hosts.map(mirror).join("\n---\n");
        let has = || hosts.map(|host| world.machine("worker-1").config().contains(host));
        world.stop_agents();
        create(world, "old", "worker", &patch);
        left_as(world, PATCH, "old", "Pending");
        // The second migration reads the status that the agent wrote after the first one.
        for name in ["a", "b"] {
            world.stop_agents();
            world.edit(PATCH, "old", json!({"status": {"inactive": null}}));
            unmark(world, 5);
            world.start_agents(BySamePod);
            let sysctl = format!("machine: {{sysctls: {{{name}.b: c}}}}");
            create(world, name, "worker", &sysctl);
            until(world, name, "Applied").await;
            assert_mentions(
                &until(world, "old", "Unusable").await,
                &["adding a comment"],
            );
            assert_eq!(has(), [false, false]);
        }
        replace(world, "old", &format!("# reviewed\n{patch}"));
        until(world, "old", "Applied").await;
        assert_eq!(has(), [true, true]);
    });
}

#[test]
fn two_patches_with_the_same_value_are_both_ready() {
    on_workers(1, async |world| {
        for name in ["same-b", "same-a"] {
            create(world, name, "worker", SYSCTL);
            until(world, name, "Applied").await;
        }
        until(world, "same-b", "Applied").await;
        delete(world, "same-b");
        delete(world, "same-a");
        until_unpatched(world).await;
        assert_eq!(having(world, "swappiness"), [""; 0]);
    });
}

#[test]
fn adopted_values_can_be_replaced_and_outlive_their_patch() {
    on_workers(1, async |world| {
        let node = world.machine("worker-1");
        let own = "certSANs: [old.example]\n    sysctls: {vm.dropped: \"1\", vm.kept: \"1\"}";
        node.reconfigure(node.config().replace("certSANs: []", own), ApplyMode::Now);
        let patch = format!("machine:\n    {own}");
        world.create(
            PATCH,
            "imported",
            json!({"target": {"role": "worker"}, "adopt": true, "patch": patch}),
        );
        until(world, "imported", "Applied").await;
        assert_unchanged(world);

        replace(
            world,
            "imported",
            "machine: {certSANs: [new.example], sysctls: {vm.kept: \"1\"}}",
        );
        until(world, "imported", "Applied").await;
        let has = |part| node.config().contains(part);
        assert_eq!(
            ["old.example", "vm.dropped", "new.example", "vm.kept"].map(has),
            [false, false, true, true]
        );
        delete(world, "imported");
        until_unpatched(world).await;
        assert!(has("vm.kept") && !has("old.example"));
        assert_mentions(&world.events("AdoptedValuesKept").concat(), &["vm.kept"]);
    });
}
