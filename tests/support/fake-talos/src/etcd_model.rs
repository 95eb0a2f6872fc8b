//! A model of etcd's membership and quorum. It stores no keys, and elections take no time.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::saved::Raft;
use super::{EtcdError, NO_LEADER, lock};

#[derive(Debug, Default)]
pub(super) struct Model(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    members: Vec<Member>,
    /// The member ID in each machine's data directory.
    disks: BTreeMap<Ipv4Addr, u64>,
    last_id: u64,
    leader: u64,
    term: u64,
    index: u64,
}

#[derive(Debug)]
struct Member {
    id: u64,
    /// Empty until the member has started.
    name: String,
    host: Ipv4Addr,
    is_learner: bool,
    is_frozen: bool,
    /// The peer port is blocked.
    is_isolated: bool,
    process: Option<CancellationToken>,
}

impl Member {
    fn is_live(&self) -> bool {
        self.responds() && !self.is_isolated
    }

    fn responds(&self) -> bool {
        !self.is_frozen && self.process.as_ref().is_some_and(|p| !p.is_cancelled())
    }

    fn to_json(&self) -> Value {
        let clients =
            Vec::from_iter((!self.name.is_empty()).then(|| format!("http://{}:2379", self.host)));
        json!({
            "ID": self.id,
            "name": self.name,
            "peerURLs": [format!("http://{}:2380", self.host)],
            "clientURLs": clients,
            "isLearner": self.is_learner,
        })
    }
}

/// The membership of a modeled etcd.
#[derive(Clone, Debug)]
pub struct EtcdView {
    /// Each voter's name, and whether it is running and reachable.
    pub voters: Vec<(String, bool)>,
    /// Whether a majority of the voters is.
    pub has_quorum: bool,
}

/// One run of a member. Dropping it ends the run.
#[derive(Debug)]
pub(super) struct Running {
    model: Arc<Model>,
    id: u64,
    pub(super) ended: CancellationToken,
}

impl Running {
    pub(super) fn freeze(&self, is_frozen: bool) {
        if let Some(member) = lock(&self.model.0).member(self.id) {
            member.is_frozen = is_frozen;
        }
    }

    pub(super) fn was_removed(&self) -> bool {
        lock(&self.model.0).member(self.id).is_none()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.ended.cancel();
    }
}

impl Model {
    pub(super) fn has_data(&self, host: Ipv4Addr) -> bool {
        lock(&self.0).disks.contains_key(&host)
    }

    pub(super) fn wipe(&self, host: Ipv4Addr) {
        lock(&self.0).disks.remove(&host);
    }

    pub(super) fn isolate(&self, host: Ipv4Addr, is_isolated: bool) {
        for member in lock(&self.0).members.iter_mut().filter(|m| m.host == host) {
            member.is_isolated = is_isolated;
        }
    }

    pub(super) fn raft(&self) -> Raft {
        let State {
            leader,
            term,
            index,
            ..
        } = *lock(&self.0);
        Raft {
            leader,
            term,
            index,
        }
    }

    pub(super) fn set_raft(&self, raft: &Raft) {
        let mut state = lock(&self.0);
        (state.leader, state.term, state.index) = (raft.leader, raft.term, raft.index);
    }

    pub(super) fn view(&self) -> EtcdView {
        let state = lock(&self.0);
        EtcdView {
            voters: state
                .voters()
                .map(|m| (m.name.clone(), m.is_live()))
                .collect(),
            has_quorum: state.has_quorum_without(0),
        }
    }

    /// Starts the member on `host`. The first start creates the `initial` members. A member that
    /// was removed exits immediately.
    pub(super) fn start(
        self: &Arc<Self>,
        host: Ipv4Addr,
        name: &str,
        initial: &[(String, String)],
    ) -> Running {
        let mut state = lock(&self.0);
        if state.last_id == 0 {
            // A cluster that has run for about a day.
            state.index = 1_000_000;
            for host in initial.iter().filter_map(|(_, url)| host_of(url)) {
                state.add(host, false);
            }
        }
        let listed = state.members.iter().find(|m| m.host == host);
        let listed = listed.map_or(0, |member| member.id);
        let id = *state.disks.entry(host).or_insert(listed);
        let ended = CancellationToken::new();
        match state.member(id) {
            Some(member) => {
                name.clone_into(&mut member.name);
                member.process = Some(ended.clone());
            }
            None => ended.cancel(),
        }
        Running {
            model: Arc::clone(self),
            id,
            ended,
        }
    }

