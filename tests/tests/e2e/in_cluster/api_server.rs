//! The API server that the agent uses restarts, loses power or rejects requests.

use ichor_agent::election::LEASE;
use ichor_api::names;
use ichor_lock::HANDED_OVER;
use ichor_tests::bed::objects::CLUSTER;
use ichor_tests::proxy::faults::{Fault, Matcher};

use super::kubectl;
use crate::common::{BED, on_stage};

#[test]
fn the_first_list_after_a_restart_is_retried() {
    on_stage(&BED, async |stage| {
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
    on_stage(&BED, async |stage| {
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

#[test]
fn a_failed_handover_of_the_lock_is_retried() {
    on_stage(&BED, async |stage| {
        stage.blocked_pod("worker-1").await;
        let reboot = kubectl(stage, "ichor reboot worker-1 -w");
        let end_term = async {
            stage.until_cordoned("worker-1", true).await;
            let faults = stage.bed.proxy().faults();
            let reject = |lease: &str| {
                let requests = Matcher::parse(&format!("/leases/{lease}")).unwrap();
                faults.set(
                    Fault::Status {
                        code: 503,
                        after: false,
                    },
                    requests,
                    None,
                );
            };
            let agent = stage
                .bed
                .agents()
                .unwrap()
                .status()
                .await
                .into_iter()
                .find(|a| !a.replaced);
            let log = stage
                .bed
                .state()
                .join(format!("logs/{}.log", agent.unwrap().pod));
            let failures = || {
                std::fs::read_to_string(&log)
                    .unwrap()
                    .matches("failed to hand")
                    .count()
            };
            let before = failures();
            reject(LEASE);
            reject(&names::lease_name(CLUSTER));
            let has_failed = async || (failures() > before).then_some(()).ok_or_else(String::new);
            stage.wait("the handover to fail", has_failed).await;
            faults.clear();
            reject(LEASE);
            let is_handed_over = async || match stage.lock_holder().await {
                Some(holder) if holder.ends_with(HANDED_OVER) => Ok(()),
                holder => Err(format!("{holder:?}")),
            };
            stage
                .wait("the lock to be handed over", is_handed_over)
                .await;
            faults.clear();
            stage.free("worker-1").await;
        };
        tokio::join!(reboot, end_term);
    });
}
