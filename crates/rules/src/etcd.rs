//! Assesses the health of etcd's members, and implements the rules that depend on it: `live-etcd`,
//! `member-owners` and `away`.

pub mod database;
pub mod replacement;

use std::collections::{BTreeMap, BTreeSet};

use ichor_api::cluster::AlarmKind;
use ichor_api::conditions::BlockedReason;
use ichor_api::names::format_etcd_id;
use itertools::Itertools as _;

use self::database::Database;
use crate::owners::{Contested, host};
use crate::verdict::{Check, Rule};
use ichor_text::shell::Command;
use ichor_text::{self as text, printable};

/// An entry in etcd's member list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListedMember {
    /// Member ID.
    pub id: u64,
    /// Member name (the host name); empty while it has not started.
    pub name: String,
    /// Peer URLs.
    pub peer_urls: Vec<String>,
    /// Whether it is a learner.
    pub learner: bool,
}

impl ListedMember {
    /// Whether the member has started. Until then, it has no name.
    pub fn started(&self) -> bool {
        !self.name.is_empty()
    }

    /// Whether the member votes. An unstarted member that is not a learner counts as a voter, but
    /// cannot be healthy.
    pub fn votes(&self) -> bool {
        !self.learner
    }
}

impl std::fmt::Display for ListedMember {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let id = format_etcd_id(self.id);
        if self.started() {
            write!(f, "{} ({id})", printable(&self.name))?;
        } else {
            let urls = self.peer_urls.join(" ");
            write!(f, "{id} (unstarted, {})", printable(&urls))?;
        }
        if self.learner {
            f.write_str(", a learner")?;
        }
        Ok(())
    }
}

/// An alarm that a member has raised. Each member reports the alarms of all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Alarm {
    /// The member that raised it.
    pub member_id: u64,
    /// The alarm type.
    pub kind: AlarmKind,
}

/// The status that a node's etcd reports about itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeReport {
    /// Its member ID.
    pub member_id: u64,
    /// The leader it follows; 0: none.
    pub leader: u64,
    /// Its term.
    pub term: u64,
    /// Its applied index.
    pub applied_index: u64,
    /// Whether it reports being a learner.
    pub learner: bool,
    /// The alarms of all members.
    pub alarms: Vec<Alarm>,
    /// Its database.
    pub database: Database,
}

/// The health of a voter.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Health {
    /// Its own node reports that it is a started voter without alarms, follows the leader of the
    /// highest term, and has an applied index near the leader's.
    Healthy,
    /// Unhealthy, with the cause.
    Unhealthy(String),
    /// No TalosMachine matches the member, so it cannot be queried.
    Unknown,
}

/// A listed member with its owner and health.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The entry in the member list.
    pub listed: ListedMember,
    /// The TalosMachine that it belongs to by its recorded ID.
    pub machine: Option<String>,
    /// Its health; a learner or unstarted member is never healthy.
    pub health: Health,
}

impl Member {
    /// A voter that is healthy.
    pub fn healthy_voter(&self) -> bool {
        self.listed.votes() && self.listed.started() && self.health == Health::Healthy
    }
}

/// etcd's member list, with each member's health as reported by its own node.
#[derive(Clone, Debug, PartialEq, Eq, Default)]
pub struct Members {
    /// ID of the leader.
    pub leader: Option<u64>,
    /// Every listed member.
    pub all: Vec<Member>,
    /// The active alarms, without duplicates.
    pub alarms: Vec<Alarm>,
}

/// How far an applied index may lag behind the leader's. etcd requires 90% to promote a learner; a
/// healthy voter under load is at most a few thousand entries behind.
pub const APPLIED_LAG_LIMIT: u64 = 10_000;

