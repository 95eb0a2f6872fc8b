//! Groups Ichor's objects by their cluster.

use std::collections::BTreeMap;

use ichor_api::cluster::EtcdStatus;
use ichor_api::conditions::{ClusterReason, READY};
use ichor_api::history::TalosHistoryStatus;
use ichor_api::restore::HeldWork;
use ichor_api::rollout::natural_order;
use ichor_api::{TalosCluster, TalosConfigPatch, TalosHistory, TalosMachine, TalosOperation};
use ichor_machine_config::boot::{StagedDamage, staged_damage};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::Given;
use crate::age::{Clock, seconds_between};
use crate::election::TAKEOVER;
use crate::objects::{is_active_rollout, name_of, namespace_of};

/// The age in seconds after which the reported etcd status is stale.
pub const ETCD_STALE_AFTER: i64 = 120;

/// A TalosCluster, which may no longer exist, and its machines.
#[derive(Debug, Default)]
pub struct Group<'a> {
    /// The cluster's namespace.
    pub namespace: &'a str,
    /// The cluster's name.
    pub name: &'a str,
    /// The TalosCluster, or `None` if the machines refer to one that does not exist.
    pub cluster: Option<&'a TalosCluster>,
    /// Whether the TalosCluster could not be read, and so may exist.
    pub is_cluster_unknown: bool,
    /// Its machines: control planes first, then by name.
    pub machines: Vec<&'a TalosMachine>,
    /// The cluster's operations, including finished ones.
    pub operations: Vec<&'a TalosOperation>,
    /// The patches that have been read, also of other clusters.
    pub patches: &'a [TalosConfigPatch],
    /// Whether `patches` is complete. If not, a patch that is missing may still exist.
    pub has_patches: bool,
    /// The histories that have been read, also of other clusters.
    pub histories: &'a [TalosHistory],
    /// Since when no agent has been the leader, if that is known.
    pub leaderless_since: Option<Time>,
}

impl<'a> Group<'a> {
    /// The time from `since` until the agent's last report, so that the local clock does not matter.
    pub fn age(&self, since: Option<&Time>) -> std::time::Duration {
        let times = since.zip(self.observed_at());
        let age = times.and_then(|(since, now)| now.0.duration_since(since.0).try_into().ok());
        age.unwrap_or_default()
    }

