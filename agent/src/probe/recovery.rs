//! Reads the state of a Node before a change, and finds the losses after the change.

use ichor_api::reason::{Reason, needs_action};
use ichor_api::recovery::{Loss, LossKind, Recovery};
use ichor_api::rollout::{AwaitedDaemonSet, HealthCheck};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_k8s::DirectReader;
use ichor_rules::drain::{controller, is_ready};
use k8s_openapi::api::core::v1::{Node, Pod};
use kube::{Client, ResourceExt as _};
use sha2::{Digest as _, Sha256};

use super::node::{self, pressure};
use crate::drain::{DrainLimits, pods_on};
use crate::error::PassError;
use crate::runtime::context::Context;
use crate::runtime::settings::Settings;
use crate::runtime::time::{elapsed, stamp};

/// The most DaemonSets in the status of one machine.
const LIMIT: usize = 64;

/// A Ready Node and its pods.
pub struct NodeState {
    node: Node,
    pods: Vec<Pod>,
}

impl NodeState {
    /// Returns `None` if the Node is missing or not Ready.
    pub async fn read(client: &Client, name: &str) -> Result<Option<Box<Self>>, PassError> {
        let reader = DirectReader::new(client.clone());
        let (node, pods) = tokio::join!(
            Box::pin(reader.get_cluster::<Node>(name)),
            Box::pin(pods_on(client, name, DrainLimits::default().read))
        );
        let (node, pods) = (node?.filter(node::is_ready), pods?.0);
        Ok(node.map(|node| Box::new(Self { node, pods })))
    }

    /// Like [`Self::read`]. If a DaemonSet of `record` has no pod there, includes the pods that
    /// wait to be scheduled to the Node, for example because they no longer fit.
    pub async fn read_after(
        client: &Client,
        name: &str,
        record: &Recovery,
    ) -> Result<Option<Box<Self>>, PassError> {
        let mut state = Self::read(client, name).await?;
        if let Some(state) = &mut state
            && record
                .daemon_sets
                .iter()
                .any(|set| state.pods_of(set).is_empty())
        {
            let (unbound, _) = Box::pin(pods_on(client, "", DrainLimits::default().read)).await?;
            state.pods.extend(
                unbound
                    .into_iter()
                    .filter(|pod| intended_node(pod) == Some(name)),
            );
        }
        Ok(state)
    }

    fn pods_of(&self, set: &AwaitedDaemonSet) -> Vec<(&Pod, AwaitedDaemonSet)> {
        let active = self.pods.iter().filter(|pod| is_active(pod));
        active
            .filter_map(|pod| Some((pod, describe(pod).filter(|now| is_same(now, set))?)))
            .collect()
    }

    /// The record for a change that begins now, after `passed` have passed. A machine that is
    /// already damaged is still compared with its state before that damage.
    pub fn baseline(
        &self,
        machine: &TalosMachine,
        passed: &[HealthCheck],
        entries: impl Iterator<Item = String>,
        settings: &Settings,
    ) -> Box<Recovery> {
        let running = self.pods.iter().filter(|pod| is_running(pod));
        let running: Vec<_> = running.filter_map(describe).collect();
        // The stored losses can be a minute old.
        let earlier = machine.recovery().map(|stored| {
            let mut earlier = stored.clone();
            earlier
                .losses
                .retain(|loss| loss.kind == LossKind::HealthCheck);
            earlier
                .losses
                .extend(self.losses(machine, stored, settings));
            earlier
        });
        let mut record = earlier
            .filter(|earlier| !earlier.losses.is_empty())
            .unwrap_or_else(|| {
                let mut record = Recovery::new(self.node.name_any(), stamp());
                record.node_conditions = pressure(&self.node).map(str::to_owned).collect();
                record.health_checks = passed.iter().map(digest).collect();
                record
            });
        let mut sets = std::mem::take(&mut record.daemon_sets);
        sets.retain(|set| {
            record.loss(LossKind::DaemonSet, &full_name(set)).is_some()
                && !running.iter().any(|other| is_same(other, set))
        });
        record.daemon_sets = sets.into_iter().chain(running).take(LIMIT).collect();
        record.entries.extend(entries);
        record.entries.sort();
        record.entries.dedup();
        (record.changed_at, record.healthy_since, record.skipped) = (stamp(), None, false);
        Box::new(record)
    }

    /// Whether the Node still reports the boot that the recorded change ends.
    pub fn awaits_reboot(&self, record: &Recovery) -> bool {
        let info = self.node.status.as_ref().and_then(|s| s.node_info.as_ref());
        info.is_some_and(|info| record.boot_id.as_ref() == Some(&info.boot_id))
    }

