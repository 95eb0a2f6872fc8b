//! Detects controllers that hang. Leader election and `/livez` run on another runtime, and would
//! not notice.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(5);

/// Missed beats are counted instead of elapsed time, so that a suspended process can continue.
const MISSES: u32 = 12;

/// How long the controllers may hang.
pub const LIMIT: Duration = INTERVAL.saturating_mul(MISSES);

/// Shows that a task is still being polled.
#[derive(Clone, Default)]
pub struct Heartbeat(Arc<Notify>);

impl Heartbeat {
    /// Runs `work`, and beats while neither `work` nor its runtime is blocked.
    pub async fn during(self, work: impl Future<Output = ()>) {
        let beat = async {
            loop {
                self.0.notify_one();
                sleep(INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            () = beat => {}
            () = work => {}
        }
    }

    /// Returns after [`LIMIT`] without a beat.
    pub async fn stopped(&self) {
        let mut missed = 0;
        while missed < MISSES {
            let beat = timeout(INTERVAL, self.0.notified()).await;
            missed = if beat.is_ok() { 0 } else { missed + 1 };
        }
    }
}