impl Members {
    /// Combines a member list with the nodes' reports.
    ///
    /// `reports` holds each machine's etcd status, or the error, by machine name. `owners` maps
    /// member IDs to machines.
    pub fn assess(
        list: &[ListedMember],
        owners: &BTreeMap<u64, String>,
        reports: &BTreeMap<String, Result<NodeReport, impl ToString>>,
    ) -> Self {
        let leader = leader(list, owners, reports);
        let leader_applied = leader
            .and_then(|leader| own_report(leader, owners, reports))
            .map(|report| report.applied_index)
            // An unreachable leader has committed at least what any member has applied.
            .or_else(|| {
                let reachable = list
                    .iter()
                    .filter_map(|m| own_report(m.id, owners, reports));
                reachable.map(|report| report.applied_index).max()
            });
        let reported = reports.values().flatten().flat_map(|r| &r.alarms);
        let alarms = Vec::from_iter(reported.copied().collect::<BTreeSet<_>>());
        let all = list
            .iter()
            .map(|listed| {
                let machine = owners.get(&listed.id).cloned();
                let machine_name = machine.as_deref();
                let health = alarmed(listed, &alarms).unwrap_or_else(|| {
                    judge(listed, machine_name, reports, leader, leader_applied)
                });
                Member {
                    listed: listed.clone(),
                    machine,
                    health,
                }
            })
            .collect();
        Self {
            leader,
            all,
            alarms,
        }
    }

    /// Every voter.
    pub fn voters(&self) -> impl Iterator<Item = &Member> {
        self.all.iter().filter(|m| m.listed.votes())
    }

    /// Members that are learners or have not started.
    pub fn joining(&self) -> impl Iterator<Item = &ListedMember> {
        self.all
            .iter()
            .map(|m| &m.listed)
            .filter(|m| m.learner || !m.started())
    }

    /// The member of `id`.
    pub fn by_id(&self, id: u64) -> Option<&Member> {
        self.all.iter().find(|m| m.listed.id == id)
    }

    /// Names of the machines whose member is a listed, started voter.
    pub fn voting_machines(&self) -> std::collections::BTreeSet<String> {
        self.voters()
            .filter(|m| m.listed.started())
            .filter_map(|m| m.machine.clone())
            .collect()
    }
}

/// The report of member `id` from its own machine. A report from another TalosMachine with the same
/// member ID (two addresses of one machine) is ignored.
fn own_report<'r>(
    id: u64,
    owners: &BTreeMap<u64, String>,
    reports: &'r BTreeMap<String, Result<NodeReport, impl ToString>>,
) -> Option<&'r NodeReport> {
    let report = reports.get(owners.get(&id)?)?.as_ref().ok()?;
    (report.member_id == id).then_some(report)
}

/// The leader of the highest term that a voter reports. A term has at most one leader, elected by a
/// majority, and the list came from a member with a leader, so votes need not be counted.
fn leader(
    list: &[ListedMember],
    owners: &BTreeMap<u64, String>,
    reports: &BTreeMap<String, Result<NodeReport, impl ToString>>,
) -> Option<u64> {
    list.iter()
        .filter(|m| m.votes())
        .filter_map(|voter| own_report(voter.id, owners, reports))
        .filter(|report| list.iter().any(|m| m.id == report.leader))
        .max_by_key(|report| report.term)
        .map(|report| report.leader)
}

/// A member that has raised an alarm is unhealthy, regardless of its report.
fn alarmed(listed: &ListedMember, alarms: &[Alarm]) -> Option<Health> {
    let own = alarms.iter().find(|alarm| alarm.member_id == listed.id)?;
    Some(Health::Unhealthy(format!("alarm {} is active", own.kind)))
}

