//! Replaces three control planes at once: three new ones join, then the three old ones are deleted
//! simultaneously.

use ichor_api::ConditionStatus;
use ichor_api::conditions::HEALTHY;
use ichor_bed::bed::BedOptions;
use ichor_bed::shared::SharedBed;
use ichor_test_env::with_env;

// Three old control planes and three new ones, including the spare.
static BED: SharedBed = SharedBed::new(|| BedOptions {
    control_planes: 5,
    ..ichor_test_env::options()
});

#[test]
fn three_simultaneous_replacements_run_in_sequence_and_leave_three_voters() {
    with_env(&BED, async |env| {
        let new: Vec<&str> = (1..=6)
            .filter_map(|n| env.bed.node(&format!("cp-{n}")).ok())
            .map(|node| node.name.as_str())
            .filter(|name| !env.voters.iter().any(|v| v == name))
            .collect();
        assert_eq!(new.len(), 3, "{new:?}");
        for name in &new {
            env.join(name).await;
            env.approve(name).await;
        }
        for old in &env.voters {
            env.allow_delete(old).await;
        }
        let deleted =
            futures::future::join_all(env.voters.iter().map(|old| env.try_delete(old))).await;
        for answer in deleted {
            answer.unwrap();
        }
        // There must never be fewer than three voters or two removals in progress.
        assert_eq!(env.etcd_voters().await.len(), 6);
        let list = kube::api::ListParams::default();
        env.wait("all three to be gone", async || {
            let members = env.bed.etcd_members().await.map_err(|e| e.to_string())?;
            assert!(members.len() >= 3, "{members:?}");
            let machines = env.machines().list(&list).await.unwrap();
            let going: Vec<_> = machines.iter().filter(|m| m.is_being_deleted()).collect();
            if going.is_empty() {
                Ok(())
            } else {
                Err(format!("{} are left", going.len()))
            }
        })
        .await;
        env.until_voters(&new).await;

        let calls: Vec<String> = env
            .changing_calls()
            .into_iter()
            .filter(|call| !call.starts_with("EtcdForfeit"))
            .collect();
        assert_eq!(calls.len(), 6, "{calls:?}");
        for pair in calls.chunks(2) {
            let (_, name) = pair[0].split_once(" of ").unwrap();
            assert_eq!(
                pair,
                [
                    format!("EtcdLeaveCluster of {name}"),
                    format!("Reset of {name}")
                ],
                "{calls:?}"
            );
            assert!(env.voters.iter().any(|v| v == name), "{calls:?}");
        }
        env.until_cluster(HEALTHY, ConditionStatus::True, "AllHealthy")
            .await;
        // A fourth removal would leave two voters.
        env.delete(new[0]).await;
        let message = env.stands(new[0], "BelowDeclaredCount").await;
        assert!(
            message.contains("spec.controlPlane.count is 3"),
            "{message}"
        );
        assert_eq!(env.changing_calls().len(), calls.len() + forfeits(env));
    });
}

fn forfeits(env: &ichor_test_env::TestEnv) -> usize {
    env.calls_of("EtcdForfeitLeadership").len()
}
