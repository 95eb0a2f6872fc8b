//! Builds a [`Fleet`] from an operation's status, the watched machines and the live Nodes.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ichor_api::conditions::{BlockedReason, RolloutReason, SchedulableReason};
use ichor_api::operation::{OperationMachine, OperationPhase};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_k8s::DirectReader;
use ichor_rollout::{Change, Fleet, Gate, Health, Hold, Machine, State};
use ichor_rules::nodes::schedulable;
use k8s_openapi::api::core::v1::Node;
use kube::{Client, ResourceExt as _};

use super::{gates, requests};
use crate::engine::Blocked;
use crate::probe::node::is_ready;
use crate::runtime::context::Context;
use crate::runtime::errors::chain;
use crate::runtime::observations::{ListedNode, Nodes};
use crate::runtime::time::{elapsed, now};
use ichor_api::conditions::NODE_READY;
use ichor_api::reason::Reason;
use ichor_machine_config::disruption::disrupted;
use ichor_rules::membership::{is_member, workers};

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
    operations: Vec<Arc<TalosOperation>>,
    /// The machines that restart alone.
    pub(super) alone: BTreeSet<String>,
    /// The machines that are rebooting. No decision depends on their Nodes' health.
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
    /// Reads only the caches.
    pub fn watched(ctx: &Context, namespace: &str, cluster: &str) -> Self {
        let machines = ctx.watched_of(namespace, cluster);
        Self {
            operations: ctx.watched_operations(namespace, cluster),
            machines: machines.into_iter().map(|m| (m.name_any(), m)).collect(),
            ..Self::default()
        }
    }

    /// Reads the Nodes, and returns the client of their cluster. The reboots of `operation` do not
    /// invalidate the last list of Nodes.
    pub async fn read_nodes(
        &mut self,
        ctx: &Context,
        cluster: &TalosCluster,
        operation: Option<&TalosOperation>,
        reads: Reads,
    ) -> Result<Client, Blocked> {
        let entries = operation.into_iter().flat_map(TalosOperation::entries);
        let sent = entries.filter(|m| m.phase == OperationPhase::Running && m.boot_id.is_some());
        self.rebooting = sent.map(|m| m.name.clone()).collect();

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
                node.is_some_and(|node| node.is_ready) == m.is(NODE_READY)
                    || self.rebooting.contains(name)
            })
            && !Box::pin(self.has_node_recovered(ctx, &reader, &nodes)).await
        {
            self.nodes = Some(nodes);
            return Ok(client);
        }
        let facts = reader.select(None, |node: Node| {
            let listed = ListedNode {
                is_ready: is_ready(&node),
                accepts_pods: schedulable(&node) == SchedulableReason::AcceptsPods,
                zone: gates::zone(node.labels()).map(str::to_owned),
            };
            Some((node.name_any(), listed))
        });
        let nodes = Nodes::from_iter(facts.await.map_err(|e| unreadable(&e))?);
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

    /// Whether `own` is the only Ready Node that accepts pods.
    fn is_last_node(&self, own: &String) -> bool {
        let nodes = self.nodes.iter().flatten();
        let open = nodes.filter(|(_, node)| node.is_ready && node.accepts_pods);
        open.map(|(name, _)| name).eq([own])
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

    /// The facts about `change`, and about the named machines in their states. `own` is newer than its
    /// copy in the cache. Until the Nodes are read, each machine's status stands in for its Node.
    pub fn fleet_of(
        &self,
        change: Change,
        cluster: Option<&TalosCluster>,
        own: Option<&TalosOperation>,
        states: impl Iterator<Item = (String, State)>,
    ) -> Fleet {
        let is_own = |o: &TalosOperation| own.is_some_and(|own| own.metadata.uid == o.metadata.uid);
        let cached = self.operations.iter().map(AsRef::as_ref);
        let operations: Vec<_> = cached.filter(|o| !is_own(o)).chain(own).collect();
        // The procedure itself protects the last worker and a sole control plane.
        let keeps_node =
            cluster.is_some_and(|c| !c.rollout().allow_downtime && c.spec.control_plane.count > 1);
        let facts = |(name, state): (String, State)| {
            let Some(machine) = self.machine(&name) else {
                // The stricter role, for a machine that the cache lacks.
                return Machine {
                    name,
                    state,
                    control_plane: true,
                    ..Machine::default()
                };
            };
            let node = machine.identity().node_name;
            let listed = self.nodes.iter().find_map(|all| all.get(node.as_ref()?));
            let is_ready = match self.nodes {
                Some(_) => node.as_ref().map(|_| listed.is_some_and(|n| n.is_ready)),
                None => Some(machine.is(NODE_READY)),
            };
            let mut facts = Machine::of(machine, is_ready, operations.iter().copied());
            if !disrupted([machine], &[]).is_empty() {
                facts.health = Health::Disrupted;
            }
            (facts.state, facts.zone) = (state, listed.and_then(|node| node.zone.clone()));
            facts.alone = self.alone.contains(&name);
            facts.is_last_node =
                keeps_node && facts.control_plane && node.is_some_and(|n| self.is_last_node(&n));
            facts
        };
        let closed = cluster.filter(|c| gates::schedule(c, now()).is_err());
        Fleet {
            change,
            machines: states.map(facts).collect(),
            limit: cluster.map_or(1, |c| c.max_unavailable(workers(self.machines()))),
            closed: closed.map(|c| {
                if c.rollout().paused {
                    Gate::Pause
                } else {
                    Gate::Window
                }
            }),
            now: now(),
            ..Fleet::default()
        }
    }

    /// The facts about a rollout. Its first machines are those of `status.machines`, in that order.
    pub fn fleet(&self, operation: &TalosOperation, cluster: Option<&TalosCluster>) -> Fleet {
        let entries = operation.entries();
        let delay = cluster.map(|c| c.rollout().delay()).unwrap_or_default();
        let patience = delay.max(gates::WORKLOAD_WAIT.unsigned_abs());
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
            _ if entry.recovered_at.as_ref().map(elapsed) > Some(patience) => State::Stalled,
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
        for entry in entries {
            outside.remove(&entry.name);
        }
        let outside = outside.into_iter().map(|name| match name {
            _ if operation.skips(name) => (name.clone(), State::Skipped),
            _ => (name.clone(), State::Outside),
        });
        let states = entries.iter().map(|m| (m.name.clone(), state(m)));
        let change = requests::change(operation, cluster);
        let canceled = operation.is_being_deleted().then_some(Hold::Canceled);
        Fleet {
            hold: canceled.or(requests::pause(operation, cluster)),
            ..self.fleet_of(change, cluster, Some(operation), states.chain(outside))
        }
    }

    fn has_intent(&self, name: &str, operation: &TalosOperation) -> bool {
        let intent = self.machine(name).and_then(TalosMachine::intent);
        intent
            .zip(operation.uid())
            .is_some_and(|(intent, uid)| intent.operation.ends_with(&uid))
    }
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
