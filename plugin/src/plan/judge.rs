//! Passes the agent's last report to the safety rules, and words their results for a plan. No I/O.

use std::collections::BTreeSet;

use ichor_api::cluster::{EtcdStatus, LockStatus};
use ichor_api::conditions::{
    BlockedReason, HEALTHY, MachineReadyReason, READY, REMOVAL as REMOVAL_CONDITION,
};
use ichor_api::obstacle::Obstacle;
use ichor_api::operation::NodeOperation;
use ichor_api::{
    Condition, ConditionStatus, TalosCluster, TalosMachine, TalosOperation, TalosOperationSpec,
    names,
};
use ichor_diagnosis::ETCD_STALE_AFTER;
use ichor_diagnosis::age::{Clock, human, seconds_between};
use ichor_diagnosis::reachability::is_cut_off;
use ichor_fleet::requests::{allows_downtime, may_repair};
use ichor_machine_config::boot::is_reverting;
use ichor_machine_config::disruption::disrupted;
use ichor_rules::availability::{Symptoms, has_failed, reported_node_ready};
use ichor_rules::belonging::{Belonging, belonging};
use ichor_rules::disruption::{Disruption, Safeguard, reported_duplicate};
use ichor_rules::etcd::{Alarm, Health, ListedMember, LiveEtcd, Member, Members, Target};
use ichor_rules::membership::is_member;
use ichor_rules::owners::{member_id_of, owners_on_record};
use ichor_rules::peers::{Concern, Outage, Peers, is_peer};
use ichor_rules::verdict::Rule;
use ichor_rules::{
    ApprovedControlPlanes, Check, Company, Verdict, count, deletion, evaluate, transition,
};
use ichor_storage as local_data;
use ichor_text as text;
use ichor_text::lock_holder;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use k8s_openapi::jiff::SignedDuration;

use crate::client::resources::name_of;

/// The state of the cluster lock, as far as the caller can read it.
#[derive(Clone, Debug)]
pub enum Lock {
    /// The Lease from the API server. `None` means that it does not exist, so the lock is free.
    Lease(Option<Box<Lease>>),
    /// The caller cannot read the Lease, so the agent's last report is used.
    Reported,
}

/// The inputs to the rules.
#[derive(Debug)]
pub struct Facts<'a> {
    /// The machine to remove.
    pub machine: &'a TalosMachine,
    /// The TalosCluster that the machine refers to.
    pub cluster: Option<&'a TalosCluster>,
    /// Every machine of that cluster.
    pub machines: &'a [TalosMachine],
    /// The operations of that cluster, if the caller can list them.
    pub operations: &'a [TalosOperation],
    /// The approved control planes that count as voters.
    pub counted: &'a ApprovedControlPlanes,
    /// The other control planes that someone has cordoned, if the plan looks for them.
    pub cordons: Option<&'a [Concern]>,
    /// A Node without a TalosMachine that counts as a worker.
    pub foreign_worker: Option<&'a str>,
    /// The cluster lock.
    pub lock: &'a Lock,
    /// The operation that restarts the machine. `None` is a removal.
    pub request: Option<&'a TalosOperation>,
    /// Whether the caller has the verb `override` on the machine. Checked only when it could change
    /// the result.
    pub may_override: bool,
    /// The current time.
    pub clock: Clock,
}

/// Runs the checks that do not read the Node, in the order that a removal runs them.
pub fn checks(facts: &Facts<'_>) -> Vec<Check> {
    let name = name_of(&facts.machine.metadata);
    let cluster = &facts.machine.spec.cluster_ref.name;
    let unmanaged = |reason, state: &str| {
        let message =
            format!("TalosCluster {cluster} {state}, so the agent does not act on the machine");
        let wait = Check::wait(Rule::Cluster, reason, None, message);
        vec![allow_delete(facts), wait]
    };
    let mut checks = match belonging(facts.machine, facts.cluster) {
        Belonging::Governed | Belonging::Missing
            if facts.request.is_none() && is_unadopted(facts.machine) =>
        {
            untouched(facts, &format!("{name} was never approved"))
        }
        Belonging::Governed => governed(facts),
        Belonging::TearingDown => {
            let message = format!(
                "TalosCluster {cluster} is being deleted with all its TalosMachines, so the quorum and last-worker checks do not apply"
            );
            vec![Check::proceed(Rule::Cluster, None, message)]
        }
        Belonging::Missing => unmanaged(BlockedReason::ClusterMissing, "does not exist"),
        Belonging::Replaced { uid } => unmanaged(
            BlockedReason::ClusterReplaced,
            &format!("was recreated (UID {uid}) after the machine was adopted"),
        ),
    };
    checks.extend(under_way(facts));
    checks
}

