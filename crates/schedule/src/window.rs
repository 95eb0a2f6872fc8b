//! Computes when a maintenance window is open.

use ichor_api::rollout::MaintenanceWindow;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, Zoned};

use crate::schedule::Schedule;

/// Why a window is invalid. Each message starts with the name of the field.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WindowError {
    /// The schedule has too few or too many fields.
    #[error(
        "schedule {0:?} must have five fields (minute, hour, day of month, month, day of week), such as \"0 2 * * SUN\", or be a macro such as @daily"
    )]
    Fields(String),
    /// A field of the schedule is invalid, with the cause.
    #[error("schedule {0:?} is not a valid cron expression: {1}")]
    Schedule(String, String),
    /// The schedule names a date that does not occur, such as February 30.
    #[error("schedule matches no date in the next four years")]
    NeverOpens,
    /// The duration is malformed or out of range.
    #[error(
        "duration {0:?} must be given in hours and minutes, from 1m to 744h, such as 4h or 1h30m"
    )]
    Duration(String),
    /// The time zone does not exist.
    #[error("timeZone {0:?} is not an IANA time zone, such as Europe/Berlin or UTC")]
    TimeZone(String),
}

/// When `window` next opens, in its time zone, or `None` if it is open at `now`.
pub fn closed_until(
    window: &MaintenanceWindow,
    now: Timestamp,
) -> Result<Option<Zoned>, WindowError> {
    let allowed = SignedDuration::from_mins(1)..=SignedDuration::from_hours(744);
    let duration = window.duration.parse::<SignedDuration>().ok();
    let duration = duration
        .filter(|duration| allowed.contains(duration))
        .ok_or_else(|| WindowError::Duration(window.duration.clone()))?;
    let opening = next_time(
        &window.schedule,
        window.time_zone.as_deref(),
        now - duration,
    )?;
    Ok((opening.timestamp() > now).then_some(opening))
}

/// The first time after `after` that a cron schedule matches. The zone defaults to UTC.
pub fn next_time(
    schedule: &str,
    zone: Option<&str>,
    after: Timestamp,
) -> Result<Zoned, WindowError> {
    let (schedule, name) = (Schedule::parse(schedule)?, zone.unwrap_or("UTC"));
    let zone = TimeZone::get(name).ok().filter(|zone| !zone.is_unknown());
    let zone = zone.ok_or_else(|| WindowError::TimeZone(name.to_owned()))?;
    schedule
        .first_after(&zone, after)
        .ok_or(WindowError::NeverOpens)
}

/// Why automatic work may not start now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Closed {
    /// `spec.rollout.paused` is set on this cluster.
    #[error("automatic rollouts are paused by spec.rollout.paused of TalosCluster {0}")]
    Paused(String),
    /// The window of this cluster at this index is invalid.
    #[error(
        "the maintenance windows stay closed until TalosCluster {0} is corrected: spec.rollout.windows[{1}].{2}"
    )]
    Invalid(String, usize, WindowError),
    /// The next window opens at this time.
    #[error("waiting for the next maintenance window, which opens on {}", .0.strftime("%a %Y-%m-%d at %H:%M %Q"))]
    Until(Zoned),
}

/// Applies `spec.rollout.paused` and the maintenance windows.
pub fn check(cluster: &ichor_api::TalosCluster, now: Timestamp) -> Result<(), Closed> {
    if cluster.rollout().paused {
        return Err(Closed::Paused(
            cluster.metadata.name.clone().unwrap_or_default(),
        ));
    }
    check_windows(cluster, now)
}

/// Applies only the maintenance windows.
pub fn check_windows(cluster: &ichor_api::TalosCluster, now: Timestamp) -> Result<(), Closed> {
    let (name, rollout) = (
        || cluster.metadata.name.clone().unwrap_or_default(),
        cluster.rollout(),
    );
    let mut openings = Vec::new();
    for (index, window) in rollout.windows.iter().enumerate() {
        openings.push(
            closed_until(window, now).map_err(|error| Closed::Invalid(name(), index, error))?,
        );
    }
    // An open window is `None`, which sorts first.
    openings
        .into_iter()
        .min()
        .flatten()
        .map_or(Ok(()), |next| Err(Closed::Until(next)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn next(
        schedule: &str,
        duration: &str,
        zone: &str,
        now: &str,
    ) -> Result<Option<Timestamp>, WindowError> {
        let window = MaintenanceWindow {
            schedule: schedule.into(),
            duration: duration.into(),
            time_zone: Some(zone.into()),
        };
        Ok(closed_until(&window, now.parse().unwrap())?.map(|at| at.timestamp()))
    }

    #[test]
    fn a_window_includes_its_start_and_excludes_its_end_across_daylight_saving() {
        for (now, opens) in [
            ("2026-01-04T00:59:59Z", Some("2026-01-04T01:00Z")),
            ("2026-01-04T01:00:00Z", None),
            ("2026-01-04T04:59:59Z", None),
            ("2026-01-04T05:00:00Z", Some("2026-01-11T01:00Z")),
            // 02:00 does not exist on March 29, and occurs twice on October 25.
            ("2026-03-28T12:00:00Z", Some("2026-03-29T01:00Z")),
            ("2026-03-29T04:59:00Z", None),
            ("2026-10-24T12:00:00Z", Some("2026-10-25T00:00Z")),
            ("2026-10-25T04:00:00Z", Some("2026-11-01T01:00Z")),
        ] {
            let expected = opens.map(|at| at.parse().unwrap());
            assert_eq!(
                next("0 2 * * SUN", "4h", "Europe/Berlin", now),
                Ok(expected),
                "{now}"
            );
        }
    }

    #[test]
    fn a_window_with_an_interval_opens_and_closes() {
        let at = |now| next("@every 12h", "1h", "UTC", now).unwrap();
        assert_eq!(at("2026-01-01T12:59Z"), None);
        assert_eq!(at("2026-01-01T13:00Z"), "2026-01-02T00:00Z".parse().ok());
    }

    #[test]
    fn an_invalid_window_names_its_field() {
        for (schedule, duration, zone, field) in [
            ("@reboot", "4h", "UTC", "schedule"),
            ("0 0 2 * * *", "4h", "UTC", "schedule"),
            ("0 25 * * *", "4h", "UTC", "schedule"),
            ("*/0 2 * * *", "4h", "UTC", "schedule"),
            ("0 2 * * Sü", "4h", "UTC", "schedule"),
            ("0 2 30 2 *", "4h", "UTC", "schedule"),
            ("0 2 * * *", "4", "UTC", "duration"),
            ("0 2 * * *", "0s", "UTC", "duration"),
            ("0 2 * * *", "-4h", "UTC", "duration"),
            ("0 2 * * *", "99999999999h", "UTC", "duration"),
            ("0 2 * * *", "4h", "Europe/Atlantis", "timeZone"),
            ("0 2 * * *", "4h", "Etc/Unknown", "timeZone"),
        ] {
            let error = next(schedule, duration, zone, "2026-01-01T00:00Z")
                .unwrap_err()
                .to_string();
            assert!(error.starts_with(field) && !error.contains('\n'), "{error}");
        }
    }
}
