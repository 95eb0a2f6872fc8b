//! Patches that share a machine with other clients, other releases and upgrades.

use std::time::Duration;

use ichor_api::names::AGENT_NAMESPACE;
use ichor_fake_talos::Fault;
use ichor_fake_talos::TalosVersion::V1_14;
use ichor_talos::ApplyMode;
use ichor_test_host::secrets::MARK;
use serde_json::json;

use super::fixture::{crash_agents, on_cluster, status, until_unlocked};
use super::{
    SYSCTL, WORKERS, create, create_from_secret, delete, document, encode, entries, machine,
    replace, until, until_not_applied, until_unpatched,
};
use crate::api::resources::{MACHINE, PATCH, SECRET};
use crate::clock;
use crate::scenarios::steps::advises;
use crate::world::Topology::Single;

const WORKER: &str = "worker-1";

#[test]
fn external_change_blocks_patch_updates_until_overwritten() {
    on_cluster(Single, 2, V1_14, async |world| {
        let [worker, other] = WORKERS.map(|name| world.machine(name));
        create(world, "swap", "worker", SYSCTL);
        until(world, "swap", "Applied").await;
        let theirs = worker.config().replace("\"10\"", "\"30\"");
        worker.reconfigure(theirs.clone(), ApplyMode::Now);
        replace(world, "swap", &SYSCTL.replace("10", "20"));
        let message = until(world, "swap", "Conflict").await;
        let key = "machine.sysctls[vm.swappiness]";
        assert!(message.contains(key), "{message}");
        advises(world, "why", "kubectl ichor config diff").await;
        advises(world, "config diff", "kubectl ichor config apply worker-1").await;
        assert_eq!(worker.config(), theirs);
        let has_it = || other.config().contains("\"20\"");
        world.until(5, "worker-2 has the new value", has_it).await;

        let diff = world.run_command("kubectl ichor config diff").await;
        assert_eq!(diff.code, 4);
        for part in [key, "\"20\"", "\"30\""] {
            assert!(diff.stdout.contains(part), "{diff:?}");
        }
        world.types(diff.stdout.lines().last().unwrap()).await;
        until(world, "swap", "Applied").await;

        // The approval to overwrite stays valid while one machine waits for the other.
        for node in [worker, other] {
            node.reconfigure(node.config().replace("\"20\"", "\"40\""), ApplyMode::Now);
        }
        let conflicts = || WORKERS.map(|name| machine(world, name).conflict().is_some());
        world
            .until(10, "both conflict", || conflicts() == [true; 2])
            .await;
        for name in WORKERS {
            world
                .types(&format!("kubectl ichor config apply {name}"))
                .await;
        }
        until(world, "swap", "Applied").await;
        worker.reconfigure(theirs.clone(), ApplyMode::Now);
        until(world, "swap", "Conflict").await;
        delete(world, "swap");
        let is_forgotten = || entries(world, WORKER).is_empty();
        world.until(5, "the record is empty", is_forgotten).await;
        assert_eq!(worker.config(), theirs);
    });
}

#[test]
fn concurrent_external_write_is_not_lost() {
    on_cluster(Single, 1, V1_14, async |world| {
        let worker = world.machine(WORKER);
        worker.fault("ApplyConfiguration", Fault::ActLate(Duration::from_secs(1)));
        create(world, "swap", WORKER, SYSCTL);
        world.reach("call-ApplyConfiguration", WORKER).await;
        let theirs = document("KmsgLogConfig", "name: theirs");
        worker.reconfigure(format!("{}---\n{theirs}", worker.config()), ApplyMode::Now);
        until(world, "swap", "Applied").await;
        let has_both = || {
            let now = worker.config();
            now.contains("name: theirs") && now.contains("vm.swappiness: \"10\"")
        };
        world.until(5, "the machine has both", has_both).await;
        delete(world, "swap");
        until_unpatched(world).await;
    });
}

#[test]
fn external_trial_after_a_boot_is_not_persisted() {
    on_cluster(Single, 1, V1_14, async |world| {
        let worker = world.machine(WORKER);
        worker.power_cycle().await;
        world
            .until(5, "the worker is back", || world.is_healthy(worker))
            .await;
        let before = worker.config();
        let theirs = format!("{before}---\n{}", document("KmsgLogConfig", "name: tried"));
        worker.reconfigure(theirs, ApplyMode::Try(Duration::from_mins(1)));
        create(world, "swap", "worker", SYSCTL);
        // For ten minutes after its end, such a trial looks like one that is running.
        clock::minutes(10).await;
        until(world, "swap", "Applied").await;
        let now = worker.config();
        assert!(
            now.contains("swappiness: \"10\"") && !now.contains("tried"),
            "{now}"
        );
        delete(world, "swap");
        until_unpatched(world).await;
        assert_eq!(worker.config(), before);
    });
}