/// Describes the downtime for which the rules would block an ordinary reboot.
pub fn downtime(facts: &Facts<'_>) -> Option<String> {
    let ordinary = TalosOperation::new("", TalosOperationSpec::default());
    let request = Some(&ordinary);
    let checks = checks(&Facts { request, ..*facts });
    let effect = match checks.iter().find(|c| c.prevents_downtime())?.reason() {
        Some(BlockedReason::LastWorker) => "workloads will have no Node to run on",
        _ => "the Kubernetes API will be down",
    };
    let name = name_of(&facts.machine.metadata);
    Some(format!("Warning: {effect} while {name} reboots."))
}

/// Whether deleting the TalosMachine leaves the agent nothing to do.
pub fn is_unadopted(machine: &TalosMachine) -> bool {
    !machine.spec.approved && !machine.has_finalizer()
}

/// The checks of a removal that leaves the machine as it is, because of `cause`.
fn untouched(facts: &Facts<'_>, cause: &str) -> Vec<Check> {
    let message =
        format!("{cause}, so only this TalosMachine is deleted and the machine is not changed");
    let removal = Check::proceed(Rule::Removal, None, message);
    vec![allow_delete(facts), removal]
}

fn allow_delete(facts: &Facts<'_>) -> Check {
    let key = names::ALLOW_DELETE;
    // A missing annotation passes, because `remove` sets it. `kubectl delete` would be rejected.
    let message = if facts.machine.consents(key) {
        format!("annotation {key} is set")
    } else if facts.machine.reset().is_some() {
        format!("a reset does not need the annotation {key}")
    } else {
        format!(
            "annotation {key} is not set; kubectl ichor remove sets it, and kubectl delete is rejected without it"
        )
    };
    Check::new(Rule::AllowDelete, Verdict::Proceed, message)
}

fn governed(facts: &Facts<'_>) -> Vec<Check> {
    let machine = facts.machine;
    let name = name_of(&machine.metadata);
    let Some(cluster) = facts.cluster else {
        return Vec::new();
    };
    let seen = Seen::of(cluster, facts);
    let (mut checks, disruption) = if let Some(request) = facts.request {
        if !is_member(machine) {
            let why = if machine.is_being_deleted() {
                "is being removed"
            } else {
                "has not been identified as a member of this cluster"
            };
            let message = format!("{name} {why}");
            return vec![Check::new(Rule::Removal, Verdict::Refuse, message)];
        }
        let mut checks = Vec::from_iter(unasked(machine, true));
        let is_override = request.spec.node.iter().any(NodeOperation::is_override);
        if request.upgrade_request().is_none() && !is_override {
            checks.extend(unbooted_image(machine));
        }
        match request.kubernetes_target() {
            Some(_) => (checks, Disruption::Restart),
            None => (checks, Disruption::Reboot),
        }
    } else {
        if machine.ready_reason() == Some(MachineReadyReason::DuplicateMachine) {
            return untouched(facts, "another TalosMachine manages this machine");
        }
        let mut checks = Vec::from_iter(unasked(machine, false));
        if machine.is_control_plane() {
            let approved = machine.spec.approved;
            checks.push(deletion::adopted(name, approved, machine.has_finalizer()));
        }
        checks.push(allow_delete(facts));
        (checks, Disruption::Remove)
    };
    checks.extend(safeguards(disruption, facts, cluster, &seen));
    checks.extend([transitioning(facts, &seen), lock(facts, cluster)]);
    checks
}

