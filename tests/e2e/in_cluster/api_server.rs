//! The API server that the agent uses restarts, loses power or rejects requests.

use ichor_test_env::on_stage;

use super::kubectl;
use crate::beds;

#[test]
fn the_first_list_after_a_restart_is_retried() {
    on_stage(&beds::SHARED_ETCD, async |stage| {
        // Only the plugin may consume the throttled responses.
        stage
            .bed
            .agents()
            .unwrap()
            .freeze(None, true)
            .await
            .unwrap();
        stage.bed.proxy().faults().restarted();
        kubectl(stage, "ichor status --context proxied").await;
        assert!(
            stage
                .requests()
                .iter()
                .any(|r| r.fault.as_deref() == Some("status 429"))
        );
    });
}

#[test]
fn watches_are_reopened_when_their_server_loses_power() {
    on_stage(&beds::SHARED_ETCD, async |stage| {
        // This client holds no Lease, so only the socket's own timeout can end its watch.
        let follow = kubectl(stage, "ichor reboot worker-1 -w --context proxied");
        stage.blocked_pod("worker-1").await;
        let cut_power = async {
            let is_watching = async || {
                let requests = stage.requests();
                let found = requests
                    .iter()
                    .any(|r| r.verb == "watch" && r.path.contains("reboot-worker-1"));
                found.then_some(()).ok_or_else(String::new)
            };
            stage.wait("the plugin to watch", is_watching).await;
            stage.until_cordoned("worker-1", true).await;
            stage.bed.proxy().faults().power_loss();
            stage.free("worker-1").await;
        };
        tokio::join!(follow, cut_power);
        // The agent learns of a new operation only through its watch.
        kubectl(stage, "ichor reboot worker-2 -w").await;
    });
}