fn judge(
    listed: &ListedMember,
    machine: Option<&str>,
    reports: &BTreeMap<String, Result<NodeReport, impl ToString>>,
    leader: Option<u64>,
    leader_applied: Option<u64>,
) -> Health {
    let unhealthy = Health::Unhealthy;
    if !listed.started() {
        return unhealthy("the member has not started".into());
    }
    if listed.learner {
        return unhealthy("the member has not been promoted to a voter yet".into());
    }
    let Some(machine) = machine else {
        return Health::Unknown;
    };
    let report = match reports.get(machine) {
        None => {
            return unhealthy(
                "the member's status is unknown because its machine was not queried".into(),
            );
        }
        Some(Err(why)) => return unhealthy(why.to_string()),
        Some(Ok(report)) => report,
    };
    if report.member_id != listed.id {
        return unhealthy(format!(
            "the machine reports a different member ID, {}",
            format_etcd_id(report.member_id)
        ));
    }
    if report.learner {
        return unhealthy("the member reports that it is still a learner".into());
    }
    if report.leader == 0 {
        return unhealthy("the member has no leader".into());
    }
    let Some(leader) = leader else {
        return unhealthy("the member follows a leader that is not in the member list".into());
    };
    if report.leader != leader {
        return unhealthy(format!(
            "the member follows {}, but the leader is {}",
            format_etcd_id(report.leader),
            format_etcd_id(leader)
        ));
    }
    if let Some(applied) = leader_applied {
        let behind = applied.saturating_sub(report.applied_index);
        if behind > APPLIED_LAG_LIMIT {
            return unhealthy(format!("the member is {behind} raft entries behind"));
        }
    }
    Health::Healthy
}

/// Instructions for clearing the active alarms, if there are any.
pub fn end_alarms(members: &Members) -> Option<String> {
    members.alarms.first()?;
    let is_corrupt = |member: &Member| {
        let mut alarms = members.alarms.iter();
        alarms.any(|a| a.kind == AlarmKind::Corrupt && a.member_id == member.listed.id)
    };
    let mut steps = Vec::new();
    if members.alarms.iter().all(|a| a.kind == AlarmKind::NoSpace) {
        return Some(
            "etcd is full, and rejects writes until it is defragmented or has a higher quota"
                .to_owned(),
        );
    }
    for member in members.all.iter().filter(|m| is_corrupt(m)) {
        steps.push(format!(
            "replace control plane {}, whose etcd data is corrupt",
            member.listed
        ));
    }
    if let Some(member) = members.all.iter().find(|m| !is_corrupt(m)) {
        let node = member.listed.peer_urls.first();
        let talosctl = Command::new("talosctl").flag("-n", node.map_or("NODE", |url| host(url)));
        steps.push(talosctl.words("etcd alarm disarm").to_string());
    }
    Some(format!(
        "etcd rejects writes while an alarm is active. Fix the alarm in this order: {}",
        steps.join("; ")
    ))
}

/// The result of querying etcd.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LiveEtcd {
    /// A member list with a leader.
    Listed(Members),
    /// No member list is available.
    NoList {
        /// Each queried endpoint and its error.
        endpoints: Vec<(String, String)>,
        /// Whether this process has seen no node report a leader for five minutes.
        no_leader_for_long: bool,
    },
}

/// The member to remove or take offline.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Target<'a> {
    /// Name of its machine.
    pub machine: &'a str,
    /// Its member ID, if it has one.
    pub member_id: Option<u64>,
    /// Whether this process has observed it as unhealthy for five minutes.
    pub unhealthy_long: bool,
}

fn numbers(before: usize, after: usize) -> Option<(i64, i64)> {
    Some((i64::try_from(before).ok()?, i64::try_from(after).ok()?))
}

