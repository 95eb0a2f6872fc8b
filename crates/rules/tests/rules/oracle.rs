//! An independent implementation of the rules, which shares no function or type with `ichor_rules`.

use std::collections::{BTreeMap, BTreeSet};

/// A rule's verdict, with the condition reason if it does not pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The rule passes.
    Proceed,
    /// Admitted, then blocked.
    Wait(&'static str),
    /// Denied, or waiting cannot help.
    Refuse(&'static str),
}

/// The facts about a TalosMachine that counting needs.
#[derive(Clone, Debug)]
pub struct Record {
    pub name: String,
    pub control_plane: bool,
    pub approved: bool,
    pub finalizer: bool,
    pub deleting: bool,
    pub leave_confirmed: bool,
    /// The reason, if `Joined` is False.
    pub not_joined: Option<&'static str>,
}

/// Where the count is taken.
#[derive(Clone, Copy, Debug)]
pub enum Place<'a> {
    Admission,
    /// The machines that the member list shows as started voters, if a list is available.
    Lock(Option<&'a BTreeSet<String>>),
}

/// The names of the machines that count toward `n`.
pub fn counted(records: &[Record], target: &str, place: Place<'_>) -> BTreeSet<String> {
    let mut n = BTreeSet::new();
    for r in records {
        // Only approved control planes count. Ichor's finalizer implies approval, regardless of
        // `spec.approved`.
        if !r.control_plane || !(r.approved || r.finalizer) {
            continue;
        }
        let sibling = r.name != target;
        let no_voter_by_record = matches!(r.not_joined, Some("NeverVoter" | "MemberGone"));
        let in_the_way = match place {
            // Under the lock, the live list decides. A leave is confirmed only while the member is
            // not listed.
            Place::Lock(Some(voters)) => !voters.contains(&r.name),
            // Admission uses the agent's record and counts other machines that are being deleted as
            // gone. The same applies under the lock without a list.
            Place::Admission | Place::Lock(None) => {
                r.leave_confirmed || no_voter_by_record || (sibling && r.deleting)
            }
        };
        if !in_the_way {
            n.insert(r.name.clone());
        }
    }
    n
}

/// **quorum**, for a target that counts among `n` (or does not).
pub fn quorum(n: usize, target_counts: bool) -> Answer {
    if !target_counts {
        // A machine that does not count can be removed at any time.
        return Answer::Proceed;
    }
    match n {
        0 => Answer::Proceed,
        1 => Answer::Refuse("LastControlPlane"),
        _ if n - 1 < n / 2 + 1 => Answer::Refuse("QuorumWouldBreak"),
        _ => Answer::Proceed,
    }
}

/// **declared count**.
pub fn declared_count(
    n: usize,
    target_counts: bool,
    declared: i64,
    unhealthy_long: bool,
) -> Answer {
    if !target_counts || unhealthy_long {
        return Answer::Proceed;
    }
    let left = i64::try_from(n).unwrap() - 1;
    if left < declared {
        Answer::Wait("BelowDeclaredCount")
    } else {
        Answer::Proceed
    }
}

/// A listed member and its health.
#[derive(Clone, Copy, Debug)]
pub struct Mem {
    pub id: u64,
    pub started: bool,
    pub learner: bool,
    /// Always false for a learner or an unstarted member.
    pub healthy: bool,
    /// How many machines have recorded its ID.
    pub owners: usize,
}

/// The result of querying etcd.
#[derive(Clone, Debug)]
pub enum Etcd {
    Listed(Vec<Mem>),
    Silent { no_leader_for_five_minutes: bool },
}

fn silent(no_leader_for_five_minutes: bool) -> Answer {
    if no_leader_for_five_minutes {
        Answer::Refuse("QuorumLost")
    } else {
        Answer::Wait("EtcdUnreachable")
    }
}

/// etcd counts every non-learner as a voter, started or not.
fn v(list: &[Mem]) -> usize {
    list.iter().filter(|m| !m.learner).count()
}

fn healthy_besides(list: &[Mem], target: Option<u64>) -> usize {
    let voters = list.iter().filter(|m| !m.learner && m.started && m.healthy);
    voters.filter(|m| Some(m.id) != target).count()
}

fn listed(list: &[Mem], id: Option<u64>) -> Option<&Mem> {
    list.iter().find(|m| Some(m.id) == id)
}

/// Distinguishes blocking voters that are unhealthy from those that cannot be queried.
fn ill<'m>(voters: impl Iterator<Item = &'m Mem>) -> Answer {
    let mut bad = voters.filter(|m| !(m.learner || m.started && m.healthy));
    if bad.all(|m| m.started && m.owners != 1) {
        Answer::Wait("UnknownMember")
    } else {
        Answer::Wait("EtcdUnhealthy")
    }
}

