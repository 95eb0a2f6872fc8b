//! A fault fails a backup with its cause, after retries, and nothing is pruned.

use std::time::Duration;

use super::operations::cancel;
use super::scenario_with;
use super::steps::{assert_mentions, condition, etcd_leader, on_workers, prints, without_workers};
use crate::api::resources::{CLUSTER, OPERATION, SECRET};
use crate::api::{Stored, User, text};
use crate::clock;
use crate::world::{BucketFault, SNAPSHOT, Topology, World};

use http::Method;
use ichor_agent::Settings;
use ichor_api::names;
use ichor_fake_talos::SimOptions;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// Due once when it is set, and not again during a test.
const YEARLY: &str = "0 0 1 1 *";

async fn run(world: &World, spec: Value) -> Stored {
    world
        .submit(User::Admin, OPERATION, "backup", spec)
        .await
        .unwrap();
    world.end_of("backup").await;
    let ended = world.object(OPERATION, "backup").unwrap();
    cancel(world, "backup").await;
    ended
}

async fn take(world: &World) -> Value {
    let ended = run(world, json!({"etcdSnapshot": {}})).await;
    assert_eq!(ended["status"]["phase"], "Complete");
    ended["status"]["backup"].clone()
}

/// Takes two backups, of which pruning would delete one.
async fn make_prunable(world: &World) {
    take(world).await;
    take(world).await;
    world.edit_cluster(json!({"backup": {"keep": 1}}));
}

async fn backed_up(world: &World, state: &str, reason: &str) {
    condition(world, CLUSTER, "demo", ["BackedUp", state, reason], "").await;
}

async fn assert_fails(world: &World, reason: &str) {
    let before = world.bucket.keys();
    assert_eq!(
        run(world, json!({"etcdSnapshot": {}}))
            .await
            .reason("Failed"),
        reason
    );
    assert_eq!(world.bucket.keys(), before);
    backed_up(world, "False", reason).await;
}

#[test]
fn a_truncated_or_damaged_snapshot_fails_at_backup_time() {
    without_workers(async |world| {
        make_prunable(world).await;
        let file = tempfile::NamedTempFile::new().unwrap();
        for machine in world.sim.nodes() {
            machine.replace_snapshot(Some(file.path().to_owned()));
        }
        let mut database = std::fs::read(SNAPSHOT).unwrap();
        database.truncate(database.len() - 32);
        std::fs::write(&file, &database[..database.len() / 2]).unwrap();
        assert_fails(world, "SnapshotFailed").await;
        assert!(world.snapshots() > 2 + 3, "no retry");

        // Zero the root page. etcd would still send a valid hash.
        let field =
            |at: usize| u32::from_le_bytes(database[at..at + 4].try_into().unwrap()) as usize;
        let (page_size, root) = (field(24), field(32));
        database[root * page_size..][..page_size].fill(0);
        database.extend(Sha256::digest(&database));
        std::fs::write(&file, database).unwrap();
        assert_fails(world, "DatabaseDamaged").await;
        assert!(!world.events("DatabaseDamaged").is_empty());

        // The leader is the last choice.
        let leader = etcd_leader(world).await;
        world
            .machine(&leader)
            .replace_snapshot(Some(SNAPSHOT.into()));
        assert_eq!(take(world).await["machine"], leader);
        assert_eq!(world.bucket.keys().len(), 2);
    });
}

#[test]
fn a_faulty_bucket_or_secret_fails_the_backup() {
    on_workers(0, async |world| {
        make_prunable(world).await;
        world.bucket.set_fault(Some(BucketFault::Corrupt));
        assert_fails(world, "ReadBackFailed").await;
        let snapshots = world.snapshots();
        world.bucket.set_fault(Some(BucketFault::Unreachable));
        assert_fails(world, "BucketUnavailable").await;
        assert_eq!(world.snapshots(), snapshots);
        world
            .bucket
            .set_fault(Some(BucketFault::Refuse(Method::DELETE, 403)));
        take(world).await;
        backed_up(world, "True", "PruneFailed").await;
        world.edit(SECRET, "backup", json!({"metadata": {"labels": null}}));
        prints(
            world,
            "kubectl ichor backup create -w",
            1,
            &[names::CREDENTIALS],
        )
        .await;
        backed_up(world, "False", "BackupCredentialsInvalid").await;
    });
}

#[test]
fn a_failed_upload_is_retried_before_the_next_scheduled_time() {
    on_workers(0, async |world| {
        world
            .bucket
            .set_fault(Some(BucketFault::Refuse(Method::PUT, 503)));
        world.edit_cluster(json!({"backup": {"schedule": YEARLY}}));
        backed_up(world, "False", "UploadFailed").await;
        let due = || {
            text(&world.cluster()["status"]["backup"]["dueAt"])
                .parse::<jiff::Timestamp>()
                .unwrap()
        };
        assert!(due() <= clock::now());
        world.bucket.set_fault(None);
        backed_up(world, "True", "Verified").await;
        assert!(due() > clock::now());
        assert_eq!(world.bucket.keys().len(), 2);
    });
}