    /// The differences from `record`, except for health checks.
    pub fn losses(
        &self,
        machine: &TalosMachine,
        record: &Recovery,
        settings: &Settings,
    ) -> Vec<Loss> {
        let (name, now) = (self.node.name_any(), stamp());
        let mut losses = Vec::new();
        if name != record.node_name && machine.spec.node_name.as_ref() != Some(&name) {
            let message = format!(
                "the Node's name has changed from {} to {name}",
                record.node_name
            );
            losses.push(record.lose(LossKind::NodeName, &name, &message, &now));
        }
        for condition in pressure(&self.node) {
            if record.node_conditions.iter().all(|old| old != condition) {
                let message = format!("the Node reports {condition}");
                losses.push(record.lose(LossKind::NodeCondition, condition, &message, &now));
            }
        }
        let sets = record.daemon_sets.iter();
        losses.extend(sets.filter_map(|set| self.daemon_set_loss(set, record, settings)));
        losses
    }

    fn daemon_set_loss(
        &self,
        set: &AwaitedDaemonSet,
        record: &Recovery,
        settings: &Settings,
    ) -> Option<Loss> {
        let name = full_name(set);
        let known = record.loss(LossKind::DaemonSet, &name);
        let own = self.pods_of(set);
        if own.is_empty() {
            // A pod is also absent for a moment whenever it is replaced.
            let mut loss = known?.clone();
            let absent_for = elapsed(loss.absent_since.get_or_insert_with(stamp));
            return (absent_for < settings.daemon_set_grace).then_some(loss);
        }
        let is_lost = own.iter().all(|(pod, now)| match known {
            Some(_) => !is_steady(pod, settings),
            // The failure of an updated DaemonSet is not attributed to the machine.
            None => !is_ready(pod) && now.revision == set.revision,
        });
        let message = format!("the pod of DaemonSet {name} is not Ready");
        is_lost.then(|| record.lose(LossKind::DaemonSet, &name, &message, &stamp()))
    }
}

/// Identifies a health check by its content, because its index changes with edits of the list.
pub fn digest(check: &HealthCheck) -> String {
    format!(
        "{:.16x}",
        Sha256::digest(serde_json::json!(check).to_string())
    )
}

/// The health checks that a rollout has just seen pass. It may have ignored those that were lost earlier.
pub fn passed_checks(ctx: &Context, cluster: &TalosCluster) -> Vec<HealthCheck> {
    let all = ctx.watched_of(
        &cluster.namespace().unwrap_or_default(),
        &cluster.name_any(),
    );
    let losses = || {
        all.iter()
            .filter_map(|m| m.damage())
            .flat_map(|record| &record.losses)
    };
    let mut passed = cluster.rollout().health_checks.clone();
    passed.retain(|check| !losses().any(|loss| is_lasting(loss) && loss.name == digest(check)));
    passed
}

/// Whether the loss has outlasted the recovery from an ordinary restart.
pub fn is_lasting(loss: &Loss) -> bool {
    needs_action(Reason::NotRecovered.as_str(), elapsed(&loss.since))
}

/// The Node to which the DaemonSet controller has pinned the pod.
fn intended_node(pod: &Pod) -> Option<&str> {
    let affinity = pod
        .spec
        .as_ref()?
        .affinity
        .as_ref()?
        .node_affinity
        .as_ref()?;
    let required = affinity
        .required_during_scheduling_ignored_during_execution
        .as_ref()?;
    let field = required
        .node_selector_terms
        .first()?
        .match_fields
        .as_ref()?
        .first()?;
    Some(field.values.as_ref()?.first()?)
}

fn is_active(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|s| s.phase.as_deref());
    !matches!(phase, Some("Failed" | "Succeeded")) && pod.metadata.deletion_timestamp.is_none()
}

pub fn is_running(pod: &Pod) -> bool {
    is_ready(pod) && is_active(pod)
}

/// A crashing pod without probes is briefly Ready.
fn is_steady(pod: &Pod, settings: &Settings) -> bool {
    let mut conditions = pod.status.iter().flat_map(|s| &s.conditions).flatten();
    let since = conditions
        .find(|c| c.type_ == "Ready")
        .and_then(|c| c.last_transition_time.as_ref());
    is_ready(pod) && since.is_none_or(|since| elapsed(since) >= settings.daemon_set_steady)
}

/// The DaemonSet of a pod, if it has one.
pub fn describe(pod: &Pod) -> Option<AwaitedDaemonSet> {
    let owner = controller(pod).filter(|owner| owner.kind == "DaemonSet")?;
    let status = pod.status.clone().unwrap_or_default();
    let mut digest = Sha256::new_with_prefix(pod.uid().unwrap_or_default());
    for container in status.container_statuses.into_iter().flatten() {
        digest.update(container.container_id.unwrap_or_default());
    }
    let revision = pod.labels().get("controller-revision-hash");
    Some(AwaitedDaemonSet {
        namespace: pod.namespace().unwrap_or_default(),
        // Kubernetes does not limit the length of this field.
        name: owner.name.chars().take(253).collect(),
        revision: revision.cloned().unwrap_or_default(),
        containers: format!("{:.16x}", digest.finalize()),
    })
}

pub fn is_same(a: &AwaitedDaemonSet, b: &AwaitedDaemonSet) -> bool {
    (&a.namespace, &a.name) == (&b.namespace, &b.name)
}

fn full_name(set: &AwaitedDaemonSet) -> String {
    format!("{}/{}", set.namespace, set.name)
}
