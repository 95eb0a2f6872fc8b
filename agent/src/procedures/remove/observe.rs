//! Reads the state for one step of a removal from the API server, the machine and etcd.

use std::sync::Arc;
use std::time::Duration;

use ichor_api::conditions::{IntentStep, NODE_READY, RemovalStep};
use ichor_api::{TalosCluster, TalosMachine};
use ichor_k8s::reader::{FreshMachines, ReadError};
use ichor_rules::availability::Symptoms;
use ichor_rules::peers::Peers;
use ichor_rules::taken_back::with_taken_back;
use ichor_talos::TalosClient;
use ichor_talos::config::TalosConfig;
use k8s_openapi::api::core::v1::Namespace;
use kube::{Client, ResourceExt as _};

use super::assess::{Scope, cluster_state, counts_towards_hold, machine_facts};
use super::data;
use super::facts::{ClusterState, DrainFact, Limits, MachineFacts, NodeFact, Snapshot, TargetFact};
use super::identity::acted_on;
use super::state::State;
use super::waiting::{drain_moved, priority};
use crate::engine::steps::Run;
use crate::error::PassError;
use crate::join_config::rejoin;
use crate::probe::etcd::{self, History};
use crate::probe::facts::IntentFacts;
use crate::probe::machines::related;
use crate::probe::{complete, look, owner, peers, read_node};
use crate::runtime::context::Context;
use crate::runtime::credentials::CredentialsError;
use crate::runtime::key::Key;
use crate::runtime::time::elapsed;
use crate::runtime::waiters::Priority;
use crate::safeguards::{Checked, Safeguards};
use ichor_rules::disruption::Disruption;
use ichor_rules::owners::member_id_of;

/// The facts for one decision, and the objects and connections to act on.
pub struct Observed {
    pub snapshot: Snapshot,
    pub machine: TalosMachine,
    pub cluster: Option<TalosCluster>,
    /// The [`related`] machines, which do not include every worker.
    pub machines: FreshMachines,
    pub config: Option<Arc<TalosConfig>>,
    /// The probed connection. It reaches the same machine even if the address has moved.
    pub talos: Option<TalosClient>,
    /// A client for the cluster of the machine's Node.
    pub kubernetes: Option<Client>,
    /// The time until the machine counts as dead, if its Talos API and its Node are down.
    pub dead_in: Option<Duration>,
    /// Whether a rule blocks the removal, so that the time counts towards the hold.
    pub is_refused: bool,
    pub priority: Priority,
    pub checked: Option<Checked>,
    /// What a wipe destroys, if this pass has asked the machine.
    pub(super) erased: Option<data::Erased>,
    /// Describes the Ceph pools that do not fit on the other hosts, if this pass has read them.
    pub unfit_pools: Option<String>,
}

impl Observed {
    /// Replaces the machine after a status write.
    #[must_use]
    pub fn with_machine(mut self, machine: TalosMachine) -> Self {
        self.snapshot.machine = machine_facts(&machine);
        self.machine = machine;
        self
    }
}

