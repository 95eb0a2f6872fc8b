//! A clock that tests advance manually.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use super::lock;
use crate::Clock;

/// A clock that a test advances; one per simulated process. Clones share the time.
///
/// To simulate a frozen process, advance its clock without running its timers.
#[derive(Clone, Debug)]
pub struct ManualClock {
    ahead: Arc<Mutex<Duration>>,
    follows: Option<tokio::time::Instant>,
}

impl ManualClock {
    /// A clock that moves only when it is advanced.
    #[must_use]
    pub fn new() -> Self {
        Self {
            ahead: Arc::default(),
            follows: None,
        }
    }

    /// A clock that follows tokio's (possibly paused) clock, and can also be advanced.
    #[must_use]
    pub fn following_tokio() -> Self {
        Self {
            follows: Some(tokio::time::Instant::now()),
            ..Self::new()
        }
    }

    /// Advances the clock without firing any timers.
    pub fn advance(&self, by: Duration) {
        *lock(&self.ahead) += by;
    }
}

impl Default for ManualClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Duration {
        let followed = self.follows.map_or(Duration::ZERO, |start| start.elapsed());
        // Start far from zero, where a saturating subtraction could hide a bug.
        Duration::from_secs(1_000_000) + followed + *lock(&self.ahead)
    }
}