/// Whether etcd survives the removal of `target`, given V voters and H healthy voters other than
/// the target. Every refusal names the obstacle and the remedy.
///
/// Like etcd, this counts every non-learner as a voter, even if it has not started. A target that
/// is not a started voter takes no vote away and can be removed.
///
/// The verdict is `Wait` (admitted, then blocked) unless waiting cannot help. Lost quorum and the
/// only voter are `Refuse`.
pub fn live_etcd(etcd: &LiveEtcd, target: Target<'_>, declared: i32) -> Check {
    let members = match etcd {
        LiveEtcd::Listed(members) => members,
        LiveEtcd::NoList {
            endpoints,
            no_leader_for_long,
        } => return no_list(Rule::LiveEtcd, endpoints, *no_leader_for_long),
    };
    let name = target.machine;
    let listed = target.member_id.and_then(|id| members.by_id(id));
    let target_healthy = listed.is_some_and(Member::healthy_voter);
    let counts = listed.is_some_and(|m| m.listed.votes());
    let is_voter = listed.is_some_and(|m| m.listed.votes() && m.listed.started());
    let voters = members.voters().count();
    let others: Vec<&Member> = members
        .voters()
        .filter(|m| Some(m.listed.id) != target.member_id)
        .collect();
    let healthy_others = others.iter().filter(|m| m.healthy_voter()).count();
    let healthy = healthy_others + usize::from(target_healthy);
    let majority = voters / 2 + 1;
    let after = voters - usize::from(counts);
    let needed_after = after / 2 + 1;
    let stand =
        |reason, numbers, message: String| Check::wait(Rule::LiveEtcd, reason, numbers, message);
    let pass = |message: String| Check::proceed(Rule::LiveEtcd, numbers(voters, after), message);

    if listed.is_none() && voters > 0 {
        return pass(format!(
            "{name} is not an etcd member, so the number of voting members stays at {voters}"
        ));
    }
    if members.all.is_empty() {
        return pass("etcd has not been bootstrapped, so there is no quorum to lose".to_owned());
    }
    if voters == 0 {
        return stand(
            BlockedReason::EtcdUnreachable,
            numbers(0, 0),
            format!(
                "etcd reports 0 voting members, so quorum without {name} cannot be checked. Check etcd on each control plane: talosctl -n NODE service etcd"
            ),
        );
    }
    if healthy < majority {
        let all: Vec<&Member> = members.voters().collect();
        return stand(
            reason(&all),
            numbers(healthy, healthy_others),
            format!(
                "too few etcd voters are healthy ({healthy} of {voters}, {healthy_others} without {name}; {majority} required), because {}. {}",
                causes(&all),
                remedy(members, &all, "Repair the unhealthy members first")
            ),
        );
    }
    if is_voter && voters == 1 {
        return Check::refuse(
            Rule::LiveEtcd,
            BlockedReason::LastControlPlane,
            numbers(1, 0),
            format!(
                "cannot remove {name}, the only voting etcd member (1 now, 0 after). Add two more control planes first. To decommission the whole cluster, delete its TalosCluster"
            ),
        );
    }
    if healthy_others < needed_after {
        return stand(
            reason(&others),
            numbers(healthy, healthy_others),
            format!(
                "etcd would lose quorum without {name}, because {}. Healthy voters: {healthy} of {voters} now, {healthy_others} of {after} after. {}",
                causes(&others),
                remedy(
                    members,
                    &others,
                    "Repair or remove the unhealthy members first"
                )
            ),
        );
    }
    if is_voter && (target_healthy || !target.unhealthy_long) {
        let mut bad = others.clone();
        bad.retain(|m| m.listed.started() && !m.healthy_voter());
        if !bad.is_empty() {
            return stand(
                reason(&bad),
                numbers(healthy, healthy_others),
                format!(
                    "cannot remove {name} while {}. Healthy voters: {healthy} of {voters} now, {healthy_others} of {after} after. {}",
                    causes(&bad),
                    remedy(members, &bad, "Repair or remove the unhealthy member first")
                ),
            );
        }
        if let Some(joining) = members.joining().find(|m| Some(m.id) != target.member_id) {
            return stand(
                BlockedReason::LearnerPresent,
                numbers(voters, after),
                format!(
                    "cannot remove {name} ({voters} etcd voters now, {after} after) while another member is joining: {joining}. Wait for that member to become a voter, or remove it. The removal then continues automatically"
                ),
            );
        }
        if i64::try_from(after).unwrap_or(i64::MAX) < i64::from(declared) {
            return stand(
                BlockedReason::BelowDeclaredCount,
                numbers(voters, after),
                format!(
                    "removing {name} would leave {after} of {voters} etcd voters, but spec.controlPlane.count is {declared}. {}",
                    if target_healthy {
                        "Add another control plane first"
                    } else {
                        "Wait until this member has been unhealthy for 5 minutes; the removal then continues automatically"
                    }
                ),
            );
        }
    }
    pass(format!(
        "etcd voters: {voters} now, {after} after; {healthy_others} healthy without {name}, and quorum requires {needed_after}"
    ))
}

