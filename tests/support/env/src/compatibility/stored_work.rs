//! Interrupts an operation, and waits for the next agent to finish it.

use crate::{SOON, Stage};

pub const WORKERS: [&str; 2] = ["worker-1", "worker-2"];
/// Runs `start`, and waits until the agent has died at `point`.
pub async fn crash_at(stage: &Stage, point: &str, start: impl Future) {
    let agents = stage.bed.agents().unwrap();
    agents.failpoint(point, None).await.unwrap();
    agents.wait_ready(1, SOON).await.unwrap();
    start.await;
    stage.until_stopped(point).await;
}
