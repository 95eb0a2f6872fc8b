//! Reads the state on which one step of a reboot or shutdown is decided.

use std::sync::Arc;
use std::time::Duration;

use ichor_api::machine::{EntryState, MachineIdentity};
use ichor_api::operation::{NodeAction, NodeOperation, OperationMachine};
use ichor_api::{TalosCluster, TalosMachine, TalosOperation, names};
use ichor_machine_config::boot::is_reverting;
use ichor_rules::Check;
use ichor_rules::belonging::{Belonging, belonging};
use ichor_rules::etcd::{LiveEtcd, Member, Target, away, nobody_else_leaves, why_unhealthy};
use ichor_rules::owners::member_id_of;
use ichor_rules::shell::Command;
use ichor_rules::taken_back::with_taken_back;
use ichor_talos::TalosClient;
use ichor_talos::config::TalosConfig;
use kube::Client;

use super::decide::{Limits, Seen, Snapshot};
use super::expiry::has_expired;
use crate::cluster::etcd::{self, Observation};
use crate::cluster::facts::{DrainFact, NodeFact, TargetFact};
use crate::cluster::last_worker;
use crate::cluster::owner::{self, Owner};
use crate::cluster::peers::leaving;
use crate::cluster::probe::{complete, look, node_fact, node_name};
use crate::engine::intent::intent_facts;
use crate::engine::memory::{Lasting, Memory};
use crate::engine::{GatherError, elapsed};
use crate::procedures::configure::{self, BootOutcome};
use crate::procedures::remove::checks::duplicate_cluster;
use crate::procedures::remove::observe::ever_listed;
use crate::procedures::remove::waiting::waits_for_lock;
use crate::runtime::context::Context;

/// One pass' facts, and what the performer needs to act on them.
pub(super) struct Gathered {
    pub snapshot: Snapshot,
    pub operation: TalosOperation,
    pub machine: Option<TalosMachine>,
    pub cluster: Option<TalosCluster>,
    pub config: Option<Arc<TalosConfig>>,
    /// The connection over which the machine was looked at.
    pub talos: Option<TalosClient>,
    /// The cluster whose Node the machine is.
    pub kubernetes: Option<Client>,
    /// Name of that Node.
    pub node: Option<String>,
    /// Whether the machine is etcd's only voter.
    pub is_sole_voter: bool,
}

