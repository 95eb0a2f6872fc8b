//! The only constructor of a [`Fleet`].

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

use ichor_api::conditions::RolloutReason;
use ichor_api::recovery::Recovery;
use ichor_api::start::Start;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation};
use ichor_machine_config::disruption::disrupted;
use ichor_rollout::stored::name_of;
use ichor_rollout::workloads::Census;
use ichor_rollout::{Change, FailedCheck, Fleet, Health, Hold, Kind, Machine, State};
use ichor_rules::availability::reported_node_ready;
use ichor_rules::membership::workers;
use ichor_rules::nodes::NodeSummary;
use ichor_schedule::window;
use ichor_storage::Unrecovered;
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::{patch, requests, storage};

/// The Nodes of a cluster, by name.
pub type Nodes = HashMap<String, NodeSummary>;

/// The stored objects of one cluster.
pub struct Objects<'a> {
    pub cluster: Option<&'a TalosCluster>,
    pub machines: Vec<&'a TalosMachine>,
    pub operations: Vec<&'a TalosOperation>,
    pub now: Timestamp,
}

/// The facts that have been read beside the [`Objects`]. By default, there are none.
#[derive(Debug, Default)]
pub struct Live {
    /// Until they are read, each machine's status stands in for its Node.
    pub nodes: Option<Nodes>,
    pub failing_checks: Option<Vec<FailedCheck>>,
    /// Before any waiver.
    pub storage: Option<ichor_storage::Recovery>,
    pub census: Option<Census>,
    /// The Nodes that run an agent replica.
    pub agent_nodes: BTreeSet<String>,
    /// By machine, the records that are newer than its status.
    pub records: HashMap<String, Box<Recovery>>,
    /// See [`Fleet::rival`].
    pub rival: Option<String>,
    /// A machine that started while it was healthy. A later failure does not make its change a repair.
    pub admitted: Option<String>,
}

/// The change to assess.
#[derive(Clone, Copy)]
pub enum Request<'a> {
    /// The first machines are those of `status.machines`, in that order.
    Stored(&'a TalosOperation),
    /// An operation that does not exist yet, and its machines in their order.
    Planned(&'a TalosOperation, &'a [&'a str]),
    /// A change of `entries`, which restart something, on the healthy `machine`. Its index is 0.
    Patch {
        machine: &'a TalosMachine,
        /// The cluster's machines, which can be newer than the [`Objects`].
        all: &'a [&'a TalosMachine],
        entries: &'a [String],
        start: Option<&'a Start>,
    },
}

impl<'a> Request<'a> {
    pub fn operation(self) -> Option<&'a TalosOperation> {
        match self {
            Self::Stored(operation) | Self::Planned(operation, _) => Some(operation),
            Self::Patch { .. } => None,
        }
    }
}

/// A [`Fleet`] that cannot be edited, so that no caller can change a fact to ask another question.
#[derive(Debug, derive_more::Deref)]
pub struct Facts(Fleet);

