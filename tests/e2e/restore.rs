//! After an etcd restore, pending work needs fresh consent.

use ichor_api::restore::{HeldWork, HeldWorkKind};
use ichor_api::{ConditionStatus, names};
use ichor_test_env::restore::{resume, until_restored};
use ichor_test_env::{SOON, TestEnv, with_env};

use crate::beds;

async fn start_agent(env: &TestEnv) {
    let agents = env.bed.agents().unwrap();
    agents.start_again(None).await.unwrap();
    agents.wait_ready(1, SOON).await.unwrap();
}

#[test]
fn a_canceled_removal_is_held_after_a_restore() {
    with_env(&beds::SHARED_ETCD, async |env| {
        let snapshot = env.bed.state().join("etcd.snapshot");
        let worker = env.machine("worker-1").await;
        env.stop_at("after-cordon", "worker-1").await;
        env.bed.snapshot_etcd(&snapshot).await.unwrap();
        env.annotate("worker-1", names::CANCEL_REMOVAL, Some("true"))
            .await;
        start_agent(env).await;
        env.managed_again(&worker).await;

        env.bed.restore_etcd(&snapshot).await.unwrap();
        env.wait("the removal to be held", async || {
            assert_eq!(env.changing_calls(), [""; 0]);
            let machine = env.machine("worker-1").await;
            let removal = machine.condition("Removal");
            let is_held = removal.is_some_and(|c| c.reason.as_str() == "Restored");
            is_held.then_some(()).ok_or(format!("{removal:?}"))
        })
        .await;
        until_restored(env, ConditionStatus::True, "RaftIndexDecreased").await;
        let removal = HeldWork {
            kind: HeldWorkKind::Removal,
            name: "worker-1".into(),
        };
        assert_eq!(
            env.cluster().await.restore_detection().unwrap().held,
            [removal]
        );
        for why in [&["ichor", "why"][..], &["ichor", "why", "worker-1"]] {
            let ran = env.kubectl(why).await;
            assert!(
                ran.stdout.contains("kubectl ichor resume tcl/demo"),
                "{ran:?}"
            );
        }
        let unconfirmed = env.kubectl(&["ichor", "resume", "tcl/demo"]).await;
        assert_eq!(unconfirmed.code, 2, "{unconfirmed:?}");
        assert!(
            unconfirmed.stderr.contains("ichor cancel worker-1"),
            "{unconfirmed:?}"
        );

        let ran = env.kubectl(&["ichor", "cancel", "worker-1"]).await;
        assert_eq!(ran.code, 0, "{ran:?}");
        env.managed_again(&worker).await;
        resume(env).await;
        assert_eq!(env.changing_calls(), [""; 0]);
    });
}
