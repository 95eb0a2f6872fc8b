//! Retries blocked work soon at first, because most obstacles last only seconds.

use std::time::Duration;

use crate::runtime::settings::Settings;
use crate::runtime::timers::Timers;

pub struct Backoff(Timers<()>);

impl Backoff {
    pub fn new(settings: &Settings) -> Self {
        Self(Timers::new(settings.retry * 2 + settings.etcd_deadline))
    }

    /// The delay until the next attempt: as long as the work has been blocked, up to `--retry`.
    pub fn next(&mut self, settings: &Settings, now: Duration) -> Duration {
        let blocked = self.0.note(&(), true, now).unwrap_or_default();
        blocked.max(settings.wipe_poll * 2).min(settings.retry)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_the_retry_interval_and_starts_again_after_progress() {
        let settings = Settings::default();
        let (mut backoff, mut now) = (Backoff::new(&settings), Duration::ZERO);
        let delays = [(); 7].map(|()| {
            let delay = backoff.next(&settings, now);
            now += delay;
            delay.as_secs()
        });
        assert_eq!(delays, [2, 2, 4, 8, 16, 30, 30]);
        let later = now + Duration::from_mins(2);
        assert_eq!(backoff.next(&settings, later).as_secs(), 2);
    }
}
