//! Decides from a machine's health when a configuration trial is kept or reverted.
//!
//! The agent can revert a trial only while it reaches the machine and the Kubernetes API. A trial is inconclusive,
//! and is repeated, if the machine booted during it, another control plane's etcd member failed, or a new leader
//! found the machine healthy two minutes or more into it.

use std::time::Duration;

use super::state::Timer;
use crate::runtime::settings::Settings;
use crate::runtime::timers::Timers;

/// The state of a running trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// The trial is kept if the machine stays healthy for this much longer.
    KeepIn(Duration),
    /// The machine is unhealthy, but its components may still be restarting.
    Restarting,
    /// The machine has been unhealthy for longer than a restart takes.
    Revert,
}

/// Records one health probe. `healthy` and the result are `None` when no trial is seen running.
/// `recorded_age` includes the time before an API outage or a restart of the agent.
pub(super) fn assess(
    timers: &mut Timers<Timer>,
    settings: &Settings,
    healthy: Option<bool>,
    recorded_age: Duration,
    now: Duration,
) -> Option<Verdict> {
    // Time in which probes failed or did not run is not evidence of health.
    if timers.unobserved_for(&Timer::TrialHealthy, now) > Some(settings.etcd_deadline * 4) {
        timers.note(&Timer::TrialHealthy, false, now);
    }
    let age = timers.note(&Timer::Trial, healthy.is_some(), now);
    // Health must be continuous, because a crashing component runs briefly after each restart.
    let healthy_for = timers.note(&Timer::TrialHealthy, healthy == Some(true), now);
    let unhealthy_for = timers.note(&Timer::TrialUnhealthy, healthy == Some(false), now);
    let Some(healthy_for) = healthy_for else {
        return Some(if unhealthy_for? >= settings.configuration_trial / 2 {
            Verdict::Revert
        } else {
            Verdict::Restarting
        });
    };
    let left = required_health(settings).saturating_sub(healthy_for);
    Some(Verdict::KeepIn(left.max(
        minimum_age(settings).saturating_sub(age?.max(recorded_age)),
    )))
}

fn required_health(settings: &Settings) -> Duration {
    settings
        .configuration_health
        .min(settings.configuration_trial / 3)
}

/// Before this age, health says little: the old static pod is still running, and a Node stays Ready
/// for almost a minute after its last heartbeat.
pub(super) fn minimum_age(settings: &Settings) -> Duration {
    required_health(settings) * 3 / 2
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEEP: Verdict = Verdict::KeepIn(Duration::ZERO);

    /// Probes once a second until the agent decides or Talos reverts the trial.
    fn outcome(settings: &Settings, health: fn(u64) -> Option<bool>) -> Option<(u64, Verdict)> {
        let mut timers = Timers::new(Duration::from_secs(140));
        (0..settings.configuration_trial.as_secs()).find_map(|second| {
            let now = Duration::from_secs(second);
            let verdict = assess(&mut timers, settings, health(second), Duration::ZERO, now)?;
            [KEEP, Verdict::Revert]
                .contains(&verdict)
                .then_some((second, verdict))
        })
    }

    #[test]
    fn the_defaults_allow_for_a_real_api_server_restart() {
        let defaults = Settings::default();
        let one_of_three = |second| Some(!(30..91).contains(&second));
        assert_eq!(outcome(&defaults, one_of_three), Some((151, KEEP)));
        let sole = |second| (!(20..107).contains(&second)).then_some(true);
        assert_eq!(outcome(&defaults, sole), Some((197, KEEP)));
    }

    #[test]
    fn a_failure_that_shows_late_or_intermittently_is_not_kept() {
        let defaults = Settings::default();
        let late = |second| Some(second < 80);
        assert_eq!(outcome(&defaults, late), Some((260, Verdict::Revert)));
        assert_eq!(outcome(&defaults, |second| Some(second % 50 != 0)), None);
    }

    #[test]
    fn time_without_probes_does_not_count_as_health() {
        let (mut timers, defaults) = (Timers::new(Duration::from_secs(140)), Settings::default());
        assess(
            &mut timers,
            &defaults,
            Some(true),
            Duration::ZERO,
            Duration::ZERO,
        );
        let verdict = assess(
            &mut timers,
            &defaults,
            Some(true),
            Duration::ZERO,
            Duration::from_secs(100),
        );
        assert_eq!(
            verdict,
            Some(Verdict::KeepIn(defaults.configuration_health))
        );
    }

    #[test]
    fn a_short_trial_is_kept_after_half_of_its_time() {
        let settings = Settings {
            configuration_trial: Duration::from_secs(30),
            ..Settings::default()
        };
        assert_eq!(outcome(&settings, |_| Some(true)), Some((15, KEEP)));
    }
}