pub(super) async fn observe(
    ctx: &Context,
    key: &Key,
    run: &mut Run<State>,
) -> Result<Observed, PassError> {
    let mut machines = related(ctx, &key.namespace, &key.cluster, &key.name).await?;
    let machine = key.find(&machines).ok_or(PassError::Gone)?;
    let cluster = key.read_cluster(ctx).await?;
    let facts = machine_facts(&machine);
    if machine.is_control_plane() && cluster.as_ref().is_some_and(TalosCluster::is_torn_down) {
        // A teardown resets the control planes after the last worker.
        machines = ctx.reader.machines_of(&key.namespace, &key.cluster).await?;
    }
    let governing = governing(ctx, key, &machine, cluster.as_ref(), &machines, &facts).await?;
    if governing == ClusterState::NamespaceTerminating {
        // One Event names every machine that is released.
        machines = ctx.reader.machines_of(&key.namespace, &key.cluster).await?;
    }
    let now = ctx.clock.now();

    let config = match &cluster {
        Some(cluster) => ctx.credentials.talos(cluster).await,
        None => Err(CredentialsError::NoCluster),
    };
    let kubernetes = match &cluster {
        Some(cluster) => ctx.credentials.kubernetes(cluster).await,
        None => Ok(ctx.client.clone()),
    };

    let was_reached = facts.identity.node_id.is_some();
    let scope = Scope::of(&machine, &facts, &governing);
    let probe = async {
        // A control plane is probed even if it was never reached: if it runs, its member must stay.
        if !was_reached && !facts.is_control_plane() {
            let why = "the agent has never reached the machine".into();
            return (TargetFact::Silent { why }, None);
        }
        look(ctx, &machine, config.as_deref(), scope.in_depth).await
    };
    let members = async {
        let config = config.as_ref().ok().filter(|_| scope.etcd)?;
        let known = with_taken_back(cluster.as_ref()?, &machines);
        let history = History::of(cluster.as_ref());
        Some(etcd::observe(ctx, config, &known, history, Some(&key.name)).await)
    };
    let client = kubernetes.as_ref().ok();
    let local_data = data::seen(
        client,
        cluster.as_ref(),
        &machine,
        &facts,
        &governing,
        run.lock.is_held(),
    );
    let peers = async {
        match (&kubernetes, &config) {
            (Ok(client), Ok(config)) if scope.peers => {
                peers::read(ctx, client, config, &machines, &key.name).await
            }
            (Err(error), _) if scope.peers => Peers::unknown(error),
            _ => Peers::default(),
        }
    };
    let ((target, talos), mut observation, kept, peers) =
        tokio::join!(probe, members, local_data, peers);
    let mut kept = kept?;
    let erased = match (&mut kept, &talos, &target) {
        (Some(seen), Some(talos), TargetFact::Answers(answer)) => {
            let has_partitions = !answer.partitions.is_empty();
            let erased = data::add_erased(seen, talos, client, &machine, has_partitions);
            Box::pin(erased).await?
        }
        _ => None,
    };
    let now_after = ctx.clock.now();
    let cluster_uid = cluster
        .as_ref()
        .and_then(TalosCluster::uid)
        .unwrap_or_default();
    if let Some(observation) = &mut observation {
        etcd::note(ctx, &cluster_uid, observation).await;
        if ichor_failpoint::lies_about_etcd() {
            super::lie::about(observation);
        }
    }
    if matches!(&target, TargetFact::Credentials { .. })
        && let Some(cluster) = &cluster
    {
        // A renewed certificate may be in the Secret already.
        ctx.credentials.forget_talos(cluster).await;
    }
    let target = complete(target, observation.as_ref());

    let needed = !matches!(target, TargetFact::Answers(_))
        || !facts.did(RemovalStep::Drain)
        || facts.did(RemovalStep::Confirm);
    let node = match &kubernetes {
        Ok(_) if !needed => NodeFact::NotAsked,
        client => read_node(client, &machine, &target).await,
    };
    let node_down = match &node {
        NodeFact::Present { ready, .. } => Some(!ready),
        NodeFact::Missing { .. } => Some(true),
        NodeFact::NotAsked | NodeFact::Unknown { .. } => None,
    };
    let silent = was_reached.then_some(matches!(target, TargetFact::Silent { .. }));
    let dead_in = ctx.note_down(&key.uid, node_down, silent);
    let dead = dead_in == Some(Duration::ZERO);

    let intent = observe_intent(ctx, run, &machine, now).await?;
    let resetting = intent.as_ref().is_some_and(|i| i.call == IntentStep::Reset);
    let mut waits = run.state.note_probe(resetting, &target, now_after);

    let removal = machine.removal();
    let checked = match (&governing, &cluster) {
        (ClusterState::Cluster, Some(cluster)) => {
            let safeguards = Safeguards {
                cluster,
                machine: &machine,
                machines: &machines,
                etcd: observation.as_ref(),
                member_id: member_id_of(&machine),
                peers: scope.peers.then_some(&peers),
                allows_downtime: machine.is_past_leave()
                    || machine.consents(ichor_api::names::ALLOW_LAST_WORKER)
                    || removal.is_some_and(|r| r.last_worker_waived_by.is_some()),
                // The Node is not read again after the drain.
                symptoms: Symptoms::of_node(Some(
                    node_down.map_or(machine.is(NODE_READY), |down| !down),
                )),
                counts_foreign_nodes: false,
                waits_for_others: !machine.is_past_leave(),
                requester: &key.uid,
                // The final check before a call also appears to have no lock.
                lists_clusters: !run.lock.is_held(),
                reads_directly: run.reads_directly(),
            };
            Some(Box::pin(safeguards.check(ctx, Disruption::Remove)).await?)
        }
        _ => None,
    };
    let mut checks: Vec<_> = checked.iter().flat_map(Checked::checks).cloned().collect();
    if let (ClusterState::Cluster, Some(cluster), TargetFact::Answers(_)) =
        (&governing, &cluster, &target)
    {
        checks.extend(Box::pin(rejoin::rule(ctx, &machine, cluster)).await?);
    }
    let unfit_pools = kept.as_ref().and_then(data::unfit_pools);
    // A dead machine keeps its disk, and one in maintenance mode is already wiped.
    if !dead && !matches!(target, TargetFact::Maintenance { .. }) {
        checks.extend(kept.map(|kept| data::check(&machine, &kept)));
    }
    let is_refused = counts_towards_hold(&facts, &checks);
    let refused = removal.and_then(|r| r.blocked_since.as_ref()).map(elapsed);
    waits.refused = refused.filter(|_| !data::defers_hold(&machine, &checks));
    let timed_out = run.state.drain_key.as_deref();
    if matches!(run.state.drain.fact, DrainFact::TimedOut { .. })
        && drain_moved(client, &machine, cluster.as_ref(), timed_out).await
    {
        run.state.drain.restart();
    }
    let priority = priority(ctx, &machine, &cluster_uid).await;
    run.queue_behind_recovery(ctx, priority, &checks);
    let urgent_waiter = match &cluster {
        Some(cluster) if cluster.is_being_deleted() => {
            Some("the deletion of the TalosCluster".into())
        }
        _ => run.drain_rival(ctx, priority, &run.state.drain),
    };
    let mut snapshot = Snapshot {
        machine: facts,
        governing,
        lock_held: run.lock.is_held(),
        node,
        target,
        dead,
        owner: None,
        etcd: observation.map(|o| o.live),
        checks,
        intent,
        drain: run.state.drain.fact.clone(),
        urgent_waiter,
        forfeit_tried: run.state.forfeit_tried,
        waits,
        limits: Limits {
            reset_not_started: ctx.settings.reset_not_started,
            wipe_wait: ctx.settings.wipe_wait,
            power_off_wait: ctx.settings.power_off_wait,
            hold_after: ctx.settings.hold_after,
            dead_after: ctx.settings.dead_after,
        },
    };
    let acted_on = acted_on(&snapshot);
    if !run.lock.is_held() || run.state.contested || owner::is_doubtful(ctx, &machine, &acted_on) {
        let owner = owner::read(ctx, &machine, &acted_on).await?;
        run.state.contested = owner.is_some();
        snapshot.owner = owner.map(|owner| owner.name);
    }
    Ok(Observed {
        snapshot,
        machine,
        cluster,
        machines,
        config: config.ok(),
        talos,
        kubernetes: kubernetes.ok(),
        dead_in,
        is_refused,
        priority,
        checked,
        erased,
        unfit_pools,
    })
}

