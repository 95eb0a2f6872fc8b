//! After an etcd restore, pending work needs fresh consent.

use ichor_api::restore::{HeldWork, HeldWorkKind};
use ichor_api::{ConditionStatus, names};
use ichor_test_env::restore::{resume, until_restored};
use ichor_test_env::{SOON, Stage, on_stage};

use crate::beds;

async fn start_agent(stage: &Stage) {
    let agents = stage.bed.agents().unwrap();
    agents.start_again(None).await.unwrap();
    agents.wait_ready(1, SOON).await.unwrap();
}

#[test]
fn a_canceled_removal_is_held_after_a_restore() {
    on_stage(&beds::SHARED_ETCD, async |stage| {
        let snapshot = stage.bed.state().join("etcd.snapshot");
        let worker = stage.machine("worker-1").await;
        stage.stop_at("after-cordon", "worker-1").await;
        stage.bed.snapshot_etcd(&snapshot).await.unwrap();
        stage
            .annotate("worker-1", names::CANCEL_REMOVAL, Some("true"))
            .await;
        start_agent(stage).await;
        stage.managed_again(&worker).await;

        stage.bed.restore_etcd(&snapshot).await.unwrap();
        stage
            .wait("the removal to be held", async || {
                assert_eq!(stage.changing_calls(), [""; 0]);
                let machine = stage.machine("worker-1").await;
                let removal = machine.condition("Removal");
                let is_held = removal.is_some_and(|c| c.reason == "Restored");
                is_held.then_some(()).ok_or(format!("{removal:?}"))
            })
            .await;
        until_restored(stage, ConditionStatus::True, "RaftIndexDecreased").await;
        let removal = HeldWork {
            kind: HeldWorkKind::Removal,
            name: "worker-1".into(),
        };
        assert_eq!(
            stage.cluster().await.restore_detection().unwrap().held,
            [removal]
        );
        for why in [&["ichor", "why"][..], &["ichor", "why", "worker-1"]] {
            let ran = stage.kubectl(why).await;
            assert!(
                ran.stdout.contains("kubectl ichor resume tcl/demo"),
                "{ran:?}"
            );
        }
        let unconfirmed = stage.kubectl(&["ichor", "resume", "tcl/demo"]).await;
        assert_eq!(unconfirmed.code, 2, "{unconfirmed:?}");
        assert!(
            unconfirmed.stderr.contains("--cancel worker-1"),
            "{unconfirmed:?}"
        );

        let ran = stage
            .kubectl(&["ichor", "remove", "--cancel", "worker-1"])
            .await;
        assert_eq!(ran.code, 0, "{ran:?}");
        stage.managed_again(&worker).await;
        resume(stage).await;
        assert_eq!(stage.changing_calls(), [""; 0]);
    });
}
