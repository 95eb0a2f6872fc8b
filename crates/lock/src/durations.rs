//! The lock's timeouts and intervals, and their validation.

use std::time::Duration;

/// The lock's timing parameters. Tests scale the defaults down.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Durations {
    /// How long a Lease blocks other operations without a renewal. Written to the Lease in whole
    /// seconds, rounded up. 300 s.
    pub lease: Duration,
    /// How often the holder renews. 60 s.
    pub renew: Duration,
    /// The time limit from writing an intent to completing the renewal for its
    /// [`Permit`](crate::Permit). 60 s.
    pub intent_to_renew: Duration,
    /// How long after that renewal the call must be sent. 10 s.
    pub send_within: Duration,
    /// The holder considers the lock lost this long before others may acquire it. 30 s.
    pub margin: Duration,
    /// The maximum wait before another holder's unchanged Lease counts as expired. Also used if the
    /// Lease's duration is missing, invalid or longer. 300 s.
    pub longest: Duration,
    /// The timeout of a store request, after which its outcome is unknown. 10 s.
    pub answer: Duration,
}

impl Default for Durations {
    fn default() -> Self {
        Self {
            lease: Duration::from_mins(5),
            renew: Duration::from_mins(1),
            intent_to_renew: Duration::from_mins(1),
            send_within: Duration::from_secs(10),
            margin: Duration::from_secs(30),
            longest: Duration::from_mins(5),
            answer: Duration::from_secs(10),
        }
    }
}

/// Durations that would break the lock's safety or liveness.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct DurationsError(String);

impl Durations {
    /// Rejects values with which the lock would be lost in normal operation, or a permit would
    /// outlive its Lease. Call this at startup for values that come from flags.
    ///
    /// # Errors
    /// [`DurationsError`] with the two conflicting values.
    pub fn validate(&self) -> Result<(), DurationsError> {
        let believed = self.believed();
        let checks = [
            ("renewal interval", self.renew),
            (
                "time limit for sending a request after a renewal",
                self.send_within,
            ),
            ("API server timeout", self.answer),
        ];
        for (name, value) in checks {
            if value.is_zero() || value >= believed {
                return Err(DurationsError(format!(
                    "the {name} is {value:?}, but must be greater than zero and less than {believed:?}: the lease duration ({:?}, at most {:?}) minus the safety margin ({:?})",
                    self.lease, self.longest, self.margin
                )));
            }
        }
        if self.intent_to_renew.is_zero() {
            return Err(DurationsError(
                "the time limit between recording a request and renewing the lock must be greater than zero"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    /// How long a holder considers the lock held after sending its last renewal.
    pub(crate) fn believed(&self) -> Duration {
        // Other processes wait at most `longest`, so a longer Lease duration gives no protection.
        self.lease.min(self.longest).saturating_sub(self.margin)
    }

    /// The delay before retrying a failed renewal: a twelfth of the renewal interval.
    pub(crate) fn retry(&self) -> Duration {
        self.renew / 12
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_are_valid() {
        let durations = Durations::default();
        assert_eq!(durations.validate(), Ok(()));
        assert_eq!(durations.lease, Duration::from_mins(5));
    }

    #[test]
    fn too_long_renewal_interval_is_rejected_with_both_values() {
        let durations = Durations {
            renew: Duration::from_secs(270),
            ..Durations::default()
        };
        let message = durations.validate().unwrap_err().to_string();
        assert!(
            message.contains("270s") && message.contains("300s"),
            "{message}"
        );
    }

    #[test]
    fn lease_validity_is_capped_at_the_longest_wait() {
        let durations = Durations {
            lease: Duration::from_hours(1),
            ..Durations::default()
        };
        assert_eq!(durations.believed(), Duration::from_secs(270));
    }
}