async fn governing(
    ctx: &Context,
    key: &Key,
    machine: &TalosMachine,
    cluster: Option<&TalosCluster>,
    machines: &[TalosMachine],
    facts: &MachineFacts,
) -> Result<ClusterState, ReadError> {
    let may_be_terminating =
        cluster.is_none_or(TalosCluster::is_being_deleted) || !facts.consent.allow_delete;
    if may_be_terminating {
        let namespace = ctx.reader.get_cluster::<Namespace>(&key.namespace).await?;
        if namespace.is_none_or(|n| n.metadata.deletion_timestamp.is_some()) {
            return Ok(ClusterState::NamespaceTerminating);
        }
    }
    Ok(cluster_state(machine, cluster, machines))
}

/// Evaluates the intent, adding what this process saw of a reset.
pub(super) async fn observe_intent(
    ctx: &Context,
    run: &mut Run<State>,
    machine: &TalosMachine,
    now: Duration,
) -> Result<Option<IntentFacts>, ReadError> {
    let key = machine.intent().map(crate::engine::intent::intent_key);
    let facts = run.intents.observe(ctx, machine, now).await?;
    Ok(facts.map(|facts| IntentFacts {
        locked: run.state.locked_out == key,
        seen_stopping: facts.seen_stopping || run.state.seen_stopping == key,
        ..facts
    }))
}
