//! No patch unmounts a volume in use, or leaves a machine without the keys to its disk.

use std::time::Duration;

use ichor_fake_talos::Fault;
use ichor_fake_talos::TalosVersion::V1_13;
use serde_json::{Value, json};

use super::directories::{claim, mounting};
use crate::api::resources::{MACHINE, PATCH, POD, VOLUME};
use crate::clock;
use crate::scenarios::configuration::fixture::on_cluster;
use crate::scenarios::steps::{assert_mentions, delete, on_workers, prints, run_pod, unlocked};
use crate::world::{Topology, World};

pub fn user_volume(name: &str) -> Value {
    let provisioning =
        json!({"diskSelector": {"match": "disk.dev_path == '/dev/sda'"}, "minSize": "1GiB"});
    json!({"apiVersion": "v1alpha1", "kind": "UserVolumeConfig", "name": name, "provisioning": provisioning})
}

fn encryption(keys: &Value) -> Value {
    json!({"provider": "luks2", "keys": keys})
}

pub fn encrypted_system() -> Value {
    let encryption = encryption(&json!([{"slot": 0, "nodeID": {}}]));
    json!({"apiVersion": "v1alpha1", "kind": "VolumeConfig", "name": "EPHEMERAL", "encryption": encryption})
}

fn edit(world: &World, name: &str, patch: &Value, allow: &[&str]) {
    let spec = json!({"patch": patch.to_string(), "allow": allow});
    world.edit(PATCH, name, json!({"spec": spec}));
}

fn has(world: &World, machine: &str, text: &str) -> bool {
    world.machine(machine).config().contains(text)
}

async fn refusal(world: &World, machine: &str) -> String {
    clock::minutes(3).await;
    world
        .machine_with(machine, "ConfigApplied", "Refused")
        .await
}

#[test]
fn a_volume_is_unmounted_only_where_and_when_nothing_uses_it() {
    let directory = json!({"apiVersion": "v1alpha1", "kind": "UserVolumeConfig", "name": "data", "volumeType": "directory"});
    for change in [None, Some(user_volume("renamed")), Some(directory)] {
        on_workers(2, async |world| {
            world.create_patch("data", "worker", &user_volume("data"));
            world.settle().await;
            claim(world, "db", "worker-1", "/var/mnt/data/db");
            let mut cache = mounting("/var/mnt", true);
            cache["spec"]["containers"][0]["volumeMounts"][0]["subPath"] = "data".into();
            run_pod(world, "cache", "worker-1", cache).await;
            run_pod(world, "exporter", "worker-2", mounting("/var/mnt", true)).await;
            match &change {
                Some(patch) => edit(world, "data", patch, &[]),
                None => delete(world, PATCH, "data"),
            }
            let is_mounted = |machine| {
                let documents = ichor_fake_talos::documents(&world.machine(machine).config());
                documents.contains(&user_volume("data"))
            };
            let users = ["/var/mnt/data", "claim default/db", "pod default/cache"];
            assert_mentions(&refusal(world, "worker-1").await, &users);
            prints(world, "kubectl ichor why", 4, &users).await;
            assert!(is_mounted("worker-1") && !is_mounted("worker-2"));
            delete(world, VOLUME, "db");
            assert_mentions(&refusal(world, "worker-1").await, &["pod default/cache"]);
            delete(world, POD, "cache");
            world
                .until(5, "the volume is unmounted", || !is_mounted("worker-1"))
                .await;
        });
    }
}

#[test]
fn a_lost_unmount_is_not_repeated_once_the_volume_is_in_use() {
    let directory = json!({"apiVersion": "v1alpha1", "kind": "UserVolumeConfig", "name": "data", "volumeType": "directory"});
    for change in [None, Some(directory)] {
        on_workers(1, async |world| {
            world.create_patch("data", "worker", &user_volume("data"));
            world.settle().await;
            let (worker, before) = (world.machine("worker-1"), world.calls_to("worker-1"));
            let never = Fault::ActLate(Duration::from_hours(24));
            worker.fault("ApplyConfiguration", never);
            match &change {
                Some(patch) => edit(world, "data", patch, &[]),
                None => delete(world, PATCH, "data"),
            }
            let is_recorded = || {
                let status = &world.object(MACHINE, "worker-1").unwrap()["status"];
                world.calls_to("worker-1") > before
                    && status["configuration"][0]["state"] != "Applied"
            };
            world.until(5, "the change is sent", is_recorded).await;
            claim(world, "db", "worker-1", "/var/mnt/data/db");
            clock::minutes(20).await;
            let is_mounted =
                || ichor_fake_talos::documents(&worker.config()).contains(&user_volume("data"));
            assert!(is_mounted());
            prints(world, "kubectl ichor why", 4, &["claim default/db"]).await;
            unlocked(world).await;
            delete(world, VOLUME, "db");
            world
                .until(5, "the volume is unmounted", || !is_mounted())
                .await;
        });
    }
}