/// Lists the `members` that are not known to be healthy, each with its cause.
pub fn why_unhealthy(members: &[&Member]) -> String {
    members
        .iter()
        .filter_map(|m| match &m.health {
            Health::Unhealthy(why) => Some(format!("{}: {}", m.listed, printable(why))),
            Health::Unknown => Some(format!(
                "{}: no TalosMachine matches this member, so its health cannot be checked",
                m.listed
            )),
            Health::Healthy => None,
        })
        .join("; ")
}

/// Like [`why_unhealthy`], as clauses of a sentence.
fn causes(members: &[&Member]) -> String {
    let mut clauses = members.iter().filter_map(|m| match &m.health {
        Health::Unhealthy(why) => Some(format!(
            "member {} is unhealthy: {}",
            m.listed,
            printable(why)
        )),
        Health::Unknown => Some(format!(
            "member {} has no TalosMachine, so its health is unknown",
            m.listed
        )),
        Health::Healthy => None,
    });
    clauses.join("; ")
}

/// Whether the only problem with `members` is that some cannot be queried.
fn only_unknown(members: &[&Member]) -> bool {
    let mut wrong = members.iter().filter(|m| !m.healthy_voter());
    wrong.all(|m| m.health == Health::Unknown)
}

fn reason(members: &[&Member]) -> BlockedReason {
    if only_unknown(members) {
        BlockedReason::UnknownMember
    } else {
        BlockedReason::EtcdUnhealthy
    }
}

/// The remedy when `wrong` are not known to be healthy. The list came from a member with a leader,
/// so etcd works and needs no restore.
fn remedy(members: &Members, wrong: &[&Member], otherwise: &str) -> String {
    if let Some(end) = end_alarms(members) {
        end
    } else if only_unknown(wrong) {
        "Approve a TalosMachine for each unknown member; the operation then continues automatically"
            .to_owned()
    } else {
        otherwise.to_owned()
    }
}

/// Formats each endpoint's response to the member list request.
pub fn answers(endpoints: &[(String, String)]) -> String {
    if endpoints.is_empty() {
        return "no control plane is available to query".to_owned();
    }
    endpoints
        .iter()
        .map(|(endpoint, said)| format!("{}: {}", printable(endpoint), printable(said)))
        .join("; ")
}

fn no_list(rule: Rule, endpoints: &[(String, String)], no_leader_for_long: bool) -> Check {
    let asked = answers(endpoints);
    if no_leader_for_long {
        return Check::refuse(
            rule,
            BlockedReason::QuorumLost,
            None,
            format!(
                "etcd has lost quorum: no member has reported a leader for 5 minutes ({asked}). Repair the failed control planes, or restore etcd from a snapshot"
            ),
        );
    }
    Check::wait(
        rule,
        BlockedReason::EtcdUnreachable,
        None,
        format!(
            "etcd's health is unknown because its members cannot be listed ({asked}). Check that the control planes are reachable and that etcd is running; the operation then continues automatically"
        ),
    )
}

