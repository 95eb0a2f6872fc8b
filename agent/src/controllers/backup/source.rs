//! Selects the etcd members to take a snapshot from. Talos snapshots the local member, however stale.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_backup::layers::Recipients;
use ichor_backup::pipeline::{self, Prepared};
use ichor_backup::spool::Spool;
use ichor_rules::owners::member_id_of;
use ichor_talos::config::TalosConfig;
use ichor_talos::model::EtcdStatus;
use ichor_talos::{CallError, TalosClient};
use kube::ResourceExt as _;
use tokio_stream::StreamExt as _;

use super::failure::Failure;
use crate::probe::etcd::{self, History, Observation};
use crate::runtime::context::Context;
use crate::safeguards::restore::is_left_behind;

/// How long a snapshot may stall.
const IDLE: Duration = Duration::from_secs(60);

pub(super) struct Source {
    pub machine: String,
    pub talos_version: String,
    pub status: EtcdStatus,
    client: TalosClient,
}

#[derive(Debug, thiserror::Error)]
enum Unfit {
    #[error(transparent)]
    Unreachable(#[from] CallError),
    #[error("its member ID is not the recorded one")]
    OtherMember,
    #[error("its member is not in this etcd cluster")]
    OtherCluster,
    #[error("etcd's members cannot be listed")]
    NoList,
    #[error("it is a learner")]
    Learner,
    #[error("it has no leader")]
    NoLeader,
    #[error("it has a CORRUPT alarm")]
    Corrupt,
    #[error("it lags behind the other members")]
    Behind,
}

/// The voters that have applied every write that was committed before this call. The leader is
/// last, because a snapshot loads its disk.
pub(super) async fn candidates(
    ctx: &Context,
    cluster: &TalosCluster,
    config: &Arc<TalosConfig>,
    only: Option<&str>,
) -> Result<Vec<Source>, Failure> {
    let (namespace, name) = (cluster.namespace().unwrap_or_default(), cluster.name_any());
    let machines = ctx
        .reader
        .control_planes_and(&namespace, &name, &[])
        .await?;
    let history = History::of(Some(cluster));
    let observed = Box::pin(etcd::observe(ctx, config, &machines, history, None));
    let machines = etcd::asked(&machines);
    let probes = join_all(machines.iter().map(|machine| probe(ctx, config, machine)));
    let (observation, probes) = tokio::join!(observed, probes);
    if let Some(split) = observation
        .split
        .as_ref()
        .filter(|s| s.trusted().is_empty())
    {
        return Err(Failure::NoSource(vec![split.to_string()]));
    }
    let held = cluster
        .restore_detection()
        .filter(|record| record.hold.is_some());
    if let Some((record, members)) = held.zip(observation.members())
        && is_left_behind(record, members)
    {
        let cause = "only the etcd cluster from before a possible restore responds. Power off its machines, or resume the cluster";
        return Err(Failure::NoSource(vec![cause.to_owned()]));
    }
    let probes: Vec<_> = probes
        .into_iter()
        .map(|probed| probed?.within(&observation))
        .collect();
    let committed = probes
        .iter()
        .flatten()
        .map(|source| source.status.raft_index)
        .max()
        .unwrap_or_default();
    let (mut sources, mut causes) = (Vec::new(), Vec::new());
    for (machine, probed) in machines.iter().zip(probes) {
        let name = machine.name_any();
        if only.is_none_or(|only| only == name) {
            let limit = ctx.settings.etcd_deadline;
            let current = async { probed?.catch_up(committed, limit).await };
            match current.await {
                Ok(source) => sources.push(source),
                Err(cause) => causes.push(format!("{name}: {cause}")),
            }
        }
    }
    if sources.is_empty() {
        if causes.is_empty() {
            causes.push(match only {
                Some(name) => format!("{name} is not an approved control plane"),
                None => "no control plane is approved".to_owned(),
            });
        }
        return Err(Failure::NoSource(causes));
    }
    sources.sort_by_key(|source| source.status.leader == Some(source.status.member_id));
    Ok(sources)
}

async fn probe(
    ctx: &Context,
    config: &TalosConfig,
    machine: &TalosMachine,
) -> Result<Source, Unfit> {
    let client = ctx.connect(config, &machine.spec.address)?;
    let (version, status) = tokio::try_join!(client.version(), client.etcd_status())?;
    check(&status, member_id_of(machine))?;
    Ok(Source {
        machine: machine.name_any(),
        talos_version: version.tag,
        status,
        client,
    })
}

/// A NOSPACE alarm does not prevent a snapshot. Every member lists the alarms of all members.
fn check(status: &EtcdStatus, recorded: Option<u64>) -> Result<(), Unfit> {
    let id = status.member_id.0.to_string();
    let is_corrupt = |error: &String| {
        // etcd raises the alarm for member 0, which it omits, if it cannot tell which member differs.
        error.contains("CORRUPT") && (error.contains(&id) || !error.contains("memberID"))
    };
    if recorded != Some(status.member_id.0) {
        Err(Unfit::OtherMember)
    } else if status.learner {
        Err(Unfit::Learner)
    } else if status.leader.is_none() {
        Err(Unfit::NoLeader)
    } else if status.errors.iter().any(is_corrupt) {
        Err(Unfit::Corrupt)
    } else {
        Ok(())
    }
}

impl Source {
    fn within(self, etcd: &Observation) -> Result<Self, Unfit> {
        let members = etcd.members().ok_or(Unfit::NoList)?;
        let member = members.by_id(self.status.member_id.0);
        member.map(|_| self).ok_or(Unfit::OtherCluster)
    }

