//! Reads the state for one step of a removal from the API server, the machine and etcd.

use std::sync::Arc;
use std::time::Duration;

use ichor_api::conditions::RemovalStep;
use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_rules::belonging::{Belonging, belonging};
use ichor_rules::etcd::nobody_else_leaves;
use ichor_rules::reader::{FreshMachines, ReadError};
use ichor_rules::taken_back::with_taken_back;
use ichor_talos::TalosClient;
use ichor_talos::config::TalosConfig;
use k8s_openapi::api::core::v1::Namespace;
use kube::Client;

use super::checks::checks;
use super::data;
use super::facts::{
    ClusterState, Consent, DrainFact, IntentCall, Limits, MachineFacts, NodeFact, Snapshot,
    TargetFact, Waits,
};
use super::identity::acted_on;
use super::waiting::{drain_moved, urgent_waiter};
use crate::cluster::join_config::rejoin;
use crate::cluster::peers::leaving;
use crate::cluster::probe::{complete, look, node_fact};
use crate::cluster::{etcd, owner};
use crate::engine::intent::intent_facts;
use crate::engine::memory::{Lasting, Memory};
use crate::engine::{GatherError, elapsed};
use crate::runtime::context::Context;

/// One pass' facts, and what the performer needs to act on them.
pub struct Gathered {
    /// What is decided by.
    pub snapshot: Snapshot,
    /// The machine as just read.
    pub machine: TalosMachine,
    /// Its cluster as just read.
    pub cluster: Option<TalosCluster>,
    /// All machines of the cluster, as just read.
    pub machines: FreshMachines,
    /// The Talos credentials, where they can be used.
    pub config: Option<Arc<TalosConfig>>,
    /// The connection over which the machine was looked at: what is sent over it reaches that very
    /// machine, though its address may lead to another one by now.
    pub talos: Option<TalosClient>,
    /// The cluster whose Node this machine is.
    pub kubernetes: Option<Client>,
    /// After how long the machine counts as dead, where it is silent and its Node is down.
    pub dead_in: Option<Duration>,
    /// Whether a rule blocks the removal, so that the time counts towards the hold.
    pub is_refused: bool,
}

impl Gathered {
    /// The same facts, with the machine as this pass has just left it.
    #[must_use]
    pub fn with_machine(mut self, machine: TalosMachine) -> Self {
        self.snapshot.machine = machine_facts(&machine);
        self.machine = machine;
        self
    }
}

/// Which machine is looked at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// Namespace.
    pub namespace: String,
    /// Name.
    pub name: String,
    /// UID.
    pub uid: String,
    /// Name of its cluster; immutable.
    pub cluster: String,
}

impl Key {
    /// The key of `machine`.
    pub fn of(machine: &TalosMachine) -> Self {
        Self {
            namespace: machine.metadata.namespace.clone().unwrap_or_default(),
            name: machine.metadata.name.clone().unwrap_or_default(),
            uid: machine.metadata.uid.clone().unwrap_or_default(),
            cluster: machine.spec.cluster_ref.name.clone(),
        }
    }

    /// The operation that the machine's removal is, in the lock's words.
    pub fn operation(&self) -> ichor_lock::Operation {
        ichor_lock::Operation {
            kind: "TalosMachine".into(),
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            uid: self.uid.clone(),
            purpose: "removal".into(),
        }
    }
}

