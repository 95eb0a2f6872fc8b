//! Tests that a boot-time change reaches one machine first, and is reverted if it breaks the real etcd.

use ichor_api::operation::OperationPhase;
use ichor_test_env::boot_time::{having, receivers, stage_argument, until_reverted};
use ichor_test_env::patches::{delete, until, until_unpatched};
use ichor_test_env::{SOON, Stage, on_stage};

use crate::beds;

async fn kubectl(stage: &Stage, line: &str) -> String {
    let args: Vec<_> = line.split(' ').collect();
    let Ok(ran) = tokio::time::timeout(SOON * 2, stage.kubectl(&args)).await else {
        panic!("kubectl {line} did not finish\n{}", stage.picture().await);
    };
    assert_eq!(ran.code, 0, "{line}: {ran:?}");
    ran.stdout
}

#[test]
fn a_value_that_breaks_etcd_reaches_one_control_plane_and_is_reverted() {
    on_stage(&beds::SHARED_ETCD, async |stage| {
        // Valid by itself, but etcd exits because its election timeout is shorter.
        stage_argument(stage, "heartbeat-interval: 5000").await;
        let staged = having(stage, "heartbeat");
        assert_eq!(staged.len(), 1, "{staged:?}");
        let canary = staged[0];
        let mut order = stage.voters.clone();
        order.sort_by_key(|name| name != canary);
        let created = kubectl(stage, &format!("ichor reboot {} -o name", order.join(" "))).await;
        let (_, operation) = created.trim().split_once('/').unwrap();

        until_reverted(stage, canary).await;
        let message = until(stage, "etcd", "Refused").await;
        assert!(
            message.contains(canary) && message.contains("heartbeat-interval"),
            "{message}"
        );
        let history = &stage.history.operations;
        history
            .until(stage, operation, "the rolling reboot to pause", |o| {
                (o.phase() == OperationPhase::Paused)
                    .then_some(())
                    .ok_or(format!("{:?}", o.status))
            })
            .await;
        kubectl(stage, &format!("delete talosoperation {operation}")).await;
        stage
            .stays("the value is not retried", async || {
                let staged = having(stage, "heartbeat");
                staged.is_empty().then_some(()).ok_or(format!("{staged:?}"))
            })
            .await;
        assert_eq!(receivers(stage, "ApplyConfiguration"), [canary; 2]);
        assert_eq!(receivers(stage, "Reboot"), [canary; 2]);
        let history = kubectl(stage, "ichor history").await;
        for (name, user) in [("revert-", "<automatic>"), (operation, "admin")] {
            let row = history.lines().find(|row| row.contains(name));
            assert!(row.is_some_and(|row| row.contains(user)), "{history}");
        }
        let why = stage.kubectl(&["ichor", "why", canary]).await;
        assert!(
            why.stdout
                .contains(&format!("kubectl ichor resume {canary}")),
            "{why:?}"
        );

        kubectl(stage, &format!("ichor resume {canary}")).await;
        until(stage, "etcd", "RebootPending").await;
        assert_eq!(having(stage, "heartbeat").len(), 1);
        // Canceling a staged change needs no reboot.
        delete(stage, "etcd").await;
        until_unpatched(stage).await;
        assert_eq!(
            (
                having(stage, "heartbeat").len(),
                receivers(stage, "Reboot").len()
            ),
            (0, 2)
        );
    });
}
