//! A fault fails the backup with its cause, after retries, and nothing is pruned.

use ichor_api::ConditionStatus::{False, True};
use ichor_api::conditions::{BACKED_UP, RESTORED};
use ichor_bed::backups::Backups;
use ichor_bed::bed::objects::CLUSTER;
use ichor_bed::secrets::told;
use ichor_bed::shared::SharedBed;
use ichor_test_env::backup::plugin;
use ichor_test_env::{BED, TestEnv, with_env};
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::failure;

/// Two backups, of which pruning would delete one.
async fn prunable(env: &TestEnv) -> Backups {
    let backups = Backups::enable(env.bed).await.unwrap();
    backups.take().await.unwrap();
    backups.take().await.unwrap();
    backups.patch(json!({"keep": 1})).await.unwrap();
    backups
}

async fn assert_fails(env: &TestEnv, backups: &Backups, reason: &str) {
    let before = backups.s3.keys();
    let status = backups.run(json!({"etcdSnapshot": {}})).await.unwrap();
    assert_eq!(failure(&status), reason, "{}", status.message);
    assert_eq!(told(&status.message), None);
    assert_eq!(backups.s3.keys(), before);
    env.until_cluster(BACKED_UP, False, reason).await;
}

fn serve(env: &TestEnv, snapshot: &[u8]) {
    let file = env.bed.state().join("replaced.snapshot");
    std::fs::write(&file, snapshot).unwrap();
    for voter in &env.voters {
        env.machine_of(voter).replace_snapshot(Some(file.clone()));
    }
}

static SMALL_SPOOL: SharedBed = SharedBed::slow(|| {
    let mut options = ichor_test_env::options();
    options.agent_args.push("--backup-spool-mib=1".to_owned());
    options
});

#[test]
fn a_full_spool_fails_the_backup() {
    with_env(&SMALL_SPOOL, async |env| {
        let backups = prunable(env).await;
        serve(env, &vec![0; 2 << 20]);
        assert_fails(env, &backups, "SpoolUnavailable").await;
    });
}

#[test]
fn backups_continue_with_a_full_database_a_lost_member_and_a_held_lock() {
    with_env(&BED, async |env| {
        let backups = Backups::enable(env.bed).await.unwrap();
        let worker = env.machine("worker-1").await;
        env.blocked_pod("worker-1").await;
        env.delete("worker-1").await;
        env.stands("worker-1", "DrainFailed").await;
        assert!(env.lock_holder().await.is_some());
        backups.take().await.unwrap();

        let (full, lost) = (env.machine_of(&env.voters[0]), &env.voters[1]);
        full.etcd_alarm("NOSPACE", true).await.unwrap();
        backups.take().await.unwrap();
        full.etcd_alarm("NOSPACE", false).await.unwrap();

        env.machine_of(lost).power_off().await;
        let status = backups
            .run(json!({"etcdSnapshot": {"machineRef": {"name": lost}}}))
            .await
            .unwrap();
        assert_eq!(failure(&status), "SnapshotFailed");
        env.until_cluster(BACKED_UP, True, "Verified").await;
        assert_ne!(backups.take().await.unwrap().machine, *lost);
        backups.disable().await.unwrap();

        // The next test's set-up deletes the PodDisruptionBudget, which would let the wipe start.
        plugin(env, "remove worker-1 --cancel", 0).await;
        env.managed_again(&worker).await;
        env.until_unlocked().await;
    });
}

#[test]
fn nothing_is_pruned_until_a_restore_is_acknowledged() {
    with_env(&BED, async |env| {
        let backups = prunable(env).await;
        let record =
            Patch::Merge(json!({"status": {"restoreDetection": {"raftIndex": 1_000_000_000}}}));
        env.clusters()
            .patch_status(CLUSTER, &PatchParams::default(), &record)
            .await
            .unwrap();
        env.until_cluster(RESTORED, True, "RaftIndexDecreased")
            .await;
        let before = backups.s3.keys();
        backups.take().await.unwrap();
        assert!(backups.s3.keys().starts_with(&before));

        plugin(env, "resume tcl/demo --yes", 0).await;
        env.until_cluster(RESTORED, False, "Acknowledged").await;
        backups.take().await.unwrap();
        assert!(!before.iter().any(|key| backups.s3.path(key).exists()));
        backups.disable().await.unwrap();
    });
}
