//! Evaluates the checks of `ichor_rules::disruption` for every procedure.
//!
//! All checks use direct reads. Only `Alone`, which concerns every machine, uses the cache until the
//! final check before a call.

pub mod last_worker;
pub mod mode;
pub mod restore;

use std::sync::Arc;

use ichor_api::machine::EntryState;
use ichor_api::{TalosCluster, TalosMachine};
use ichor_k8s::reader::FreshMachines;
use ichor_machine_config::disruption::{disrupted, is_restarting};
use ichor_machine_config::on_record;
use ichor_rules::Check;
use ichor_rules::belonging::duplicate_of;
use ichor_rules::count::{Basis, count};
use ichor_rules::deletion::{self, TargetHealth};
use ichor_rules::disruption::{Disruption, Safeguard, alone, duplicate, duplicate_cluster};
use ichor_rules::etcd::{LiveEtcd, Target, away, live_etcd, member_owners, nobody_else_leaves};
use ichor_rules::membership::is_member;
use kube::ResourceExt as _;

use super::error::PassError;
use crate::probe::etcd::{self, Observation};
use crate::runtime::context::Context;
use crate::status::activity;

/// The results of the checks for one disruption of one machine. The engine sends no disruptive call
/// without them, and only `Safeguards::check` produces them:
///
/// ```compile_fail,E0451
/// let disruption = ichor_rules::disruption::Disruption::Reboot;
/// let forged = ichor_agent::Checked { disruption, machine_uid: None, checks: vec![] };
/// ```
#[derive(Debug)]
pub struct Checked {
    disruption: Disruption,
    machine_uid: Option<String>,
    checks: Vec<Check>,
}

impl Checked {
    #[cfg(test)]
    pub(crate) fn of(disruption: Disruption, machine: &TalosMachine, checks: Vec<Check>) -> Self {
        Self {
            disruption,
            machine_uid: machine.uid(),
            checks,
        }
    }

    pub(crate) fn is_for(&self, disruption: Disruption, machine: &TalosMachine) -> bool {
        self.disruption == disruption && self.machine_uid == machine.metadata.uid
    }

    pub(crate) fn checks(&self) -> &[Check] {
        &self.checks
    }

    /// The first check that does not pass.
    pub(crate) fn failed(&self) -> Option<&Check> {
        self.checks.iter().find(|check| !check.passes())
    }
}

/// The reads on which a disruption of `machine` is checked.
pub struct Safeguards<'a> {
    pub cluster: &'a TalosCluster,
    pub machine: &'a TalosMachine,
    /// At least the control planes.
    pub machines: &'a FreshMachines,
    pub etcd: Option<&'a Observation>,
    pub member_id: Option<u64>,
    /// The result of `peers::leaving`, or `None` if the machine may go down regardless of its peers.
    pub leaving: Option<&'a [String]>,
    /// Whether the only control plane, or the last worker, may go down.
    pub allows_downtime: bool,
    /// False for a repair, and for a machine whose rollout applies the limits itself.
    pub waits_for_others: bool,
    /// The UID of the object that requests the disruption.
    pub requester: &'a str,
    /// Whether a removal also looks for a duplicate TalosCluster that is not reported yet.
    pub lists_clusters: bool,
    /// Whether `Alone` must not use the cache, as in the final check before a call.
    pub reads_directly: bool,
}

impl<'a> Safeguards<'a> {
    /// The reads for a restart within a rollout, which leaves etcd running.
    pub fn of_restart(
        cluster: &'a TalosCluster,
        machine: &'a TalosMachine,
        machines: &'a FreshMachines,
        leaving: &'a [String],
    ) -> Self {
        Self {
            cluster,
            machine,
            machines,
            etcd: None,
            member_id: None,
            leaving: Some(leaving),
            allows_downtime: false,
            waits_for_others: false,
            requester: "",
            lists_clusters: false,
            reads_directly: false,
        }
    }

