//! Joining and replacing machines: the configuration is applied once, and only with permission.

mod patches;

use ichor_api::ConditionStatus;
use ichor_api::conditions::{JOINING, READY};
use ichor_bed::shared::SharedBed;
use ichor_test_env::joining::{fingerprint, given, in_order};
use ichor_test_env::{TestEnv, with_env};
use serde_json::json;

static BED: SharedBed = SharedBed::new(ichor_test_env::options);

async fn until_joining(env: &TestEnv, reason: &str) -> String {
    env.until_machine(&env.spare, &format!("be Joining/{reason}"), |m| {
        match m.condition(JOINING) {
            Some(joining) if joining.reason == reason => Ok(joining.message.clone()),
            other => Err(format!("{other:?}")),
        }
    })
    .await
}

#[test]
fn replace_without_a_spare_wipes_and_rejoins_the_same_machine() {
    with_env(&BED, async |env| {
        let before = env.machine("worker-1").await;
        let line = "kubectl ichor replace worker-1";
        let ran = env.types(line, "worker-1\ny\n", "").await;
        assert_eq!(ran.code, 0, "{ran:?}");
        in_order(env, "Reset of worker-1", "ApplyConfiguration of worker-1");
        let now = env.machine("worker-1").await;
        assert_ne!(now.metadata.uid, before.metadata.uid);
        assert_ne!(now.identity().node_id, before.identity().node_id);
        assert_eq!(
            now.identity().hardware_uuid,
            before.identity().hardware_uuid
        );
        assert_eq!(now.spec.address, before.spec.address);
        // Repeat the command, as after a lost connection.
        let again = ["ichor", "replace", "worker-1", "--yes"];
        let again = env.kubectl(&again).await;
        assert_eq!(again.code, 0, "{again:?}");
        assert!(!env.machine("worker-1").await.is_being_deleted());
        assert_eq!(env.calls_of("Reset").len(), 1);
    });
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
