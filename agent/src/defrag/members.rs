//! Reads etcd's members, and decides which one is defragmented next.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use futures::future::join_all;
use ichor_rules::etcd::database::{MEMBER_KIND, Quota, percent};
use ichor_talos::address::NodeAddress;
use ichor_talos::model::AlarmKind;
use ichor_talos::{CallError, TalosConfig};
use ichor_text::shell::Command;
use ichor_yaml_edit::File;
use itertools::Itertools as _;

use crate::workstation::connect;
use crate::workstation::error::Error;

/// How many raft entries a healthy member may lag behind.
const MAX_LAG: u64 = 1000;
/// From this percentage of the quota, the next writes would raise `NOSPACE` again.
const FULL_PERCENT: i64 = 95;

#[derive(Debug, thiserror::Error)]
pub(super) enum Refusal {
    #[error("no etcd member with a leader responds ({0}). Check --nodes and --talosconfig")]
    NoMembers(String),
    #[error("cannot read etcd's members and alarms: {0}")]
    Unreadable(#[from] CallError),
    #[error(
        "etcd has an alarm other than NOSPACE, such as CORRUPT, which a defragmentation cannot fix. For the steps, run: kubectl ichor why"
    )]
    OtherAlarm,
    #[error("etcd has {0} voters. List all of them in --nodes, even one that is down")]
    Incomplete(usize),
    #[error(
        "etcd could lose quorum while a member is paused, because of {0}. To find the fault, run: kubectl ichor why"
    )]
    Unhealthy(String),
    #[error(
        "NOSPACE stays raised, because {0} is full of data that is in use. Only a higher quota restores writes. Stage one, reboot one control plane at a time with talosctl, and run this command again. To stage it: {1}"
    )]
    StillFull(String, Command),
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal.into())
    }
}

#[derive(Default)]
pub(super) struct Member {
    pub id: u64,
    pub name: String,
    pub address: String,
    pub holds_virtual_ip: bool,
    leader: Option<u64>,
    is_learner: bool,
    applied: u64,
    size: i64,
    size_in_use: i64,
    quota: Option<i64>,
    /// Read only from a full member.
    has_etcd_document: bool,
}

impl Member {
    async fn read(config: &TalosConfig, address: String) -> Result<Self, CallError> {
        let client = connect(config, &address)?;
        let (name, status, quota, virtual_ips) = tokio::try_join!(
            client.hostname(),
            client.etcd_status(),
            client.etcd_argument(Quota::ARGUMENT),
            client.virtual_ips()
        )?;
        let quota = Quota::from_argument(quota.as_deref()).bytes();
        let has_document = |text: String| File::read(&text)?.find(Some(MEMBER_KIND));
        let has_etcd_document = percent(status.db_size, quota) >= Some(FULL_PERCENT)
            && client
                .configuration()
                .await
                .ok()
                .and_then(has_document)
                .is_some();
        Ok(Self {
            has_etcd_document,
            id: status.member_id.0,
            name,
            address,
            holds_virtual_ip: !virtual_ips.is_empty(),
            leader: status.leader.map(|id| id.0),
            is_learner: status.learner,
            applied: status.applied_index,
            size: status.db_size,
            size_in_use: status.db_size_in_use,
            quota,
        })
    }
}

impl fmt::Display for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [size, in_use] =
            [self.size, self.size_in_use].map(|bytes| bytes.unsigned_abs().div_ceil(1 << 20));
        write!(f, "{}: {size} MiB ({in_use} MiB in use)", self.name)?;
        percent(self.size, self.quota)
            .map_or(Ok(()), |percent| write!(f, ", {percent}% of its quota"))
    }
}

#[derive(Default)]
pub(super) struct Etcd {
    /// The voters that have a leader, which comes last. Never empty.
    pub members: Vec<Member>,
    /// Describes the other members.
    pub absent: BTreeMap<u64, String>,
    alarms: Vec<AlarmKind>,
}

impl Etcd {
    pub(super) async fn read(config: &TalosConfig, nodes: &[NodeAddress]) -> Result<Self, Refusal> {
        let (mut members, mut failure) = (Vec::new(), "etcd has no quorum".to_owned());
        let reads = nodes
            .iter()
            .map(|node| Member::read(config, node.to_string()));
        for result in join_all(reads).await {
            match result {
                Ok(member) if member.leader.is_some() && !member.is_learner => members.push(member),
                Ok(_) => {}
                Err(error) => failure = error.to_string(),
            }
        }
        members.sort_by_key(|m| (m.leader == Some(m.id), m.name.clone()));
        members.dedup_by_key(|m| m.id);
        let Some(last) = members.last() else {
            return Err(Refusal::NoMembers(failure));
        };
        let client = connect(config, &last.address)?;
        let (listed, alarms) = tokio::try_join!(client.etcd_members(true), client.etcd_alarms())?;
        if let Some(other) = members
            .iter()
            .find(|m| listed.iter().all(|l| l.id.0 != m.id))
        {
            return Err(Refusal::Unhealthy(format!(
                "{}, which belongs to another etcd cluster",
                other.name
            )));
        }
        let voters = listed.iter().filter(|l| !l.learner).count();
        if nodes.len() < voters {
            return Err(Refusal::Incomplete(voters));
        }
        let absent = listed
            .iter()
            .filter(|l| members.iter().all(|m| m.id != l.id.0));
        let absent = absent.map(|l| {
            let description = format!("{}, which does not respond as a healthy voter", l.name);
            (l.id.0, description)
        });
        Ok(Self {
            absent: absent.collect(),
            alarms: alarms.iter().map(|alarm| alarm.kind).collect(),
            members,
        })
    }

