//! Counts the steps of a rollout, or of all operations of one upgrade.

use std::collections::HashMap;

use ichor_api::kubernetes::KubernetesStep;
use ichor_api::operation::{OperationMachine, OperationPhase};
use ichor_api::upgrade::{Component, UpgradeRequest};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_fleet::requests::target;
use ichor_rules::availability::is_off;
use ichor_rules::membership::may_be_member;
use ichor_upgrade::Version;

use crate::objects::name_of;
use crate::operation::own_findings;
use crate::{Group, State};

/// One piece of work on one machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// A reboot without an installation.
    Reboot,
    /// An upgrade of Talos.
    Talos,
    /// A return to the previous Talos image.
    Rollback,
    /// An upgrade of some Kubernetes components.
    Kubernetes(KubernetesStep),
}

/// How far a step has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The step has this state. Only a step that has succeeded is `Done`.
    In(State),
    /// The rollout continued without the machine.
    Skipped,
}

/// One step of one machine.
#[derive(Clone, Debug)]
pub struct Step<'a> {
    /// The name of the TalosMachine.
    pub machine: String,
    /// What the step does.
    pub work: Work,
    /// The version that the step installs, if any.
    pub version: String,
    /// How far the step has come.
    pub stage: Stage,
    /// The agent's report. A Kubernetes upgrade keeps only those of its current step.
    pub entry: Option<&'a OperationMachine>,
}

impl Step<'_> {
    /// Whether the step has succeeded.
    pub fn is_done(&self) -> bool {
        self.stage == Stage::In(State::Done)
    }

    /// A drain and a boot take about three times as long as a step of a Kubernetes upgrade.
    fn weight(&self) -> usize {
        if matches!(self.work, Work::Kubernetes(_)) {
            1
        } else {
            3
        }
    }
}

/// The finished, current and planned steps of one change.
#[derive(Debug, Default)]
pub struct Progress<'a> {
    /// The operations so far, oldest first.
    pub operations: Vec<&'a TalosOperation>,
    /// The steps, in order.
    pub steps: Vec<Step<'a>>,
    /// The component, the old version and the new version of each hop that has no operation yet.
    pub planned: Vec<(Component, String, String)>,
}

impl<'a> Progress<'a> {
    /// The progress of `operation` alone.
    pub fn of(operation: &'a TalosOperation, group: &Group<'_>) -> Self {
        let mut progress = Self::default();
        progress.add(operation, group);
        progress
    }

    /// The progress of `last`, with the operations before it and the hops after it in the same upgrade.
    pub fn whole(last: &'a TalosOperation, group: &Group<'a>) -> Self {
        let is_current = |cluster: &&TalosCluster| {
            last.planned_for()
                .is_some_and(|(component, id)| id == cluster.target_id(component))
        };
        let Some(cluster) = group.cluster.filter(is_current) else {
            return Self::of(last, group);
        };
        let parent = |child: &&TalosOperation| {
            let name = child.annotation(names::PARENT)?;
            let mut operations = group.operations.iter().copied();
            operations.find(|o| name_of(&o.metadata) == name)
        };
        // A user can edit the annotation, and so create a cycle.
        let chain = std::iter::successors(Some(last), parent).take(group.operations.len().max(1));
        let chain: Vec<_> = chain.collect();
        let mut progress = Self::default();
        for operation in chain.iter().rev() {
            progress.add(operation, group);
        }
        for hop in ichor_upgrade::plan(cluster, group.machines.iter().copied()).hops {
            let mut requests = chain.iter().filter_map(|o| o.upgrade_request());
            if requests.any(|own| {
                own.component() == hop.component
                    && own.to().and_then(version_of).as_ref() == Some(&hop.to)
            }) {
                continue;
            }
            let version = hop.to.to_string();
            match hop.component {
                Component::Kubernetes => progress.add_kubernetes(&version, None, group),
                Component::Talos => progress.steps.extend(
                    hop.machines
                        .iter()
                        .map(|m| waiting(&m.name, Work::Talos, &version)),
                ),
            }
            progress
                .planned
                .push((hop.component, hop.from.to_string(), version));
        }
        progress
    }

    /// The share of the work that has succeeded. The manifests of Kubernetes are the last percent.
    pub fn percent(&self) -> usize {
        let done: usize = self
            .steps
            .iter()
            .filter(|step| step.is_done())
            .map(Step::weight)
            .sum();
        let total = self.steps.iter().map(Step::weight).sum();
        let is_over = self
            .operations
            .iter()
            .all(|o| o.phase().is_over() || o.kubernetes_target().is_none());
        (100 * done)
            .checked_div(total)
            .unwrap_or_default()
            .min(if is_over { 100 } else { 99 })
    }

