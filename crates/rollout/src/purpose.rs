//! Classifies a change for each machine.
//!
//! An undo includes the reboot that a corrected patch needs, and other patches that restart something wait until after
//! that boot. During an undo, disruption budgets protect only Ready pods, and degraded storage is ignored if the
//! machine has all failed copies and no working one. If a machine's pods do not recover, the next damaged machine
//! follows after five minutes, or after `spec.rollout.delay` if that is longer.
//!
//! A correction stops at a machine that does not recover on the new Talos release. If the previous upgrade still awaits
//! a DaemonSet, the correction starts when that wait times out, whereas a rollback starts at once.

use crate::gates::{Rule, Waiver};
use crate::standing::{is_lasting, is_undone_by};
use crate::{Change, Fleet, Gate, Health, Kind, Machine, Purpose, State, Work};

impl Change {
    /// Whether the change does nothing to `machine` but take back the change that has damaged it.
    pub fn undoes(&self, machine: &Machine) -> bool {
        machine.damage().is_some_and(|record| match self.kind {
            Kind::Rollback => record.talos_target.is_some(),
            Kind::Patch | Kind::PendingReboot => is_undone_by(record, &machine.entries),
            Kind::Reboot | Kind::Talos(_) | Kind::Kubernetes(_) => false,
        })
    }

    /// Whether a user has let the change pass `gate`.
    pub fn is_waived(&self, gate: Gate) -> bool {
        self.start.is_some() && gate.after_start() == Waiver::Whole
    }

    /// Whether a user has let the change pass the health check with this digest.
    pub fn ignores(&self, check: &String) -> bool {
        Gate::HealthChecks.after_start() == Waiver::Listed
            && self
                .start
                .iter()
                .any(|start| start.ignored_checks.contains(check))
    }

    pub(crate) fn is_upgrade(&self) -> bool {
        matches!(self.kind, Kind::Talos(_) | Kind::Kubernetes(_))
    }
}

impl Fleet {
    pub fn purpose(&self, at: usize) -> Purpose {
        if self.is_repair(at) {
            Purpose::Repair
        } else if self.change.undoes(&self.machines[at]) {
            Purpose::Undo
        } else if (0..self.machines.len()).any(|other| self.corrects(at, other)) {
            Purpose::Correction
        } else if self.change.automatic {
            Purpose::Automatic
        } else {
            Purpose::Requested
        }
    }

    /// Whether the machine can have to wait at `gate`.
    pub fn applies(&self, gate: Gate, at: usize) -> bool {
        let change = &self.change;
        match gate.rule(self.purpose(at)) {
            _ if change.is_waived(gate) => false,
            Rule::Waits | Rule::UnlessFixed => true,
            Rule::Passes => false,
            Rule::IfAutomatic | Rule::IfAutomaticUnlessFix => change.automatic,
            Rule::IfAutomaticReboot => change.automatic && change.kind != Kind::Patch,
            Rule::UnlessRollback => change.kind != Kind::Rollback,
        }
    }

    /// A new version repairs only named machines: it must not bypass the order, the window or the backup.
    pub(crate) fn is_repair(&self, at: usize) -> bool {
        self.machines[at].health == Health::Unavailable
            && self.machines[at].work != Work::AwaitsPods
            && (self.change.named || !self.change.is_upgrade())
    }

    /// Whether the change, on the machine `at`, replaces the release that has damaged `other`.
    pub(crate) fn corrects(&self, at: usize, other: usize) -> bool {
        let (change, damaged) = (&self.change, &self.machines[other]);
        let Some(record) = damaged.damage() else {
            return false;
        };
        match (
            &change.kind,
            &record.talos_target,
            &record.kubernetes_target,
        ) {
            // The next step on the way to the same target corrects nothing.
            (Kind::Talos(new), Some(old), _) if new != old || !change.automatic => {
                let lasts = record.losses.iter().any(|loss| is_lasting(loss, self.now));
                let is_unsent = matches!(damaged.state, State::Waiting | State::Draining);
                other == at || (other > at && is_unsent && lasts)
            }
            // No rollback undoes a Kubernetes release, so another one of the same minor version may pass.
            (Kind::Kubernetes(new), _, Some(old)) => {
                new != old && minor(new).eq(minor(old)) && damaged.state != State::Skipped
            }
            (Kind::Rollback, Some(_), _) => {
                if damaged.is_rolled_back {
                    // Any later loss may be the rollback's own.
                    record.losses.iter().all(|l| l.since <= record.changed_at)
                } else {
                    damaged.talos_version == self.machines[at].talos_version
                }
            }
            _ => false,
        }
    }
}

pub(crate) fn minor(version: &str) -> impl Iterator<Item = &str> {
    version.trim_start_matches('v').split('.').take(2)
}
