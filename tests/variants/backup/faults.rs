//! Tests backups of a cluster that has faults.
//!
//! Needs etcd: a member must supply a real snapshot while it has the NOSPACE alarm.

use ichor_api::ConditionStatus::True;
use ichor_api::conditions::BACKED_UP;
use ichor_bed::backups::Backups;
use ichor_test_env::backup::plugin;
use ichor_test_env::{BED, with_env};
use serde_json::json;

use super::failure;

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
        plugin(env, "cancel worker-1", 0).await;
        env.managed_again(&worker).await;
        env.until_unlocked().await;
    });
}