    /// A value that waits for a boot of `machine`, if the value may have damaged one of `others`.
    pub fn staged_damage<'m>(
        &self,
        machine: &'m TalosMachine,
        others: &[&'m TalosMachine],
    ) -> Option<StagedDamage<'m>> {
        staged_damage(machine, others, self.observed_at())
    }

    /// The status of the TalosCluster.
    pub fn status(&self) -> Option<&'a ichor_api::TalosClusterStatus> {
        self.cluster?.status.as_ref()
    }

    /// The approved control planes.
    pub fn control_planes(&self) -> impl Iterator<Item = &'a TalosMachine> {
        let machines = self.machines.iter().copied();
        machines.filter(|m| m.is_control_plane() && m.spec.approved)
    }

    /// The rollouts that have neither ended nor been canceled.
    pub fn rollouts(&self) -> impl Iterator<Item = &'a TalosOperation> {
        let operations = self.operations.iter().copied();
        operations.filter(|o| is_active_rollout(o))
    }

    /// The agent's last report on etcd.
    pub fn etcd(&self) -> Option<&'a EtcdStatus> {
        self.cluster?.status.as_ref()?.etcd.as_ref()
    }

    /// The same report, if etcd has a leader. Otherwise its members and alarms may be outdated.
    pub(crate) fn led_etcd(&self) -> Option<&'a EtcdStatus> {
        self.etcd().filter(|etcd| etcd.leader.is_some())
    }

    /// When the agent last reported on etcd.
    fn observed_at(&self) -> Option<&'a Time> {
        self.etcd()?.observed_at.as_ref()
    }

    /// The patch called `name`, if it has been read.
    pub fn patch(&self, name: &str) -> Option<&'a TalosConfigPatch> {
        let mut patches = self.patches.iter();
        patches
            .find(|p| namespace_of(&p.metadata) == self.namespace && name_of(&p.metadata) == name)
    }

    /// The cluster's history as the agent has stored it. Empty if it has not been read.
    pub fn stored_history(&self) -> TalosHistoryStatus {
        let found = self.histories.iter().find(|history| {
            let metadata = &history.metadata;
            (namespace_of(metadata), name_of(metadata)) == (self.namespace, self.name)
        });
        found
            .and_then(|history| history.status.clone())
            .unwrap_or_default()
    }

    /// The machine called `name`.
    pub fn machine(&self, name: &str) -> Option<&'a TalosMachine> {
        self.machines
            .iter()
            .copied()
            .find(|m| name_of(&m.metadata) == name)
    }

    /// Whether the machines refer to a TalosCluster that does not exist.
    pub fn is_orphaned(&self) -> bool {
        self.cluster.is_none() && !self.is_cluster_unknown
    }

    /// The work that is held after a possible etcd restore.
    pub fn held(&self) -> &'a [HeldWork] {
        let record = self.cluster.and_then(TalosCluster::restore_detection);
        record
            .filter(|record| record.hold.is_some())
            .map_or(&[], |record| &record.held)
    }

    /// The cluster's name, prefixed with its namespace unless that is the current one.
    pub fn title(&self, given: &Given) -> String {
        if given.is_default(self.namespace) {
            self.name.to_owned()
        } else {
            format!("{}/{}", self.namespace, self.name)
        }
    }

    /// Describes how long the agent has not reported on the cluster, if the status is stale.
    pub fn agents_silence(&self, clock: Clock) -> Option<String> {
        let cluster = self.cluster?;
        let ready = cluster.condition(READY);
        let ready = ready.and_then(|ready| ClusterReason::of(ready.reason));
        let seen = self.observed_at();
        // A later status is from an agent that has just been elected, or that runs without an election.
        if let Some(since) = &self.leaderless_since
            && seen.is_none_or(|seen| seconds_between(since, seen.0) <= TAKEOVER)
        {
            return Some(clock.lasting(seen.or(Some(since))));
        }
        // In these states the agent does not probe etcd.
        if let Some(ClusterReason::CredentialsInvalid | ClusterReason::NoMachines) = ready {
            return None;
        }
        // The agent probes a new cluster within seconds.
        let last = seen.or(cluster.metadata.creation_timestamp.as_ref())?;
        let too_old = seconds_between(last, clock.now) > ETCD_STALE_AFTER;
        too_old.then(|| clock.lasting(Some(last)))
    }
}

/// Groups machines by the namespace and name of their cluster. Machines whose cluster does not
/// exist get their own group, unless `only` selects one cluster.
pub fn group<'a>(
    clusters: impl IntoIterator<Item = &'a TalosCluster>,
    machines: impl IntoIterator<Item = &'a TalosMachine>,
    only: Option<&str>,
) -> Vec<Group<'a>> {
    let mut groups = BTreeMap::<(&'a str, &'a str), Group<'a>>::new();
    for cluster in clusters {
        let key = (namespace_of(&cluster.metadata), name_of(&cluster.metadata));
        groups.entry(key).or_default().cluster = Some(cluster);
    }
    for machine in machines {
        let cluster = machine.spec.cluster_ref.name.as_str();
        let key = (namespace_of(&machine.metadata), cluster);
        groups.entry(key).or_default().machines.push(machine);
    }
    groups.retain(|(_, name), _| only.is_none_or(|only| only == *name));
    for (key, group) in &mut groups {
        (group.namespace, group.name) = *key;
        group
            .machines
            .sort_by(|a, b| natural_order(name_of(&a.metadata), name_of(&b.metadata)));
        group.machines.sort_by_key(|m| !m.is_control_plane());
    }
    groups.into_values().collect()
}

/// Like [`group`], but also adds each cluster's operations.
pub fn group_all<'a>(
    clusters: impl IntoIterator<Item = &'a TalosCluster>,
    machines: impl IntoIterator<Item = &'a TalosMachine>,
    operations: impl IntoIterator<Item = &'a TalosOperation>,
    only: Option<&str>,
) -> Vec<Group<'a>> {
    let mut groups = group(clusters, machines, only);
    for operation in operations {
        let namespace = namespace_of(&operation.metadata);
        let cluster = &operation.spec.cluster_ref.name;
        let is_its = |g: &&mut Group<'_>| g.namespace == namespace && g.name == cluster;
        if let Some(its) = groups.iter_mut().find(is_its) {
            its.operations.push(operation);
        }
    }
    groups
}
