//! Parses the schedules that a Kubernetes CronJob accepts.

use cronexpr::Crontab;
use jiff::tz::TimeZone;
use jiff::{SignedDuration, Timestamp, Zoned};

use crate::window::WindowError;

/// More than any daylight saving shift.
const MAX_SHIFT: SignedDuration = SignedDuration::from_hours(3);
/// The shortest interval, in seconds.
const MIN_INTERVAL: i64 = 60;
/// The lowest and highest value of each field.
const RANGES: [(&str, u64); 5] = [("0", 59), ("0", 23), ("1", 31), ("1", 12), ("0", 7)];

pub(crate) enum Schedule {
    Cron(Box<Crontab>),
    /// An interval in seconds. It counts from the Unix epoch, so that it needs no stored state.
    Every(i64),
}

impl Schedule {
    pub(crate) fn parse(text: &str) -> Result<Self, WindowError> {
        let invalid = |cause: &str| WindowError::Schedule(text.to_owned(), cause.to_owned());
        let fields = match text.split_whitespace().collect::<Vec<_>>()[..] {
            ["@yearly" | "@annually"] => ["0", "0", "1", "1", "*"],
            ["@monthly"] => ["0", "0", "1", "*", "*"],
            ["@weekly"] => ["0", "0", "*", "*", "0"],
            ["@daily" | "@midnight"] => ["0", "0", "*", "*", "*"],
            ["@hourly"] => ["0", "*", "*", "*", "*"],
            ["@every", interval] => {
                return seconds(interval)
                    .map(|seconds| Self::Every(seconds.max(MIN_INTERVAL)))
                    .ok_or_else(|| invalid("@every requires a duration such as 6h or 1h30m"));
            }
            [first, ..] if first.contains("TZ=") => {
                return Err(invalid("set the time zone in timeZone"));
            }
            [minute, hour, day, month, weekday] => [minute, hour, day, month, weekday],
            _ => return Err(WindowError::Fields(text.to_owned())),
        };
        let fields: Vec<_> = fields.into_iter().zip(RANGES).map(normalize).collect();
        let crontab = cronexpr::parse_crontab(&format!("{} UTC", fields.join(" ")));
        crontab.map(Box::new).map(Self::Cron).map_err(|error| {
            // The library draws a caret under the input, followed by the cause.
            invalid(error.to_string().rsplit("^ ").next().unwrap_or_default())
        })
    }

    /// A cron schedule runs on wall-clock time, and the zone is applied afterward. A time that
    /// daylight saving skips or repeats therefore still occurs exactly once.
    pub(crate) fn first_after(&self, zone: &TimeZone, after: Timestamp) -> Option<Zoned> {
        match self {
            Self::Every(interval) => {
                let next = (after.as_second().div_euclid(*interval) + 1).checked_mul(*interval)?;
                Some(Timestamp::from_second(next).ok()?.to_zoned(zone.clone()))
            }
            Self::Cron(crontab) => {
                let start = zone.to_datetime(after - MAX_SHIFT);
                crontab
                    .iter_after(TimeZone::UTC.to_timestamp(start).ok()?)
                    .ok()?
                    .map_while(|time| zone.to_zoned(time.ok()?.datetime()).ok())
                    .find(|opening| opening.timestamp() > after)
            }
        }
    }
}

/// Rewrites what a CronJob accepts and the library does not: `?`, empty list items, signed
/// numbers, and steps that exceed the range, such as `*/60`.
fn normalize((field, (lowest, highest)): (&str, (&str, u64))) -> String {
    let number = |text: &str| text.parse().map_or(text.to_owned(), |n: u64| n.to_string());
    let items = field
        .split(',')
        .filter(|item| !item.is_empty())
        .map(|item| {
            let (range, step) = item.split_once('/').unzip();
            let bounds: Vec<_> = range.unwrap_or(item).split('-').map(number).collect();
            let (start, range) = match bounds[0].as_str() {
                "*" | "?" => (lowest, "*".to_owned()),
                start => (start, bounds.join("-")),
            };
            match step {
                Some(step) if step.parse().is_ok_and(|step: u64| step > highest) => {
                    start.to_owned()
                }
                Some(step) => format!("{range}/{}", number(step)),
                None => range,
            }
        });
    let normalized = items.collect::<Vec<_>>().join(",");
    // An empty field would shift the others.
    if normalized.is_empty() {
        field.to_owned()
    } else {
        normalized
    }
}

