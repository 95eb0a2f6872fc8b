//! Tests that a join sends no configuration to the wrong server.
//!
//! Needs kube-apiserver: it is the real TLS and HTTP/2 server that is not Talos.

use ichor_api::ConditionStatus;
use ichor_api::conditions::{JOINING, READY};
use ichor_test_env::joining::{fingerprint, given};
use ichor_test_env::{BED, TestEnv, with_env};
use serde_json::json;

async fn until_joining(env: &TestEnv, reason: &str) -> String {
    env.until_machine(&env.spare, &format!("be Joining/{reason}"), |m| {
        match m.condition(JOINING) {
            Some(joining) if joining.reason.as_str() == reason => Ok(joining.message.clone()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

#[test]
fn config_is_not_sent_to_a_non_talos_server_or_for_a_taken_etcd_name() {
    with_env(&BED, async |env| {
        fingerprint(env).await;
        // A TLS and HTTP/2 server that does not implement the Talos API.
        let (_, server) = env.bed.proxy().url().split_once("://").unwrap();
        let address = env.machine_of(&env.spare).address().to_string();
        let join = json!({"spec": {"approved": true, "join": "Any", "address": server}});
        env.patch(&env.spare, join).await;
        let told = env
            .until_condition(&env.spare, READY, ConditionStatus::False, "NodeUnreachable")
            .await;
        assert!(told.contains("gRPC"), "{told}");
        let status = env.machine(&env.spare).await.status.unwrap();
        assert_eq!(status.maintenance, None);
        let requests = env.requests();
        assert!(
            !requests
                .iter()
                .any(|r| r.path.contains("ApplyConfiguration"))
        );

        // A dead machine whose etcd member was never removed.
        let other = &env.voters[0];
        env.unmanage(other).await;
        env.machine_of(other).power_off().await;
        let there = json!({"spec": {"address": address, "nodeName": other}});
        env.patch(&env.spare, there).await;
        until_joining(env, "NameTaken").await;
        env.wait("the advice to remove the member", async || {
            let why = env.kubectl(&["ichor", "why"]).await.stdout;
            if why.contains(" etcd remove-member ") {
                Ok(())
            } else {
                Err(why)
            }
        })
        .await;
        assert_eq!(given(env), 0);
        env.until_unlocked().await;
    });
}