/// The agent's checks, in its order, evaluated on status.
fn safeguards(
    disruption: Disruption,
    facts: &Facts<'_>,
    cluster: &TalosCluster,
    seen: &Seen<'_>,
) -> Vec<Check> {
    let (machine, name) = (facts.machine, name_of(&facts.machine.metadata));
    let peers = facts.machines.iter().filter(|m| is_peer(m, name));
    let outages = peers.filter_map(|peer| {
        let name = name_of(&peer.metadata);
        let cause = &peer.unready_control_plane()?.message;
        Some(Concern::components(name, Outage::reported(peer)?, cause))
    });
    let cordons = facts.cordons.into_iter().flatten().cloned();
    let peers = Peers {
        concerns: cordons.chain(outages).collect(),
        own: Outage::reported(machine),
        is_own_doubtful: machine.has_unresponsive_api_server(),
        may_repair: facts.request.is_some_and(|o| may_repair(o, machine)),
        needs_only_api_servers: disruption == Disruption::Restart,
    };
    let removal = machine.removal();
    let is_waived = machine.consents(names::ALLOW_LAST_WORKER)
        || removal.is_some_and(|r| r.last_worker_waived_by.is_some());
    let gathered = ichor_rules::Facts {
        cluster,
        machine,
        target: seen.target,
        symptoms: Symptoms {
            reverts_boot: facts.request.is_some() && is_reverting(machine),
            rolls_back: facts.request.is_some_and(|o| o.spec.rollback.is_some()),
            ..Symptoms::of_node(reported_node_ready(machine))
        },
        counted: facts.counted,
        etcd: &seen.etcd,
        contested: &owners_on_record(facts.machines).1,
        peers: Some(&peers),
        hosts: Ok(facts.machines),
        foreign_worker: facts.foreign_worker,
        allows_downtime: (!machine.is_control_plane() && (is_waived || facts.may_override))
            || facts
                .request
                .is_some_and(|o| allows_downtime(o, Some(cluster))),
        duplicate: reported_duplicate(cluster),
        company: (!facts.request.is_some_and(TalosOperation::is_rollout)).then(|| Company {
            disrupted: disrupted(facts.machines, &Vec::from_iter(facts.operations)),
            workers: ichor_rules::membership::workers(facts.machines),
        }),
    };
    let mut checks = Vec::new();
    for (safeguard, check) in evaluate(disruption, &gathered) {
        checks.push(match (safeguard, &seen.too_old) {
            (Safeguard::MemberOwners, Some(_)) => continue,
            (Safeguard::Away, Some(why)) => Check::new(check.rule, Verdict::Wait, why),
            (Safeguard::LiveEtcd, _) => live_etcd(check, seen, facts),
            (Safeguard::Peers, _)
                if let Some(peer) = peers.blocking().next().filter(|c| c.outage.is_some()) =>
            {
                let message = format!("control plane {}", peer.message);
                Check::new(Rule::ControlPlane, Verdict::Wait, message)
            }
            (Safeguard::Peers, _) if facts.cordons.is_none() => continue,
            (Safeguard::LastWorker, _) if facts.may_override && !is_waived => Check {
                cause: Obstacle::new(check.cause.reason, format!(
                    "{name} is the last worker, so workloads will have no Node to run on. The removal is allowed because you have the RBAC verb override"
                )),
                ..check
            },
            _ => check,
        });
    }
    checks
}

/// Booting an installed image is an upgrade, so it takes `--override` unless it is a repair.
fn unbooted_image(machine: &TalosMachine) -> Option<Check> {
    let image = &machine.pending_installation()?.image;
    let message =
        format!("an unfinished upgrade ran the installer, so the next boot may run {image}");
    let repair = Symptoms::of_node(reported_node_ready(machine)).repair();
    repair
        .is_none()
        .then(|| Check::new(Rule::Installation, Verdict::Wait, message))
}

