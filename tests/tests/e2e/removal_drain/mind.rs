//! Tests canceling a removal at each stage.

use std::process::Stdio;

use ichor_api::common::find_condition;
use ichor_api::conditions::HEALTHY;
use ichor_api::{ConditionStatus, names};
use ichor_tests::proxy::faults::{Fault, Matcher};
use jiff::Timestamp;
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::BED;
use crate::common::{SOON, on_stage};

#[test]
fn cancel_before_the_leave_restores_the_node() {
    on_stage(&BED, async |stage| {
        let name = stage.voters[0].as_str();
        stage.join_spare().await;
        stage.blocked_pod(name).await;
        let before = stage.machine(name).await;
        let boot = stage.machine_of(name).now().boot_id;
        stage.delete(name).await;
        stage.stands(name, "DrainFailed").await;
        stage.until_cordoned(name, true).await;
        let says_so = async || {
            let status = stage.nodes().get(name).await.unwrap().status.unwrap();
            let mut conditions = status.conditions.unwrap().into_iter();
            conditions.any(|c| c.type_ == "DrainInProgress" && c.status == "True")
        };
        assert!(says_so().await);

        let cancelled = stage.kubectl(&["ichor", "remove", name, "--cancel"]).await;
        assert_eq!(cancelled.code, 0, "{cancelled:?}");
        stage.managed_again(&before).await;
        stage.until_unlocked().await;
        stage.until_cordoned(name, false).await;
        let node = stage.nodes().get(name).await.unwrap();
        let marks = node.metadata.annotations.unwrap_or_default();
        assert!(!marks.contains_key(names::CORDONED_BY), "{marks:?}");
        assert!(!says_so().await);
        assert_eq!(stage.changing_calls(), [""; 0]);
        assert_eq!(stage.machine_of(name).now().boot_id, boot);
        assert!(stage.etcd_voters().await.contains(&name.to_owned()));
    });
}

#[test]
#[ignore = "make proof: needs fail points"]
fn canceled_removal_restores_the_machine_despite_a_crash_at_any_failpoint() {
    on_stage(&BED, async |stage| {
        let name = stage.voters[0].as_str();
        let (agents, faults) = (stage.bed.agents().unwrap(), stage.bed.proxy().faults());
        for point in [
            "taken-back-recorded",
            "taken-back-gone",
            "taken-back-created",
        ] {
            let before = stage.machine(name).await;
            agents.failpoint(point, None).await.unwrap();
            agents.wait_ready(1, SOON).await.unwrap();
            stage.delete(name).await;
            stage.stands(name, "BelowDeclaredCount").await;
            stage
                .annotate(name, names::CANCEL_REMOVAL, Some("true"))
                .await;
            stage.until_stopped(point).await;
            if point == "taken-back-gone" {
                let refused = Fault::Status {
                    code: 500,
                    after: false,
                };
                let create = Matcher::parse("POST /talosmachines").unwrap();
                faults.set(refused, create, None);
            }
            agents.start_again(None).await.unwrap();
            if point == "taken-back-gone" {
                // The member is healthy, so the status must not suggest removing it from etcd.
                let first = stage.observed_after(Timestamp::now()).await;
                for seen in [first, stage.observed_after(Timestamp::now()).await] {
                    let healthy = find_condition(&seen.conditions, HEALTHY).unwrap();
                    assert_eq!(healthy.status, ConditionStatus::True, "{healthy:?}");
                }
                assert!(stage.machines().get_opt(name).await.unwrap().is_none());
                faults.clear();
            }
            stage.managed_again(&before).await;
        }
        let status = stage.cluster().await.status.unwrap();
        assert_eq!(status.taken_back, []);
        assert_eq!(stage.changing_calls(), [""; 0]);
    });
}

#[test]
#[ignore = "make proof: needs a fail point"]
fn removal_cannot_be_canceled_after_the_etcd_leave() {
    on_stage(&BED, async |stage| {
        stage.join_spare().await;
        let name = stage.voters[0].as_str();
        stage.stop_at("after-leave-confirmed", name).await;
        let refused = stage.kubectl(&["ichor", "remove", name, "--cancel"]).await;
        assert_eq!(refused.code, 3, "{refused:?}");
        // Admission allows the annotation, but the agent ignores it. The webhook is down with the
        // agent, so write the annotation after the restart.
        let agents = stage.bed.agents().unwrap();
        stage.machine_of(name).lock_next_reset();
        agents.start_again(None).await.unwrap();
        let cancel = json!({"metadata": {"annotations": {names::CANCEL_REMOVAL: "true", names::ALLOW_DELETE: null}}});
        stage
            .wait("the annotation to be written", async || {
                match stage.try_patch(name, cancel.clone()).await {
                    Ok(_) => Ok(()),
                    Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
                    Err(error) => Err(error.to_string()),
                }
            })
            .await;
        stage.gone(name).await;
        assert_eq!(stage.calls_of("EtcdLeaveCluster").len(), 1);
        assert_eq!(
            stage.machine_of(name).now().stage,
            ichor_talos::Stage::Maintenance
        );
    });
}

#[test]
#[ignore = "make proof: needs a terminal"]
fn ctrl_c_at_the_second_prompt_keeps_the_second_machine() {
    on_stage(&BED, async |stage| {
        let line = "kubectl ichor remove worker-1 worker-2 -w";
        let mut terminal = tokio::process::Command::from(stage.terminal(line));
        terminal.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut terminal = terminal.kill_on_drop(true).spawn().unwrap();
        let mut keys = terminal.stdin.take().unwrap();
        let mut screen = terminal.stdout.take().unwrap();
        keys.write_all(b"worker-1\n").await.unwrap();
        let mut shown = Vec::new();
        while !String::from_utf8_lossy(&shown).contains("Type worker-2") {
            let read = screen.read_buf(&mut shown).await.unwrap();
            assert_ne!(read, 0, "{}", String::from_utf8_lossy(&shown));
        }
        keys.write_all(b"\x03").await.unwrap();
        let ended = tokio::time::timeout(SOON, terminal.wait()).await;
        assert_eq!(ended.unwrap().unwrap().code(), Some(130));
        assert!(!stage.machine("worker-2").await.is_being_deleted());
    });
}