impl Objects<'_> {
    pub fn fleet(&self, request: Request<'_>, live: &Live) -> Facts {
        let (cluster, now) = (self.cluster, self.now);
        let (change, hold) = match request {
            Request::Stored(operation) | Request::Planned(operation, _) => {
                let canceled = operation.is_being_deleted().then_some(Hold::Canceled);
                let hold = canceled.or(requests::pause(operation, cluster, now));
                (requests::change(operation, cluster, now), hold)
            }
            Request::Patch { start, .. } => {
                let mut change = Change::new(Kind::Patch, true);
                change.start = start.cloned().map(Into::into);
                (change, None)
            }
        };
        let mut machines = self.machines(request, live);
        let stores = live.storage.clone().zip(cluster);
        let storage = stores.map(|(stores, cluster)| {
            storage::for_rollout(stores, cluster, request.operation(), &change, &mut machines)
        });
        Facts(Fleet {
            change,
            machines,
            limit: cluster.map_or(1, |c| {
                c.max_unavailable(workers(self.machines.iter().copied()))
            }),
            hold,
            rival: live.rival.clone(),
            closed: cluster.and_then(|cluster| window::check(cluster, now).err()),
            failing_checks: live.failing_checks.clone(),
            storage,
            census: live.census.clone(),
            now,
        })
    }

    fn machines(&self, request: Request<'_>, live: &Live) -> Vec<Machine> {
        let mut stored: BTreeMap<_, _> = self.machines.iter().map(|&m| (name_of(m), m)).collect();
        // The request is newer than its copy in a cache.
        let (mut operations, requested) = (self.operations.clone(), request.operation());
        operations.retain(|o| requested.is_none_or(|newer| newer.metadata.uid != o.metadata.uid));
        operations.extend(requested);
        let delay = self.cluster.map_or(Duration::ZERO, |c| c.rollout().delay());
        let states = match request {
            Request::Stored(operation) => requests::states(operation, &stored, delay, self.now),
            Request::Planned(_, names) => {
                names.iter().map(|&name| (name, State::Waiting)).collect()
            }
            Request::Patch { machine, all, .. } => {
                stored.insert(name_of(machine), machine);
                patch::states(machine, all, delay, self.now)
            }
        };
        let mut machines = Vec::new();
        for (name, state) in states {
            machines.push(match stored.remove(name) {
                Some(machine) => self.machine(machine, state, &operations, live),
                // The stricter role, for a machine that the cache lacks.
                None => Machine {
                    name: name.to_owned(),
                    state,
                    control_plane: true,
                    is_last_node: Some(false),
                    ..Machine::default()
                },
            });
        }
        match request {
            Request::Stored(operation) | Request::Planned(operation, _) => {
                for (name, machine) in stored {
                    let skipped = operation.skips(name).then_some(State::Skipped);
                    let state = skipped.unwrap_or(State::Outside);
                    machines.push(self.machine(machine, state, &operations, live));
                }
            }
            Request::Patch { entries, .. } => {
                // A machine without a known Node does not delay a patch.
                for other in machines.iter_mut().filter(|m| m.node_ready.is_none()) {
                    other.health = Health::Available;
                }
                (machines[0].health, machines[0].entries) = (Health::Available, entries.to_vec());
            }
        }
        machines
    }

    fn machine(
        &self,
        machine: &TalosMachine,
        state: State,
        operations: &[&TalosOperation],
        live: &Live,
    ) -> Machine {
        let node = machine.identity().node_name;
        let listed = live.nodes.iter().find_map(|all| all.get(node.as_ref()?));
        let is_ready = match live.nodes {
            Some(_) => node.as_ref().map(|_| listed.is_some_and(|n| n.is_ready)),
            None => reported_node_ready(machine),
        };
        let mut facts = Machine::of(machine, is_ready, operations.iter().copied());
        if live.admitted.as_ref() == Some(&facts.name) {
            facts.health = Health::Available;
        } else if !disrupted([machine], &[]).is_empty() {
            facts.health = Health::Disrupted;
        }
        facts.record = live.records.get(&facts.name).cloned().or(facts.record);
        (facts.state, facts.zone) = (state, listed.and_then(|node| node.zone.clone()));
        facts.alone = node.as_ref().is_some_and(|node| live.restarts_alone(node));
        // The procedure itself protects the last worker and a sole control plane.
        let keeps_node =
            |c: &TalosCluster| !c.rollout().allow_downtime && c.spec.control_plane.count > 1;
        facts.is_last_node = match node {
            Some(node) if facts.control_plane && self.cluster.is_some_and(keeps_node) => {
                live.is_last_node(&node)
            }
            _ => Some(false),
        };
        facts
    }
}

impl Live {
    /// The results of the health checks in the cluster's status. The agent does not repeat the passing
    /// checks of an idle cluster, so an old pass counts as unread.
    pub fn reported_checks(cluster: &TalosCluster, now: Timestamp) -> Option<Vec<FailedCheck>> {
        if cluster.rollout().health_checks.is_empty() {
            return Some(Vec::new());
        }
        let status = cluster.health_check_status()?;
        let is_recent = |at: &Time| now.duration_since(at.0).as_mins() < 2;
        let reason = RolloutReason::HealthCheckFailed;
        let failed = status.failures.iter().cloned();
        (status.checked_at.iter().any(is_recent) || !status.failures.is_empty()).then(|| {
            failed
                .map(|stored| FailedCheck { reason, stored })
                .collect()
        })
    }

    /// Waiving the wait for storage does not change this.
    fn restarts_alone(&self, node: &String) -> bool {
        let may_hold_data = |stores: &ichor_storage::Recovery| {
            let mut problems = stores.problems.iter();
            stores.nodes.contains(node) || problems.any(|p| p.state == Unrecovered::Unknown)
        };
        self.agent_nodes.contains(node) || self.storage.iter().any(may_hold_data)
    }

    fn is_last_node(&self, name: &String) -> Option<bool> {
        let open = self.nodes.as_ref()?.values().filter(|n| n.accepts_pods());
        Some(open.map(|node| &node.name).eq([name]))
    }
}
