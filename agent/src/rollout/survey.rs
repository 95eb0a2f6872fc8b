//! Holds the watched objects of one cluster, and reads its Nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ichor_api::conditions::{BlockedReason, NODE_READY};
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::OperationPhase;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_fleet::{Facts, Live, Nodes, Objects, Request};
use ichor_k8s::DirectReader;
use ichor_rules::nodes::NodeSummary;
use kube::{Client, ResourceExt as _};

use crate::probe::node::is_ready;
use crate::runtime::context::Context;
use crate::runtime::errors::chain;
use crate::runtime::time::now;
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
    machines: BTreeMap<String, Arc<TalosMachine>>,
    pub(super) live: Live,
    operations: Vec<Arc<TalosOperation>>,
    /// The machines that are rebooting. No decision depends on their Nodes' health.
    rebooting: BTreeSet<String>,
}

pub fn unreadable(error: &dyn std::error::Error) -> Obstacle {
    let cause = chain(error);
    let message = format!("cannot check whether another machine may restart: {cause}");
    Obstacle::new(BlockedReason::NodeUnknown, message)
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
    ) -> Result<Client, Obstacle> {
        let entries = operation.into_iter().flat_map(TalosOperation::entries);
        let sent = entries.filter(|m| m.phase == OperationPhase::Running && m.boot_id.is_some());
        self.rebooting = sent.map(|m| m.name.clone()).collect();

        let client = ctx
            .credentials
            .kubernetes(cluster)
            .await
            .map_err(|e| unreadable(&e))?;
        let uid = cluster.uid().unwrap_or_default();
        let last = &ctx.observed.clusters.get(&uid).nodes;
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
            self.live.nodes = Some(nodes);
            return Ok(client);
        }
        let facts = reader.select(None, |node| {
            NodeSummary::of(node).map(|node| (node.name.clone(), node))
        });
        let nodes = Nodes::from_iter(facts.await.map_err(|e| unreadable(&e))?);
        *last.lock().await = Some((ctx.clock.now(), nodes.clone()));
        self.live.nodes = Some(nodes);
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

    pub fn fleet(&self, request: Request<'_>, cluster: Option<&TalosCluster>) -> Facts {
        let objects = Objects {
            cluster,
            machines: self.machines.values().map(AsRef::as_ref).collect(),
            operations: self.operations.iter().map(AsRef::as_ref).collect(),
            now: now(),
        };
        objects.fleet(request, &self.live)
    }

    pub fn machine(&self, name: &str) -> Option<&TalosMachine> {
        self.machines.get(name).map(AsRef::as_ref)
    }

    pub fn node_of(&self, name: &str) -> Option<String> {
        self.machine(name)?.identity().node_name
    }
}
