//! Selects the member lists that describe this etcd cluster.
//!
//! Talos passes a request for the member list to any control plane. If the machines form two
//! clusters, the response therefore says nothing about the machine that returned it.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::future::join_all;
use ichor_api::names::parse_etcd_id;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_rules::etcd::{ListedMember, NodeReport};
use ichor_rules::split::{self, Split, Voter, is_discarded};
use ichor_talos::TalosClient;
use ichor_talos::config::TalosConfig;
use ichor_talos::model::EtcdMember;
use tokio::time::timeout;

use super::{NodeAnswer, observe};
use crate::runtime::context::Context;

/// What the TalosCluster records about its etcd.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The members in the last trusted list. Empty if there never was one.
    pub(super) members: BTreeSet<u64>,
    discarded: BTreeSet<u64>,
}

impl History {
    pub fn of(cluster: Option<&TalosCluster>) -> Self {
        let etcd = cluster.and_then(|c| c.status.as_ref()?.etcd.as_ref());
        let members = etcd.into_iter().flat_map(|etcd| &etcd.members);
        let discarded = cluster
            .into_iter()
            .flat_map(TalosCluster::discarded_members);
        Self {
            members: members.filter_map(|m| parse_etcd_id(&m.id)).collect(),
            discarded: discarded.filter_map(|id| parse_etcd_id(id)).collect(),
        }
    }

    /// Whether `member` was left behind by a restore.
    pub fn has_discarded(&self, member: u64) -> bool {
        self.discarded.contains(&member)
    }

    fn disowns(&self, list: &[ListedMember]) -> bool {
        is_discarded(list.iter().map(|m| m.id), &self.discarded)
    }
}

/// Member lists, each with the node that returned it.
pub(super) type Lists<'a> = Vec<(&'a NodeAnswer, Vec<ListedMember>)>;

/// Returns the trusted lists. Unless all responses agree, each voter is asked for its own list.
pub(super) async fn trusted<'a>(
    ctx: &Context,
    config: &TalosConfig,
    answers: &'a [NodeAnswer],
    history: &History,
) -> (Lists<'a>, Option<Split>) {
    let mut relayed: Lists<'a> = answers
        .iter()
        .filter_map(|a| Some((a, listed(a.list.as_ref()?.as_ref().ok()?))))
        .collect();
    let voters: Vec<(&NodeAnswer, &NodeReport)> = answers
        .iter()
        .filter_map(|a| Some((a, a.voter()?)))
        .collect();
    let agree = relayed.first().is_some_and(|(_, list)| {
        !history.disowns(list)
            && relayed.iter().all(|(_, other)| other == list)
            && voters.iter().all(|(_, report)| {
                report.leader == voters[0].1.leader && contains(list, report.member_id)
            })
    });
    if agree {
        return (relayed, None);
    }

    let mut requests = Vec::new();
    for (answer, _) in &voters {
        requests.push(own_list(ctx, config, &answer.address));
    }
    let own = join_all(requests).await;
    let views: Vec<Voter> = voters
        .iter()
        .zip(&own)
        .map(|((answer, report), own)| {
            // The request fails during an election, which is also when the leaders differ.
            let mut others = relayed.iter().map(|(_, list)| list);
            let other = others.find(|l| contains(l, report.member_id) && !history.disowns(l));
            let list = own.as_ref().or(other);
            Voter {
                machine: answer.machine.clone(),
                id: report.member_id,
                leader: report.leader,
                members: list.map(|list| list.iter().map(|m| m.id).collect()),
            }
        })
        .collect();
    let split = split::find(&views, &history.discarded, answers.len());
    relayed.retain(|(_, list)| !history.disowns(list));
    // A list without any known voter comes from a cluster whose machines did not report in time.
    let is_unknown = |list| views.iter().all(|voter| !contains(list, voter.id));
    if !views.is_empty() && relayed.iter().any(|(_, list)| is_unknown(list)) {
        return (Vec::new(), split);
    }
    let lists: Lists<'a> = voters
        .into_iter()
        .zip(own)
        .filter_map(|((answer, _), list)| Some((answer, list?)))
        .filter(|(answer, _)| answer.list.is_some() && answer.is_trusted(split.as_ref()))
        .collect();
    if lists.is_empty() && split.is_none() {
        return (relayed, None);
    }
    (lists, split)
}

async fn own_list(ctx: &Context, config: &TalosConfig, address: &str) -> Option<Vec<ListedMember>> {
    let client = ctx.connect(config, address).ok()?;
    let list = timeout(ctx.settings.etcd_deadline / 2, client.etcd_members(true)).await;
    Some(listed(&list.ok()?.ok()?))
}

/// This cluster's members, for the status of `machine`, whose member ID is `id`.
///
/// One request to the machine suffices if the response confirms what is already recorded.
pub async fn members_for(
    ctx: &Context,
    config: &Arc<TalosConfig>,
    cluster: &TalosCluster,
    (machine, client): (&TalosMachine, &TalosClient),
    id: Option<u64>,
) -> Option<Vec<ListedMember>> {
    let list = listed(&client.etcd_members(false).await.ok()?);
    let history = History::of(Some(cluster));
    let is_recorded =
        history.members.is_empty() || history.members.iter().any(|id| contains(&list, *id));
    if is_recorded
        && id.is_none_or(|id| contains(&list, id))
        && !history.disowns(&list)
        && !cluster.has_multiple_etcd_clusters()
    {
        return Some(list);
    }
    // The cache supplies only addresses.
    let cached = ctx.watched_in(cluster);
    let machines: Vec<TalosMachine> = cached
        .iter()
        .map(AsRef::as_ref)
        .filter(|m| m.is_control_plane() && m.metadata.name != machine.metadata.name)
        .chain([machine])
        .cloned()
        .collect();
    let observation = Box::pin(observe(ctx, config, &machines, history, None)).await;
    let members = observation.members()?.all.iter();
    Some(members.map(|member| member.listed.clone()).collect())
}

fn contains(list: &[ListedMember], id: u64) -> bool {
    list.iter().any(|member| member.id == id)
}

fn listed(list: &[EtcdMember]) -> Vec<ListedMember> {
    let mut members: Vec<ListedMember> = list
        .iter()
        .map(|m| ListedMember {
            id: m.id.0,
            name: m.name.clone(),
            peer_urls: m.peer_urls.clone(),
            learner: m.learner,
        })
        .collect();
    members.sort_by_key(|m| m.id);
    members
}