#[test]
fn a_kubelet_mount_in_use_is_dropped_only_with_consent() {
    on_cluster(Topology::Single, 2, V1_13, async |world| {
        let mount = json!({"destination": "/var/local", "source": "/var/local", "type": "bind", "options": ["bind"]});
        world.create_patch(
            "mount",
            "worker-1",
            &json!({"machine": {"kubelet": {"extraMounts": [mount]}}}),
        );
        world.create_patch(
            "other",
            "worker-1",
            &json!({"machine": {"sysctls": {"a": "1"}}}),
        );
        world.settle().await;
        claim(world, "db", "worker-1", "/var/local/db");
        delete(world, PATCH, "mount");
        let consent = "machine.kubelet.extraMounts";
        assert_mentions(
            &refusal(world, "worker-1").await,
            &["claim default/db", consent],
        );
        assert!(has(world, "worker-1", "/var/local"));
        world.edit(PATCH, "other", json!({"spec": {"allow": [consent]}}));
        world
            .until(10, "the mount is dropped", || {
                !has(world, "worker-1", "/var/local")
            })
            .await;
    });
}

#[test]
fn only_a_replacement_encrypts_or_decrypts_a_system_volume() {
    on_workers(2, async |world| {
        world.edit_cluster(json!({"configuration": {"reboots": "Automatic"}}));
        world.create_patch("luks", "worker-1", &encrypted_system());
        assert!(!refusal(world, "worker-1").await.contains("spec.allow"));
        edit(
            world,
            "luks",
            &encrypted_system(),
            &["VolumeConfig.encryption"],
        );
        assert_mentions(
            &refusal(world, "worker-1").await,
            &["cannot encrypt", "EPHEMERAL"],
        );
        assert!(!has(world, "worker-1", "luks2"));
        prints(
            world,
            "kubectl ichor why tcp/luks",
            4,
            &["replace worker-1"],
        )
        .await;
        assert_mentions(&world.follow_advice("Refused").await, &["replace worker-1"]);
        world.settle().await;
        assert!(has(world, "worker-1", "luks2"));

        let mut rekeyed = encrypted_system();
        rekeyed["encryption"] = encryption(&json!([{"slot": 1, "tpm": {}}]));
        edit(world, "luks", &rekeyed, &["VolumeConfig.encryption"]);
        assert_mentions(&refusal(world, "worker-1").await, &["none of the new keys"]);
        delete(world, PATCH, "luks");
        assert_mentions(&refusal(world, "worker-1").await, &["cannot decrypt"]);
        assert!(has(world, "worker-1", "nodeID") && world.calls("Reboot").is_empty());
        world.follow_advice("Refused").await;
        world.settle().await;
        assert!(!has(world, "worker-1", "luks2"));
    });
}

#[test]
fn a_user_volume_is_encrypted_only_after_its_partition_is_wiped() {
    on_workers(1, async |world| {
        let mut encrypted = user_volume("data");
        encrypted["encryption"] = encryption(&json!([{"slot": 0, "nodeID": {}}]));
        world.create_patch("data", "worker-1", &user_volume("data"));
        world.settle().await;
        edit(world, "data", &encrypted, &["UserVolumeConfig.encryption"]);
        let wipe = ["cannot encrypt", "wipe disk sda7 --drop-partition"];
        assert_mentions(&refusal(world, "worker-1").await, &wipe);

        let delete = "kubectl ichor config delete-patch data -w";
        prints(world, delete, 0, &["can unmount /var/mnt/data"]).await;
        world.create_patch("data", "worker-1", &encrypted);
        assert_mentions(&refusal(world, "worker-1").await, &wipe);
        assert!(!has(world, "worker-1", "luks2"));
        world.machine("worker-1").drop_partition("sda7");
        world.settle().await;
        assert!(has(world, "worker-1", "luks2"));

        world.types(delete).await;
        world.create_patch("data", "worker-1", &user_volume("data"));
        assert_mentions(&refusal(world, "worker-1").await, &["cannot decrypt"]);
    });
}

