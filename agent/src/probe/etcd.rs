//! Queries etcd through the control planes' Talos APIs, and tracks how long members have been unhealthy.

mod lists;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ichor_api::TalosMachine;
use ichor_api::cluster::{AlarmKind, EtcdDatabase};
use ichor_rules::count::counts_as_approved;
use ichor_rules::etcd::database::{Database, Quota};
use ichor_rules::etcd::{Alarm, Health, LiveEtcd, Members, NodeReport};
use ichor_rules::owners::{
    Contested, add_joining, host, listens_at, member_id_of, owners_on_record,
};
use ichor_rules::split::Split;
use ichor_talos::client::TalosClient;
use ichor_talos::config::TalosConfig;
use ichor_talos::error::CallError;
use ichor_talos::maintenance;
use ichor_talos::model::{EtcdAlarm, EtcdMember};
use itertools::Itertools as _;

pub use self::lists::{History, members_for};
use crate::runtime::commands::talosctl;
use crate::runtime::context::{Context, talos_options};
use crate::runtime::observations::EtcdTimers;

/// One observation of a cluster's etcd.
#[derive(Clone, Debug)]
pub struct Observation {
    /// The assessed member list, or why no list with a leader is available.
    pub live: LiveEtcd,
    /// Members that two machines claim.
    pub contested: Vec<Contested>,
    /// What the nodes' answers show of a leader.
    pub leader: Leader,
    /// The error, if some node rejected the credentials and none accepted them.
    pub credentials_refused: Option<String>,
    /// Set if some control planes run another etcd cluster. `live` never describes that one.
    pub split: Option<Split>,
    /// The databases of the members that responded, by member ID.
    databases: BTreeMap<u64, Database>,
}

/// Whether etcd has a leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leader {
    /// A member list or a voter's report shows one.
    Present,
    /// Nodes responded, and none found one.
    Absent,
    /// No node responded.
    Unknown,
}

impl Observation {
    /// The members, if a list is available.
    pub fn members(&self) -> Option<&Members> {
        match &self.live {
            LiveEtcd::Listed(members) => Some(members),
            LiveEtcd::NoList { .. } => None,
        }
    }

    /// The status of a member's database, if the member responded.
    pub fn database(&self, member: u64, before: Option<EtcdDatabase>) -> Option<EtcdDatabase> {
        self.databases.get(&member)?.status(before)
    }
}

impl EtcdTimers {
    fn note(&mut self, observation: &mut Observation, now: Duration) {
        match &mut observation.live {
            LiveEtcd::Listed(members) => {
                self.no_leader.note(&(), false, now);
                for member in members.all.iter().filter(|m| m.health != Health::Unknown) {
                    self.unhealthy
                        .note(&member.listed.id, !member.healthy_voter(), now);
                }
                self.unhealthy
                    .retain(|id| members.all.iter().any(|m| m.listed.id == *id));
            }
            LiveEtcd::NoList {
                no_leader_for_long, ..
            } => {
                if observation.leader != Leader::Unknown {
                    let is_absent = observation.leader == Leader::Absent;
                    let lasted = self.no_leader.note(&(), is_absent, now);
                    *no_leader_for_long =
                        is_absent && lasted.unwrap_or_default() >= self.quorum_lost_after;
                }
            }
        }
    }
}

/// Advances the cluster's timers, and marks `observation` if quorum is lost.
pub async fn note(ctx: &Context, cluster_uid: &str, observation: &mut Observation) {
    let cluster = ctx.observed.clusters.get(cluster_uid);
    cluster.etcd.lock().await.note(observation, ctx.clock.now());
}

/// Whether `member` has been unhealthy for long enough to count as failed.
pub async fn has_failed(ctx: &Context, cluster_uid: &str, member: u64) -> bool {
    let cluster = ctx.observed.clusters.get(cluster_uid);
    cluster.etcd.lock().await.unhealthy.lasted(&member) >= Some(ctx.settings.unhealthy_after)
}

/// The machines whose etcd is queried: approved control planes, and those with a member ID, even if
/// it was only assigned by annotation.
pub fn asked(machines: &[TalosMachine]) -> Vec<&TalosMachine> {
    let has_a_member = |m: &TalosMachine| m.is_control_plane() && member_id_of(m).is_some();
    machines
        .iter()
        .filter(|m| counts_as_approved(m) || has_a_member(m))
        .collect()
}

struct NodeAnswer {
    machine: String,
    address: String,
    report: Result<NodeReport, NoReport>,
    list: Option<Result<Vec<EtcdMember>, CallError>>,
}