/// Reports why the agent cannot send requests to the machine, according to its last probe.
fn unasked(machine: &TalosMachine, reboot: bool) -> Option<Check> {
    use MachineReadyReason::{
        CredentialsInvalid, IdentityMismatch, NoHardwareUUID, NodeUnreachable,
    };
    let ready = machine.condition(READY)?;
    let reason = match MachineReadyReason::of(ready.reason)? {
        CredentialsInvalid => BlockedReason::CredentialsInvalid,
        IdentityMismatch if reboot => BlockedReason::IdentityMismatch,
        NoHardwareUUID if !reboot => BlockedReason::NoHardwareUUID,
        NodeUnreachable if reboot || (is_cut_off(machine) && !machine.is_being_deleted()) => {
            BlockedReason::NodeUnreachable
        }
        _ => return None,
    };
    Some(Check::wait(Rule::Removal, reason, None, &ready.message))
}

/// Whether both the Talos API and the Node are down, so that a removal will treat the machine as dead.
pub fn is_dead(machine: &TalosMachine) -> bool {
    machine.ready_reason() == Some(MachineReadyReason::NodeUnreachable) && !is_cut_off(machine)
}

/// Runs the rule `local-data`. Also returns the claims whose loss has not been accepted.
pub fn local_data(machine: &TalosMachine, seen: &local_data::Seen) -> (Check, Vec<String>) {
    let name = name_of(&machine.metadata);
    let accepted = machine.annotation(names::ACCEPT_DATA_LOSS).unwrap_or("");
    let mut check = local_data::local_data(name, seen, accepted);
    if is_dead(machine) && check.verdict != Verdict::Proceed {
        check.verdict = Verdict::Proceed;
        check.cause.reason = ichor_api::reason::Reason::Unset;
        check.cause.message = format!(
            "{name} has the only copy of {}, but is unreachable; the agent checks again if the machine comes back online",
            text::count(seen.kept.len(), "volume")
        );
        return (check, Vec::new());
    }
    let data = seen.open(accepted).into_iter().map(|kept| &kept.claim);
    let pools = seen.open_pools(accepted).into_iter().map(|pool| &pool.name);
    let open: BTreeSet<_> = data.chain(pools).collect();
    (check, open.into_iter().cloned().collect())
}

/// The etcd status that the agent reported, converted for the rules.
struct Seen<'a> {
    etcd: LiveEtcd,
    /// Why the status is too stale to use, if it is.
    too_old: Option<String>,
    /// The age of the status, formatted as a message suffix.
    age: String,
    target: Target<'a>,
}

impl<'a> Seen<'a> {
    fn of(cluster: &TalosCluster, facts: &Facts<'a>) -> Self {
        let mut target = Target {
            machine: name_of(&facts.machine.metadata),
            member_id: member_id_of(facts.machine),
            unhealthy_long: false,
        };
        let Some(status) = cluster.status.as_ref().and_then(|s| s.etcd.as_ref()) else {
            return Self {
                etcd: LiveEtcd::NoList {
                    endpoints: Vec::new(),
                    no_leader_for_long: false,
                },
                too_old: Some("the agent has not reported the etcd status yet".to_owned()),
                age: String::new(),
                target,
            };
        };
        let seconds = status
            .observed_at
            .as_ref()
            .map(|at| seconds_between(at, facts.clock.now));
        let too_old = match seconds {
            None => Some("the etcd status has no timestamp".to_owned()),
            Some(age) if age > ETCD_STALE_AFTER => Some(format!(
                "the etcd status is stale ({} old; the limit is 2m)",
                human(age)
            )),
            Some(_) => None,
        };
        target.unhealthy_long = status
            .members
            .iter()
            .filter(|m| has_failed(m, facts.clock.now))
            .filter_map(|m| names::parse_etcd_id(&m.id))
            .any(|id| Some(id) == target.member_id);
        Self {
            etcd: live(status, cluster, facts),
            too_old,
            age: seconds.map_or_else(String::new, |s| format!(" (as of {} ago)", human(s))),
            target,
        }
    }
}

