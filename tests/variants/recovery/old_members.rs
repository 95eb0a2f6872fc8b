//! The control planes that were offline during a restore return with their old data.
//!
//! Needs etcd: the old and the restored members form two clusters with their own data.

use ichor_api::ConditionStatus::{False, True};
use ichor_api::conditions::READY;
use ichor_bed::shared::SharedBed;
use ichor_test_env::TestEnv;
use ichor_test_env::recovery::old_members::{MULTIPLE, power_returns, restore, resume};

#[test]
fn nothing_is_trusted_before_the_restore_is_acknowledged_or_while_only_old_members_run() {
    static BED: SharedBed = SharedBed::own(ichor_test_env::options);
    BED.run(async |bed| {
        let env = &TestEnv::unrestored(bed).await;
        let backups = restore(env).await;
        power_returns(env).await;
        let refusal = backups.take().await.unwrap_err().to_string();
        assert!(refusal.contains("no etcd member can supply"), "{refusal}");
        let message = env.until_cluster(READY, False, MULTIPLE).await;
        assert!(message.contains("cannot tell which to keep"), "{message}");
        assert!(message.contains("on cp-1; one on cp-2, cp-3"), "{message}");
        let why = env.kubectl(&["ichor", "why"]).await.stdout;
        assert!(why.contains("Choose the etcd cluster to keep"), "{why}");
        assert!(!why.contains("Wipe cp-1"), "{why}");

        resume(env).await;
        env.until_cluster(READY, True, "AllHealthy").await;
        assert_eq!(backups.take().await.unwrap().machine, "cp-1");

        env.machine_of("cp-1").power_off().await;
        let refusal = backups.take().await.unwrap_err().to_string();
        assert!(refusal.contains("Power off cp-2, cp-3"), "{refusal}");
        env.until_cluster(READY, False, MULTIPLE).await;
        let calls = env.changing_calls();
        env.delete("worker-1").await;
        let blocked = env.until_machine("worker-1", "be blocked", |machine| {
            let removal = machine.condition("Removal").filter(|c| c.status == False);
            removal.map(|c| c.reason).ok_or_else(String::new)
        });
        assert_eq!(blocked.await.as_str(), MULTIPLE);
        assert_eq!(env.changing_calls(), calls);
    });
}
