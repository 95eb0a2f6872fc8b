//! Builds the scheduler's facts from an operation's status, the watched machines and the live Nodes.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ichor_api::conditions::{BlockedReason, RolloutReason, SchedulableReason};
use ichor_api::operation::{OperationMachine, OperationPhase};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_k8s::DirectReader;
use k8s_openapi::api::core::v1::Node;
use kube::{Client, ResourceExt as _};

use super::schedule::{Health, Hold, Machine, Schedule, State};
use super::waiver::Waiver;
use super::{gates, progress, recovery, requests};
use crate::engine::Blocked;
use crate::engine::rollout::Pause;
use crate::probe::node::{is_ready, schedulable};
use crate::runtime::context::Context;
use crate::runtime::errors::chain;
use crate::runtime::observations::{ListedNode, Nodes};
use crate::runtime::time::elapsed;
use crate::status::is_true;
use ichor_api::conditions::NODE_READY;
use ichor_api::reason::Reason;
use ichor_machine_config::disruption::disrupted;
use ichor_rules::membership::is_member;

/// The most unavailable Nodes that are read again before the last list of Nodes is reused.
const RECHECKED_NODES: usize = 8;

/// Whether a decision may use the last list of Nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Reads {
    /// For a proposal, which is checked again under the lock.
    Cached,
    Direct,
}

/// The machines of one cluster, by name.
#[derive(Default)]
pub struct Survey {
    machines: HashMap<String, Arc<TalosMachine>>,
    /// The health and zone of each Node, once they have been read.
    nodes: Option<Nodes>,
    /// The machines that recover from a disruption for which nobody holds the lock.
    disrupted: BTreeSet<String>,
    /// The machines whose DaemonSets have paused a rollout. They count towards the worker limit.
    degraded: BTreeSet<String>,
    /// The Nodes that restart alone.
    alone: BTreeSet<String>,
    /// The machines that the rollout is rebooting. No decision depends on their Nodes' health.
    rebooting: BTreeSet<String>,
}

pub fn unreadable(error: &dyn std::error::Error) -> Blocked {
    Blocked::new(
        BlockedReason::NodeUnknown,
        format!(
            "cannot check whether another machine may restart: {}",
            chain(error)
        ),
    )
}

impl Survey {
    /// The cache supplies only roles and Node names. Health is unknown until [`Self::read_nodes`].
    pub fn watched(ctx: &Context, namespace: &str, cluster: &str) -> Self {
        let (machines, operations) = (
            ctx.watched_of(namespace, cluster),
            ctx.watched_operations(namespace, cluster),
        );
        let operations: Vec<_> = operations.iter().map(AsRef::as_ref).collect();
        let disrupted = disrupted(machines.iter().map(AsRef::as_ref), &operations);
        let unfinished = operations.iter().filter(|o| !o.phase().is_over());
        let degraded = unfinished
            .flat_map(|o| progress::entries(o))
            .filter(|entry| {
                entry.phase == OperationPhase::Paused
                    && entry.recovered_at.is_some()
                    && !requests::has_fallen_back(entry)
            });
        Self {
            degraded: degraded.map(|entry| entry.name.clone()).collect(),
            disrupted: disrupted.iter().map(|m| m.name_any()).collect(),
            machines: machines.into_iter().map(|m| (m.name_any(), m)).collect(),
            ..Self::default()
        }
    }

    /// Keeps the reboots of `operation` from invalidating the last list of Nodes.
    pub fn expect_reboots(&mut self, operation: &TalosOperation) {
        let rebooting = progress::names(progress::entries(operation), |entry| {
            entry.phase == OperationPhase::Running && entry.boot_id.is_some()
        });
        self.rebooting = rebooting.into_iter().collect();
    }