fn live(status: &EtcdStatus, cluster: &TalosCluster, facts: &Facts<'_>) -> LiveEtcd {
    let members: Vec<Member> = status
        .members
        .iter()
        .filter_map(|m| {
            Some(Member {
                listed: ListedMember {
                    id: names::parse_etcd_id(&m.id)?,
                    name: m.name.clone(),
                    peer_urls: m.peer_urls.clone(),
                    learner: m.learner,
                },
                machine: m.machine.clone(),
                health: if m.healthy {
                    Health::Healthy
                } else if m.machine.is_none() && m.started && !m.learner {
                    Health::Unknown
                } else if m.message.is_empty() {
                    Health::Unhealthy("reported unhealthy by the agent".to_owned())
                } else {
                    Health::Unhealthy(m.message.clone())
                },
            })
        })
        .collect();
    let is_leader = |m: &&Member| status.leader.as_ref() == Some(&m.listed.name);
    let leader = members.iter().find(is_leader).map(|m| m.listed.id);
    let alarms = status.alarms.iter().filter_map(|alarm| {
        Some(Alarm {
            member_id: names::parse_etcd_id(&alarm.member_id)?,
            kind: alarm.alarm,
        })
    });
    if leader.is_some() {
        return LiveEtcd::Listed(Members {
            leader,
            all: members,
            alarms: alarms.collect(),
        });
    }
    let endpoints = if status.message.is_empty() {
        members
            .iter()
            .filter_map(|m| match &m.health {
                Health::Unhealthy(why) => Some((m.listed.to_string(), why.clone())),
                Health::Healthy | Health::Unknown => None,
            })
            .collect()
    } else {
        vec![("the agent".to_owned(), status.message.clone())]
    };
    LiveEtcd::NoList {
        endpoints,
        no_leader_for_long: quorum_lost(status, cluster, facts),
    }
}

/// Whether etcd has no leader and cannot elect one: either the agent reports lost quorum, or too
/// many voters have been unhealthy for five minutes.
fn quorum_lost(status: &EtcdStatus, cluster: &TalosCluster, facts: &Facts<'_>) -> bool {
    let reports_loss = |condition: Option<&Condition>| {
        condition.is_some_and(|c| {
            c.status == ConditionStatus::False && c.reason == BlockedReason::QuorumLost
        })
    };
    let mut removals = facts.machines.iter().filter(|m| m.is_being_deleted());
    let voters: Vec<_> = status.members.iter().filter(|m| !m.learner).collect();
    let alive = voters.iter().filter(|m| !has_failed(m, facts.clock.now));
    reports_loss(cluster.condition(HEALTHY))
        || reports_loss(cluster.condition(READY))
        || removals.any(|m| reports_loss(m.condition(REMOVAL_CONDITION)))
        || (!voters.is_empty() && alive.count() <= voters.len() / 2)
}

fn live_etcd(mut check: Check, seen: &Seen<'_>, facts: &Facts<'_>) -> Check {
    if let Some(why) = &seen.too_old {
        let message = format!("{why}. The agent checks etcd directly before it removes a machine");
        return Check::new(Rule::LiveEtcd, Verdict::Wait, message);
    }
    if !facts.counted.target_counts()
        && seen.target.member_id.is_none()
        && matches!(&seen.etcd, LiveEtcd::NoList { .. })
    {
        // etcd was never bootstrapped or the machine never joined, so etcd loses no member.
        let message = format!("{} has no etcd member{}", seen.target.machine, seen.age);
        return Check::proceed(Rule::LiveEtcd, None, message);
    }
    check.cause.message.push_str(&seen.age);
    check
}

fn transitioning(facts: &Facts<'_>, seen: &Seen<'_>) -> Check {
    let approved = count::stable_count(facts.machines);
    let members = match &seen.etcd {
        LiveEtcd::Listed(members) if seen.too_old.is_none() => Some(members),
        _ => None,
    };
    let completes = facts.machine.is_control_plane() && facts.request.is_none();
    let check = transition::may_disrupt(approved, members, completes);
    if check.passes()
        && !completes
        && let Some(why) = &seen.too_old
    {
        return Check::new(
            Rule::Transitioning,
            Verdict::Wait,
            format!("cannot determine whether a control plane is joining or leaving: {why}"),
        );
    }
    check
}

