//! The API server that the agent uses restarts, loses power or rejects requests.

use ichor_test_env::with_env;

use super::kubectl;
use crate::beds;

#[test]
fn the_first_list_after_a_restart_is_retried() {
    with_env(&beds::SHARED_ETCD, async |env| {
        // Only the plugin may consume the throttled responses.
        env.bed.agents().unwrap().freeze(None, true).await.unwrap();
        env.bed.proxy().faults().restarted();
        kubectl(env, "ichor status --context proxied").await;
        assert!(
            env.requests()
                .iter()
                .any(|r| r.fault.as_deref() == Some("status 429"))
        );
    });
}

#[test]
fn watches_are_reopened_when_their_server_loses_power() {
    with_env(&beds::SHARED_ETCD, async |env| {
        // This client holds no Lease, so only the socket's own timeout can end its watch.
        let follow = kubectl(env, "ichor reboot worker-1 -w --context proxied");
        env.blocked_pod("worker-1").await;
        let cut_power = async {
            let is_watching = async || {
                let requests = env.requests();
                let found = requests
                    .iter()
                    .any(|r| r.verb == "watch" && r.path.contains("reboot-worker-1"));
                found.then_some(()).ok_or_else(String::new)
            };
            env.wait("the plugin to watch", is_watching).await;
            env.until_cordoned("worker-1", true).await;
            env.bed.proxy().faults().power_loss();
            env.free("worker-1").await;
        };
        tokio::join!(follow, cut_power);
        // The agent learns of a new operation only through its watch.
        kubectl(env, "ichor reboot worker-2 -w").await;
    });
}
