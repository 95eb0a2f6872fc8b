//! Tests the removal of a control plane while etcd has a fault.
//!
//! Needs etcd: the model has no alarms or old data, and its API cannot outlive a lost quorum.

use ichor_api::ConditionStatus;
use ichor_api::cluster::AlarmKind;
use ichor_api::conditions::HEALTHY;
use ichor_bed::bed::objects::CLUSTER;
use ichor_talos::Stage as At;
use ichor_test_env::{BED, TestEnv, with_env};

/// Asserts that the blocked removal holds no lock and has changed nothing.
async fn nothing_is_begun(env: &TestEnv, name: &str) {
    env.until_unlocked().await;
    env.until_cordoned(name, false).await;
    assert_eq!(env.changing_calls(), [""; 0]);
}

#[test]
fn lost_quorum_blocks_removal_and_suggests_a_restore() {
    with_env(&BED, async |env| {
        env.join_spare().await;
        let [one, two, three] = &env.voters;
        env.machine_of(one).etcd_stop();
        env.machine_of(two).etcd_stop();
        env.delete(one).await;
        // At first, the message only lists the machines that were queried and their errors.
        let message = env.stands(one, "EtcdUnreachable").await;
        for name in [three, &env.spare] {
            let address = env.machine_of(name).address().to_string();
            assert!(message.contains(&address), "{message}");
        }
        let message = env.stands(one, "QuorumLost").await;
        assert!(message.contains("snapshot"), "{message}");
        env.until_cluster(HEALTHY, ConditionStatus::False, "QuorumLost")
            .await;
        for (subject, name) in [(&[one.as_str()][..], one.as_str()), (&[], CLUSTER)] {
            let why = env
                .kubectl(&[&["ichor", "why"], subject].concat())
                .await
                .stdout;
            let headline = format!("{name}: QuorumLost");
            let paragraph = why.split("\n\n").find(|text| text.starts_with(&headline));
            assert!(paragraph.expect(&why).contains("snapshot"), "{why}");
        }
        nothing_is_begun(env, one).await;

        // The removal resumes automatically when they return.
        env.machine_of(one).etcd_start();
        env.machine_of(two).etcd_start();
        env.gone(one).await;
        env.until_cluster(HEALTHY, ConditionStatus::True, "AllHealthy")
            .await;
    });
}

#[test]
fn member_removed_by_id_cannot_rejoin_after_a_reboot_and_is_wiped() {
    with_env(&BED, async |env| {
        env.join_spare().await;
        let name = env.voters[0].as_str();
        let node = env.machine_of(name);
        node.etcd_stop();
        env.stop_at("after-leave-confirmed", name).await;
        // etcd rejects removals for a few seconds after a member connects. The agent retries, so
        // count only successful calls.
        let removed = || {
            let calls = env.calls_of("EtcdRemoveMemberByID");
            calls.iter().filter(|c| c.code == "OK").count()
        };
        assert_eq!(removed(), 1);
        // The machine still has its old etcd data, so etcd exits on every start.
        node.etcd_start();
        node.power_cycle().await;
        env.bed.agents().unwrap().start_again(None).await.unwrap();
        env.gone(name).await;
        assert_eq!(removed(), 1);
        assert_eq!(env.calls_of("Reset").len(), 1);
        assert_eq!(node.now().stage, At::Maintenance);
    });
}

#[test]
fn full_etcd_blocks_removal_and_suggests_commands() {
    with_env(&BED, async |env| {
        env.join_spare().await;
        let [going, full, _] = &env.voters;
        let node = env.machine_of(full);
        node.etcd_alarm("NOSPACE", true).await.unwrap();
        env.delete(going).await;
        let message = env
            .stands_saying(going, "EtcdUnhealthy", "defragmented")
            .await;
        assert!(!message.contains("restore"), "{message}");
        nothing_is_begun(env, going).await;
        let message = env
            .until_cluster(HEALTHY, ConditionStatus::False, "EtcdUnhealthy")
            .await;
        assert!(message.contains("defragmented"), "{message}");
        let why = env.kubectl(&["ichor", "why"]).await;
        assert!(
            why.stdout.contains("  kubectl ichor defrag --nodes "),
            "{why:?}"
        );
        let etcd = env.cluster().await.status.unwrap().etcd.unwrap();
        assert_eq!(etcd.alarms.len(), 1, "{:?}", etcd.alarms);
        assert_eq!(etcd.alarms[0].alarm, AlarmKind::NoSpace);
        node.etcd_alarm("NOSPACE", false).await.unwrap();
        env.gone(going).await;
    });
}
