//! The agent's timeouts and intervals. Each one is a command-line flag. The help omits the
//! safety margins and the intervals that only tests change.

use std::time::Duration;

use clap::Args;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum DurationError {
    #[error("{0:?} is not a duration; use a value such as 300s, 5m or 250ms")]
    Invalid(String),
    #[error("the duration {0:?} must not be negative")]
    Negative(String),
}

/// Reads `300s`, `5m`, `1h30m`, `250ms` or a bare number of seconds.
pub(crate) fn duration(text: &str) -> Result<Duration, DurationError> {
    if let Ok(seconds) = text.parse::<u64>() {
        return Ok(Duration::from_secs(seconds));
    }
    let span = text.parse::<jiff::SignedDuration>();
    let span = span.map_err(|_| DurationError::Invalid(text.to_owned()))?;
    Duration::try_from(span).map_err(|_| DurationError::Negative(text.to_owned()))
}

/// Enough for a database at etcd's default quota, even if it does not compress.
const BACKUP_SPOOL_MIB: u32 = 5120;

macro_rules! settings {
    ($(hide = $hide:literal { $($(#[doc = $doc:literal])+ $field:ident: $default:expr,)+ })+) => {
        /// How long the agent waits for what.
        #[derive(Clone, Debug, PartialEq, Eq, Args)]
        pub struct Settings {
            /// Divides every duration below that is not given by itself; for tests.
            #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000), hide = true)]
            pub divide_durations: u32,
            /// Disk space that a backup can use in the temporary directory, in MiB. It needs the size of the etcd database plus its compressed size.
            #[arg(long, value_name = "MIB", default_value_t = BACKUP_SPOOL_MIB)]
            pub backup_spool_mib: u32,
            /// Also delete finished TalosOperations that have an explicit name after --keep-operations, unless Argo CD, Flux, Helm or another object owns them. Applying a deleted operation again runs it again.
            #[arg(long)]
            pub delete_named_operations: bool,
            $($($(#[doc = $doc])+
            #[arg(long, value_parser = duration, default_value = $default, hide = $hide, help_heading = "Durations")]
            pub $field: Duration,)+)+
        }

        impl Settings {
            /// Divides every duration that has its default value by `divide_durations`.
            #[must_use]
            pub fn divided(mut self) -> Self {
                let by = self.divide_durations;
                if by > 1 {
                    $($(if duration($default) == Ok(self.$field) { self.$field /= by; })+)+
                    // Durations that depend on a machine's speed have a minimum.
                    for (field, floor) in [
                        (&mut self.send_within, 5),
                        (&mut self.intent_to_renew, 5),
                        (&mut self.etcd_deadline, 2),
                        (&mut self.reset_deadline, 5),
                        (&mut self.forfeit_deadline, 3),
                        (&mut self.leave_deadline, 10),
                        (&mut self.install_deadline, 10),
                        (&mut self.configuration_health, 2),
                        (&mut self.configuration_boot, 30),
                        (&mut self.standby_wait, 30),
                    ] {
                        *field = (*field).max(Duration::from_secs(floor));
                    }
                    self.wipe_poll = self.wipe_poll.max(Duration::from_millis(100));
                }
                self
            }

            /// A timer restarts if two observations are further apart than this. It allows for probes that time out.
            pub fn timer_gap(&self) -> Duration {
                (self.observe.max(self.retry) + self.etcd_deadline) * 4
            }

            /// The durations that the lock uses.
            pub fn lock(&self) -> ichor_lock::Durations {
                ichor_lock::Durations {
                    lease: self.lease_duration,
                    renew: self.lease_renew,
                    intent_to_renew: self.intent_to_renew,
                    send_within: self.send_within,
                    margin: self.lease_duration / 10,
                    longest: self.lease_duration,
                    answer: Duration::from_secs(10).min(self.lease_duration / 3),
                }
            }
        }

        impl Default for Settings {
            fn default() -> Self {
                Self {
                    divide_durations: 1,
                    backup_spool_mib: BACKUP_SPOOL_MIB,
                    delete_named_operations: false,
                    $($($field: duration($default).unwrap_or_default(),)+)+
                }
            }
        }
    };
}

settings! {
    hide = false {
        /// Time to wait, after an irreversible Talos call has timed out, before assuming that it had no effect.
        settle_after: "300s",
        /// Timeout for querying the etcd status of a machine.
        etcd_deadline: "5s",
        /// Time for which both the Node and the Talos API must be down before a machine counts as dead.
        dead_after: "300s",
        /// Maximum time to wait for volumes to detach after a drain.
        volume_wait: "300s",
        /// Time for which a safety rule can block a removal, reboot or shutdown before a user must confirm it again.
        hold_after: "3600s",
        /// Time after which a machine counts as wiped if it started its reset and has been unreachable since.
        wipe_wait: "1200s",
        /// Replaces --wipe-wait for a machine that powers off after its reset. Also limits how long a removal holds the cluster lock while a reset machine is unreachable.
        power_off_wait: "300s",
        /// Maximum time for a machine to come back after a reboot.
        return_wait: ichor_fleet::patch::SETTLE_WITHOUT_PATCHES,
        /// Time after which a rollout pauses if a rebooted machine's DaemonSet pod is not Ready.
        daemon_set_wait: "3600s",
        /// Replaces --daemon-set-wait for a pod that is absent, and for the reboot of a single machine. The operation then continues with a warning.
        daemon_set_grace: "300s",
        /// Time for which a changed machine must have no loss before its change counts as proven.
        recovery_watch: "300s",
        /// Time after which a blocked automatic drain pauses, unless spec.drain.timeout is set.
        automatic_drain_wait: "1800s",
        /// Timeout for pulling one image on a machine.
        pull_deadline: "1200s",
        /// Timeout for the Talos installer.
        install_deadline: "600s",
        /// Time to monitor the first machine that receives a change before the rollout continues.
        configuration_watch: "60s",
        /// Time after which Talos reverts a configuration trial. The agent reverts it earlier if the machine is unhealthy for half of this time.
        configuration_trial: "360s",
        /// How long a machine must be continuously healthy before its trial is kept; at most a third of --configuration-trial.
        configuration_health: "60s",
        /// Time for which a machine can be unhealthy after booting with a configuration change before the change is reverted. Also limits how long a reboot waits for changes to be staged.
        configuration_boot: "300s",
        /// Time to keep a finished TalosOperation that has a generated name, as those of `kubectl ichor` and the agent do.
        keep_operations: "168h",
        /// Interval between health checks of a cluster and its etcd.
        observe: "30s",
        /// Interval between health checks of a worker.
        observe_worker: "60s",
    }
    hide = true {
        /// Time after which a cluster lock expires unless it is renewed.
        lease_duration: "300s",
        /// Interval between renewals of a held cluster lock.
        lease_renew: "60s",
        /// Maximum time between recording an irreversible Talos call in status and renewing the cluster lock for it.
        intent_to_renew: "60s",
        /// Maximum time between renewing the cluster lock and sending an irreversible Talos call.
        send_within: "10s",
        /// Timeout for removing an etcd member.
        leave_deadline: "600s",
        /// Timeout for transferring etcd leadership.
        forfeit_deadline: "30s",
        /// Timeout for the response to a Talos reset call.
        reset_deadline: "30s",
        /// Time for which an etcd member must be unhealthy before the safety rules treat it as failed.
        unhealthy_after: "300s",
        /// Time without an etcd leader after which quorum counts as lost.
        quorum_lost_after: "300s",
        /// Interval between retries of blocked work.
        retry: "30s",
        /// Interval between retries of a blocked drain.
        drain_retry: "15s",
        /// Time after which a reset counts as not started if the machine is still running and has not rebooted.
        reset_not_started: "600s",
        /// Interval between checks for a reset machine in maintenance mode.
        wipe_poll: "1s",
        /// Time for which the DaemonSet pods of a rebooted machine must stay Ready. A crashing pod without probes is briefly Ready.
        daemon_set_steady: "10s",
        /// Time for which patches must be unchanged before they are applied.
        configuration_settle: ichor_fleet::patch::SETTLE,
        /// How long a drain waits for the standby replica of the agent to become Ready on another Node.
        standby_wait: "120s",
        /// Time after which a leader that cannot reach the Talos API of most Ready Nodes lets a replica on another Node lead.
        cut_off_after: "120s",
        /// Maximum time that the deletion of a TalosCluster waits for removals whose machines have already left etcd.
        teardown_wait: "1200s",
        /// Duration of the leader election Lease.
        election_duration: "15s",
        /// Interval between renewals of the leader election Lease.
        election_renew: "5s",
        /// Maximum time to wait for work in progress when the agent shuts down.
        shutdown_wait: "630s",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_parsed_in_kubernetes_format() {
        assert_eq!(duration("300s"), Ok(Duration::from_secs(300)));
        assert_eq!(duration("1h30m"), Ok(Duration::from_secs(5400)));
        assert_eq!(duration("250ms"), Ok(Duration::from_millis(250)));
        assert_eq!(duration("7"), Ok(Duration::from_secs(7)));
        assert!(duration("soon").is_err());
        assert!(duration("-3s").is_err());
    }

    #[test]
    fn only_defaults_are_divided() {
        let settings = Settings {
            divide_durations: 10,
            retry: Duration::from_secs(7),
            ..Settings::default()
        }
        .divided();
        assert_eq!(settings.lease_duration, Duration::from_secs(30));
        assert_eq!(settings.retry, Duration::from_secs(7));
    }
}