    /// The response of the member at `url` to a request of etcd's JSON API.
    pub(super) fn respond(&self, url: &str, path: &str, body: &Value) -> Result<Value, EtcdError> {
        let refused = |text: &str| Err(EtcdError::Refused(text.to_owned()));
        let mut state = lock(&self.0);
        state.elect();
        let mut members = state.members.iter();
        let own = members.find(|m| Some(m.host) == host_of(url) && m.responds());
        let own = own.ok_or_else(|| EtcdError::Silent(format!("{url}: connection refused")))?;
        let leader = if own.is_isolated { 0 } else { state.leader };
        let number = |key: &str| {
            body[key]
                .as_str()
                .and_then(|id| id.parse().ok())
                .unwrap_or_default()
        };
        match path {
            "/v3/maintenance/status" => {
                return Ok(json!({
                    "header": {"cluster_id": 1, "member_id": own.id},
                    "version": "3.6.12",
                    "dbSize": 1 << 20,
                    "dbSizeInUse": 1 << 20,
                    "leader": leader,
                    "raftIndex": state.index,
                    "raftAppliedIndex": state.index,
                    "raftTerm": state.term,
                    "errors": Vec::from_iter((leader == 0).then_some(NO_LEADER)),
                    "isLearner": own.is_learner,
                }));
            }
            "/v3/cluster/member/list" if body["linearizable"] == false => {}
            // Talos waits for a leader until the caller's deadline.
            "/v3/maintenance/alarm" if leader == 0 => {
                return Err(EtcdError::Silent(NO_LEADER.to_owned()));
            }
            _ if leader == 0 => return refused(NO_LEADER),
            "/v3/kv/range" | "/v3/maintenance/alarm" => return Ok(json!({})),
            "/v3/cluster/member/list" => {}
            "/v3/maintenance/transfer-leadership" => {
                state.leader = number("targetID");
                state.term += 1;
            }
            "/v3/cluster/member/add" if !state.voters().all(Member::is_live) => {
                return refused("etcdserver: unhealthy cluster");
            }
            "/v3/cluster/member/add" => match body["peerURLs"][0].as_str().and_then(host_of) {
                Some(host) if state.members.iter().all(|m| m.host != host) => state.add(host, true),
                _ => return refused("etcdserver: Peer URLs already exists"),
            },
            "/v3/cluster/member/promote" | "/v3/cluster/member/remove" => {
                let id = number("ID");
                let survives = state.has_quorum_without(id);
                let Some(member) = state.member(id) else {
                    return refused("etcdserver: member not found");
                };
                if path.ends_with("promote") {
                    member.is_learner = false;
                } else if member.is_live() && !member.is_learner && !survives {
                    return refused("etcdserver: unhealthy cluster");
                } else {
                    member.process.iter().for_each(CancellationToken::cancel);
                    state.members.retain(|member| member.id != id);
                }
            }
            _ => return refused("the model of etcd stores no data"),
        }
        let members: Vec<Value> = state.members.iter().map(Member::to_json).collect();
        Ok(json!({"member": members.last(), "members": members}))
    }
}

impl State {
    fn member(&mut self, id: u64) -> Option<&mut Member> {
        self.members.iter_mut().find(|member| member.id == id)
    }

    fn voters(&self) -> impl Iterator<Item = &Member> {
        self.members.iter().filter(|member| !member.is_learner)
    }

    fn add(&mut self, host: Ipv4Addr, is_learner: bool) {
        self.last_id += 1;
        self.members.push(Member {
            id: self.last_id,
            name: String::new(),
            host,
            is_learner,
            is_frozen: false,
            is_isolated: false,
            process: None,
        });
    }

    fn has_quorum_without(&self, id: u64) -> bool {
        let others = || self.voters().filter(|member| member.id != id);
        others().filter(|member| member.is_live()).count() > others().count() / 2
    }

    fn elect(&mut self) {
        let live = || self.voters().filter(|m| m.is_live()).map(|m| m.id);
        let leader = live()
            .find(|id| *id == self.leader)
            .or_else(|| live().next());
        let leader = leader
            .filter(|_| self.has_quorum_without(0))
            .unwrap_or_default();
        self.term += u64::from(leader != self.leader);
        self.index += u64::from(leader != 0);
        self.leader = leader;
    }
}

fn host_of(url: &str) -> Option<Ipv4Addr> {
    url.strip_prefix("http://")?.split(':').next()?.parse().ok()
}