/// **live etcd**.
pub fn live_etcd(etcd: &Etcd, target: Option<u64>, long: bool, declared: i64) -> Answer {
    let list = match etcd {
        Etcd::Silent {
            no_leader_for_five_minutes,
        } => return silent(*no_leader_for_five_minutes),
        Etcd::Listed(list) => list,
    };
    let v = v(list);
    let h = healthy_besides(list, target);
    let t = listed(list, target);
    // An unlisted target is not a voter and can be removed at any time. An empty list means that
    // etcd was never bootstrapped. A list with members but no voter cannot have a leader.
    if t.is_none() && (v > 0 || list.is_empty()) {
        return Answer::Proceed;
    }
    // Without a voter, there is no member list with a leader.
    if v == 0 {
        return Answer::Wait("EtcdUnreachable");
    }
    // Healthy voters, including the target, must number at least V/2+1. This also applies to a
    // learner or unstarted target, because etcd needs a majority to remove a member by ID.
    let target_healthy = t.is_some_and(|t| t.healthy && t.started && !t.learner);
    if h + usize::from(target_healthy) < v / 2 + 1 {
        return ill(list.iter());
    }
    let Some(t) = t.filter(|m| m.started && !m.learner) else {
        return Answer::Proceed;
    };
    if h < (v - 1) / 2 + 1 {
        // A single voter is the last control plane. Otherwise the remaining voters lack a majority
        // because some are unhealthy.
        return if v == 1 {
            Answer::Refuse("LastControlPlane")
        } else {
            ill(list.iter().filter(|m| Some(m.id) != target))
        };
    }
    // A target that has been unhealthy for five minutes, and still is, skips the next three checks.
    if long && !t.healthy {
        return Answer::Proceed;
    }
    let others = || list.iter().filter(|m| Some(m.id) != target);
    // An unstarted member is reported by the second check, not the first.
    if others().any(|m| !m.learner && m.started && !m.healthy) {
        return ill(others().filter(|m| m.started));
    }
    if others().any(|m| m.learner || !m.started) {
        return Answer::Wait("LearnerPresent");
    }
    if i64::try_from(v - 1).unwrap() < declared {
        return Answer::Wait("BelowDeclaredCount");
    }
    Answer::Proceed
}

/// **every member has an owner**.
pub fn member_owners(list: &[Mem], target: Option<u64>, long: bool) -> Answer {
    let all_owned = list.iter().all(|m| m.owners == 1);
    // No healthy control plane may be removed. As in live etcd, a voter counts as healthy until it
    // has been unhealthy for five minutes. A listed learner or unstarted member is exempt. A target
    // without a listed member is not, because the unowned member may be its own.
    let known_ill = match listed(list, target) {
        None => false,
        // A contested member's health is unknown.
        Some(m) => m.owners == 1 && (m.learner || !m.started || (long && !m.healthy)),
    };
    if all_owned || known_ill {
        Answer::Proceed
    } else {
        Answer::Wait("UnknownMember")
    }
}

