//! Derives the facts of a removal from the objects that were read. No I/O.

use ichor_api::conditions::RemovalStep;
use ichor_api::{TalosCluster, TalosMachine, names};
use ichor_rules::Check;
use ichor_rules::belonging::{Belonging, belonging};

use super::facts::{ClusterState, Consent, MachineFacts, Snapshot};
use crate::probe::facts::TargetFact;
use crate::status::activity::is_irreversible;

/// What a pass has to read.
pub(super) struct Scope {
    /// The partitions and the platform, which a reset needs.
    pub in_depth: bool,
    pub etcd: bool,
    /// The other control planes, before this one leaves etcd.
    pub peers: bool,
}

impl Scope {
    pub fn of(machine: &TalosMachine, facts: &MachineFacts, cluster: &ClusterState) -> Self {
        use ClusterState::{Cluster, Missing, NamespaceTerminating, Replaced, TeardownReset};
        let in_depth = facts.did(RemovalStep::Drain) || matches!(cluster, TeardownReset { .. });
        // A cancellation does not depend on etcd, unless it comes too late.
        let etcd = !matches!(cluster, NamespaceTerminating | Missing | Replaced { .. })
            && (facts.is_control_plane() || in_depth)
            && (!facts.consent.cancel || is_irreversible(machine));
        let peers = etcd
            && *cluster == Cluster
            && facts.is_control_plane()
            && !facts.did(RemovalStep::LeaveEtcd);
        Self {
            in_depth,
            etcd,
            peers,
        }
    }
}

/// Whether this time counts towards the hold. Time on hold does not: the limit restarts afterward.
pub(super) fn counts_towards_hold(facts: &MachineFacts, checks: &[Check]) -> bool {
    let is_held = facts.hold.is_some() && facts.hold != facts.consent.continue_token;
    !is_held
        && checks
            .iter()
            .any(|c| !c.passes() && c.rule != ichor_rules::Rule::Alone)
}

pub(super) fn cluster_state(
    machine: &TalosMachine,
    cluster: Option<&TalosCluster>,
    machines: &[TalosMachine],
) -> ClusterState {
    let Some(cluster) = cluster else {
        return ClusterState::Missing;
    };
    match belonging(machine, Some(cluster)) {
        Belonging::Missing => return ClusterState::Missing,
        Belonging::Replaced { uid } => return ClusterState::Replaced { uid },
        // This includes a machine with no recorded cluster, which was never seen: the teardown
        // deleted it with the others, and the rules no longer protect anything.
        Belonging::Governed | Belonging::TearingDown => {}
    }
    if !cluster.is_torn_down() {
        return ClusterState::Cluster;
    }
    let teardown = cluster.status.as_ref().and_then(|s| s.teardown.as_ref());
    let policy = teardown.map_or(cluster.spec.deletion_policy, |t| t.policy);
    match policy {
        ichor_api::cluster::DeletionPolicy::Orphan => ClusterState::TeardownOrphan {
            may_finish: teardown.is_none_or(|t| t.may_finish),
        },
        ichor_api::cluster::DeletionPolicy::Reset => ClusterState::TeardownReset {
            turn: !machine.is_control_plane()
                || !machines
                    .iter()
                    .any(|m| !m.is_control_plane() && m.has_finalizer()),
        },
    }
}

pub(crate) fn machine_facts(machine: &TalosMachine) -> MachineFacts {
    let removal = machine.removal().cloned().unwrap_or_default();
    let mut identity = machine.identity();
    if let Some(assigned) = ichor_rules::owners::assigned_member_id(machine) {
        identity.etcd_member_id = Some(names::format_etcd_id(assigned));
    }
    if machine.is_control_plane() && identity.etcd_peer_urls.is_empty() {
        // The machine was never seen as a member, so match a member by its address.
        identity.etcd_peer_urls = peer_urls_at(&machine.spec.address);
    }
    MachineFacts {
        name: machine.metadata.name.clone().unwrap_or_default(),
        address: machine.spec.address.clone(),
        role: machine.spec.role,
        identity,
        consent: Consent {
            allow_delete: machine.consents(names::ALLOW_DELETE) || machine.reset().is_some(),
            cancel: machine.consents(names::CANCEL_REMOVAL),
            skip_reset: machine.consents(names::SKIP_RESET),
            accept_rejoin: machine.consents(names::ACCEPT_REJOIN),
            continue_token: machine
                .annotation(names::CONTINUE_REMOVAL)
                .map(str::to_owned),
        },
        done: removal
            .steps
            .iter()
            .filter(|s| s.finished_at.is_some())
            .filter_map(|s| RemovalStep::parse(&s.name))
            .collect(),
        leave_boot_id: removal.leave_boot_id,
        leave_by_id: removal.leave_by_id,
        hold: removal.hold,
        not_wiped: removal.not_wiped,
        confirmed: removal.confirmed,
    }
}

/// The default peer URLs of a member at `address` (`host[:port]`).
fn peer_urls_at(address: &str) -> Vec<String> {
    let Ok(address) = ichor_talos::address::NodeAddress::parse(address) else {
        return Vec::new();
    };
    let host = if address.host.contains(':') {
        format!("[{}]", address.host)
    } else {
        address.host
    };
    ["https", "http"]
        .iter()
        .map(|scheme| format!("{scheme}://{host}:2380"))
        .collect()
}

/// Whether the TalosMachine is recreated after a canceled removal. One that was never adopted or has
/// the wrong role is not, so that the mistake can be corrected.
pub fn was_managed(s: &Snapshot) -> bool {
    let identity = &s.machine.identity;
    let other_role = matches!(&s.target, TargetFact::Answers(a)
        if a.machine_type != s.machine.role.as_str()
            && identity.hardware_uuid.as_ref() == Some(&a.hardware_uuid));
    s.governing == ClusterState::Cluster && identity.node_id.is_some() && !other_role
}
