//! Waits for a condition, and describes the condition on a timeout.

use std::time::Duration;

use tokio::time::Instant;

use crate::error::{BedError, Result};

/// The deadline of a polling loop.
#[derive(Clone, Copy, Debug)]
pub struct Deadline {
    at: Instant,
    limit: Duration,
}

impl Deadline {
    /// A deadline `limit` from now.
    pub fn after(limit: Duration) -> Self {
        Self {
            at: Instant::now() + limit,
            limit,
        }
    }

    /// Sleeps until the next poll. A long wait polls less often, which leaves the CPU to the cluster.
    ///
    /// Errors: the deadline has passed. The error includes the awaited condition (`what`) and the
    /// reason that it was not met (`detail`).
    pub async fn pause(&self, what: &str, detail: &str) -> Result<()> {
        if Instant::now() >= self.at {
            return Err(BedError::Timeout {
                what: what.to_owned(),
                seconds: self.limit.as_secs(),
                detail: detail.to_owned(),
            });
        }
        let waited = (self.at - self.limit).elapsed();
        let pause = (waited / 8).clamp(Duration::from_millis(50), Duration::from_millis(400));
        tokio::time::sleep(pause).await;
        Ok(())
    }
}

/// Polls `look` for up to `limit`, until it returns a value. An `Err` from `look` describes why the
/// condition is not met yet.
pub async fn until<T, F>(limit: Duration, what: &str, mut look: impl FnMut() -> F) -> Result<T>
where
    F: Future<Output = std::result::Result<T, String>>,
{
    let deadline = Deadline::after(limit);
    loop {
        match look().await {
            Ok(value) => return Ok(value),
            Err(detail) => deadline.pause(what, &detail).await?,
        }
    }
}

/// Runs a request with a timeout. In shared mode, the API server's etcd may be frozen, and a
/// request could otherwise hang forever.
pub async fn bounded<T>(
    limit: Duration,
    request: impl Future<Output = std::result::Result<T, kube::Error>>,
) -> std::result::Result<T, String> {
    match tokio::time::timeout(limit, request).await {
        Ok(answer) => answer.map_err(|e| e.to_string()),
        Err(_) => Err(format!("no answer within {} ms", limit.as_millis())),
    }
}
