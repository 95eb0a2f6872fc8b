//! Tests invalid and expired Talos credentials.

use ichor_api::conditions::READY;
use ichor_api::{ConditionStatus, names};
use ichor_tests::bed::objects::TALOSCONFIG;
use ichor_tests::secrets::MARK;
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::core::v1::Secret;
use kube::Api;
use kube::api::{DeleteParams, PostParams};
use serde_json::json;

use super::BED;
use crate::common::{SOON, Stage, on_stage};

/// Replaces the Secret and restarts the agent to clear its cache.
async fn put(stage: &Stage, data: Option<serde_json::Value>, purpose: &str) {
    let secrets: Api<Secret> = Api::default_namespaced(stage.admin.clone());
    let _ = secrets.delete(TALOSCONFIG, &DeleteParams::default()).await;
    if let Some(data) = data {
        let secret = json!({
            "metadata": {"name": TALOSCONFIG, "labels": {names::CREDENTIALS: purpose}},
            "stringData": data,
        });
        secrets
            .create(
                &PostParams::default(),
                &serde_json::from_value(secret).unwrap(),
            )
            .await
            .unwrap();
    }
    // The agent rereads the Secret only once a minute, or on startup.
    let agents = stage.bed.agents().unwrap();
    agents.kill(None).await.unwrap();
    agents.start_again(None).await.unwrap();
    agents.wait_ready(1, SOON).await.unwrap();
}

#[test]
#[ignore = "make proof: additional scenario"]
fn invalid_credentials_block_a_removal_and_report_the_cause() {
    on_stage(&BED, async |stage| {
        let sim = stage.bed.sim();
        let yesterday = Timestamp::now() - SignedDuration::from_hours(24);
        let good = sim.talosconfig().unwrap();
        let expired = sim.talosconfig_for("os:admin", yesterday).unwrap();
        let cases = [
            (None, "Secret default/demo-talosconfig"),
            (Some(json!({"other": "x"})), "key talosconfig"),
            (
                Some(json!({"talosconfig": format!("context: [{MARK}")})),
                "malformed",
            ),
            (Some(json!({"talosconfig": expired})), "expired"),
            (
                Some(json!({"talosconfig": sim.foreign_talosconfig().unwrap()})),
                "does not accept",
            ),
        ];
        let mut deleted = false;
        for (data, cause) in cases {
            put(stage, data, "talos").await;
            stage
                .until_cluster(READY, ConditionStatus::False, "CredentialsInvalid")
                .await;
            if !deleted {
                stage.delete("worker-1").await;
                deleted = true;
            }
            let name = stage.voters[0].as_str();
            stage
                .wait("the machine to say so", async || {
                    let machine = stage.machine(name).await;
                    let ready = machine.condition(READY).cloned().ok_or("nothing yet")?;
                    if ready.reason == "CredentialsInvalid" && ready.message.contains(cause) {
                        Ok(())
                    } else {
                        Err(format!("{ready:?}"))
                    }
                })
                .await;
            stage
                .wait("the removal to say so", async || {
                    let machine = stage.machine("worker-1").await;
                    let removal = machine.condition("Removal").cloned().ok_or("nothing yet")?;
                    let fits = removal.reason == "CredentialsInvalid"
                        && (cause == "does not accept" || removal.message.contains(cause));
                    if fits {
                        Ok(removal.message)
                    } else {
                        Err(format!("{removal:?}"))
                    }
                })
                .await;
            assert_eq!(stage.changing_calls(), [""; 0]);
            stage.until_unlocked().await;
        }
        // Valid credentials, labeled for another purpose.
        put(stage, Some(json!({"talosconfig": good})), "git").await;
        let command = "kubectl label secret -n default demo-talosconfig ichor.maesh.dev/credentials=talos --overwrite";
        stage
            .stands_saying("worker-1", "CredentialsInvalid", command)
            .await;
        // With the correct label, the removal resumes automatically.
        let command: Vec<&str> = command.split(' ').skip(1).collect();
        assert_eq!(stage.kubectl(&command).await.code, 0);
        stage.gone("worker-1").await;
        assert_eq!(stage.changing_calls(), ["Reset of worker-1"]);
    });
}
