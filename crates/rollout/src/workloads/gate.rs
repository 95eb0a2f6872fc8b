//! Decides which changes wait for failing workloads.

use std::time::Duration;

use ichor_api::recovery::WorkloadRecord;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{Census, failing, is_open, returned, suspects};
use crate::purpose::minor;
use crate::{Fleet, Gate, Kind, Machine, Purpose, State, Wait};

impl Fleet {
    /// Whether the admission of the machine `at` depends on [`Fleet::census`].
    pub(crate) fn needs_census(&self, at: usize) -> bool {
        let is_heeded = |other| self.heeds(at, other, false) || self.heeds(at, other, true);
        self.machines[at].state == State::Waiting
            && self.machines.iter().any(is_heeded)
            && self.lost_workload_waits(at).next().is_none()
            && returned(&self.machines).any(is_open)
    }

    pub(crate) fn lost_workload_waits(&self, at: usize) -> impl Iterator<Item = Wait> {
        self.machines.iter().filter_map(move |other| {
            let losses = other.lost_workloads()?.losses.iter();
            let loss = losses
                .filter(|loss| self.heeds(at, other, loss.refused))
                .min_by_key(|loss| loss.starting)?;
            Some(Wait::Loss {
                machine: other.name.clone(),
                loss: loss.message.clone(),
            })
        })
    }

    pub(crate) fn suspect_waits(&self, at: usize, census: &Census) -> Vec<Wait> {
        let failing = failing(&self.machines, census);
        let waits = self.machines.iter().filter_map(|other| {
            let suspect = suspects(other, &failing, census, &Time(self.now), Duration::ZERO)
                .into_iter()
                .find(|suspect| self.heeds(at, other, suspect.loss.refused))?;
            Some(Wait::Workload {
                machine: other.name.clone(),
                cause: suspect.loss.message,
            })
        });
        waits.collect()
    }

    /// Whether the machine `at` waits for a workload of `other` that fails, or whose pods `are_refused`.
    fn heeds(&self, at: usize, other: &Machine, are_refused: bool) -> bool {
        other.workloads.as_deref().is_some_and(|record| {
            self.applies(Gate::LostWorkloads, at)
                && if are_refused {
                    self.may_stop_more_pods(at, record)
                } else {
                    !self.may_fix(at, record)
                }
        })
    }

    /// Whether the change may stop further pods of a workload in `record` that cannot replace them.
    fn may_stop_more_pods(&self, at: usize, record: &WorkloadRecord) -> bool {
        // A patch drains nothing, and may be the fix, for example through Pod Security's exemptions.
        if self.change.kind == Kind::Patch {
            let earlier = if record.losses.is_empty() {
                &record.entries
            } else {
                &record.suspected_entries
            };
            let mut entries = self.machines[at].entries.iter();
            return entries.any(|entry| earlier.contains_key(entry)) && !self.may_fix(at, record);
        }
        // A correction passes, because the damaged pods may include an admission webhook.
        let mut lost = self.machines.iter().filter_map(Machine::lost_workloads);
        self.purpose(at) != Purpose::Correction
            && !lost.any(|other| other.blames_machine() && self.may_fix(at, other))
    }

    /// Whether the change, on the machine `at`, may be the fix for the change in `record`.
    fn may_fix(&self, at: usize, record: &WorkloadRecord) -> bool {
        let machine = &self.machines[at];
        // The workload on a corrected machine may depend on one that this machine has lost.
        let mut records = std::iter::once(record).chain(machine.lost_workloads());
        match &self.change.kind {
            Kind::Talos(new) => {
                records.any(|r| r.talos_target.as_ref().is_some_and(|old| old != new))
            }
            Kind::Kubernetes(new) => records
                .filter_map(|r| r.kubernetes_target.as_ref())
                .any(|old| old != new && minor(old).eq(minor(new))),
            Kind::Patch | Kind::PendingReboot => {
                let has_loss = machine.lost_workloads().is_some();
                // On a machine without the suspected value, the same edit would spread it.
                let replaces = |entry: &String| {
                    let own = machine
                        .workloads
                        .as_ref()
                        .and_then(|own| own.entries.get(entry));
                    own.is_some()
                        && (has_loss
                            || [
                                record.entries.get(entry),
                                record.suspected_entries.get(entry),
                            ]
                            .contains(&own))
                };
                let mut shared = machine
                    .entries
                    .iter()
                    .filter(|entry| record.entries.contains_key(*entry))
                    .peekable();
                (has_loss || shared.peek().is_some()) && shared.all(replaces)
            }
            Kind::Reboot | Kind::Rollback => false,
        }
    }
}