/// Reads everything for one pass.
pub async fn gather(
    ctx: &Context,
    key: &Key,
    memory: &mut Memory,
) -> Result<Gathered, GatherError> {
    let machines = ctx.reader.machines_of(&key.namespace, &key.cluster).await?;
    let machine = machines
        .iter()
        .find(|m| m.metadata.uid.as_deref() == Some(key.uid.as_str()))
        .cloned()
        .ok_or(GatherError::Gone)?;
    let cluster = ctx
        .reader
        .get::<TalosCluster>(&key.namespace, &key.cluster)
        .await?;
    let facts = machine_facts(&machine);
    let governing = governing(ctx, key, &machine, cluster.as_ref(), &machines, &facts).await?;
    let now = ctx.clock.now();

    let (config, credentials_error) = match &cluster {
        Some(cluster) => match ctx.credentials.talos(cluster).await {
            Ok(config) => (Some(config), None),
            Err(error) => (None, Some(error)),
        },
        None => (None, None),
    };
    let kubernetes = match &cluster {
        Some(cluster) => ctx.credentials.kubernetes(cluster).await,
        None => Ok(ctx.client.clone()),
    };

    let talked_to = facts.identity.node_id.is_some();
    let after_drain =
        facts.did(RemovalStep::Drain) || matches!(governing, ClusterState::TeardownReset { .. });
    let asks_etcd = !matches!(
        governing,
        ClusterState::NamespaceTerminating | ClusterState::Missing | ClusterState::Replaced { .. }
    ) && (facts.is_control_plane() || after_drain)
        // A cancellation asks nobody, unless it comes too late.
        && (!facts.consent.cancel || has_begun_for_good(&machine));
    let known = match &cluster {
        Some(cluster) => with_taken_back(cluster, &machines),
        None => machines.to_vec(),
    };
    let leaves = asks_etcd
        && governing == ClusterState::Cluster
        && facts.is_control_plane()
        && !facts.did(RemovalStep::LeaveEtcd);
    let ((target, talos), observation, kept, leaving) = tokio::join!(
        async {
            // A control plane that was never seen and runs has a member that stays.
            if talked_to || facts.is_control_plane() {
                look(
                    ctx,
                    &machine,
                    config.as_deref(),
                    credentials_error.as_ref(),
                    after_drain,
                )
                .await
            } else {
                let why = "the agent has never reached the machine".into();
                (TargetFact::Silent { why }, None)
            }
        },
        async {
            match (&config, asks_etcd) {
                (Some(config), true) => Some(
                    etcd::observe(
                        config,
                        &known,
                        ever_listed(cluster.as_ref()),
                        Some(&key.name),
                        ctx.settings.etcd_deadline,
                    )
                    .await,
                ),
                _ => None,
            }
        },
        data::seen(
            kubernetes.as_ref().ok(),
            &machine,
            &facts,
            &governing,
            memory.holds_lock(),
        ),
        async {
            match (&kubernetes, &config) {
                (Ok(client), Some(config)) if leaves => {
                    leaving(ctx, client, config, &machines, &key.name).await
                }
                (Err(error), _) if leaves => vec![format!("their Nodes cannot be read ({error})")],
                _ => Vec::new(),
            }
        }
    );
    let kept = kept?;
    let now_after = ctx.clock.now();
    let mut observation = observation;
    let cluster_uid = cluster
        .as_ref()
        .and_then(|c| c.metadata.uid.clone())
        .unwrap_or_default();
    if let Some(observation) = &mut observation {
        ctx.etcd.note(&cluster_uid, observation, now_after).await;
        #[cfg(feature = "lying-etcd-rule")]
        super::lie::about(observation);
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
        Ok(client) => node_fact(client, &machine, &target).await,
        Err(error) => NodeFact::Unknown {
            why: error.to_string(),
        },
    };
    let node_down = match &node {
        NodeFact::Present { ready, .. } => Some(!ready),
        NodeFact::Missing { .. } => Some(true),
        NodeFact::NotAsked | NodeFact::Unknown { .. } => None,
    };
    let silent = talked_to.then_some(matches!(target, TargetFact::Silent { .. }));
    let dead_in = ctx.note_down(&key.uid, node_down, silent);
    let dead = dead_in == Some(Duration::ZERO);

    let intent = intent_facts(ctx, &machine, memory, now).await?;
    let resetting = intent.as_ref().is_some_and(|i| i.call == IntentCall::Reset);
    let still_running = memory.lasting.note(
        &Lasting::StillRunning,
        resetting && matches!(&target, TargetFact::Answers(a) if a.running),
        now_after,
    );
    let silent_since_reset = memory.lasting.note(
        &Lasting::SilentSinceReset,
        resetting
            && !matches!(
                &target,
                TargetFact::Answers(_) | TargetFact::Maintenance { .. }
            ),
        now_after,
    );

    let mut checks = match (&governing, &cluster) {
        (ClusterState::Cluster, Some(cluster)) => {
            checks(
                ctx,
                key,
                &machine,
                &machines,
                cluster,
                observation.as_ref(),
                memory.holds_lock(),
            )
            .await?
        }
        _ => Vec::new(),
    };
    // One that is no healthy voter goes however the others are: that is how the cluster heals.
    let members = observation.as_ref().and_then(|o| o.members());
    let mut members = members.into_iter().flat_map(|members| &members.all);
    if leaves && members.any(|m| m.machine.as_ref() == Some(&key.name) && m.healthy_voter()) {
        checks.push(nobody_else_leaves(&key.name, &leaving));
    }
    if let (ClusterState::Cluster, Some(cluster), TargetFact::Answers(_)) =
        (&governing, &cluster, &target)
    {
        checks.extend(Box::pin(rejoin::rule(ctx, &machine, cluster, &machines)).await);
    }
    // A dead machine keeps its disk, and one in maintenance mode is already wiped.
    if !dead && !matches!(target, TargetFact::Maintenance { .. }) {
        checks.extend(kept.map(|kept| data::check(&machine, &kept)));
    }
    // Time on hold does not count: the limit starts again when the hold is released.
    let is_held = facts.hold.is_some() && facts.hold != facts.consent.continue_token;
    let is_refused = !is_held && checks.iter().any(|c| !c.passes());
    let removal = machine.status.as_ref().and_then(|s| s.removal.as_ref());
    let refused = removal.and_then(|r| r.blocked_since.as_ref()).map(elapsed);
    let refused = refused.filter(|_| !data::defers_hold(&machine, &checks));
    if matches!(memory.drain, DrainFact::TimedOut { .. })
        && drain_moved(kubernetes.as_ref().ok(), &machine, cluster.as_ref(), memory).await
    {
        memory.drain = DrainFact::Open;
        memory.drain_started = None;
    }
    let urgent_waiter =
        urgent_waiter(ctx, &machine, &machines, cluster.as_ref(), &cluster_uid).await;
    let mut snapshot = Snapshot {
        machine: facts,
        governing,
        lock_held: memory.holds_lock(),
        node,
        target,
        dead,
        owner: None,
        etcd: observation.map(|o| o.live),
        checks,
        intent,
        drain: memory.drain.clone(),
        urgent_waiter,
        forfeit_tried: memory.forfeit_tried,
        waits: Waits {
            still_running,
            silent: silent_since_reset,
            refused,
        },
        limits: Limits {
            reset_not_started: ctx.settings.reset_not_started,
            wipe_wait: ctx.settings.wipe_wait,
            power_off_wait: ctx.settings.power_off_wait,
            hold_after: ctx.settings.hold_after,
            dead_after: ctx.settings.dead_after,
        },
    };
    let acted_on = acted_on(&snapshot);
    if !memory.holds_lock() || memory.contested || owner::is_doubtful(ctx, &machine, &acted_on) {
        let owner = owner::read(ctx, &machine, &acted_on).await?;
        memory.contested = owner.is_some();
        snapshot.owner = owner.map(|owner| owner.name);
    }
    Ok(Gathered {
        snapshot,
        machine,
        cluster,
        machines,
        config,
        talos,
        kubernetes: kubernetes.ok(),
        dead_in,
        is_refused,
    })
}