/// Reads everything for one pass of the operation that was `seen`.
pub(super) async fn gather(
    ctx: &Context,
    seen: &TalosOperation,
    memory: &mut Memory,
) -> Result<Gathered, GatherError> {
    let namespace = seen.metadata.namespace.as_deref().unwrap_or_default();
    let name = seen.metadata.name.as_deref().unwrap_or_default();
    let cluster_name = &seen.spec.cluster_ref.name;
    let operation = ctx.reader.get::<TalosOperation>(namespace, name).await?;
    let operation = operation
        .filter(|found| found.metadata.uid == seen.metadata.uid)
        .ok_or(GatherError::Gone)?;
    let asked = operation.current().ok_or(GatherError::Gone)?;
    let machines = ctx.reader.machines_of(namespace, cluster_name).await?;
    let is_it = |m: &&TalosMachine| m.metadata.name.as_ref() == Some(&asked.machine_ref.name);
    let machine = machines.iter().find(is_it).cloned();
    let status = operation.status.clone().unwrap_or_default();
    let own = |m: &&OperationMachine| m.name == asked.machine_ref.name;
    let left_boot = status.machines.iter().find(own);
    let left_boot = left_boot.and_then(|m| m.boot_id.clone());

    // The last look before a call has no lock.
    let asks = left_boot.is_none() && (!memory.holds_lock() || memory.contested);
    let (owner, cluster) = match machine.as_ref().filter(|_| asks) {
        Some(found) => {
            // Talos itself says which Node it is.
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
    memory.contested = owner.is_some();
    let taken = |owner: Owner| format!("TalosMachine {} manages the same machine", owner.name);

    let paused = super::is_paused(&operation);
    let now = ctx.clock.now();
    if !paused && status.hold.is_some() && memory.continued != status.hold {
        // A person lets it go on: every wait begins anew.
        memory.continued.clone_from(&status.hold);
        memory.lasting.note(&Lasting::Away, false, now);
        memory.drain = DrainFact::Open;
        memory.drain_started = None;
    }
    let mut snapshot = Snapshot {
        machine: asked.machine_ref.name.clone(),
        shutdown: asked.action == NodeAction::Shutdown,
        impossible: impossible(&asked, machine.as_ref(), cluster.as_ref())
            .or_else(|| owner.map(taken)),
        cancelled: operation.is_being_deleted(),
        paused,
        lock_held: memory.holds_lock(),
        seen: Seen::Silent("the machine was not probed".into()),
        node_ready: None,
        member: Ok(()),
        tries: false,
        staging: None,
        boot: BootOutcome::Settled,
        checks: Vec::new(),
        intent: None,
        drained: memory.drained,
        drain: memory.drain.clone(),
        removal_waits: None,
        forfeit_tried: memory.forfeit_tried,
        waited: status
            .blocked_since
            .as_ref()
            .map(elapsed)
            .unwrap_or_default(),
        away: lasted(memory, Lasting::Away, left_boot.is_some(), now),
        left_boot,
        limits: Limits {
            begin: ctx.settings.hold_after,
            leave_boot: ctx.settings.reset_not_started,
            come_back: ctx.settings.return_wait,
        },
    };
    let (Some(found), Some(of)) = (&machine, &cluster) else {
        return Ok(Gathered {
            snapshot,
            operation,
            machine,
            cluster,
            config: None,
            talos: None,
            kubernetes: None,
            node: None,
            is_sole_voter: false,
        });
    };

    let credentials = ctx.credentials.talos(of).await;
    let (config, refused) = match credentials {
        Ok(config) => (Some(config), None),
        Err(error) => (None, Some(error)),
    };
    let kubernetes = ctx.credentials.kubernetes(of).await;
    let uid = of.metadata.uid.clone().unwrap_or_default();
    let judged = snapshot.left_boot.is_none() && !paused;
    let ((target, talos), mut observation, leaving) = tokio::join!(
        look(ctx, found, config.as_deref(), refused.as_ref(), false),
        async {
            let config = config.as_ref().filter(|_| found.is_control_plane())?;
            let known = with_taken_back(of, &machines);
            let deadline = ctx.settings.etcd_deadline;
            // The other control planes provide the member list, if there are any.
            let others = (etcd::asked(&known).len() > 1).then_some(snapshot.machine.as_str());
            Some(etcd::observe(config, &known, ever_listed(Some(of)), others, deadline).await)
        },
        async {
            match (&kubernetes, &config) {
                (Ok(client), Some(config)) if judged && found.is_control_plane() => {
                    leaving(ctx, client, config, &machines, &asked.machine_ref.name).await
                }
                _ => Vec::new(),
            }
        }
    );
    if let Some(observation) = &mut observation {
        ctx.etcd.note(&uid, observation, ctx.clock.now()).await;
    }
    let target = complete(target, observation.as_ref());
    let node = match &kubernetes {
        Ok(client) => node_fact(client, found, &target).await,
        Err(error) => NodeFact::Unknown {
            why: error.to_string(),
        },
    };
    snapshot.node_ready = node_ready(&node, &target);
    // The reboot that reverts a failed boot is a repair. A sole control plane has no etcd or API then.
    let is_repair = !snapshot.shutdown && is_reverting(found);
    let repairs_sole_voter =
        is_repair && found.is_control_plane() && etcd::asked(&machines).len() == 1;
    snapshot.drained |= is_repair && snapshot.node_ready != Some(true);
    snapshot.seen = judge(
        found,
        target,
        if repairs_sole_voter {
            &NodeFact::NotAsked
        } else {
            &node
        },
    );
    if let (Some(left), false) = (&snapshot.left_boot, snapshot.shutdown) {
        snapshot.boot = configure::after_reboot(found, left);
        if matches!(
            (&snapshot.boot, &snapshot.seen),
            (BootOutcome::Verifying(_), Seen::Machine(_))
        ) {
            ctx.wake(found);
        }
    }
    if let (None, Seen::Machine(_), Some(talos)) = (&snapshot.left_boot, &snapshot.seen, &talos) {
        match has_expired(&operation, talos).await {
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
        snapshot.member = member(&snapshot.machine, observation.as_ref());
    }
    let own = super::lock_operation(&operation).to_string();
    let intent = found.status.as_ref().and_then(|s| s.intent.as_ref());
    let ours = intent.is_some_and(|intent| intent.operation == own);
    let facts = intent_facts(ctx, found, memory, now).await?;
    snapshot.intent = facts.map(|facts| (facts, ours));
    if judged {
        if found.is_control_plane() {
            let live = observation.as_ref().map(|o| &o.live);
            let own_member = match &snapshot.seen {
                Seen::Machine(answer) => answer.member_id,
                _ => None,
            };
            let own_member = own_member.or_else(|| member_id_of(found));
            if !repairs_sole_voter {
                snapshot.checks = away_checks(own_member, live, &asked, &leaving);
            }
        } else {
            let waived =
                is_repair || asked.is_override() || found.consents(names::ALLOW_LAST_WORKER);
            snapshot.checks =
                vec![Box::pin(last_worker::check(ctx, of, &machines, found, waived)).await];
        }
        snapshot.checks.extend(duplicate_cluster(of));
        if !snapshot.shutdown
            && of.restore_hold().is_none()
            && snapshot.checks.iter().all(Check::passes)
        {
            snapshot.staging =
                configure::before_reboot(ctx, &mut memory.configure, &operation, found, &machines);
        }
        let status = found.status.iter();
        let mut given = status.flat_map(|status| &status.configuration);
        let tries = given.any(|own| own.state == EntryState::Tried);
        // Later it is over, whatever is still on record of it.
        let tried = lasted(memory, Lasting::Tries, tries, now);
        snapshot.tries = tries && tried < ctx.settings.configuration_trial;
        let removal = machines.iter().find(|other| waits_for_lock(other));
        snapshot.removal_waits = removal.and_then(|other| other.metadata.name.clone());
    }
    let members = observation.as_ref().and_then(Observation::members);
    Ok(Gathered {
        snapshot,
        is_sole_voter: members.is_some_and(|members| members.voters().count() == 1),
        node: match node {
            NodeFact::Present { name, .. } | NodeFact::Missing { name } => Some(name),
            NodeFact::NotAsked | NodeFact::Unknown { .. } => node_name(found, None),
        },
        operation,
        machine,
        cluster,
        config,
        talos,
        kubernetes: kubernetes.ok(),
    })
}

fn lasted(memory: &mut Memory, what: Lasting, is_so: bool, now: Duration) -> Duration {
    memory.lasting.note(&what, is_so, now).unwrap_or_default()
}

/// Why the machine cannot be rebooted or powered off, now or later.
fn impossible(
    asked: &NodeOperation,
    machine: Option<&TalosMachine>,
    cluster: Option<&TalosCluster>,
) -> Option<String> {
    let name = &asked.machine_ref.name;
    let Some(machine) = machine else {
        return Some(format!(
            "TalosMachine {name} does not exist in this cluster"
        ));
    };
    if machine.is_being_deleted() {
        return Some(format!("{name} is being removed"));
    }
    if cluster.is_some_and(|c| c.status.as_ref().is_some_and(|s| s.teardown.is_some())) {
        return Some("the machine's TalosCluster is being deleted".to_owned());
    }
    if belonging(machine, cluster) != Belonging::Governed {
        return Some(format!(
            "the TalosCluster of {name} was deleted or recreated"
        ));
    }
    (!machine.has_finalizer() || machine.identity().node_id.is_none()).then(|| {
        format!(
            "Ichor has not identified {name} as a member of this cluster yet. To see why: {}",
            Command::new("kubectl ichor status").arg(name)
        )
    })
}

/// Whether the machine's Node is Ready in the boot that answers: what was said of it in the boot
/// before stands there for a while.
pub(super) fn node_ready(node: &NodeFact, target: &TargetFact) -> Option<bool> {
    match (node, target) {
        (NodeFact::Present { ready, boot_id, .. }, TargetFact::Answers(answer)) => {
            Some(*ready && (boot_id.is_empty() || *boot_id == answer.boot_id))
        }
        (NodeFact::Present { ready, .. }, _) => Some(*ready),
        (NodeFact::Missing { .. }, _) => Some(false),
        (NodeFact::NotAsked | NodeFact::Unknown { .. }, _) => None,
    }
}

/// Whether it is the recorded machine that answers.
fn judge(machine: &TalosMachine, target: TargetFact, node: &NodeFact) -> Seen {
    let recorded = machine.identity();
    let address = &machine.spec.address;
    match (target, node) {
        (TargetFact::Answers(answer), _)
            if recorded.node_id.as_ref() != Some(&answer.node_id)
                || recorded.hardware_uuid.as_deref().unwrap_or_default()
                    != answer.hardware_uuid =>
        {
            Seen::Other(format!(
                "the machine at {address} is a different one or was reinstalled (hardware UUID {}, Talos node ID {}). Check spec.address",
                answer.hardware_uuid, answer.node_id
            ))
        }
        (TargetFact::Answers(_), NodeFact::Unknown { why }) => Seen::Other(why.clone()),
        (TargetFact::Answers(answer), _) => Seen::Machine(answer),
        (TargetFact::Maintenance { .. }, _) => Seen::Other(format!(
            "the machine at {address} is in maintenance mode: it has lost its configuration"
        )),
        (TargetFact::Silent { why }, _) => Seen::Silent(why),
        (TargetFact::Credentials { why }, _) => Seen::Refuses(why),
    }
}

/// What is wrong with the etcd member of control plane `name`.
fn member(name: &str, observation: Option<&Observation>) -> Result<(), String> {
    let Some(members) = observation.and_then(Observation::members) else {
        return Err("etcd has no reachable leader".to_owned());
    };
    let is_own = |m: &&Member| m.machine.as_deref() == Some(name);
    match members.all.iter().find(is_own) {
        Some(member) if member.healthy_voter() => Ok(()),
        Some(member) => Err(why_unhealthy(&[member])),
        None => Err("the machine is not in etcd's member list".to_owned()),
    }
}

fn away_checks(
    member_id: Option<u64>,
    live: Option<&LiveEtcd>,
    asked: &NodeOperation,
    leaving: &[String],
) -> Vec<Check> {
    let name = &asked.machine_ref.name;
    let target = Target {
        machine: name,
        member_id,
        unhealthy_long: false,
    };
    let unknown = LiveEtcd::NoList {
        endpoints: Vec::new(),
        no_leader_for_long: false,
    };
    vec![
        away(live.unwrap_or(&unknown), target, asked.is_override()),
        nobody_else_leaves(name, leaving),
    ]
}