    /// Reads the Nodes, and returns the client of their cluster.
    pub async fn read_nodes(
        &mut self,
        ctx: &Context,
        cluster: &TalosCluster,
        reads: Reads,
    ) -> Result<Client, Blocked> {
        let client = ctx
            .credentials
            .kubernetes(cluster)
            .await
            .map_err(|e| unreadable(&e))?;
        let last = &ctx
            .observed
            .clusters
            .get(&cluster.uid().unwrap_or_default())
            .nodes;
        let reader = DirectReader::new(client.clone());
        let cached = last.lock().await.clone();
        if let Some((at, nodes)) = cached
            && reads == Reads::Cached
            && ctx.clock.now().saturating_sub(at) < ctx.settings.observe_worker * 10
            && self.machines.iter().all(|(name, m)| {
                let node = m.identity().node_name.and_then(|node| nodes.get(&node));
                node.is_some_and(|node| node.is_ready) == is_true(m, NODE_READY)
                    || self.rebooting.contains(name)
            })
            && !Box::pin(self.has_node_recovered(ctx, &reader, &nodes)).await
        {
            self.nodes = Some(nodes);
            return Ok(client);
        }
        let nodes: Vec<Node> = reader.list_all().await.map_err(|e| unreadable(&e))?;
        let facts = nodes.iter().map(|node| {
            let listed = ListedNode {
                is_ready: is_ready(node),
                accepts_pods: schedulable(node) == SchedulableReason::AcceptsPods,
                zone: gates::zone(node.labels()).map(str::to_owned),
            };
            (node.name_any(), listed)
        });
        let nodes: Nodes = facts.collect();
        *last.lock().await = Some((ctx.clock.now(), nodes.clone()));
        self.nodes = Some(nodes);
        Ok(client)
    }

    /// Whether a Node that was not Ready in `nodes` is Ready now. Its machine's status would show that
    /// only after the next periodic check.
    async fn has_node_recovered(
        &self,
        ctx: &Context,
        reader: &DirectReader,
        nodes: &Nodes,
    ) -> bool {
        let unavailable = self.machines.iter().filter_map(|(name, machine)| {
            let node = machine.identity().node_name?;
            let is_awaited =
                !nodes.get(&node)?.is_ready && is_member(machine) && !self.rebooting.contains(name);
            is_awaited.then_some((machine, node))
        });
        let unavailable: Vec<_> = unavailable.take(RECHECKED_NODES).collect();
        for (machine, node) in unavailable {
            if matches!(reader.get_cluster(&node).await, Ok(Some(node)) if is_ready(&node)) {
                ctx.wake(machine);
                return true;
            }
        }
        false
    }

    /// Checks the cluster's health and storage, and finds the Nodes that restart alone.
    pub async fn pass_gates(
        &mut self,
        ctx: &Context,
        managed: &Client,
        cluster: &TalosCluster,
        operation: Option<&TalosOperation>,
        waiver: Waiver,
    ) -> Result<(), Blocked> {
        let (recovered, healthy, storage, agents) = tokio::join!(
            Box::pin(recovery::gate(
                ctx,
                managed,
                cluster,
                operation,
                &waiver.machines
            )),
            Box::pin(gates::health_checks(managed, cluster, &waiver.checks)),
            Box::pin(gates::Storage::read(
                managed,
                cluster,
                operation,
                waiver.storage.as_deref()
            )),
            Box::pin(gates::agent_nodes(ctx, cluster)),
        );
        recovered?;
        healthy?;
        storage.recovered()?;
        self.alone = agents.map_err(|e| unreadable(&e))?;
        self.alone.extend(waiver.alone);
        let nodes = self.nodes.iter().flat_map(HashMap::keys);
        self.alone
            .extend(nodes.filter(|node| storage.holds_data(node)).cloned());
        Ok(())
    }

    /// Whether the machine has the only Ready Node that accepts pods.
    pub fn is_last_node(&self, name: &str) -> bool {
        let nodes = self.nodes.iter().flatten();
        let open = nodes.filter(|(_, node)| node.is_ready && node.accepts_pods);
        self.node_of(name)
            .is_some_and(|own| open.map(|(name, _)| name).eq([&own]))
    }

    pub fn machine(&self, name: &str) -> Option<&TalosMachine> {
        self.machines.get(name).map(AsRef::as_ref)
    }

    pub fn machines(&self) -> impl Iterator<Item = &TalosMachine> {
        self.machines.values().map(AsRef::as_ref)
    }

    pub fn node_of(&self, name: &str) -> Option<String> {
        self.machine(name)?.identity().node_name
    }

    /// The scheduler's view of one machine.
    pub fn facts(&self, name: &str, state: State) -> Machine {
        let node = self.node_of(name);
        let listed = self
            .nodes
            .as_ref()
            .zip(node.as_ref())
            .map(|(nodes, node)| nodes.get(node));
        let is_ready = listed.map(|node| node.is_some_and(|node| node.is_ready));
        let zone = listed.flatten().and_then(|node| node.zone.clone());
        Machine {
            name: name.to_owned(),
            // The stricter role, for a machine that the cache lacks.
            control_plane: self
                .machine(name)
                .is_none_or(TalosMachine::is_control_plane),
            state,
            health: match self.machine(name) {
                Some(_) if is_ready.is_some() && self.disrupted.contains(name) => Health::Disrupted,
                Some(m)
                    if is_ready == Some(true) && is_member(m) && self.degraded.contains(name) =>
                {
                    Health::Unknown
                }
                Some(machine) => Health::of(machine, is_ready),
                None => Health::Available,
            },
            zone,
            alone: node.is_some_and(|node| self.alone.contains(&node)),
        }
    }