impl Lock {
    /// The holder, unless the lock is free or has expired, and a suffix with the source of that fact.
    pub fn holder(&self, cluster: &TalosCluster, clock: Clock) -> Option<(LockStatus, String)> {
        let (lock, source) = match self {
            Self::Reported => (
                cluster.status.as_ref()?.lock.clone()?,
                ", according to the TalosCluster's status".to_owned(),
            ),
            Self::Lease(lease) => {
                let spec = lease.as_ref()?.spec.as_ref()?;
                // The form is `purpose/kind/name/uid@agent`.
                let identity = spec.holder_identity.as_deref()?;
                let (operation, holder) = match text::holder::identity(identity) {
                    Some(([purpose, kind, name, _], agent)) => {
                        (format!("{purpose} of {kind} {name}"), agent.to_owned())
                    }
                    None => (identity.to_owned(), String::new()),
                };
                let renewed = spec.renew_time.as_ref().map(|at| Time(at.0));
                let lasts = spec
                    .lease_duration_seconds
                    .map(|s| SignedDuration::from_secs(s.into()));
                let lock = LockStatus {
                    holder,
                    operation,
                    since: spec.acquire_time.as_ref().map(|at| Time(at.0)),
                    until: renewed
                        .as_ref()
                        .and_then(|at| at.0.checked_add(lasts?).ok().map(Time)),
                };
                let source = renewed.map(|at| format!(" (renewed {})", clock.ago(&at)));
                (lock, source.unwrap_or_default())
            }
        };
        let has_expired = lock.until.as_ref().is_some_and(|at| at.0 < clock.now);
        (is_held(&lock) && !has_expired).then_some((lock, source))
    }
}

fn lock(facts: &Facts<'_>, cluster: &TalosCluster) -> Check {
    let (rule, name) = (Rule::Lock, name_of(&facts.machine.metadata));
    let Some((lock, source)) = facts.lock.holder(cluster, facts.clock) else {
        return Check::new(rule, Verdict::Proceed, "the cluster lock is free");
    };
    if facts.machine.is_being_deleted()
        && lock.operation == format!("removal of TalosMachine {name}")
    {
        let message = "this machine's own removal holds the cluster lock";
        return Check::new(rule, Verdict::Proceed, message);
    }
    let held = lock_line(Some(&lock), facts.clock);
    let message = format!("the cluster lock is {held}{source}");
    Check::wait(rule, BlockedReason::ClusterLockHeld, None, message)
}

/// Reports the state of a removal that has already started.
fn under_way(facts: &Facts<'_>) -> Option<Check> {
    let machine = facts.machine;
    if !machine.is_being_deleted() {
        return None;
    }
    let condition = machine.condition(REMOVAL_CONDITION);
    if let Some(c) = condition.filter(|c| c.status != ConditionStatus::True) {
        let message = format!(
            "the removal has already started and is blocked ({}): {}",
            c.reason, c.message
        );
        return Some(Check::new(Rule::Removal, Verdict::Wait, message));
    }
    let message = match condition.map(|c| c.reason) {
        Some(step) => format!("the removal has already started and is at step {step}"),
        None => "the removal is already requested, but the agent has not started it".to_owned(),
    };
    Some(Check::proceed(Rule::Removal, None, message))
}

/// Who holds the lock and since when.
pub fn lock_line(lock: Option<&LockStatus>, clock: Clock) -> String {
    let Some(lock) = lock.filter(|lock| is_held(lock)) else {
        return "free".to_owned();
    };
    let operation = match lock.operation.split(' ').collect::<Vec<_>>()[..] {
        [purpose, "of", kind, name] => format!("while {}", lock_holder(purpose, kind, name)),
        [""] => "by an unnamed operation".to_owned(),
        _ => format!("by {}", lock.operation),
    };
    let lasting = clock.lasting(lock.since.as_ref());
    match lock.holder.as_str() {
        "" => format!("held{lasting} {operation}"),
        agent => format!("held{lasting} {operation} (agent {agent})"),
    }
}

fn is_held(lock: &LockStatus) -> bool {
    !lock.operation.is_empty() || !lock.holder.is_empty()
}
