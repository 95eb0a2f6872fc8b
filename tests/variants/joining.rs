//! Joining and replacing machines: the configuration is applied once, and only with permission.

mod patches;

use ichor_api::ConditionStatus;
use ichor_api::conditions::{JOINING, READY};
use ichor_bed::shared::SharedBed;
use ichor_test_env::joining::{fingerprint, given, in_order};
use ichor_test_env::{Stage, on_stage};
use serde_json::json;

static BED: SharedBed = SharedBed::new(ichor_test_env::options);

async fn until_joining(stage: &Stage, reason: &str) -> String {
    stage
        .until_machine(&stage.spare, &format!("be Joining/{reason}"), |m| {
            match m.condition(JOINING) {
                Some(joining) if joining.reason == reason => Ok(joining.message.clone()),
                other => Err(format!("{other:?}")),
            }
        })
        .await
}

#[test]
fn replace_without_a_spare_wipes_and_rejoins_the_same_machine() {
    on_stage(&BED, async |stage| {
        let before = stage.machine("worker-1").await;
        let line = "kubectl ichor replace worker-1";
        let ran = stage.types(line, "worker-1\ny\n", "").await;
        assert_eq!(ran.code, 0, "{ran:?}");
        in_order(stage, "Reset of worker-1", "ApplyConfiguration of worker-1");
        let now = stage.machine("worker-1").await;
        assert_ne!(now.metadata.uid, before.metadata.uid);
        assert_ne!(now.identity().node_id, before.identity().node_id);
        assert_eq!(
            now.identity().hardware_uuid,
            before.identity().hardware_uuid
        );
        assert_eq!(now.spec.address, before.spec.address);
        // Repeat the command, as after a lost connection.
        let again = ["ichor", "replace", "worker-1", "--yes"];
        let again = stage.kubectl(&again).await;
        assert_eq!(again.code, 0, "{again:?}");
        assert!(!stage.machine("worker-1").await.is_being_deleted());
        assert_eq!(stage.calls_of("Reset").len(), 1);
    });
}

#[test]
fn config_is_not_sent_to_a_non_talos_server_or_for_a_taken_etcd_name() {
    on_stage(&BED, async |stage| {
        fingerprint(stage).await;
        // A TLS and HTTP/2 server that does not implement the Talos API.
        let (_, server) = stage.bed.proxy().url().split_once("://").unwrap();
        let address = stage.machine_of(&stage.spare).address().to_string();
        let join = json!({"spec": {"approved": true, "join": "Any", "address": server}});
        stage.patch(&stage.spare, join).await;
        let told = stage
            .until_condition(
                &stage.spare,
                READY,
                ConditionStatus::False,
                "NodeUnreachable",
            )
            .await;
        assert!(told.contains("gRPC"), "{told}");
        let status = stage.machine(&stage.spare).await.status.unwrap();
        assert_eq!(status.maintenance, None);
        let requests = stage.requests();
        assert!(
            !requests
                .iter()
                .any(|r| r.path.contains("ApplyConfiguration"))
        );

        // A dead machine whose etcd member was never removed.
        let other = &stage.voters[0];
        stage.unmanage(other).await;
        stage.machine_of(other).power_off().await;
        let there = json!({"spec": {"address": address, "nodeName": other}});
        stage.patch(&stage.spare, there).await;
        let message = until_joining(stage, "NameTaken").await;
        assert!(message.contains("talosctl etcd remove-member"), "{message}");
        assert_eq!(given(stage), 0);
        stage.until_unlocked().await;
    });
}
