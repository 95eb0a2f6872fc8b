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

    /// Like [`Self::next`], but the delay stays short for as long as a restart normally takes.
    pub fn next_for_recovery(&mut self, settings: &Settings, now: Duration) -> Duration {
        let delay = self.next(settings, now);
        if self.0.lasted(&()) < Some(settings.retry * 4) {
            delay.min(settings.wipe_poll * 2)
        } else {
            delay
        }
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

    #[test]
    fn recovery_is_checked_every_two_seconds_for_two_minutes() {
        let settings = Settings::default();
        let mut backoff = Backoff::new(&settings);
        let delays = [0, 60, 118, 120].map(|now| {
            let delay = backoff.next_for_recovery(&settings, Duration::from_secs(now));
            delay.as_secs()
        });
        assert_eq!(delays, [2, 2, 2, 30]);
    }
}