/// Whether the removal is past its leave, or has an intent that is to be settled first.
pub fn has_begun_for_good(machine: &TalosMachine) -> bool {
    machine.is_past_leave() || machine.status.as_ref().is_some_and(|s| s.intent.is_some())
}

/// Whether members of this cluster's etcd were ever recorded.
pub fn ever_listed(cluster: Option<&TalosCluster>) -> bool {
    cluster
        .and_then(|c| c.status.as_ref())
        .and_then(|s| s.etcd.as_ref())
        .is_some_and(|etcd| !etcd.members.is_empty())
}

pub(crate) fn machine_facts(machine: &TalosMachine) -> MachineFacts {
    let removal = machine
        .status
        .as_ref()
        .and_then(|s| s.removal.clone())
        .unwrap_or_default();
    let mut identity = machine.identity();
    if let Some(assigned) = ichor_rules::owners::assigned_member_id(machine) {
        identity.etcd_member_id = Some(names::format_etcd_id(assigned));
    }
    if machine.is_control_plane() && identity.etcd_peer_urls.is_empty() {
        // It was never seen as a member: one that listens at its address is its own.
        identity.etcd_peer_urls = peer_urls_at(&machine.spec.address);
    }
    MachineFacts {
        name: machine.metadata.name.clone().unwrap_or_default(),
        namespace: machine.metadata.namespace.clone().unwrap_or_default(),
        address: machine.spec.address.clone(),
        role: machine.spec.role,
        identity,
        consent: Consent {
            allow_delete: machine.consents(names::ALLOW_DELETE),
            cancel: machine.consents(names::CANCEL_REMOVAL),
            skip_reset: machine.consents(names::SKIP_RESET),
            accept_rejoin: machine.consents(names::ACCEPT_REJOIN),
            continue_token: machine
                .annotation(names::CONTINUE_REMOVAL)
                .map(str::to_owned),
        },
        done: removal
            .steps
            .iter()
            .filter(|s| s.finished_at.is_some())
            .filter_map(|s| RemovalStep::parse(&s.name))
            .collect(),
        leave_boot_id: removal.leave_boot_id,
        leave_by_id: removal.leave_by_id,
        hold: removal.hold,
        not_wiped: removal.not_wiped,
        confirmed: removal.confirmed,
    }
}

