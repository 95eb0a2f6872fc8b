//! Decides which gates a machine may pass because it, or another machine, is damaged. No I/O.

use ichor_api::recovery::{LossKind, Recovery};
use ichor_api::upgrade::Component;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_machine_config::disruption::undoes_at_boot;
use ichor_upgrade::Version;
use kube::ResourceExt as _;

use super::progress::entries;
use super::requests::applies_configuration;
use super::survey::Survey;
use crate::probe::recovery::{digest, is_lasting};

/// The gates that do not apply to one start of one machine.
#[derive(Default)]
pub struct Waiver {
    /// The digests of health checks.
    pub checks: Vec<String>,
    /// The machines whose losses do not block the start.
    pub machines: Vec<String>,
    /// The Node that may pass those gates only while no other machine restarts.
    pub alone: Option<String>,
    /// The Node whose own failed copies of replicated storage do not block the start.
    pub storage: Option<String>,
}

/// Whether the operation does nothing to `machine` but undo the change that has damaged it.
pub fn is_undo(operation: &TalosOperation, machine: &TalosMachine) -> bool {
    (operation.spec.rollback.is_some() && machine.is_damaged_by_installation())
        || (applies_configuration(operation) && undoes_at_boot(machine))
}

impl Waiver {
    /// A machine does not wait for its own losses, and an undo waits for no loss or health check.
    pub fn of_change(survey: &Survey, cluster: &TalosCluster, name: &str, is_undo: bool) -> Self {
        if !is_undo {
            return Self {
                machines: vec![name.to_owned()],
                ..Self::default()
            };
        }
        Self {
            checks: cluster.rollout().health_checks.iter().map(digest).collect(),
            machines: survey.machines().map(TalosMachine::name_any).collect(),
            alone: survey.node_of(name),
            storage: survey.node_of(name),
        }
    }

    /// For the machine at index `at`. A new Talos release also ignores the losses of the previous
    /// one, until it has reached the damaged machines.
    pub fn of_operation(
        survey: &Survey,
        cluster: &TalosCluster,
        operation: &TalosOperation,
        at: usize,
    ) -> Self {
        let own = &entries(operation)[at].name;
        let is_undo = survey.machine(own).is_some_and(|m| is_undo(operation, m));
        let mut waiver = Self::of_change(survey, cluster, own, is_undo);
        if operation.spec.upgrade.is_some() && operation.is_automatic() {
            // A further step could make the rollback impossible.
            waiver.machines.clear();
        }
        if let Some(version) = operation.kubernetes_target() {
            // No rollback undoes a Kubernetes release, so the next one of the same minor version may pass.
            let minor = |text: &str| text.parse::<Version>().ok().map(|version| version.minor());
            let corrects = |old: &str| old != version && minor(old) == minor(version);
            for machine in survey
                .machines()
                .filter(|m| !operation.skips(&m.name_any()))
            {
                if let Some(record) = machine
                    .damage()
                    .filter(|r| r.kubernetes_target.as_deref().is_some_and(corrects))
                {
                    waiver.ignore(machine.name_any(), record, survey.node_of(own));
                }
            }
        }
        if operation.spec.upgrade.is_none() || !operation.installs_talos() {
            return waiver;
        }
        let target = cluster.target_id(Component::Talos);
        // The next step on the way to the same target corrects nothing.
        let is_corrected = |record: &&Recovery| {
            record
                .talos_target
                .as_ref()
                .is_some_and(|old| *old != target || !operation.is_automatic())
        };
        let waiting = entries(operation)[at..]
            .iter()
            .filter(|m| !m.phase.is_over() && m.boot_id.is_none());
        for entry in waiting {
            let damage = survey.machine(&entry.name).and_then(TalosMachine::damage);
            let Some(record) = damage.filter(is_corrected) else {
                continue;
            };
            if entry.name == *own || record.losses.iter().any(is_lasting) {
                waiver.ignore(entry.name.clone(), record, survey.node_of(own));
            }
        }
        waiver
    }

    /// Lets `node` start despite the losses of `machine`.
    fn ignore(&mut self, machine: String, record: &Recovery, node: Option<String>) {
        let checks = record
            .losses
            .iter()
            .filter(|loss| loss.kind == LossKind::HealthCheck);
        self.checks.extend(checks.map(|loss| loss.name.clone()));
        self.machines.push(machine);
        self.alone = node;
    }
}
