//! Decides whether a machine may be disrupted. The agent and the plugin only gather the facts.

use ichor_api::conditions::BlockedReason;
use ichor_api::machine::EntryState;
use ichor_api::{TalosCluster, TalosMachine};

use crate::availability::{Repair, Symptoms};
use crate::deletion;
use crate::disruption::{Disruption, Safeguard, alone, duplicate};
use crate::etcd::{self, LiveEtcd, Members, Target};
use crate::owners::Contested;
use crate::peers::Peers;
use crate::{ApprovedControlPlanes, Check, Rule, workers};

/// Everything that the decision depends on.
#[derive(Debug)]
pub struct Facts<'a> {
    /// The machine's cluster.
    pub cluster: &'a TalosCluster,
    /// The machine to disrupt.
    pub machine: &'a TalosMachine,
    /// Its etcd member.
    pub target: Target<'a>,
    /// Its faults. `votes` is taken from `etcd`.
    pub symptoms: Symptoms,
    /// The control planes that count for quorum.
    pub counted: &'a ApprovedControlPlanes,
    /// The members of etcd.
    pub etcd: &'a LiveEtcd,
    /// The members that several TalosMachines claim.
    pub contested: &'a [Contested],
    /// `None` if the other control planes no longer matter.
    pub peers: Option<&'a Peers>,
    /// The machines that may take over the pods, or why their Nodes cannot be read.
    pub hosts: Result<&'a [TalosMachine], &'a str>,
    /// A Node without a TalosMachine that accepts pods. Set it only if the machine will return.
    pub foreign_worker: Option<&'a str>,
    /// Whether a user lets the only control plane, or the last worker, go down.
    pub allows_downtime: bool,
    /// Describes another TalosCluster that manages the same etcd.
    pub duplicate: Option<&'a str>,
    /// `None` if a rollout applies the limits itself.
    pub company: Option<Company<'a>>,
}

/// The other machines that Ichor has taken down.
#[derive(Debug)]
pub struct Company<'a> {
    /// The machines that recover from a disruption for which nobody holds the lock.
    pub disrupted: Vec<&'a TalosMachine>,
    /// The number of workers in the cluster.
    pub workers: usize,
}

/// The result of each check that applies, in order. The first one that fails is the verdict.
pub fn evaluate(disruption: Disruption, facts: &Facts<'_>) -> Vec<(Safeguard, Check)> {
    let all = disruption.safeguards(facts.machine).iter();
    all.filter_map(|&safeguard| Some((safeguard, facts.check(disruption, safeguard)?)))
        .collect()
}

impl Facts<'_> {
    fn check(&self, disruption: Disruption, safeguard: Safeguard) -> Option<Check> {
        let (target, name) = (self.target, self.target.machine);
        let declared = self.cluster.spec.control_plane.count;
        let is_removal = disruption == Disruption::Remove;
        Some(match safeguard {
            Safeguard::Quorum => deletion::quorum(self.counted, name),
            Safeguard::MemberOwners => etcd::member_owners(self.members()?, target, self.contested),
            Safeguard::LiveEtcd => etcd::live_etcd(self.etcd, target, declared),
            Safeguard::DeadMember => {
                let reinstalls = target.unhealthy_long
                    && self.votes() == Some(false)
                    && self.machine.consents(ichor_api::names::JOIN_AGAIN);
                (reinstalls || !is_removal)
                    .then(|| etcd::replacement::dead_member(self.etcd, target))?
            }
            Safeguard::DeclaredCount => {
                deletion::declared_count(self.counted, name, declared, target.unhealthy_long)
            }
            Safeguard::Away => etcd::away(self.etcd, target, self.allows_downtime),
            // An unhealthy member may leave regardless of its peers, because that repairs the cluster.
            Safeguard::Peers if is_removal && self.votes() != Some(true) => return None,
            Safeguard::Peers => {
                let causes: Vec<_> = self.peers?.blocking().map(|c| c.message.clone()).collect();
                etcd::nobody_else_leaves(name, &causes)
            }
            Safeguard::LastWorker => match (self.last_worker(), self.foreign_worker) {
                (check, Some(node))
                    if check.reason() == Some(BlockedReason::LastWorker) && !is_removal =>
                {
                    let message = format!(
                        "Node {node}, which has no TalosMachine, is available without {name}"
                    );
                    Check::proceed(Rule::LastWorker, Some((2, 1)), message)
                }
                (check, _) => check,
            },
            Safeguard::Duplicate => duplicate(self.duplicate?.to_owned()),
            Safeguard::Alone => self.alone(is_removal)?,
        })
    }

    fn members(&self) -> Option<&Members> {
        match self.etcd {
            LiveEtcd::Listed(members) => Some(members),
            LiveEtcd::NoList { .. } => None,
        }
    }

    fn votes(&self) -> Option<bool> {
        let mut members = self.members()?.all.iter();
        let member = members.find(|m| m.machine.as_deref() == Some(self.target.machine));
        member.map(etcd::Member::healthy_voter)
    }

    fn repair(&self) -> Option<Repair> {
        Symptoms {
            votes: self.votes(),
            ..self.symptoms
        }
        .repair()
    }

    fn last_worker(&self) -> Check {
        let is_waived = self.allows_downtime || self.repair() == Some(Repair::Boot);
        match self.hosts {
            Err(cause) if !is_waived => {
                let message =
                    format!("cannot check whether another Node can run workloads: {cause}");
                Check::refuse(Rule::LastWorker, BlockedReason::NodeUnknown, None, message)
            }
            hosts => workers::last_worker(
                hosts.unwrap_or_default(),
                self.machine,
                self.cluster.spec.schedulable,
                is_waived,
            ),
        }
    }

    fn alone(&self, is_removal: bool) -> Option<Check> {
        let company = self.company.as_ref().filter(|_| self.repair().is_none())?;
        let declared = usize::try_from(self.cluster.spec.control_plane.count).unwrap_or(usize::MAX);
        let mut disrupted = company.disrupted.clone();
        // Most configuration changes cannot finish before etcd is back at its declared size, so a
        // surplus control plane waits only for the trials of workers.
        if is_removal
            && self.votes().is_some()
            && self.members().is_some_and(|m| m.all.len() > declared)
        {
            disrupted.retain(|machine| {
                let mut entries = machine.status.iter().flat_map(|s| &s.configuration);
                !machine.is_control_plane() && entries.any(|own| own.state == EntryState::Tried)
            });
        }
        alone(self.machine, &disrupted, self.cluster, company.workers)
    }
}