    async fn catch_up(mut self, committed: u64, limit: Duration) -> Result<Self, Unfit> {
        let wait = async move {
            while self.status.applied_index < committed {
                tokio::time::sleep(Duration::from_millis(20)).await;
                self.status = self.client.etcd_status().await?;
            }
            Ok(self)
        };
        tokio::time::timeout(limit, wait)
            .await
            .unwrap_or(Err(Unfit::Behind))
    }

    /// Receives and verifies a snapshot.
    pub(super) async fn snapshot(
        &self,
        recipients: Recipients,
        spool: Spool,
    ) -> Result<Prepared, Failure> {
        let prepared = match self.client.etcd_snapshot().await {
            Ok(chunks) => {
                let chunks = chunks
                    .timeout(IDLE)
                    .map(|chunk| chunk?.map_err(io::Error::other));
                pipeline::prepare(chunks, recipients, spool).await
            }
            Err(error) => Err(pipeline::Error::Stream(io::Error::other(error))),
        };
        prepared.map_err(|error| match error {
            pipeline::Error::Spool(error) => Failure::Spool(error),
            pipeline::Error::Stream(error) => Failure::Transfer(self.machine.clone(), error),
            error => Failure::Snapshot(self.machine.clone(), error),
        })
    }
}

#[cfg(test)]
mod tests {
    use ichor_talos::proto::machine::EtcdMemberStatus;

    use super::*;

    #[test]
    fn only_a_known_voter_with_a_leader_and_consistent_data_is_a_source() {
        for (member_id, leader, is_learner, error, expected) in [
            (7, 8, false, "memberID:7 alarm:NOSPACE", "Ok(())"),
            (7, 8, false, "memberID:8 alarm:CORRUPT", "Ok(())"),
            (7, 8, false, "memberID:7 alarm:CORRUPT", "Err(Corrupt)"),
            (7, 8, false, "alarm:CORRUPT", "Err(Corrupt)"),
            (7, 0, false, "", "Err(NoLeader)"),
            (7, 8, true, "", "Err(Learner)"),
            (9, 8, false, "", "Err(OtherMember)"),
        ] {
            let status = EtcdMemberStatus {
                member_id,
                leader,
                is_learner,
                errors: vec![error.into()],
                ..EtcdMemberStatus::default()
            };
            assert_eq!(format!("{:?}", check(&status.into(), Some(7))), expected);
        }
    }
}