    pub(super) fn is_full(&self) -> bool {
        self.alarms.contains(&AlarmKind::NoSpace)
    }

    /// A member that has stopped responding. The previous holder of the lock may have removed others.
    pub fn lost_since<'a>(&self, before: &'a Self) -> Option<&'a Member> {
        before
            .members
            .iter()
            .find(|m| self.absent.contains_key(&m.id))
    }

    /// Whether a member may be paused. A full etcd already rejects writes, and cannot replace a dead member.
    pub(super) fn check(&self) -> Result<(), Refusal> {
        if self.alarms.iter().any(|kind| *kind != AlarmKind::NoSpace) {
            return Err(Refusal::OtherAlarm);
        }
        let newest = self
            .members
            .iter()
            .map(|m| m.applied)
            .max()
            .unwrap_or_default();
        let behind = self.members.iter().find(|m| newest - m.applied > MAX_LAG);
        let behind = behind.map(|m| format!("{}, which is catching up", m.name));
        let absent = self.absent.values().next().filter(|_| !self.is_full());
        absent
            .cloned()
            .or(behind)
            .map_or(Ok(()), |cause| Err(Refusal::Unhealthy(cause)))
    }

    /// etcd ignores a canceled call, so only the response to a second call shows that the first has ended.
    pub(super) fn next(&self, unconfirmed: Option<u64>, done: &BTreeSet<u64>) -> Option<&Member> {
        let remaining = self.members.iter().filter(|m| !done.contains(&m.id));
        remaining.min_by_key(|m| Some(m.id) != unconfirmed)
    }

    /// Whether `NOSPACE` may be disarmed.
    pub(super) fn check_room(&self) -> Result<(), Refusal> {
        let is_full = |m: &&Member| percent(m.size, m.quota) >= Some(FULL_PERCENT);
        let Some(full) = self.members.iter().find(is_full) else {
            return Ok(());
        };
        let needed = full.quota.unwrap_or_default().max(full.size);
        let patch = Quota::patch(needed.saturating_mul(2), full.has_etcd_document);
        let addresses = self
            .members
            .iter()
            .flat_map(|m| NodeAddress::parse(&m.address));
        let stage = Command::new("talosctl")
            .flag("-n", addresses.map(|address| address.host).join(","))
            .words("patch machineconfig --mode=staged")
            .flag("--patch", patch);
        Err(Refusal::StillFull(full.name.clone(), stage))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn three() -> Etcd {
        let members = (1..=3).map(|id| Member {
            id,
            quota: Some(100),
            ..Member::default()
        });
        Etcd {
            members: members.collect(),
            ..Etcd::default()
        }
    }

    #[test]
    fn advice_about_the_quota_uses_the_form_of_the_full_member() {
        for has_etcd_document in [false, true] {
            let mut etcd = three();
            etcd.members[1].size = 100;
            etcd.members[1].has_etcd_document = has_etcd_document;
            let Err(Refusal::StillFull(_, command)) = etcd.check_room() else {
                panic!("the member is full");
            };
            assert_eq!(command.to_string().contains(MEMBER_KIND), has_etcd_document);
        }
    }

    #[test]
    fn a_member_whose_response_was_lost_comes_first() {
        assert_eq!(three().next(None, &[1].into()).unwrap().id, 2);
        assert_eq!(three().next(Some(3), &[1].into()).unwrap().id, 3);
    }

    #[test]
    fn a_removed_member_is_not_awaited() {
        let (before, mut etcd) = (three(), three());
        let gone = etcd.members.remove(0);
        assert!(etcd.lost_since(&before).is_none());
        etcd.absent.insert(gone.id, gone.name);
        assert_eq!(etcd.lost_since(&before).unwrap().id, gone.id);
    }

    #[test]
    fn only_nospace_excuses_an_absent_member() {
        let mut etcd = three();
        etcd.absent.insert(4, "cp-4".to_owned());
        assert!(matches!(etcd.check(), Err(Refusal::Unhealthy(_))));
        etcd.alarms.push(AlarmKind::NoSpace);
        etcd.check().unwrap();
        etcd.members[0].applied = 2 * MAX_LAG;
        assert!(matches!(etcd.check(), Err(Refusal::Unhealthy(_))));
        etcd.alarms.push(AlarmKind::Corrupt);
        assert!(matches!(etcd.check(), Err(Refusal::OtherAlarm)));
    }

    #[test]
    fn one_full_member_keeps_the_alarm() {
        let mut etcd = three();
        etcd.check_room().unwrap();
        etcd.members[1].size = 99;
        assert!(
            etcd.check_room()
                .unwrap_err()
                .to_string()
                .contains(r#""quota-backend-bytes":"200""#)
        );
    }
}
