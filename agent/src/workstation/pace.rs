//! The loop of every workstation command: observe, decide, take one step, and pause.

use std::time::{Duration, Instant};

use super::output::detail;

const POLL: Duration = Duration::from_millis(500);

/// The last status before a timeout.
#[derive(Debug, thiserror::Error)]
#[error("timed out. {0}")]
pub struct Stalled(String);

/// Reports what a loop waits for, and ends a loop that makes no progress.
pub struct Pace {
    timeout: Duration,
    last_progress: Instant,
    status: (String, Instant),
}

impl Pace {
    pub fn new(timeout: Duration) -> Self {
        let now = Instant::now();
        Self {
            timeout,
            last_progress: now,
            status: (String::new(), now),
        }
    }

    pub fn advance(&mut self) {
        self.last_progress = Instant::now();
    }

    /// Prints a status when it changes, and every 30 seconds.
    pub fn report(&mut self, status: String) {
        if status != self.status.0 || self.status.1.elapsed() > Duration::from_secs(30) {
            detail(&status);
            self.status = (status, Instant::now());
        }
    }

    pub async fn pause(&self) -> Result<(), Stalled> {
        if self.last_progress.elapsed() > self.timeout {
            return Err(Stalled(self.status.0.clone()));
        }
        tokio::time::sleep(POLL).await;
        Ok(())
    }
}