#[test]
fn a_user_volume_keeps_its_key_until_a_reboot_has_enrolled_the_next() {
    on_workers(2, async |world| {
        let keyed = |keys| {
            let mut volume = user_volume("data");
            volume["encryption"] = encryption(&keys);
            volume
        };
        let (old, new) = (
            json!({"slot": 0, "nodeID": {}}),
            json!({"slot": 1, "tpm": {}}),
        );
        let rekey = |keys| {
            edit(
                world,
                "data",
                &keyed(keys),
                &["UserVolumeConfig.encryption"],
            );
        };
        world.create_patch("data", "worker-1", &keyed(json!([old])));
        world.settle().await;
        rekey(json!([old, new]));
        world
            .machine_with("worker-1", "ConfigApplied", "RebootPending")
            .await;
        // This copies both keys into the active configuration.
        let live = json!({"machine": {"sysctls": {"a": "1"}}});
        world.create_patch("live", "worker-1", &live);
        clock::minutes(3).await;
        rekey(json!([new]));
        clock::minutes(5).await;
        assert!(has(world, "worker-1", "nodeID"));
        world.types("kubectl ichor reboot worker-1 -w").await;
        world
            .until(10, "the old key is dropped", || {
                !has(world, "worker-1", "nodeID")
            })
            .await;
    });
}

#[test]
fn a_workload_that_can_write_to_all_volumes_keeps_them_mounted() {
    on_workers(1, async |world| {
        world.create_patch("data", "worker-1", &user_volume("data"));
        world.settle().await;
        run_pod(world, "store", "worker-1", mounting("/var/mnt/", false)).await;
        delete(world, PATCH, "data");
        assert_mentions(&refusal(world, "worker-1").await, &["pod default/store"]);
    });
}

#[test]
fn a_new_volume_is_not_mounted_over_files_in_use() {
    on_workers(1, async |world| {
        claim(world, "db", "worker-1", "/var/mnt/data/db");
        clock::minutes(7).await;
        world.create_patch("data", "worker-1", &user_volume("data"));
        assert_mentions(
            &refusal(world, "worker-1").await,
            &["hide", "claim default/db"],
        );
        assert!(!has(world, "worker-1", "UserVolumeConfig"));
    });
}

#[test]
fn the_last_key_of_the_running_system_stays_until_a_reboot() {
    on_workers(2, async |world| {
        world.create_patch("luks", "worker-1", &encrypted_system());
        world.types("kubectl ichor replace worker-1").await;
        world.settle().await;
        let rekey = |keys| {
            let mut patch = encrypted_system();
            patch["encryption"] = encryption(&keys);
            edit(world, "luks", &patch, &["VolumeConfig.encryption"]);
        };
        rekey(json!([{"slot": 0, "nodeID": {}, "lockToState": true}]));
        assert_mentions(&refusal(world, "worker-1").await, &["none of the new keys"]);
        rekey(json!([{"slot": 0, "nodeID": {}}, {"slot": 1, "tpm": {}}]));
        world
            .machine_with("worker-1", "ConfigApplied", "RebootPending")
            .await;
        rekey(json!([{"slot": 1, "tpm": {}}]));
        clock::minutes(5).await;
        assert!(has(world, "worker-1", "nodeID"));
        world.types("kubectl ichor reboot worker-1 -w").await;
        world
            .until(10, "the old key is dropped", || {
                !has(world, "worker-1", "nodeID")
            })
            .await;
    });
}

#[test]
fn the_old_key_of_state_stays_until_the_second_reboot() {
    on_workers(2, async |world| {
        let keyed = |keys| json!({"apiVersion": "v1alpha1", "kind": "VolumeConfig", "name": "STATE", "encryption": encryption(&keys)});
        let old = json!({"slot": 0, "nodeID": {}});
        let new = json!({"slot": 1, "tpm": {}});
        world.create_patch("luks", "worker-1", &keyed(json!([old])));
        world.types("kubectl ichor replace worker-1").await;
        world.settle().await;
        let rekey = |keys| edit(world, "luks", &keyed(keys), &["VolumeConfig.encryption"]);
        rekey(json!([old, new]));
        world
            .machine_with("worker-1", "ConfigApplied", "RebootPending")
            .await;
        world.types("kubectl ichor reboot worker-1 -w").await;
        world.settle().await;
        rekey(json!([new]));
        assert_mentions(&refusal(world, "worker-1").await, &["two for STATE"]);
        world.types("kubectl ichor reboot worker-1 -w").await;
        let is_dropped = || !has(world, "worker-1", "nodeID");
        world.until(10, "the old key is dropped", is_dropped).await;
    });
}
