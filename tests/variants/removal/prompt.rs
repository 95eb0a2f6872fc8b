//! Tests the prompts of `kubectl ichor remove`.
//!
//! Needs a terminal: it turns Ctrl-C into a signal for the plugin.

use std::process::Stdio;

use ichor_test_env::{BED, SOON, with_env};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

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
