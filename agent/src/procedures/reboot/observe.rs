//! Reads the state on which one step of a reboot or shutdown is decided.

use std::sync::Arc;
use std::time::Duration;

use ichor_api::installation::Installation;
use ichor_api::machine::{EntryState, MachineIdentity};
use ichor_api::operation::{NodeAction, OperationMachine, OperationPhase};
use ichor_api::recovery::Recovery;
use ichor_api::rollout::AwaitedDaemonSet;
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_machine_config::boot::is_reverting;
use ichor_machine_config::on_record;
use ichor_rollout::Hold;
use ichor_rules::Check;
use ichor_rules::availability::{Repair, Symptoms};
use ichor_rules::owners::member_id_of;
use ichor_rules::peers::Peers;
use ichor_rules::taken_back::with_taken_back;
use ichor_talos::TalosClient;
use ichor_talos::config::TalosConfig;
use kube::Client;

use super::assess::{check_member, identify, impossible, node_ready};
use super::decide::{DaemonSetFact, InstallFact, Limits, MemberError, Seen, Snapshot};
use super::expiry::has_expired;
use super::state::{State, Timer};
use super::{daemon_sets, install};
use crate::engine::rollout::{BootOutcome, Checkpoint, Orders, Rollout, Staging, Subject};
use crate::engine::steps::Run;
use crate::error::PassError;
use crate::probe::etcd::{self, History, Observation};
use crate::probe::facts::{DrainFact, NodeFact};
use crate::probe::owner::{self, Owner};
use crate::probe::peers::{self, maintenance};
use crate::probe::{api_server, control_plane, machines};
use crate::probe::{complete, look, node_name, read_node};
use crate::runtime::context::Context;
use crate::runtime::time::elapsed;
use crate::runtime::waiters::Priority;
use crate::safeguards::{Checked, Safeguards};
use ichor_api::reason::Reason;
use ichor_k8s::reader::FreshMachines;
use ichor_rules::disruption::Disruption;

/// Boxed, because every move of these objects takes several KiB of stack in an unoptimized build.
pub type Observed = Box<Inputs>;

/// The facts for one decision, and the objects and connections to act on.
pub struct Inputs {
    pub snapshot: Snapshot,
    pub rollout: Arc<dyn Rollout>,
    pub orders: Orders,
    pub operation: TalosOperation,
    pub machine: Option<TalosMachine>,
    pub cluster: Option<TalosCluster>,
    pub config: Option<Arc<TalosConfig>>,
    /// The connection on which the machine was identified.
    pub talos: Option<TalosClient>,
    /// A client for the Kubernetes cluster that the machine belongs to.
    pub kubernetes: Option<Client>,
    pub node: Option<String>,
    /// Whether the machine is etcd's only voter.
    pub is_sole_voter: bool,
    pub checked: Option<Checked>,
    pub install: Box<install::Details>,
    /// The DaemonSets that have not recovered from the reboot.
    pub lost: Vec<AwaitedDaemonSet>,
    /// The state of the Node just before the reboot.
    pub baseline: Option<Box<Recovery>>,
    /// Set by a drain that is blocked.
    pub blocking_pod: Option<ichor_api::machine::DrainPodStatus>,
    /// The result of the last drain pass, as the operation stores that result.
    pub drain: Option<ichor_api::machine::DrainStatus>,
}

impl Inputs {
    /// The machine's entry in the operation's status.
    pub fn entry(&self) -> Option<&OperationMachine> {
        self.operation.entry(&self.snapshot.machine)
    }

    pub fn installation(&self) -> Option<&Installation> {
        self.machine.as_ref()?.installation()
    }

    pub fn priority(&self) -> Priority {
        let symptoms = Symptoms {
            reverts_boot: self.machine.as_ref().is_some_and(is_reverting),
            ..Symptoms::of_node(self.snapshot.node_ready)
        };
        if symptoms.repair().is_some() {
            Priority::Repair
        } else {
            self.orders.priority
        }
    }

    pub fn is_paused_for(&self, reason: Reason) -> bool {
        self.entry()
            .is_some_and(|m| m.phase == OperationPhase::Paused && m.reason == reason)
    }

    pub fn subject(&self) -> Subject<'_> {
        Subject {
            operation: &self.operation,
            name: &self.snapshot.machine,
            machine: self.machine.as_ref(),
            cluster: self.cluster.as_ref(),
        }
    }
}