    pub async fn check(&self, ctx: &Context, disruption: Disruption) -> Result<Checked, PassError> {
        let (cluster, name) = (self.cluster, &self.machine.name_any());
        let no_list = LiveEtcd::NoList {
            endpoints: vec![("Talos".into(), "the credentials cannot be used".into())],
            no_leader_for_long: false,
        };
        let live = self.etcd.map_or(&no_list, |observation| &observation.live);
        let members = self.etcd.and_then(Observation::members);
        let unhealthy_long = match self.member_id.filter(|_| disruption == Disruption::Remove) {
            Some(id) => etcd::has_failed(ctx, &cluster.uid().unwrap_or_default(), id).await,
            None => false,
        };
        let target = Target {
            machine: name,
            member_id: self.member_id,
            unhealthy_long,
        };
        let voters = members.map(ichor_rules::etcd::Members::voting_machines);
        let counted = || {
            count(
                self.machines,
                name,
                Basis::UnderLock {
                    voters: voters.as_ref(),
                },
            )
        };
        let declared = cluster.spec.control_plane.count;
        // Most configuration changes cannot finish before etcd is repaired, or back at its declared size.
        let mut own_member = members.iter().flat_map(|members| &members.all);
        let own_member = own_member.find(|member| member.machine.as_ref() == Some(name));
        let repairs_etcd = own_member.is_some_and(|member| !member.healthy_voter());
        let is_surplus = disruption == Disruption::Remove
            && own_member.is_some()
            && members.is_some_and(|m| usize::try_from(declared).is_ok_and(|n| m.all.len() > n));
        let mut checks = Vec::new();
        for safeguard in disruption.safeguards(self.machine) {
            checks.extend(match safeguard {
                Safeguard::Quorum => Some(deletion::quorum(&counted(), name)),
                Safeguard::MemberOwners => members
                    .zip(self.etcd)
                    .map(|(members, etcd)| member_owners(members, target, &etcd.contested)),
                Safeguard::LiveEtcd => Some(live_etcd(live, target, declared)),
                Safeguard::DeclaredCount => {
                    let health = if unhealthy_long {
                        TargetHealth::UnhealthyLong
                    } else {
                        TargetHealth::Healthy
                    };
                    Some(deletion::declared_count(&counted(), name, declared, health))
                }
                Safeguard::Away => Some(away(live, target, self.allows_downtime)),
                Safeguard::Peers => self
                    .leaving
                    .map(|leaving| nobody_else_leaves(name, leaving)),
                Safeguard::LastWorker => {
                    let check = last_worker::check(
                        ctx,
                        cluster,
                        self.machines,
                        self.machine,
                        self.allows_downtime,
                    );
                    Some(last_worker::or_queued(
                        ctx,
                        cluster,
                        self.requester,
                        Box::pin(check).await,
                    ))
                }
                Safeguard::Duplicate
                    if disruption == Disruption::Remove && self.machine.is_control_plane() =>
                {
                    match members.filter(|_| self.lists_clusters) {
                        Some(members) => {
                            let clusters = ctx.reader.list_all::<TalosCluster>().await?;
                            duplicate_of(&clusters, cluster, members).map(duplicate)
                        }
                        None => None,
                    }
                }
                Safeguard::Duplicate => duplicate_cluster(cluster),
                Safeguard::Alone if self.waits_for_others && !repairs_etcd => {
                    Box::pin(self.alone(ctx, disruption, is_surplus)).await?
                }
                Safeguard::Alone => None,
            });
        }
        Ok(Checked {
            disruption,
            machine_uid: self.machine.uid(),
            checks,
        })
    }

    /// A surplus control plane waits only for the trials of workers.
    async fn alone(
        &self,
        ctx: &Context,
        disruption: Disruption,
        is_surplus: bool,
    ) -> Result<Option<Check>, PassError> {
        let (namespace, name) = (
            &self.cluster.namespace().unwrap_or_default(),
            &self.cluster.name_any(),
        );
        let mut machines = ctx.watched_of(namespace, name);
        let mut operations = ctx.watched_operations(namespace, name);
        if self.reads_directly {
            let listed = activity::operations(ctx, namespace, name).await?;
            operations = listed.into_iter().map(Arc::new).collect();
            self.refresh(ctx, disruption, &mut machines).await?;
        }
        let is_worker = |m: &&Arc<TalosMachine>| is_member(m) && !m.is_control_plane();
        let workers = machines.iter().filter(is_worker).count();
        let is_on_trial = |m: &TalosMachine| {
            on_record(m)
                .iter()
                .any(|own| own.state == EntryState::Tried)
        };
        let operations: Vec<_> = operations.iter().map(AsRef::as_ref).collect();
        let mut disrupted = disrupted(machines.iter().map(AsRef::as_ref), &operations);
        disrupted.retain(|m| !is_surplus || (!m.is_control_plane() && is_on_trial(m)));
        Ok(alone(self.machine, &disrupted, self.cluster, workers))
    }

    /// Reads the cached `machines` again that may be restarting. Only the leader sends restarts, so
    /// no list of all machines is needed.
    async fn refresh(
        &self,
        ctx: &Context,
        disruption: Disruption,
        machines: &mut [Arc<TalosMachine>],
    ) -> Result<(), PassError> {
        let namespace = self.cluster.namespace().unwrap_or_default();
        let state = ctx
            .observed
            .clusters
            .get(&self.cluster.uid().unwrap_or_default());
        let mut restarted = state.restarted.lock().await;
        for machine in machines {
            let name = machine.name_any();
            if (restarted.contains(&name) || is_restarting(machine))
                && let Some(current) = ctx.reader.get::<TalosMachine>(&namespace, &name).await?
            {
                if !is_restarting(&current) {
                    restarted.remove(&name);
                }
                *machine = Arc::new(current);
            }
        }
        if disruption == Disruption::Restart {
            restarted.insert(self.machine.name_any());
        }
        Ok(())
    }
}