#[test]
fn an_operation_cannot_choose_a_destination_or_restore() {
    on_workers(0, async |world| {
        let place = json!({"s3": {"endpoint": "https://s3.invalid", "bucket": "backups", "key": "exported"}});
        let ended = run(world, json!({"etcdSnapshot": {"destination": place}})).await;
        assert_eq!(ended.reason("Failed"), "NotActedOn");
        assert_mentions(text(&ended["status"]["message"]), &["spec.backup"]);
        // Admission refuses a new restore, but an earlier release may have stored one.
        let restore = json!({"machineRef": {"name": "cp-1"}, "source": place});
        world.create(OPERATION, "stored", json!({"etcdRestore": restore}));
        let end = world.end_of("stored").await;
        assert_mentions(&end, &["Failed", "kubectl ichor restore"]);
        world.edit_cluster(json!({"backup": null}));
        world
            .until(2, "the status is removed", || {
                world.cluster()["status"]["backup"].is_null()
            })
            .await;
        assert_eq!(
            run(world, json!({"etcdSnapshot": {}}))
                .await
                .reason("Failed"),
            "BackupNotConfigured"
        );
        assert_eq!(world.snapshots(), 0);
    });
}

#[test]
fn nothing_is_uploaded_to_a_destination_that_was_replaced_meanwhile() {
    on_workers(0, async |world| {
        backed_up(world, "Unknown", "NoBackup").await;
        let earlier = world.bucket.requests();
        world
            .bucket
            .set_fault(Some(BucketFault::Slow(Duration::from_secs(10))));
        world.edit_cluster(json!({"backup": {"schedule": YEARLY, "s3": {"prefix": "replaced"}}}));
        world
            .until(2, "the agent lists the bucket", || {
                world.bucket.requests() > earlier
            })
            .await;
        world.edit_cluster(json!({"backup": {"s3": {"prefix": null}}}));
        world.bucket.set_fault(None);
        backed_up(world, "True", "Verified").await;
        let keys = world.bucket.keys();
        assert!(
            keys.len() == 2 && keys.iter().all(|key| key.starts_with("demo/")),
            "{keys:?}"
        );
    });
}

#[test]
fn a_backup_with_a_future_date_is_reported_and_is_never_the_newest() {
    on_workers(0, async |world| {
        let first = take(world).await;
        world
            .bucket
            .rewrite(text(&first["takenAt"]), "2031-01-01T00:00:00Z");
        let second = take(world).await;
        world.edit_cluster(json!({"backup": {"keep": 21}}));
        clock::minutes(2).await;
        assert_eq!(
            world.cluster()["status"]["backup"]["verified"],
            json!([second])
        );
        assert_mentions(&world.events("BackupsMisdated")[0], &["2031-01-01"]);
        assert_eq!(world.bucket.keys().len(), 4);
    });
}

#[test]
fn backups_that_lost_their_manifests_obey_keep_and_each_deletion_is_reported() {
    on_workers(0, async |world| {
        world.edit_cluster(json!({"backup": {"keep": 2}}));
        let mut keys = Vec::new();
        for index in 0..6 {
            keys.push(text(&take(world).await["key"]).to_owned());
            if (1..4).contains(&index) {
                world.bucket.remove(&format!("{}.json", keys[index]));
            }
            clock::skip_to_next(Duration::from_hours(24 * 10), Duration::ZERO);
            clock::minutes(2).await;
        }
        let (left, reported) = (world.bucket.keys(), world.events("BackupsPruned").concat());
        for (index, key) in keys.iter().enumerate() {
            assert_eq!(
                (left.contains(key), reported.contains(key)),
                (index > 1, index <= 1),
                "{index}"
            );
        }
    });
}

#[test]
fn a_full_spool_fails_the_backup() {
    let small = |_: &mut SimOptions, settings: &mut Settings| settings.backup_spool_mib = 1;
    scenario_with(Topology::Single, small, async |world| {
        make_prunable(world).await;
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, vec![0; 1500 << 10]).unwrap();
        world
            .machine("cp-1")
            .replace_snapshot(Some(file.path().to_owned()));
        assert_fails(world, "SpoolUnavailable").await;
    });
}

#[test]
fn pruning_waits_until_a_restore_is_acknowledged_and_then_follows_the_schedule() {
    on_workers(0, async |world| {
        make_prunable(world).await;
        let record = json!({"restoreDetection": {"raftIndex": 1_000_000_000}});
        world.edit(CLUSTER, "demo", json!({"status": record}));
        condition(
            world,
            CLUSTER,
            "demo",
            ["Restored", "True", "RaftIndexDecreased"],
            "",
        )
        .await;
        let before = world.bucket.keys();
        take(world).await;
        assert!(world.bucket.keys().starts_with(&before));

        world.types("kubectl ichor resume tcl/demo").await;
        condition(
            world,
            CLUSTER,
            "demo",
            ["Restored", "False", "Acknowledged"],
            "",
        )
        .await;
        take(world).await;
        assert!(world.bucket.keys().iter().all(|key| !before.contains(key)));

        // Scheduled backups are counted apart from a user's.
        let manual = world.bucket.keys();
        world.edit_cluster(json!({"backup": {"schedule": "* * * * *"}}));
        for _ in 0..2 {
            let last = world.bucket.keys().pop().unwrap();
            let is_replaced = || {
                let mut keys = world.bucket.keys();
                keys.retain(|key| !manual.contains(key));
                keys.len() == 2 && keys[0] > last
            };
            world.until(5, "the backup is replaced", is_replaced).await;
        }
        backed_up(world, "True", "Verified").await;
    });
}