pub(super) async fn observe(
    ctx: &Context,
    rollout: &Arc<dyn Rollout>,
    name: &str,
    run: &mut Run<State>,
) -> Result<Observed, PassError> {
    let (namespace, cluster_name) = (run.operation.namespace.as_str(), &run.cluster);
    let operation: Option<TalosOperation> = ctx.reader.get(namespace, &run.operation.name).await?;
    let operation = operation
        .filter(|found| found.metadata.uid.as_ref() == Some(&run.operation.uid))
        .ok_or(PassError::Gone)?;
    let entry = operation.entry(name);
    let left_boot = entry.and_then(|m| m.boot_id.clone());
    let recovered = entry.is_some_and(|m| m.recovered_at.is_some());
    // Only the checks before the call can depend on other workers.
    let machines = if left_boot.is_some() {
        machines::related(ctx, namespace, cluster_name, name).await?
    } else {
        machines::for_reboot(ctx, namespace, cluster_name, name).await?
    };
    let machine = machines
        .iter()
        .find(|m| m.metadata.name.as_deref() == Some(name))
        .cloned();

    // The final check before a call also appears to have no lock.
    let asks = left_boot.is_none() && (!run.lock.is_held() || run.state.contested);
    let (owner, cluster) = match machine.as_ref().filter(|_| asks) {
        Some(found) => {
            // Match by node ID and name only, because Talos itself reports which Node this is.
            let recorded = found.identity();
            let marks = MachineIdentity {
                node_id: recorded.node_id,
                node_name: recorded.node_name,
                ..MachineIdentity::default()
            };
            let (owner, clusters) = owner::read_all(ctx, found, &marks).await?;
            let cluster = clusters.into_iter().find(|cluster| {
                cluster.metadata.namespace.as_deref() == Some(namespace)
                    && cluster.metadata.name.as_ref() == Some(cluster_name)
            });
            (owner, cluster)
        }
        None => (None, ctx.reader.get(namespace, cluster_name).await?),
    };
    run.state.contested = owner.is_some();
    let taken = |owner: Owner| format!("TalosMachine {} manages the same machine", owner.name);

    let subject = Subject {
        operation: &operation,
        name,
        machine: machine.as_ref(),
        cluster: cluster.as_ref(),
    };
    let orders = rollout.orders(subject).ok_or(PassError::Gone)?;
    let (request, paused) = (&orders.request, orders.pause.is_some());
    let now = ctx.clock.now();
    if std::mem::replace(&mut run.state.was_paused, paused) && !paused {
        // A resume restarts every wait.
        run.state.timers.note(&Timer::Away, false, now);
        run.state.drain.restart();
    }
    let snapshot = Snapshot {
        machine: request.machine_ref.name.clone(),
        shutdown: request.action == NodeAction::Shutdown,
        impossible: impossible(request, machine.as_ref(), cluster.as_ref())
            .or_else(|| owner.map(taken)),
        cancelled: operation.is_being_deleted(),
        paused,
        started: orders.in_flight != Some(false),
        skip: orders.skip.clone(),
        gives_way: None,
        lock_held: run.lock.is_held(),
        seen: Seen::Silent("the machine was not probed".into()),
        node_ready: None,
        member: Err(MemberError::NoList),
        static_pods: Some("their state was not read".into()),
        recovered,
        daemon_sets: DaemonSetFact::Starting("the DaemonSets were not read".into()),
        tries: false,
        staging: None,
        storage: None,
        boot: BootOutcome::Settled,
        install: InstallFact::Settled,
        checks: Vec::new(),
        intent: None,
        drained: run.state.drained,
        drain: run.state.drain.fact.clone(),
        rival: None,
        forfeit_tried: run.state.forfeit_tried,
        // Only a user's consent expires.
        waited: orders
            .blocked_since
            .as_ref()
            .filter(|_| !operation.is_automatic())
            .map(elapsed)
            .unwrap_or_default(),
        away: lasted(run, Timer::Away, left_boot.is_some(), now),
        left_boot,
        limits: Limits {
            begin: ctx.settings.hold_after,
            leave_boot: ctx.settings.reset_not_started,
            come_back: ctx.settings.return_wait,
        },
    };
    let mut observed = Box::new(Inputs {
        snapshot,
        rollout: Arc::clone(rollout),
        orders,
        operation,
        machine,
        cluster,
        config: None,
        talos: None,
        kubernetes: None,
        node: None,
        is_sole_voter: false,
        checked: None,
        install: Box::default(),
        lost: Vec::new(),
        baseline: None,
        blocking_pod: None,
        drain: None,
    });
    Box::pin(probe(ctx, run, &mut observed, &machines, now)).await?;
    Box::pin(install::observe(ctx, &mut observed)).await;
    // The drain itself degrades the storage.
    if let Some(managed) = &observed.kubernetes
        && run.state.drain.started.is_none()
        && !run.state.drained
        && observed.snapshot.left_boot.is_none()
        && observed.snapshot.node_ready == Some(true)
        && observed.priority() != Priority::Repair
    {
        observed.snapshot.storage = rollout
            .before_single(managed, observed.subject())
            .await
            .err();
    }
    run.queue_behind_recovery(ctx, observed.priority(), &observed.snapshot.checks);
    observed.snapshot.rival = run.drain_rival(ctx, observed.priority(), &run.state.drain);
    if observed.snapshot.left_boot.is_some()
        && (recovered || observed.snapshot.node_ready == Some(true))
    {
        Box::pin(daemon_sets::observe(ctx, &mut run.state, &mut observed)).await;
    }
    if run.state.drain.started.is_some()
        && !run.state.drained
        && observed.snapshot.left_boot.is_none()
    {
        let at = if run.state.drain.fact == DrainFact::Open {
            Checkpoint::Drain
        } else {
            Checkpoint::BlockedDrain
        };
        observed.snapshot.gives_way = rollout.gives_way(ctx, observed.subject(), at).await;
    }
    Ok(observed)
}

