//! Counts the steps of a rollout, or of all operations of one upgrade.

use std::collections::HashMap;

use ichor_api::installation::InstallationState;
use ichor_api::kubernetes::KubernetesStep;
use ichor_api::operation::{OperationMachine, OperationPhase};
use ichor_api::upgrade::{Component, UpgradeRequest};
use ichor_api::{TalosMachine, TalosOperation};
use ichor_rules::availability::is_off;
use ichor_rules::membership::may_be_member;
use ichor_upgrade::Version;
use ichor_upgrade::compatibility;

use crate::age::seconds_between;
use crate::objects::name_of;
use crate::operation::own_findings;
use crate::{Group, State};

/// The planner creates the next operation of an upgrade within this many seconds.
const HANDOVER: i64 = 600;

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
        let is_current = |operation: &TalosOperation| {
            let target = operation.planned_for().zip(group.cluster);
            target.is_some_and(|((component, id), cluster)| id == cluster.target_id(component))
        };
        let Some(cluster) = group.cluster.filter(|_| is_current(last)) else {
            return Self::of(last, group);
        };
        // After a rollback, the same upgrade starts again.
        let rollbacks = group
            .operations
            .iter()
            .filter(|o| o.spec.rollback.is_some());
        let undone = rollbacks
            .filter_map(|o| o.metadata.creation_timestamp.as_ref())
            .max();
        let mut complete = group.operations.clone();
        complete.retain(|o| {
            is_current(o)
                && o.metadata.creation_timestamp.as_ref() >= undone
                && o.phase() == OperationPhase::Complete
                && o.metadata.uid != last.metadata.uid
        });
        complete.sort_by_key(|o| &o.metadata.creation_timestamp);
        let mut chain = vec![last];
        for earlier in complete.iter().rev() {
            let ended = earlier.status.as_ref().and_then(|s| s.finished_at.as_ref());
            let gap = ended.zip(chain[0].metadata.creation_timestamp.as_ref());
            if gap.is_some_and(|(ended, next)| seconds_between(ended, next.0).abs() <= HANDOVER)
                && leads_to(earlier, chain[0])
            {
                chain.insert(0, earlier);
            }
        }
        let mut progress = Self::default();
        for operation in chain {
            progress.add(operation, group);
        }
        for hop in ichor_upgrade::plan(cluster, group.machines.iter().copied()).hops {
            let mut requests = complete
                .iter()
                .chain([&last])
                .filter_map(|o| o.upgrade_request());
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
            let finding = findings
                .iter()
                .find(|finding| finding.on.name == entry.name);
            let stage = match entry.phase {
                _ if entry.skipped => Stage::Skipped,
                OperationPhase::Complete => Stage::In(State::Done),
                OperationPhase::Failed => Stage::In(State::NeedsAction),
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

/// The old and the new version of an upgrade or rollback, as far as the machines still tell them.
pub fn versions(operation: &TalosOperation, group: &Group<'_>) -> (Option<String>, Option<String>) {
    let Some(request) = operation.upgrade_request() else {
        return (None, None);
    };
    let is_open = !operation.phase().is_over();
    let machines = operation
        .entries()
        .iter()
        .filter(|entry| !entry.skipped)
        .filter_map(|entry| group.machine(&entry.name));
    let (old, new): (Vec<_>, Vec<_>) = machines
        .map(|machine| match machine.installation() {
            Some(own) if Some(&own.operation_uid) == operation.metadata.uid.as_ref() => {
                let old = match own.state {
                    InstallationState::Booted if own.rollback => machine
                        .status
                        .as_ref()
                        .and_then(|s| s.previous_talos_version.as_deref()),
                    InstallationState::Booted => own.previous_image.as_deref(),
                    _ => machine.talos_version(),
                };
                (old, Some(own.image.as_str()))
            }
            last if is_open => (
                machine.talos_version(),
                last.and_then(|last| last.rollback_image()),
            ),
            _ => (None, None),
        })
        .unzip();
    let lowest = |all: Vec<Option<&str>>| all.into_iter().flatten().filter_map(version_of).min();
    let running = || {
        let target = operation
            .spec
            .upgrade
            .as_ref()
            .and_then(|u| u.target.as_ref());
        let included = members(group).filter(|m| match target {
            Some(target) => target.includes(m),
            None => group.cluster.is_none_or(|c| c.pinned_version(m).is_none()),
        });
        let versions = included.map(|m| running_version(m, request.component()));
        lowest(versions.collect()).filter(|_| is_open)
    };
    let from = match request.component() {
        Component::Talos if operation.entries().is_empty() && operation.is_automatic() => running(),
        Component::Talos => lowest(old),
        Component::Kubernetes => {
            let recorded = operation
                .status
                .as_ref()
                .and_then(|s| version_of(&s.kubernetes.as_ref()?.from));
            recorded.or_else(running)
        }
    };
    let to = request.to().or(operation.return_to());
    let to = to.map_or_else(|| lowest(new), version_of);
    (from.map(|v| v.to_string()), to.map(|v| v.to_string()))
}

/// The extensions that an automatic upgrade has yet to change, such as `add iscsi-tools`.
pub fn extensions(operation: &TalosOperation, group: &Group<'_>) -> Option<String> {
    let (cluster, (_, target)) = group.cluster.zip(operation.planned_for())?;
    let is_current = operation.installs_talos() && target == cluster.target_id(Component::Talos);
    is_current.then(|| ichor_upgrade::extensions::request(cluster, members(group)))?
}

/// In one upgrade, Kubernetes comes before Talos only to reach a version that the new Talos supports.
fn leads_to(earlier: &TalosOperation, next: &TalosOperation) -> bool {
    let (Some(kubernetes), Some(UpgradeRequest::Talos(talos))) =
        (earlier.kubernetes_target(), next.upgrade_request())
    else {
        return true;
    };
    let oldest = version_of(talos).map(|talos| compatibility::kubernetes(talos.minor()).0);
    version_of(kubernetes).map(|version| version.minor()) == oldest
}
