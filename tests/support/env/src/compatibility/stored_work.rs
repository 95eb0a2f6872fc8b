//! Interrupts an operation, and waits for the next agent to finish it.

use crate::{SOON, TestEnv};

pub const WORKERS: [&str; 2] = ["worker-1", "worker-2"];
/// Runs `start`, and waits until the agent has died at `point`.
pub async fn crash_at(env: &TestEnv, point: &str, start: impl Future) {
    let agents = env.bed.agents().unwrap();
    agents.failpoint(point, None).await.unwrap();
    agents.wait_ready(1, SOON).await.unwrap();
    start.await;
    env.until_stopped(point).await;
}