    /// The steps of each machine, in the order of the machines' first steps.
    pub fn machines(&self) -> Vec<Vec<&Step<'a>>> {
        let (mut rows, mut positions) = (Vec::<Vec<_>>::new(), HashMap::new());
        for step in &self.steps {
            let at = *positions.entry(&step.machine).or_insert(rows.len());
            rows.resize_with(rows.len().max(at + 1), Vec::new);
            rows[at].push(step);
        }
        rows
    }

    fn add(&mut self, operation: &'a TalosOperation, group: &Group<'_>) {
        self.operations.push(operation);
        let request = operation.upgrade_request();
        let version = request.and_then(UpgradeRequest::to).and_then(version_of);
        let version = version
            .map(|version| version.to_string())
            .unwrap_or_default();
        let work = match request {
            Some(UpgradeRequest::Kubernetes(_)) => {
                return self.add_kubernetes(&version, Some(operation), group);
            }
            Some(UpgradeRequest::Rollback) => Work::Rollback,
            Some(_) => Work::Talos,
            None => Work::Reboot,
        };
        self.add_entries(operation, work, &version, group);
        if operation.entries().is_empty()
            && !operation.phase().is_over()
            && let Some(upgrade) = &operation.spec.upgrade
        {
            // The agent has not listed the machines yet.
            let targets = members(group).filter(|m| {
                upgrade
                    .target
                    .as_ref()
                    .is_none_or(|target| target.includes(m))
            });
            self.steps
                .extend(targets.map(|m| waiting(name_of(&m.metadata), work, &version)));
        }
    }

    fn add_entries(
        &mut self,
        operation: &'a TalosOperation,
        work: Work,
        version: &str,
        group: &Group<'_>,
    ) {
        let findings = own_findings(operation);
        self.steps.extend(operation.entries().iter().map(|entry| {
            let finding = findings.iter().find(|finding| finding.name == entry.name);
            let begun = entry.started_at.as_ref().and(group.machine(&entry.name));
            let loss = begun.and_then(crate::findings::damage);
            let stage = match entry.phase {
                _ if entry.skipped => Stage::Skipped,
                OperationPhase::Complete => Stage::In(State::Done),
                OperationPhase::Failed => Stage::In(State::NeedsAction),
                _ if loss.is_some_and(|loss| loss.needs_action(group)) => {
                    Stage::In(State::NeedsAction)
                }
                _ => Stage::In(finding.map_or(State::Waiting, |finding| finding.state(group))),
            };
            Step {
                stage,
                entry: Some(entry),
                ..waiting(&entry.name, work, version)
            }
        }));
    }

    fn add_kubernetes(
        &mut self,
        version: &str,
        operation: Option<&'a TalosOperation>,
        group: &Group<'_>,
    ) {
        use KubernetesStep::{ApiServer, Controllers, Kubelet};
        // The last step keeps the entries of the kubelets.
        let current = operation.map(|o| o.kubernetes_step().min(Kubelet));
        let is_used = |step: &KubernetesStep| *step != Controllers || current == Some(*step);
        for step in [ApiServer, Controllers, Kubelet]
            .into_iter()
            .filter(is_used)
        {
            let work = Work::Kubernetes(step);
            if let Some(operation) = operation.filter(|_| current == Some(step)) {
                self.add_entries(operation, work, version, group);
                continue;
            }
            for machine in members(group).filter(|m| step == Kubelet || m.is_control_plane()) {
                let mut own = waiting(name_of(&machine.metadata), work, version);
                if let Some(operation) = operation.filter(|_| current > Some(step)) {
                    own.stage = if operation.skips(&own.machine) {
                        Stage::Skipped
                    } else {
                        Stage::In(State::Done)
                    };
                }
                self.steps.push(own);
            }
        }
    }
}

fn waiting(machine: &str, work: Work, version: &str) -> Step<'static> {
    Step {
        machine: machine.to_owned(),
        work,
        version: version.to_owned(),
        stage: Stage::In(State::Waiting),
        entry: None,
    }
}

fn members<'a>(group: &Group<'a>) -> impl Iterator<Item = &'a TalosMachine> {
    group
        .machines
        .iter()
        .copied()
        .filter(|m| may_be_member(m) && !is_off(m))
}

/// Parses a version, or the tag of an installer image.
pub(crate) fn version_of(text: &str) -> Option<Version> {
    text.split('@').next()?.rsplit(':').next()?.parse().ok()
}

/// The version of Talos or of the kubelet that the machine last reported.
pub fn running_version(machine: &TalosMachine, component: Component) -> Option<&str> {
    match component {
        Component::Talos => machine.talos_version(),
        Component::Kubernetes => machine.status.as_ref()?.kubernetes_version.as_deref(),
    }
}

/// How many members run each version, oldest version first.
pub fn running_versions(
    group: &Group<'_>,
    component: Component,
) -> std::collections::BTreeMap<Version, usize> {
    let mut counts = std::collections::BTreeMap::new();
    let members = group.machines.iter().filter(|m| may_be_member(m));
    for version in members.filter_map(|m| running_version(m, component)?.parse().ok()) {
        *counts.entry(version).or_default() += 1;
    }
    counts
}

/// The lowest of some versions or installer images.
pub fn lowest_version<'t>(all: impl Iterator<Item = &'t str>) -> Option<String> {
    all.filter_map(version_of).min().map(|v| v.to_string())
}

/// The old and the new version of an upgrade or rollback.
pub fn versions(operation: &TalosOperation, group: &Group<'_>) -> (Option<String>, Option<String>) {
    let Some(request) = operation.upgrade_request() else {
        return (None, None);
    };
    let status = operation.status.as_ref();
    let talos = status.and_then(|s| s.talos.as_deref());
    let kubernetes = status.and_then(|s| Some(s.kubernetes.as_ref()?.from.as_str()));
    let recorded = talos.and_then(|talos| talos.from.as_deref()).or(kubernetes);
    // The agent records the old version only when the operation begins.
    let running = members(group).filter(|m| {
        let is_pinned = group.cluster.is_some_and(|c| c.pinned_version(m).is_some());
        !operation.phase().is_over() && target(operation).map_or(!is_pinned, |t| t.includes(m))
    });
    let running = running.filter_map(|m| running_version(m, request.component()));
    let from = lowest_version(recorded.into_iter()).or_else(|| lowest_version(running));
    let to = request.to().or(operation.return_to());
    let to = to.or(talos.and_then(|talos| talos.to.as_deref()));
    (from, lowest_version(to.into_iter()))
}