#[test]
fn a_secret_that_both_releases_read_alike_follows_talos_when_it_is_edited() {
    on_cluster(Single, 1, V1_14, async |world| {
        crash_agents(world);
        create_from_secret(world, "old", SYSCTL);
        // The status that b68d1e0 wrote.
        let ready = json!({
            "type": "Ready", "status": "False", "reason": "Pending", "message": "",
            "observedGeneration": 1, "lastTransitionTime": "2020-01-01T00:00:00Z",
        });
        world.edit(PATCH, "old", json!({"status": {"conditions": [ready]}}));
        until(world, "old", "Applied").await;

        // Two documents with one name, of which that release read only the last.
        let mirrors = ["first.example", "last.example"].map(|host| {
            let fields = format!("name: a.example\nendpoints: [{{url: 'https://{host}'}}]");
            document("RegistryMirrorConfig", &fields)
        });
        let data = json!({"patch": encode(&mirrors.join("\n---\n"))});
        world.edit(SECRET, "old", json!({"data": data}));
        let has = |host| world.machine(WORKER).config().contains(host);
        world
            .until(10, "the edit arrives", || has("last.example"))
            .await;
        assert!(has("first.example"));
        delete(world, "old");
        until_unpatched(world).await;
    });
}

#[test]
fn a_lost_encryption_key_does_not_block_unrelated_patches() {
    on_cluster(Single, 2, V1_14, async |world| {
        let worker = world.machine(WORKER);
        let login = |password| {
            let fields = format!("name: a.example\npassword: {MARK}-{password}");
            document("RegistryAuthConfig", &fields)
        };
        let original = format!("{}---\n{}", worker.config(), login("original"));
        worker.reconfigure(original, ApplyMode::Now);
        create_from_secret(world, "login", &login("patched"));
        until(world, "login", "Applied").await;

        let key = || world.api.get(SECRET, AGENT_NAMESPACE, "ichor-records");
        world.api.delete(SECRET, &key().unwrap(), false);
        crash_agents(world);
        create(world, "without-key", "worker", SYSCTL);
        until(world, "without-key", "Applied").await;
        assert!(key().is_none());

        let empty = json!({"metadata": {"name": "ichor-records"}});
        world.api.create(SECRET, AGENT_NAMESPACE, empty);
        until(world, "login", "Applied").await;
        delete(world, "login");
        delete(world, "without-key");
        until_unpatched(world).await;
        assert!(worker.config().contains("-patched") && !worker.config().contains("swappiness"));
        let events = world.events("PreviousValueLost").concat();
        assert!(events.contains("RegistryAuthConfig a.example"), "{events}");
    });
}

#[test]
fn a_machine_with_a_newer_record_receives_nothing() {
    on_cluster(Single, 1, V1_14, async |world| {
        let store = |entries| {
            world.edit(
                MACHINE,
                WORKER,
                json!({"status": {"configuration": entries}}),
            );
        };
        let newer = json!([{
            "version": 99, "map": "machine.sysctls", "key": "a", "value": "1", "patch": "gone",
            "state": "Applied",
        }]);
        store(newer.clone());
        clock::seconds(1).await;
        create(world, "blocked", WORKER, SYSCTL);
        until_not_applied(world, WORKER, "Refused").await;
        until(world, "blocked", "Refused").await;
        assert_eq!(status(world, WORKER)["configuration"], newer);
        assert_eq!(world.calls("ApplyConfiguration"), [""; 0]);
        store(json!([]));
        until(world, "blocked", "Applied").await;
        delete(world, "blocked");
        until_unpatched(world).await;
    });
}

#[test]
fn setting_the_kubernetes_version_releases_patched_images() {
    on_cluster(Single, 1, V1_14, async |world| {
        let image = document("KubeletConfig", "image: mirror.example/kubelet:v1.36.3");
        create(world, "pinned", WORKER, &image);
        until(world, "pinned", "Applied").await;
        until_unlocked(world).await;
        world.edit_cluster(json!({"kubernetes": {"version": "v1.36.3"}}));
        until_unpatched(world).await;
        let message = until(world, "pinned", "Pending").await;
        assert!(message.contains("spec.kubernetes.version"), "{message}");
        delete(world, "pinned");
        clock::minutes(1).await;
        assert!(world.machine(WORKER).config().contains("mirror.example"));
    });
}
