//! Gathers the facts for [`ichor_rules::evaluate`], for every procedure.
//!
//! All checks use direct reads. Only `Alone`, which concerns every machine, uses the cache until the
//! final check before a call.
//!
//! An input that cannot be read has this result:
//!
//! | Unknown input | Result | Waiver |
//! |---|---|---|
//! | Ichor's objects, or a user's `override` permission | Admission rejects the request, and the agent sends nothing. | None |
//! | The cluster lock's Lease | No operation starts. A holder that cannot renew stops. | None |
//! | GitOps ownership | Admission rejects the write. | `override` |
//! | A member's status or alarms | The member counts as unhealthy. | Remove that control plane |
//! | The leader's raft index | Lag is measured against the most advanced reachable member. | None |
//! | Another machine's `Ready` or `Schedulable` | That machine is not available, which can cause `LastWorker`. | `override` |
//! | Another worker's health in a rollout | That worker counts toward `maxUnavailable`. | `resume --skip` |
//! | Pods, PodDisruptionBudgets, `skipSelector` | The drain stops, as it does at an outdated budget status. | Edit the budget or `spec.drain` |
//! | Storage objects that the agent may not read | `LocalData` | `accept-data-loss: "*"` |
//! | The state of a volume, replica or pool | Its data counts as lost in a wipe. | `--accept-data-loss` |
//! | The running configuration, or a patch | No configuration is applied. | Fix or delete the patch |

pub mod last_worker;
pub mod mode;
pub mod restore;

use std::sync::Arc;

use ichor_api::{TalosCluster, TalosMachine};
use ichor_k8s::reader::FreshMachines;
use ichor_machine_config::disruption::{disrupted, is_restarting};
use ichor_rules::availability::Symptoms;
use ichor_rules::belonging::duplicate_of;
use ichor_rules::count::{Basis, count};
use ichor_rules::disruption::{Disruption, Safeguard, reported_duplicate};
use ichor_rules::etcd::{LiveEtcd, Target};
use ichor_rules::peers::Peers;
use ichor_rules::{Check, Company, Facts, evaluate};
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
    pub peers: Option<&'a Peers>,
    pub symptoms: Symptoms,
    /// Whether the only control plane, or the last worker, may go down.
    pub allows_downtime: bool,
    /// Whether a Node without a TalosMachine counts as a worker.
    pub counts_foreign_nodes: bool,
    /// False for a machine whose rollout applies the limits itself.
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
        peers: &'a Peers,
    ) -> Self {
        Self {
            cluster,
            machine,
            machines,
            etcd: None,
            member_id: None,
            peers: Some(peers),
            symptoms: Symptoms::default(),
            allows_downtime: false,
            counts_foreign_nodes: false,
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
        let unhealthy_long = match self
            .member_id
            .filter(|_| matches!(disruption, Disruption::Remove | Disruption::ReplaceMember))
        {
            Some(id) => etcd::has_failed(ctx, &cluster.uid().unwrap_or_default(), id).await,
            None => false,
        };
        let target = Target {
            machine: name,
            member_id: self.member_id,
            unhealthy_long,
        };
        let voters = members.map(ichor_rules::etcd::Members::voting_machines);
        let needs = |safeguard| disruption.safeguards(self.machine).contains(&safeguard);
        let mut hosts = Ok(Vec::new());
        if needs(Safeguard::LastWorker) {
            hosts = Box::pin(last_worker::hosts(
                ctx,
                cluster,
                self.machines,
                self.machine,
                self.allows_downtime,
            ))
            .await
            .map_err(|error| error.to_string());
        }
        let mut foreign_worker = None;
        if let Ok(hosts) = &hosts
            && self.counts_foreign_nodes
            && !ichor_rules::workers::last_worker(
                hosts,
                self.machine,
                cluster.spec.schedulable,
                self.allows_downtime,
            )
            .passes()
        {
            foreign_worker = Box::pin(last_worker::foreign(ctx, cluster)).await;
        }
        let duplicate = if disruption != Disruption::Remove || !self.machine.is_control_plane() {
            reported_duplicate(cluster).map(str::to_owned)
        } else if let Some(members) = members.filter(|_| self.lists_clusters) {
            let clusters = ctx.reader.list_all::<TalosCluster>().await?;
            duplicate_of(&clusters, cluster, members)
        } else {
            None
        };
        let namespace = &cluster.namespace().unwrap_or_default();
        let cluster_name = &cluster.name_any();
        let (mut machines, mut operations) = (Vec::new(), Vec::new());
        if self.waits_for_others && needs(Safeguard::Alone) {
            machines = ctx.watched_of(namespace, cluster_name);
            operations = ctx.watched_operations(namespace, cluster_name);
            if self.reads_directly {
                let listed = activity::operations(ctx, namespace, cluster_name).await?;
                operations = listed.into_iter().map(Arc::new).collect();
                Box::pin(self.refresh(ctx, disruption, &mut machines)).await?;
            }
        }
        let operations: Vec<_> = operations.iter().map(AsRef::as_ref).collect();
        let voters = voters.as_ref();
        let facts = Facts {
            cluster,
            machine: self.machine,
            target,
            symptoms: self.symptoms,
            counted: &count(self.machines, name, Basis::UnderLock { voters }),
            etcd: live,
            contested: self.etcd.map_or(&[], |etcd| &etcd.contested),
            peers: self.peers,
            hosts: hosts.as_deref().map_err(String::as_str),
            foreign_worker: foreign_worker.as_deref(),
            allows_downtime: self.allows_downtime,
            duplicate: duplicate.as_deref(),
            company: self.waits_for_others.then(|| Company {
                disrupted: disrupted(machines.iter().map(AsRef::as_ref), &operations),
                workers: ichor_rules::membership::workers(machines.iter().map(AsRef::as_ref)),
            }),
        };
        let checks = evaluate(disruption, &facts)
            .into_iter()
            .map(|(safeguard, check)| match safeguard {
                Safeguard::LastWorker => {
                    last_worker::explain(ctx, self.machine, self.requester, check)
                }
                _ => check,
            });
        Ok(Checked {
            disruption,
            machine_uid: self.machine.uid(),
            checks: checks.collect(),
        })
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
