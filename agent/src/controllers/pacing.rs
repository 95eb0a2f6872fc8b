//! Spreads out a burst of machine reconciles, such as the one after a patch changes.
//!
//! Each running reconcile holds copies of its machine and its own API connection, and the pool keeps
//! those connections and their buffers afterward.

use std::pin::pin;
use std::time::Duration;

use tokio::sync::Semaphore;

/// How many reconciles run at once, not counting slow ones.
const AT_ONCE: usize = 8;

/// A reconcile that takes longer is waiting, for example for an unreachable machine.
const SLOW: Duration = Duration::from_millis(500);

/// Limits the number of reconciles that have just started.
pub(super) struct Pacing(Semaphore);

impl Default for Pacing {
    fn default() -> Self {
        Self(Semaphore::new(AT_ONCE))
    }
}

impl Pacing {
    /// Runs `work` after earlier work has finished or has become slow.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let permit = self.0.acquire().await;
        let mut work = pin!(work);
        if let Ok(result) = tokio::time::timeout(SLOW, &mut work).await {
            return result;
        }
        drop(permit);
        work.await
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;
    use tokio::time::{Instant, sleep};

    use super::*;

    /// When the last of `AT_ONCE + 1` reconciles starts, if each takes `duration`.
    async fn last_start(duration: Duration) -> Duration {
        let (pacing, began) = (Pacing::default(), Instant::now());
        let reconcile = async || {
            let started = began.elapsed();
            sleep(duration).await;
            started
        };
        let starts = join_all((0..=AT_ONCE).map(|_| pacing.run(reconcile()))).await;
        assert_eq!(starts[AT_ONCE - 1], Duration::ZERO);
        starts[AT_ONCE]
    }

    #[tokio::test(start_paused = true)]
    async fn burst_waits_for_quick_reconciles_but_not_for_slow_ones() {
        assert_eq!(last_start(SLOW / 5).await, SLOW / 5);
        assert_eq!(last_start(Duration::from_mins(10)).await, SLOW);
    }
}