/// Why there is no report of a node's etcd.
#[derive(Clone, Debug, thiserror::Error)]
enum NoReport {
    /// Talos responds, but etcd does not.
    #[error("{0}")]
    EtcdDown(String),
    /// The node rejects the credentials.
    #[error("{0}")]
    Credentials(String),
    /// The node is unreachable or has no configuration.
    #[error("{0}")]
    Nobody(String),
    #[error("the machine runs a separate etcd cluster")]
    OtherCluster,
}

impl NodeAnswer {
    /// Whether the node responded and accepted the credentials.
    fn accepted(&self) -> bool {
        matches!(self.report, Ok(_) | Err(NoReport::EtcdDown(_)))
            || matches!(self.list, Some(Ok(_) | Err(CallError::Refused { .. })))
    }

    /// The report of a voter that has a leader. It includes the alarms, which only a quorum can list.
    fn voter(&self) -> Option<&NodeReport> {
        let report = self.report.as_ref().ok();
        report.filter(|report| report.leader != 0 && !report.learner)
    }

    fn is_trusted(&self, split: Option<&Split>) -> bool {
        self.voter().is_none() || split.is_none_or(|split| split.trusted().contains(&self.machine))
    }
}

/// What to request from a node besides its etcd status and alarms.
#[derive(Clone, Copy)]
struct Extras {
    list: bool,
    quota: bool,
}

/// Requests the etcd status from every control plane, and the member list (with a leader required)
/// from all except `not_from`.
pub async fn observe(
    ctx: &Context,
    config: &Arc<TalosConfig>,
    machines: &[TalosMachine],
    history: History,
    not_from: Option<&str>,
) -> Observation {
    query(ctx, config, machines, history, not_from, false).await
}

/// Like [`observe`], and also reads the quotas, which only the cluster's status needs.
pub async fn observe_with_quotas(
    ctx: &Context,
    config: &Arc<TalosConfig>,
    machines: &[TalosMachine],
    history: History,
) -> Observation {
    query(ctx, config, machines, history, None, true).await
}

async fn query(
    ctx: &Context,
    config: &Arc<TalosConfig>,
    machines: &[TalosMachine],
    history: History,
    not_from: Option<&str>,
    quota: bool,
) -> Observation {
    let deadline = ctx.settings.etcd_deadline;
    let nodes = asked(machines);
    let bootstrapped =
        !history.members.is_empty() || machines.iter().any(|m| member_id_of(m).is_some());
    let ask_all = || {
        let mut asks = Vec::with_capacity(nodes.len());
        for machine in &nodes {
            let name = machine.metadata.name.clone().unwrap_or_default();
            let address = machine.spec.address.clone();
            let list = not_from != Some(name.as_str());
            let extras = Extras { list, quota };
            asks.push(ask(ctx, config, name, address, extras, deadline));
        }
        join_all(asks)
    };
    let mut answers = ask_all().await;
    // Responses from before and after a transfer of leadership disagree, although etcd is healthy.
    if names_several_leaders(&answers) {
        answers = ask_all().await;
    }

    // One node that rejects the credentials proves nothing: it may belong to another cluster.
    let answered = answers.iter().any(NodeAnswer::accepted);
    let credentials_refused = answers.iter().find_map(|a| match &a.report {
        Err(NoReport::Credentials(why)) if !answered => Some(why.clone()),
        _ => None,
    });
    let (lists, split) = Box::pin(lists::trusted(ctx, config, &answers, &history)).await;
    let reports = answers.iter().map(|a| {
        let report = if a.is_trusted(split.as_ref()) {
            a.report.clone()
        } else {
            Err(NoReport::OtherCluster)
        };
        (a.machine.clone(), report)
    });
    let mut reports: BTreeMap<_, _> = reports.collect();

    let (mut owners, contested) = owners_on_record(machines);
    // If `spec.address` fails and differs from the member's peer address, query the peer address.
    let list = lists.first().map_or(&[][..], |(_, list)| list);
    let unheard = list.iter().filter_map(|member| {
        let owner = owners.get(&member.id)?;
        let is_owner = |m: &&TalosMachine| m.metadata.name.as_ref() == Some(owner);
        let elsewhere = !listens_at(member, machines.iter().find(is_owner)?);
        let at = host(member.peer_urls.first()?).to_owned();
        let extras = Extras { list: false, quota };
        let asked = || ask(ctx, config, owner.clone(), at, extras, deadline / 3);
        (elsewhere && reports.get(owner)?.is_err()).then(asked)
    });
    for answer in join_all(unheard).await {
        if let Ok(report) = answer.report
            && owners.get(&report.member_id) == Some(&answer.machine)
        {
            reports.insert(answer.machine, Ok(report));
        }
    }
    let live = match lists.first() {
        Some((_, list)) if lists.iter().all(|(_, other)| other == list) && !list.is_empty() => {
            add_joining(&mut owners, list, machines, &reports);
            LiveEtcd::Listed(Members::assess(list, &owners, &reports))
        }
        Some((_, list)) if list.is_empty() && !bootstrapped => LiveEtcd::Listed(Members::default()),
        // No machine ever had a member, so etcd was never bootstrapped and has no data to lose.
        None if !bootstrapped && nobody_has_etcd(&answers) => LiveEtcd::Listed(Members::default()),
        _ => LiveEtcd::NoList {
            endpoints: without_list(&answers, &lists, split.as_ref()),
            no_leader_for_long: false,
        },
    };
    let reported = reports.values().flatten();
    Observation {
        databases: reported.map(|r| (r.member_id, r.database)).collect(),
        live,
        contested,
        leader: leader(&answers),
        credentials_refused,
        split,
    }
}

