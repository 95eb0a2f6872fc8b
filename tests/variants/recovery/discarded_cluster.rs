//! `why` leads from two etcd clusters, after a restore, back to one.
//!
//! Needs etcd: the old and the restored members form two clusters with their own data.

use ichor_api::ConditionStatus::{False, True};
use ichor_api::conditions::{HEALTHY, READY};
use ichor_bed::shared::SharedBed;
use ichor_talos::proto::machine::ShutdownRequest;
use ichor_test_env::recovery::old_members::{MULTIPLE, OLD, power_returns, restore, resume, run};
use ichor_test_env::{TestEnv, reset_by_hand};
use jiff::Timestamp;

/// The output of `why`, and its only command.
async fn advice(env: &TestEnv, subject: &[&str]) -> (String, String) {
    let why = env.kubectl(&[&["ichor", "why"], subject].concat()).await;
    println!("{}", why.stdout);
    let commands: Vec<_> = why.stdout.lines().filter(|l| l.starts_with("  ")).collect();
    assert_eq!((why.code, commands.len()), (4, 1), "{why:?}");
    (why.stdout.clone(), commands[0].trim().to_owned())
}

#[test]
fn the_discarded_cluster_is_never_backed_up_and_why_leads_back_to_three_voters() {
    static BED: SharedBed = SharedBed::own(ichor_test_env::options);
    BED.run(async |bed| {
        let env = &TestEnv::unrestored(bed).await;
        let backups = restore(env).await;
        resume(env).await;
        power_returns(env).await;

        let backup = backups.take().await.unwrap();
        assert_eq!(backup.machine, "cp-1", "{backup:?}");
        assert!(backup.revision > 1_000_000_000, "{backup:?}");
        for name in OLD {
            env.until_condition(name, READY, False, "StaleEtcdData")
                .await;
        }
        env.until_cluster(HEALTHY, False, MULTIPLE).await;
        env.until_condition("cp-1", READY, True, "Healthy").await;
        let (why, command) = advice(env, &[]).await;
        assert!(why.contains("Power off cp-2 and cp-3"), "{why}");
        let words: Vec<_> = command.split(' ').collect();
        let ["talosctl", "-n", addresses, "shutdown", "--force"] = words[..] else {
            panic!("{command}");
        };
        for node in bed.sim().nodes() {
            if addresses
                .split(',')
                .any(|a| a == node.address().to_string())
            {
                let mut talosctl = ichor_test_env::talosctl(bed, &node.name).await;
                let request = ShutdownRequest { force: true };
                talosctl.shutdown(request).await.unwrap();
            }
        }
        for name in OLD {
            env.until_condition(name, READY, False, "NodeUnreachable")
                .await;
        }
        // The raft index of the old cluster was not recorded, so this is not another restore.
        env.observed_after(Timestamp::now()).await;
        env.until_cluster(HEALTHY, True, "AllHealthy").await;
        assert_eq!(env.cluster().await.restore_hold(), None);

        // One old member has no quorum, but a reboot would not make it rejoin.
        env.machine_of("cp-3").power_on().await;
        env.until_condition("cp-3", READY, False, "StaleEtcdData")
            .await;
        run(env, &advice(env, &["cp-3"]).await.1).await;
        env.until_voters(&["cp-1", "cp-3"]).await;

        // As the guide says, a wiped machine needs only to be approved again.
        env.machine_of("cp-2").power_on().await;
        env.until_condition("cp-2", READY, False, "StaleEtcdData")
            .await;
        reset_by_hand(bed, "cp-2").await;
        env.until_condition("cp-2", READY, False, "Maintenance")
            .await;
        run(env, &advice(env, &["cp-2"]).await.1).await;
        env.until_voters(&["cp-1", "cp-2", "cp-3"]).await;
        backups.disable().await.unwrap();
    });
}
