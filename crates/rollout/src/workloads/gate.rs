//! Decides which changes wait for failing workloads.

use ichor_api::recovery::WorkloadRecord;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{Census, failing, is_open, returned, suspects};
use crate::purpose::minor;
use crate::{Fleet, Gate, Kind, Machine, State, Wait};

impl Fleet {
    /// Whether the admission of the machine `at` depends on [`Fleet::census`].
    pub(crate) fn needs_census(&self, at: usize) -> bool {
        self.machines[at].state == State::Waiting
            && self.heeded_for_workloads(at).next().is_some()
            && self.lost_workload_waits(at).next().is_none()
            && returned(&self.machines).any(is_open)
    }

    pub(crate) fn lost_workload_waits(&self, at: usize) -> impl Iterator<Item = Wait> {
        self.heeded_for_workloads(at).filter_map(|other| {
            let loss = other
                .lost_workloads()?
                .losses
                .iter()
                .min_by_key(|loss| loss.starting)?;
            Some(Wait::Loss {
                machine: other.name.clone(),
                loss: loss.message.clone(),
            })
        })
    }

    pub(crate) fn suspect_waits(&self, at: usize, census: &Census) -> Vec<Wait> {
        let failing = failing(&self.machines, census);
        let waits = self.heeded_for_workloads(at).filter_map(|other| {
            let (loss, _) = suspects(other, &failing, census, &Time(self.now))
                .into_iter()
                .next()?;
            Some(Wait::Workload {
                machine: other.name.clone(),
                cause: loss.message,
            })
        });
        waits.collect()
    }

    fn heeded_for_workloads(&self, at: usize) -> impl Iterator<Item = &Machine> {
        let applies = self.applies(Gate::LostWorkloads, at);
        self.machines.iter().filter(move |other| {
            applies
                && other
                    .workloads
                    .as_ref()
                    .is_some_and(|record| !self.may_fix(at, record))
        })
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