/// Completes `observed` from Talos, the Node and etcd.
async fn probe(
    ctx: &Context,
    run: &mut Run<State>,
    observed: &mut Observed,
    machines: &FreshMachines,
    now: Duration,
) -> Result<(), PassError> {
    let (Some(found), Some(of)) = (&observed.machine, &observed.cluster) else {
        return Ok(());
    };
    let (operation, request) = (&observed.operation, &observed.orders.request);
    let snapshot = &mut observed.snapshot;
    let config = ctx.credentials.talos(of).await;
    let kubernetes = ctx.credentials.kubernetes(of).await;
    let uid = of.metadata.uid.clone().unwrap_or_default();
    let is_starting = snapshot.left_boot.is_none() && observed.orders.pause != Some(Hold::Failed);
    let ((target, talos), mut observation, mut peers) = tokio::join!(
        look(ctx, found, config.as_deref(), false),
        async {
            let config = config.as_ref().ok().filter(|_| found.is_control_plane())?;
            let known = with_taken_back(of, machines);
            // The other control planes provide the member list, if there are any.
            let others = (etcd::asked(&known).len() > 1).then_some(snapshot.machine.as_str());
            Some(etcd::observe(ctx, config, &known, History::of(Some(of)), others).await)
        },
        async {
            match (&kubernetes, &config) {
                (Ok(client), Ok(config)) if is_starting && found.is_control_plane() => {
                    peers::read(ctx, client, config, machines, &request.machine_ref.name).await
                }
                (Err(error), _) if is_starting && found.is_control_plane() => Peers::unknown(error),
                _ => Peers::default(),
            }
        }
    );
    peers.may_repair = ichor_fleet::requests::may_repair(operation, found);
    if let Some(observation) = &mut observation {
        etcd::note(ctx, &uid, observation).await;
    }
    let target = complete(target, observation.as_ref());
    let node = read_node(&kubernetes, found, &target).await;
    snapshot.node_ready = node_ready(&node, &target);
    if snapshot.left_boot.is_none() {
        snapshot.paused = observed.orders.holds(snapshot.node_ready);
    }
    let symptoms = Symptoms {
        reverts_boot: !snapshot.shutdown && is_reverting(found),
        rolls_back: operation.spec.rollback.is_some(),
        ..Symptoms::of_node(snapshot.node_ready)
    };
    // After a failed boot, a sole control plane has no etcd or API.
    let is_repair = symptoms.repair() == Some(Repair::Boot);
    let repairs_sole_voter =
        is_repair && found.is_control_plane() && etcd::asked(machines).len() == 1;
    snapshot.drained |= is_repair && snapshot.node_ready != Some(true);
    let relied_on = if repairs_sole_voter {
        &NodeFact::NotAsked
    } else {
        &node
    };
    snapshot.seen = identify(found, target, relied_on);
    // Unlike a control plane, whose etcd member may still vote, a stuck worker must not keep a rollout's lock.
    if let Seen::Machine(answer) = &snapshot.seen
        && snapshot.left_boot.as_ref() == Some(&answer.boot_id)
        && !answer.running
        && snapshot.away >= snapshot.limits.leave_boot
        && !found.is_control_plane()
        && observed.orders.in_flight.is_some()
    {
        snapshot.seen = Seen::Silent(format!(
            "it is stuck in the Talos stage {} and needs a power cycle",
            answer.stage
        ));
    }
    if let (Some(left), false) = (&snapshot.left_boot, snapshot.shutdown) {
        snapshot.boot = observed.rollout.after_reboot(found, left);
        if matches!(
            (&snapshot.boot, &snapshot.seen),
            (BootOutcome::Verifying(_), Seen::Machine(_))
        ) {
            ctx.wake(found);
        }
    }
    if let (None, Seen::Machine(_), Some(talos)) = (&snapshot.left_boot, &snapshot.seen, &talos) {
        match has_expired(operation, talos).await {
            Ok(false) => {}
            Ok(true) => {
                snapshot.impossible.get_or_insert(format!(
                    "the request expired without being sent, because {} has booted since. Repeat the command if it is still needed",
                    snapshot.machine
                ));
            }
            Err(error) => snapshot.seen = Seen::Silent(error.to_string()),
        }
    }
    if found.is_control_plane() {
        snapshot.member = check_member(&snapshot.machine, observation.as_ref());
        if let (Seen::Machine(answer), NodeFact::Present { name, .. }) = (&snapshot.seen, &node)
            && let (Some(talos), Ok(client)) = (&talos, &kubernetes)
            && snapshot.left_boot.is_some()
            && snapshot.node_ready == Some(true)
        {
            let serving = Box::pin(api_server::serving(ctx, found, talos)).await;
            let rebooted_at = found
                .recovery()
                .filter(|record| record.boot_id == snapshot.left_boot)
                .map(|record| &record.changed_at);
            let checked = Box::pin(control_plane::recovered(
                client,
                talos,
                name,
                answer,
                serving,
                rebooted_at,
            ))
            .await;
            snapshot.static_pods = checked.err().map(|cause| cause.to_string());
        }
    } else {
        (snapshot.member, snapshot.static_pods) = (Ok(()), None);
    }
    snapshot.intent = run.observe_intent(ctx, found, now).await?;
    if is_starting {
        let answer = match &snapshot.seen {
            Seen::Machine(answer) => Some(answer),
            _ => None,
        };
        let member_id = answer.and_then(|answer| answer.member_id);
        // The tool that has cordoned this control plane continues with the next one once this one is
        // Ready. Only an operation for this machine alone may reboot it meanwhile.
        let is_one_of_several = operation.entries().len() > 1;
        if let Ok(client) = &kubernetes
            && found.is_control_plane()
            && is_one_of_several
            && !is_repair
            && etcd::asked(machines).len() > 1
        {
            peers.concerns.extend(maintenance(client, found).await);
        }
        let may_be_last = found.consents(names::ALLOW_LAST_WORKER);
        let safeguards = Safeguards {
            cluster: of,
            machine: found,
            machines,
            etcd: observation.as_ref(),
            member_id: member_id.or_else(|| member_id_of(found)),
            peers: Some(&peers),
            symptoms,
            allows_downtime: request.is_override() || (may_be_last && !found.is_control_plane()),
            counts_foreign_nodes: !snapshot.shutdown,
            waits_for_others: !operation.is_rollout(),
            requester: &run.operation.uid,
            lists_clusters: false,
            reads_directly: run.reads_directly(),
        };
        let disruption = if repairs_sole_voter {
            Disruption::RepairSoleVoter
        } else {
            Disruption::Reboot
        };
        let checked = Box::pin(safeguards.check(ctx, disruption)).await?;
        snapshot.checks = checked.checks().to_vec();
        observed.checked = Some(checked);
        // The installer validates only the active configuration, so an upgrade stages nothing.
        if !snapshot.shutdown
            && !operation.installs_talos()
            && of.restore_hold().is_none()
            && snapshot.checks.iter().all(Check::passes)
        {
            let timer = &mut run.state.staging;
            let subject = Subject {
                operation,
                name: &request.machine_ref.name,
                machine: Some(found),
                cluster: Some(of),
            };
            let boot = answer.map(|answer| answer.boot_id.as_str());
            match observed
                .rollout
                .before_reboot(ctx, timer, subject, machines, boot)
            {
                Staging::Settled => {}
                Staging::Awaited(message) => snapshot.staging = Some(message),
                Staging::Impossible(message) => {
                    snapshot.skip = snapshot.skip.take().or(Some(message));
                }
            }
        }
        let tries = on_record(found)
            .iter()
            .any(|e| e.state == EntryState::Tried);
        // Talos has ended an older trial, whatever the status says.
        let tried = lasted(run, Timer::Trial, tries, now);
        snapshot.tries = tries && tried < ctx.settings.configuration_trial;
    }
    let members = observation.as_ref().and_then(Observation::members);
    observed.is_sole_voter = members.is_some_and(|members| members.voters().count() == 1);
    observed.node = match node {
        NodeFact::Present { name, .. } | NodeFact::Missing { name } => Some(name),
        NodeFact::NotAsked | NodeFact::Unknown { .. } => node_name(found, None),
    };
    observed.config = config.ok();
    observed.talos = talos;
    observed.kubernetes = kubernetes.ok();
    Ok(())
}

fn lasted(run: &mut Run<State>, timer: Timer, holds: bool, now: Duration) -> Duration {
    run.state
        .timers
        .note(&timer, holds, now)
        .unwrap_or_default()
}