/// Peer URLs that a member at `address` (`host[:port]`) has by default.
fn peer_urls_at(address: &str) -> Vec<String> {
    let Ok(address) = ichor_talos::address::NodeAddress::parse(address) else {
        return Vec::new();
    };
    let host = if address.host.contains(':') {
        format!("[{}]", address.host)
    } else {
        address.host
    };
    ["https", "http"]
        .iter()
        .map(|scheme| format!("{scheme}://{host}:2380"))
        .collect()
}

async fn governing(
    ctx: &Context,
    key: &Key,
    machine: &TalosMachine,
    cluster: Option<&TalosCluster>,
    machines: &[TalosMachine],
    facts: &MachineFacts,
) -> Result<ClusterState, ReadError> {
    let odd = cluster.is_none_or(TalosCluster::is_being_deleted) || !facts.consent.allow_delete;
    if odd {
        let namespace = ctx.reader.get_cluster::<Namespace>(&key.namespace).await?;
        if namespace.is_none_or(|n| n.metadata.deletion_timestamp.is_some()) {
            return Ok(ClusterState::NamespaceTerminating);
        }
    }
    let Some(cluster) = cluster else {
        return Ok(ClusterState::Missing);
    };
    match belonging(machine, Some(cluster)) {
        Belonging::Missing => return Ok(ClusterState::Missing),
        Belonging::Replaced { uid } => return Ok(ClusterState::Replaced { uid }),
        // A machine that recorded no cluster yet was never seen: the teardown deleted its
        // object with the others, and there is nobody to ask the rules for.
        Belonging::Governed | Belonging::TearingDown => {}
    }
    if !cluster.is_torn_down() {
        return Ok(ClusterState::Cluster);
    }
    let teardown = cluster.status.as_ref().and_then(|s| s.teardown.as_ref());
    let policy = teardown.map_or(cluster.spec.deletion_policy, |t| t.policy);
    Ok(match policy {
        ichor_api::cluster::DeletionPolicy::Orphan => ClusterState::TeardownOrphan {
            may_finish: teardown.is_none_or(|t| t.may_finish),
        },
        ichor_api::cluster::DeletionPolicy::Reset => ClusterState::TeardownReset {
            turn: !facts.is_control_plane()
                || !machines
                    .iter()
                    .any(|m| !m.is_control_plane() && m.has_finalizer()),
        },
    })
}
