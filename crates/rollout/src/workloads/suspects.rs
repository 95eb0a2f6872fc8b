//! Finds the workloads that fail after a change, and the machine that each failure belongs to.

use std::time::Duration;

use ichor_api::recovery::{ExpectedWorkload, WorkloadLoss};
use ichor_text::count;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::{Census, Owner, Phase, Place, Unready, returned};
use crate::Machine;
use crate::standing::age;

/// A workload that has fewer Ready pods than before, although nobody has updated it or scaled it down.
pub(super) struct Failing<'a> {
    /// The machine that ran the workload.
    drained: &'a Machine,
    pub workload: &'a ExpectedWorkload,
    ready: i32,
    /// Its pods that are on a changed machine or on none.
    pods: Vec<&'a Unready>,
    /// Why its other pods do not exist.
    refusal: Option<String>,
    /// The recorded refusal, if the pods have been admitted since.
    admitted: Option<&'a WorkloadLoss>,
    /// Whether a pod has crashed twice since the last machine returned. Earlier crashes are
    /// expected, because a controller exits whenever it loses its Lease.
    has_crashed_again: bool,
}

pub(super) fn failing<'a>(machines: &'a [Machine], census: &'a Census) -> Vec<Failing<'a>> {
    let changed_at = |node: &String| {
        let machine = machines.iter().find(|m| m.node.as_ref() == Some(node))?;
        machine.workloads.as_ref()?.changed_at.as_ref()
    };
    let last_return = returned(machines)
        .filter_map(|record| Some(record.watched_since.as_ref()?.0))
        .max();
    let check = |drained: &'a Machine, workload: &'a ExpectedWorkload| {
        let tally = census
            .owners
            .get(&workload.into())
            .filter(|now| now.ready < workload.ready)?;
        let pods = tally.unready.iter().filter(|(pod, created)| {
            pod.is_revision_of(workload)
                && match &pod.place {
                    // A shutdown leaves failed pods behind.
                    Place::Node(node) => changed_at(node)
                        .is_some_and(|at| pod.phase != Phase::Failed || **created > at.0),
                    Place::Unschedulable | Place::Unbound => pod.phase != Phase::Failed,
                }
        });
        let (pods, refusal): (Vec<_>, _) = (pods.map(|(pod, _)| pod).collect(), tally.refusal());
        let name = Owner::from(workload).to_string();
        let mut losses = drained.workloads.iter().flat_map(|record| &record.losses);
        let admitted = losses
            .find(|loss| loss.refused && loss.name == name)
            .filter(|_| refusal.is_none() && tally.is_short());
        (!pods.is_empty() || refusal.is_some() || admitted.is_some()).then_some(Failing {
            drained,
            workload,
            ready: tally.ready,
            pods,
            refusal,
            admitted,
            has_crashed_again: tally.failed_restart > last_return,
        })
    };
    let all = machines.iter().filter_map(|m| Some((m, m.returned()?)));
    all.flat_map(|(m, record)| {
        record
            .expected
            .iter()
            .filter_map(move |workload| check(m, workload))
    })
    .collect()
}

/// A loss that a machine would have if it were judged now.
pub(super) struct Suspect<'a> {
    pub loss: WorkloadLoss,
    pub workload: Option<&'a ExpectedWorkload>,
    /// The pods are Ready again after a crash, so work waits for them, but no loss begins.
    pub has_only_restarted: bool,
}

/// For the time `grace` after their admission, pods count as starting wherever they are.
pub(super) fn suspects<'a>(
    machine: &Machine,
    failing: &[Failing<'a>],
    census: &Census,
    now: &Time,
    grace: Duration,
) -> Vec<Suspect<'a>> {
    let mut found: Vec<Suspect<'a>> = Vec::new();
    let Some(record) = machine.returned() else {
        return found;
    };
    for failure in failing {
        let name = Owner::from(failure.workload).to_string();
        if found.iter().all(|known| known.loss.name != name) {
            let mut losses = record.losses.iter();
            let is_lost = losses.any(|loss| loss.name == name && !loss.refused);
            let is_new = |loss: &WorkloadLoss| !loss.starting || age(&loss.since, now.0) < grace;
            let own = failure.on(machine, name.clone(), is_lost, now);
            let own = own.filter(|own| {
                let admitted = failure.admitted.filter(|_| !is_lost);
                admitted.is_none_or(|loss| !(is_new(loss) || own.has_only_restarted))
            });
            found.extend(own.or_else(|| failure.after_admission(machine, name, now)));
        }
    }
    for resource in census.missing.get(&machine.name).into_iter().flatten() {
        let message = format!("the Node no longer provides {resource}, which a pod requests");
        found.push(Suspect {
            loss: WorkloadLoss::new(resource.clone(), &message, now.clone()),
            workload: None,
            has_only_restarted: false,
        });
    }
    found
}

impl<'a> Failing<'a> {
    /// A refusal lasts until the pods are Ready, because the next drain could evict the others.
    fn after_admission(&self, machine: &Machine, name: String, now: &Time) -> Option<Suspect<'a>> {
        self.admitted
            .filter(|_| self.drained.name == machine.name)?;
        let (ready, before) = (self.ready, count(self.workload.ready, "pod"));
        let message = format!(
            "{name} has {ready} of {before} Ready, because its new pods were refused, and are not Ready yet"
        );
        let mut loss = WorkloadLoss::new(name, &message, now.clone());
        (loss.refused, loss.starting) = (true, true);
        Some(Suspect {
            loss,
            workload: Some(self.workload),
            has_only_restarted: false,
        })
    }

    /// The part of this failure that belongs to `machine`. `is_lost`: its pods are already a loss there.
    fn on(
        &self,
        machine: &Machine,
        name: String,
        is_lost: bool,
        now: &Time,
    ) -> Option<Suspect<'a>> {
        let was_drained = self.drained.name == machine.name;
        // Deleting a broken pod ends no loss.
        let pods = self.pods.iter().filter(|pod| {
            (is_lost || pod.phase != Phase::Terminating)
                && match &pod.place {
                    Place::Node(node) => machine.node.as_ref() == Some(node),
                    Place::Unschedulable => was_drained,
                    Place::Unbound => is_lost,
                }
        });
        let are_all = |phases: &[Phase]| pods.clone().all(|pod| phases.contains(&pod.phase));
        let is_slow = are_all(&[Phase::Starting, Phase::Terminating]);
        let is_ready = are_all(&[Phase::Restarted]);
        let refusal = self.refusal.as_deref();
        let refusal = refusal.filter(|_| was_drained && (is_slow || is_ready));
        let has_only_restarted = refusal.is_none() && is_ready && !self.has_crashed_again;
        let cause = match refusal {
            Some(refusal) => refusal,
            None => match pods.clone().next()?.place {
                _ if has_only_restarted => "a pod on this machine restarted recently",
                _ if is_ready => "a pod on this machine keeps crashing",
                Place::Node(_) => "a pod on this machine is not Ready",
                _ => "a pod cannot be scheduled",
            },
        };
        let message = if refusal.is_none() && is_ready {
            format!("{name} is not stable, because {cause}")
        } else {
            let (ready, before) = (self.ready, count(self.workload.ready, "pod"));
            format!("{name} has {ready} of {before} Ready, because {cause}")
        };
        let mut loss = WorkloadLoss::new(name, &message, now.clone());
        loss.refused = refusal.is_some();
        loss.starting = is_slow && !loss.refused;
        Some(Suspect {
            loss,
            workload: Some(self.workload),
            has_only_restarted,
        })
    }
}