/// Parses a Go duration. A negative one is zero.
fn seconds(text: &str) -> Option<i64> {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut rest = text.strip_prefix(['+', '-']).unwrap_or(text);
    if rest == "0" {
        return Some(0);
    }
    let mut total = 0.0;
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let unit = match unit {
            "h" => 3600.0,
            "m" => 60.0,
            "s" => 1.0,
            "ms" => 1e-3,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1e-6,
            "ns" => 1e-9,
            _ => return None,
        };
        total += number.parse::<f64>().ok()? * unit;
        rest = tail;
        if rest.is_empty() {
            let total = SignedDuration::try_from_secs_f64(total).ok()?.as_secs();
            return Some(if text.starts_with('-') { 0 } else { total });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The next two times after Wednesday, 2026-01-14 at 10:20 UTC.
    fn next_two(text: &str) -> String {
        let schedule = Schedule::parse(text).unwrap();
        let next = |after| schedule.first_after(&TimeZone::UTC, after).unwrap();
        let first = next("2026-01-14T10:20Z".parse().unwrap());
        let times = [next(first.timestamp()), first];
        let [second, first] = times.map(|time| time.strftime("%m-%d %H:%M").to_string());
        format!("{first}, {second}")
    }

    /// The expected times are those of robfig/cron v3, the parser of CronJobs.
    #[test]
    fn a_schedule_has_the_times_of_a_cronjob() {
        for (text, expected) in [
            ("@yearly", "01-01 00:00, 01-01 00:00"),
            ("@annually", "01-01 00:00, 01-01 00:00"),
            ("@monthly", "02-01 00:00, 03-01 00:00"),
            ("@weekly", "01-18 00:00, 01-25 00:00"),
            ("@daily", "01-15 00:00, 01-16 00:00"),
            ("@midnight", "01-15 00:00, 01-16 00:00"),
            ("@hourly", "01-14 11:00, 01-14 12:00"),
            ("0 2 ? * SUN", "01-18 02:00, 01-25 02:00"),
            ("0 2 15 * ?", "01-15 02:00, 02-15 02:00"),
            ("?/30 ? ? ? ?", "01-14 10:30, 01-14 11:00"),
            ("*/60 */24 * * *", "01-15 00:00, 01-16 00:00"),
            ("5-10/90 3 */40 * *", "02-01 03:05, 03-01 03:05"),
            ("0 0 1 feb/13 *", "02-01 00:00, 02-01 00:00"),
            ("0 2 * * mon-Fri/9", "01-19 02:00, 01-26 02:00"),
            ("0,,30, 2 * * *", "01-15 02:00, 01-15 02:30"),
            ("+5 +1-+3/+2 * * *", "01-15 01:05, 01-15 03:05"),
            ("*-5 2 * * *", "01-15 02:00, 01-15 02:01"),
            ("0 2 20 * fri", "01-16 02:00, 01-20 02:00"),
        ] {
            assert_eq!(next_two(text), expected, "{text}");
        }
    }

    #[test]
    fn an_interval_has_fixed_times_and_is_at_least_a_minute() {
        for (interval, expected) in [
            ("6h", "01-14 12:00, 01-14 18:00"),
            ("1h30m", "01-14 10:30, 01-14 12:00"),
            ("1800s.5h", "01-14 11:00, 01-14 12:00"),
            ("500ms", "01-14 10:21, 01-14 10:22"),
            ("0", "01-14 10:21, 01-14 10:22"),
            ("-1h", "01-14 10:21, 01-14 10:22"),
        ] {
            assert_eq!(next_two(&format!("@every {interval}")), expected);
        }
    }

    #[test]
    fn released_schedules_keep_their_times() {
        for (text, expected) in [
            ("0 2 * * 7", "01-18 02:00, 01-25 02:00"),
            ("0 2 * * SUN#1", "02-01 02:00, 03-01 02:00"),
            ("0 2 L * *", "01-31 02:00, 02-28 02:00"),
            ("0 2 */2 * SUN", "01-25 02:00, 02-01 02:00"),
        ] {
            assert_eq!(next_two(text), expected, "{text}");
        }
    }

    #[test]
    fn malformed_schedules_are_refused() {
        for text in [
            "@reboot",
            "@every",
            "@every 1d",
            "@every 5",
            "@every h",
            "CRON_TZ=UTC 0 2 * * *",
            ", 2 * * *",
            "/99 2 * * *",
            "0,/99 2 * * *",
            "1+2 2 * * *",
            "1/2/3 2 * * *",
        ] {
            assert!(Schedule::parse(text).is_err(), "{text}");
        }
    }
}
