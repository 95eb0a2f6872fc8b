//! Tests canceling a removal at each stage.

use std::process::Stdio;

use ichor_api::names;
use ichor_test_env::{SOON, with_env};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use super::BED;

#[test]
fn removal_cannot_be_canceled_after_the_etcd_leave() {
    with_env(&BED, async |env| {
        env.join_spare().await;
        let name = env.voters[0].as_str();
        env.stop_at("after-leave-confirmed", name).await;
        let refused = env.kubectl(&["ichor", "remove", name, "--cancel"]).await;
        assert_eq!(refused.code, 3, "{refused:?}");
        // Admission allows the annotation, but the agent ignores it. The webhook is down with the
        // agent, so write the annotation after the restart.
        let agents = env.bed.agents().unwrap();
        env.machine_of(name).lock_next_reset();
        agents.start_again(None).await.unwrap();
        let cancel = json!({"metadata": {"annotations": {names::CANCEL_REMOVAL: "true", names::ALLOW_DELETE: null}}});
        env.wait("the annotation to be written", async || {
            match env.try_patch(name, cancel.clone()).await {
                Ok(_) => Ok(()),
                Err(kube::Error::Api(status)) if status.is_not_found() => Ok(()),
                Err(error) => Err(error.to_string()),
            }
        })
        .await;
        env.gone(name).await;
        assert_eq!(env.calls_of("EtcdLeaveCluster").len(), 1);
        assert_eq!(
            env.machine_of(name).now().stage,
            ichor_talos::Stage::Maintenance
        );
    });
}

#[test]
fn ctrl_c_at_the_second_prompt_keeps_the_second_machine() {
    with_env(&BED, async |env| {
        let line = "kubectl ichor remove worker-1 worker-2 -w";
        let mut terminal = tokio::process::Command::from(env.terminal(line));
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
        assert!(!env.machine("worker-2").await.is_being_deleted());
    });
}