fn names_several_leaders(answers: &[NodeAnswer]) -> bool {
    let reports = answers.iter().filter_map(|a| a.report.as_ref().ok());
    let mut leaders = reports.map(|r| r.leader).filter(|leader| *leader != 0);
    !leaders.all_equal()
}

/// Why no member list can be used, for each endpoint.
fn without_list(
    answers: &[NodeAnswer],
    lists: &lists::Lists<'_>,
    split: Option<&Split>,
) -> Vec<(String, String)> {
    if let Some(split) = split.filter(|split| split.trusted().is_empty()) {
        return vec![("etcd".to_owned(), split.to_string())];
    }
    let differing = lists.iter().map(|(answer, list)| {
        let members = list.iter().join(", ");
        (answer.address.clone(), format!("lists {members}"))
    });
    let failed = answers.iter().filter_map(|answer| {
        let cause = match answer.list.as_ref()? {
            Ok(_) => "its list may belong to another etcd cluster".to_owned(),
            Err(error) => error.to_string(),
        };
        Some((answer.address.clone(), cause))
    });
    if lists.is_empty() {
        failed.collect()
    } else {
        differing.collect()
    }
}

/// A member list can fail although etcd has quorum, because Talos may send the request to any
/// control plane.
fn leader(answers: &[NodeAnswer]) -> Leader {
    let shows_quorum = |a: &NodeAnswer| matches!(a.list, Some(Ok(_))) || a.voter().is_some();
    if answers.iter().any(shows_quorum) {
        Leader::Present
    } else if answers.iter().any(NodeAnswer::accepted) {
        Leader::Absent
    } else {
        Leader::Unknown
    }
}

fn nobody_has_etcd(answers: &[NodeAnswer]) -> bool {
    answers
        .iter()
        .all(|a| matches!(a.report, Err(NoReport::EtcdDown(_) | NoReport::Nobody(_))))
}

async fn ask(
    ctx: &Context,
    config: &TalosConfig,
    machine: String,
    address: String,
    extras: Extras,
    deadline: Duration,
) -> NodeAnswer {
    let options = talos_options(deadline);
    let client = match TalosClient::connect_via(&ctx.network, config, &address, options) {
        Ok(client) => client,
        Err(error) => {
            return NodeAnswer {
                machine,
                address,
                list: extras.list.then(|| Err(error.clone())),
                report: Err(NoReport::Nobody(error.to_string())),
            };
        }
    };
    let (report, list) = tokio::join!(report(&client, &address, extras, deadline), async {
        if extras.list {
            Some(client.etcd_members(false).await)
        } else {
            None
        }
    });
    NodeAnswer {
        machine,
        address,
        report,
        list,
    }
}