/// **away**, without the override for a sole control plane.
pub fn away(etcd: &Etcd, target: Option<u64>) -> Answer {
    match etcd {
        Etcd::Silent {
            no_leader_for_five_minutes,
        } => silent(*no_leader_for_five_minutes),
        Etcd::Listed(list) => {
            if healthy_besides(list, target) < v(list) / 2 + 1 {
                Answer::Wait("EtcdUnhealthy")
            } else {
                Answer::Proceed
            }
        }
    }
}

/// **transitioning**: its reason, or none.
pub fn transitioning(approved: usize, list: Option<&[Mem]>) -> Option<&'static str> {
    // Zero does not count as even, for control planes or voters.
    if approved != 0 && approved.is_multiple_of(2) {
        return Some("EvenControlPlaneCount");
    }
    let list = list?;
    if v(list) != 0 && v(list).is_multiple_of(2) {
        return Some("EvenVoterCount");
    }
    list.iter()
        .any(|m| m.learner || !m.started)
        .then_some("LearnerPresent")
}

/// The status that a node's etcd reports about itself.
#[derive(Clone, Debug)]
pub struct Reported {
    pub member: u64,
    pub leader: u64,
    pub term: u64,
    pub applied: u64,
    pub learner: bool,
    pub alarm: bool,
}

/// The members that their own node reports as healthy voters. `list` holds (ID, started, learner).
/// `said` holds the reports by owner name, with `None` for an unreachable node.
pub fn healthy_voters(
    list: &[(u64, bool, bool)],
    owners: &BTreeMap<u64, String>,
    said: &BTreeMap<String, Option<Reported>>,
    near: u64,
) -> BTreeSet<u64> {
    let voters: Vec<u64> = list.iter().filter(|m| !m.2).map(|m| m.0).collect();
    let answer = |id: &u64| -> Option<&Reported> {
        let said = said.get(owners.get(id)?)?.as_ref()?;
        (said.member == *id).then_some(said)
    };
    // A term has at most one leader, elected by a majority. A member that names the leader of an
    // earlier term is out of date. A leader that is not listed belongs to another member list.
    let listed = |id: u64| list.iter().any(|m| m.0 == id);
    let leader = voters
        .iter()
        .filter_map(answer)
        .filter(|said| listed(said.leader))
        .max_by_key(|said| said.term)
        .map(|said| said.leader);
    let Some(leader) = leader else {
        return BTreeSet::new();
    };
    // Without the leader's index, members are compared with the most advanced one.
    let highest = list
        .iter()
        .filter_map(|m| answer(&m.0))
        .map(|s| s.applied)
        .max();
    let leaders = answer(&leader).map(|s| s.applied).or(highest);
    list.iter()
        .filter(|(id, started, learner)| {
            *started
                && !*learner
                && answer(id).is_some_and(|s| {
                    !s.learner
                        && !s.alarm
                        && s.leader == leader
                        && leaders.is_none_or(|index| s.applied.saturating_add(near) >= index)
                })
        })
        .map(|m| m.0)
        .collect()
}

/// The facts about a TalosMachine that the last-worker rule needs.
#[derive(Clone, Debug)]
pub struct Worker {
    pub name: String,
    pub runs: bool,
    /// The reason of the `Schedulable` condition, if there is one.
    pub node: Option<&'static str>,
    pub works: bool,
    pub approved: bool,
    pub deleting: bool,
}

/// **last worker**: deleting or un-approving `target`.
pub fn last_worker(all: &[Worker], target: &str, schedulable: &str, waived: bool) -> Answer {
    let Some(t) = all.iter().find(|w| w.name == target) else {
        return Answer::Proceed;
    };
    if schedulable == "true" || waived || !t.works || !t.approved {
        return Answer::Proceed;
    }
    let another = all
        .iter()
        .filter(|w| w.approved && w.runs && !w.deleting && w.name != target)
        .any(|w| match w.node {
            Some("AcceptsPods") => w.works || schedulable == "auto",
            Some("Tainted") => w.works && matches!(t.node, Some("Tainted" | "Cordoned")),
            _ => false,
        });
    if another {
        Answer::Proceed
    } else {
        Answer::Refuse("LastWorker")
    }
}