/// Blocks the removal of a healthy control plane until every listed member belongs to exactly one
/// machine.
///
/// A target counts as healthy unless it is a listed learner or unstarted member, or a voter that
/// has been unhealthy for five minutes. A target without a listed member is not exempt, because the
/// unknown member may be its own.
///
/// `contested` holds the members that two machines claim. Neither machine owns such a member, and
/// both wait as if they were healthy.
pub fn member_owners(members: &Members, target: Target<'_>, contested: &[Contested]) -> Check {
    let claimed_twice = |m: &Member| contested.iter().any(|c| c.member_id == m.listed.id);
    let unknown: Vec<String> = members
        .all
        .iter()
        .filter(|m| m.machine.is_none() && !claimed_twice(m))
        .map(|m| &m.listed)
        .map(|m| format!("{m} at {}", printable(&m.peer_urls.join(" "))))
        .chain(contested.iter().map(ToString::to_string))
        .collect();
    let count = i64::try_from(unknown.len()).unwrap_or(i64::MAX);
    if unknown.is_empty() {
        let message = "every etcd member has a TalosMachine";
        return Check::proceed(Rule::MemberOwners, None, message);
    }
    let known_ill = target
        .member_id
        .and_then(|id| members.by_id(id))
        // A contested member was never queried, so its health is unknown.
        .filter(|m| m.machine.is_some())
        .is_some_and(|m| {
            !m.listed.votes()
                || !m.listed.started()
                || (target.unhealthy_long && !m.healthy_voter())
        });
    if known_ill {
        return Check::proceed(
            Rule::MemberOwners,
            Some((count, count)),
            format!(
                "some etcd members have no unique TalosMachine ({}), but {} is not a healthy voter and can be removed",
                unknown.join("; "),
                target.machine
            ),
        );
    }
    let annotation = ichor_api::names::ETCD_MEMBER_ID;
    let unmatched = text::count(count, "member");
    let mut remedies = Vec::new();
    if unknown.len() > contested.len() {
        remedies.push(format!(
            "Approve the member's TalosMachine, or set the annotation {annotation} on it to the member ID. Only if the machine is permanently gone: talosctl -n NODE etcd remove-member ID."
        ));
    }
    if !contested.is_empty() {
        remedies.push(format!(
            "Remove the annotation {annotation} from the TalosMachine that does not own the member"
        ));
    }
    Check::wait(
        Rule::MemberOwners,
        BlockedReason::UnknownMember,
        Some((count, count)),
        format!(
            "healthy control planes cannot be removed while etcd has {unmatched} without exactly one TalosMachine: {}. {}",
            unknown.join("; "),
            remedies.join(" ").trim_end_matches('.')
        ),
    )
}

/// Whether a control plane may go offline temporarily (reboot, shutdown, upgrade). The other
/// healthy voters must form a majority.
///
/// A sole control plane passes only if `overridden`. With several, nothing waives the quorum.
pub fn away(etcd: &LiveEtcd, target: Target<'_>, overridden: bool) -> Check {
    let members = match etcd {
        LiveEtcd::Listed(members) => members,
        LiveEtcd::NoList {
            endpoints,
            no_leader_for_long,
        } => return no_list(Rule::Away, endpoints, *no_leader_for_long),
    };
    let voters = members.voters().count();
    let majority = voters / 2 + 1;
    let own = target.member_id.and_then(|id| members.by_id(id));
    let others: Vec<&Member> = members.voters().filter(|m| Some(*m) != own).collect();
    let healthy_others = others.iter().filter(|m| m.healthy_voter()).count();
    let (name, figures) = (target.machine, numbers(voters, healthy_others));
    let sole = voters == 1 && own.is_some_and(|m| m.listed.votes());
    if sole && overridden {
        let message =
            format!("{name} is the only control plane, but an override accepts the downtime");
        return Check::proceed(Rule::Away, figures, message);
    }
    let health = format!("healthy voters: {healthy_others} of {voters}, {majority} required");
    if healthy_others < majority {
        let next = if sole {
            "This is the only control plane, so the Kubernetes API would be down too. Use --allow-downtime to accept the downtime (requires the RBAC verb override)".to_owned()
        } else if healthy_others == others.len() {
            "Add another control plane first".to_owned()
        } else {
            format!(
                "Currently, {}. {}",
                causes(&others),
                remedy(members, &others, "Repair the unhealthy members first")
            )
        };
        let message = format!("etcd would lose quorum while {name} is down ({health}). {next}");
        return Check::wait(Rule::Away, BlockedReason::EtcdUnhealthy, figures, message);
    }
    let message = format!("etcd keeps quorum while {name} is down ({health})");
    Check::proceed(Rule::Away, figures, message)
}

/// Keeps a control plane up while another may be about to go offline. Other reboot tools cordon the
/// Node first. `leaving` names those control planes, each with the evidence.
pub fn nobody_else_leaves(target: &str, leaving: &[String]) -> Check {
    if leaving.is_empty() {
        let message = "no other control plane is cordoned or restarting";
        return Check::proceed(Rule::Away, None, message);
    }
    Check::wait(
        Rule::Away,
        BlockedReason::OtherMayLeave,
        None,
        format!(
            "{target} must stay up while another control plane may be unavailable: {}. The operation continues automatically once the other control planes are ready and uncordoned",
            leaving.join("; ")
        ),
    )
}