/// Reads the status and alarms of a node's etcd.
///
/// While etcd is down, these calls hang but other Talos calls respond at once, so the service state
/// decides how long to wait. Only voters report alarms, and each reports those of all members.
async fn report(
    client: &TalosClient,
    address: &str,
    extras: Extras,
    deadline: Duration,
) -> Result<NodeReport, NoReport> {
    let quota = async {
        if !extras.quota {
            return None;
        }
        Some(Box::pin(client.etcd_argument(Quota::ARGUMENT)).await)
    };
    let status_and_alarms = async {
        let status = async {
            match client.etcd_status().await {
                Ok(status) if status.leader.is_none() => Err(status),
                status => Ok(status),
            }
        };
        // Without a leader, the call for the alarms hangs.
        let both = tokio::try_join!(status, async { Ok(client.etcd_alarms().await) });
        both.unwrap_or_else(|leaderless| (Ok(leaderless), Ok(Vec::new())))
    };
    let said = async { tokio::join!(status_and_alarms, quota) };
    let down = async {
        match client.service("etcd").await {
            // The member has left, or the machine is shutting down.
            Ok(Some(etcd)) if etcd.state == "Finished" => {}
            Ok(Some(etcd)) if etcd.state != "Running" || etcd.healthy == Some(false) => {
                tokio::time::sleep(deadline / 5).await;
            }
            _ => std::future::pending().await,
        }
    };
    let ((status, alarms), quota) = tokio::select! {
        said = said => said,
        () = down => return Err(NoReport::EtcdDown(format!(
            "etcd is not responding on this machine (to see why: {})",
            talosctl(address, "service etcd")
        ))),
    };
    // Only a voter that has a leader can list alarms.
    if let (Ok(status), Err(error)) = (&status, &alarms)
        && !status.learner
        && status.leader.is_some()
    {
        return Err(NoReport::EtcdDown(format!(
            "failed to read etcd's alarms: {error}"
        )));
    }
    match status {
        Ok(status) => Ok(NodeReport {
            member_id: status.member_id.0,
            leader: status.leader.map_or(0, |id| id.0),
            term: status.term,
            applied_index: status.applied_index,
            learner: status.learner,
            alarms: alarms.unwrap_or_default().into_iter().map(alarm).collect(),
            database: Database {
                size: status.db_size,
                size_in_use: status.db_size_in_use,
                quota: quota.and_then(|read| {
                    read.inspect_err(
                        |error| tracing::warn!(address, %error, "failed to read etcd's quota"),
                    )
                    .ok()
                    .map(|argument| Quota::from_argument(argument.as_deref()))
                }),
            },
        }),
        Err(CallError::Credentials(why)) => Err(
            match maintenance::meet(client.network(), address, deadline).await {
                Ok(_) => NoReport::Nobody(
                    "the machine is in maintenance mode and has no configuration".into(),
                ),
                Err(_) => NoReport::Credentials(why),
            },
        ),
        Err(error) => Err(NoReport::Nobody(error.to_string())),
    }
}

fn alarm(alarm: EtcdAlarm) -> Alarm {
    Alarm {
        member_id: alarm.member_id.0,
        kind: match alarm.kind {
            ichor_talos::model::AlarmKind::NoSpace => AlarmKind::NoSpace,
            ichor_talos::model::AlarmKind::Corrupt => AlarmKind::Corrupt,
            ichor_talos::model::AlarmKind::Other(_) => AlarmKind::Unknown,
        },
    }
}

#[cfg(test)]
mod tests {
    use super::Leader::{Absent, Present, Unknown};
    use super::*;
    use crate::runtime::settings::Settings;

    #[test]
    fn a_failed_member_list_is_no_loss_of_quorum_while_a_voter_has_a_leader() {
        for (leader, learner, expected) in
            [(1, false, Present), (1, true, Absent), (0, false, Absent)]
        {
            let answer = NodeAnswer {
                machine: "cp-1".to_owned(),
                address: "192.0.2.1".to_owned(),
                report: Ok(NodeReport {
                    member_id: 1,
                    leader,
                    term: 2,
                    applied_index: 3,
                    learner,
                    ..NodeReport::default()
                }),
                list: Some(Err(CallError::Unreachable("timed out".to_owned()))),
            };
            assert_eq!(super::leader(&[answer]), expected);
        }
    }

    #[test]
    fn quorum_is_lost_where_nodes_answer_without_a_leader_and_not_where_nobody_answers() {
        const S: fn(u64) -> Duration = Duration::from_secs;
        for (leaders, expected) in [
            ([Absent; 3], true),
            ([Unknown; 3], false),
            ([Absent, Present, Absent], false),
        ] {
            let mut timers = EtcdTimers::new(&Settings {
                quorum_lost_after: S(60),
                ..Settings::default()
            });
            let mut lost = false;
            for (now, leader) in [S(0), S(40), S(80)].into_iter().zip(leaders) {
                let mut seen = Observation {
                    live: LiveEtcd::NoList {
                        endpoints: Vec::new(),
                        no_leader_for_long: false,
                    },
                    contested: Vec::new(),
                    leader,
                    credentials_refused: None,
                    split: None,
                    databases: BTreeMap::new(),
                };
                timers.note(&mut seen, now);
                lost = matches!(
                    seen.live,
                    LiveEtcd::NoList {
                        no_leader_for_long: true,
                        ..
                    }
                );
            }
            assert_eq!(lost, expected);
        }
    }
}