    pub fn limit(&self, cluster: &TalosCluster) -> usize {
        cluster.max_unavailable(
            self.machines()
                .filter(|m| is_member(m) && !m.is_control_plane())
                .count(),
        )
    }

    /// The schedule of a rollout. Its first machines are those of `status.machines`, in that order.
    pub fn schedule(&self, operation: &TalosOperation, cluster: Option<&TalosCluster>) -> Schedule {
        let entries = progress::entries(operation);
        let delay = cluster.map(|c| c.rollout().delay()).unwrap_or_default();
        let last_skip = entries
            .iter()
            .filter(|m| m.skipped)
            .filter_map(|m| m.finished_at.as_ref())
            .max();
        let state = |entry: &OperationMachine| match entry.phase {
            OperationPhase::Complete if operation.skips(&entry.name) => State::Skipped,
            // Only a user's skip exempts a worker from the limit.
            OperationPhase::Complete if entry.skipped => State::Outside,
            OperationPhase::Complete => State::Healthy {
                proves: entry.finished_at.as_ref() > last_skip,
                delaying: entry
                    .finished_at
                    .as_ref()
                    .is_some_and(|at| is_delaying(elapsed(at), delay)),
            },
            OperationPhase::Failed | OperationPhase::Paused => State::Failed,
            _ if is_sending(entry) => State::Sending,
            _ if entry.recovered_at.is_some() => State::Recovering,
            // The procedure reports a pause only after the previous boot has ended.
            _ if entry.boot_id.is_some()
                && entry.reason == RolloutReason::RolloutPaused.as_str() =>
            {
                State::Booting
            }
            _ if entry.boot_id.is_some() => State::Leaving,
            OperationPhase::Running => State::Draining,
            // Earlier releases could send a call before they reported any progress.
            OperationPhase::Pending if self.has_intent(&entry.name, operation) => State::Sending,
            OperationPhase::Pending => State::Waiting,
        };
        let mut outside: BTreeSet<&String> = self.machines.keys().collect();
        let mut machines = Vec::new();
        for entry in entries {
            outside.remove(&entry.name);
            machines.push(self.facts(&entry.name, state(entry)));
        }
        for name in outside {
            machines.push(self.facts(
                name,
                if operation.skips(name) {
                    State::Skipped
                } else {
                    State::Outside
                },
            ));
        }
        if !may_repair(operation) {
            for machine in machines
                .iter_mut()
                .filter(|m| m.health == Health::Unavailable)
            {
                machine.health = Health::Unknown;
            }
        }
        Schedule {
            machines,
            limit: cluster.map_or(1, |cluster| self.limit(cluster)),
            named: super::targets::is_named(operation),
            hold: match requests::pause(operation, cluster) {
                _ if operation.is_being_deleted() => Some(Hold::Canceled),
                Some(Pause::AfterFailure) => Some(Hold::Failed),
                Some(Pause::Requested) => Some(Hold::Paused),
                None => None,
            },
            rival: None,
        }
    }

    fn has_intent(&self, name: &str, operation: &TalosOperation) -> bool {
        let intent = self.machine(name).and_then(TalosMachine::intent);
        intent
            .zip(operation.uid())
            .is_some_and(|(intent, uid)| intent.operation.ends_with(&uid))
    }
}

/// Whether an unavailable machine starts as a repair. A new version is no repair: it must not bypass
/// the order, the window or the backup.
pub fn may_repair(operation: &TalosOperation) -> bool {
    operation.spec.upgrade.is_none() || super::targets::is_named(operation)
}

/// Whether the machine's call got no response, and its outcome is still unknown.
pub fn is_sending(entry: &OperationMachine) -> bool {
    entry.boot_id.is_none() && entry.reason == Reason::ComingBack.as_str()
}

/// The rest of `delay`. Stored times are truncated to seconds, which must not shorten it.
pub fn delay_left(healthy_for: Duration, delay: Duration) -> Duration {
    if delay.is_zero() {
        return Duration::ZERO;
    }
    delay
        .saturating_add(Duration::from_secs(1))
        .saturating_sub(healthy_for)
}

pub fn is_delaying(healthy_for: Duration, delay: Duration) -> bool {
    !delay_left(healthy_for, delay).is_zero()
}
