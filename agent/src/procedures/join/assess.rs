//! Derives the facts of a join from the machine and etcd. No I/O.

use ichor_api::conditions::{JOINING, JoiningReason, MachineReadyReason};
use ichor_api::{TalosMachine, names};
use ichor_rules::etcd::{Member, why_unhealthy};
use ichor_rules::owners::replaced_member_id;
use ichor_rules::unique::canonical;

use crate::probe::etcd::Observation;

pub type Refused = (JoiningReason, String);

pub fn was_configured(machine: &TalosMachine) -> bool {
    use JoiningReason::{CatchingUp, Starting, TakesLong};
    machine.condition(JOINING).is_some_and(|joining| {
        let reason = JoiningReason::of(joining.reason);
        matches!(reason, Some(Starting | CatchingUp | TakesLong))
    })
}

pub fn votes(member: Option<u64>, observation: Option<&Observation>) -> bool {
    let members = observation.and_then(Observation::members);
    let own = members.and_then(|members| members.by_id(member?));
    own.is_some_and(Member::healthy_voter)
}

/// Whether the machine's health has not been checked since it booted, or its control plane pods are
/// not ready. This reads the status, because clients take `Ready` as the result once `Joining` is gone.
pub fn awaits_health(machine: &TalosMachine) -> bool {
    use MachineReadyReason::{CredentialsInvalid, Maintenance, NodeUnreachable};
    let reason = machine.ready_reason();
    machine.unready_control_plane().is_some()
        || matches!(
            reason,
            Some(Maintenance | NodeUnreachable | CredentialsInvalid)
        )
}

/// Why etcd cannot accept this control plane now, apart from the member in `spec.replaceMember`.
pub fn etcd_refusal(machine: &TalosMachine, observation: Option<&Observation>) -> Option<Refused> {
    if !machine.is_control_plane() {
        return None;
    }
    // Talos joins any etcd cluster that it discovers.
    if let Some(split) = observation.and_then(|o| o.split.as_ref()) {
        let message = format!("cannot join etcd: {split}");
        return Some((JoiningReason::EtcdUnhealthy, message));
    }
    let members = observation.and_then(Observation::members);
    let Some(members) = members.filter(|members| !members.all.is_empty()) else {
        return Some((
            JoiningReason::EtcdUnhealthy,
            "cannot join etcd: no control plane reports an etcd leader".to_owned(),
        ));
    };
    let (host, _) = canonical(&machine.spec.address);
    let identity = machine.identity();
    let recorded = identity
        .etcd_member_id
        .as_deref()
        .and_then(names::parse_etcd_id);
    // Without a hardware UUID, nothing shows that the member's machine is the one without a disk.
    let replaceable = recorded.filter(|_| identity.hardware_uuid.is_some());
    let replaced = replaced_member_id(machine).and(replaceable);
    let others = || members.all.iter().filter(|m| Some(m.listed.id) != replaced);
    let has_its_place = |member: &&Member| {
        let mut urls = member.listed.peer_urls.iter();
        let name = machine.spec.node_name.as_ref();
        name == Some(&member.listed.name)
            || recorded == Some(member.listed.id)
            || urls.any(|url| {
                let at = url.split_once("://").map_or(url.as_str(), |(_, at)| at);
                canonical(at).0 == host
            })
    };
    if let Some(member) = others().find(has_its_place) {
        // Before joining, Talos removes any etcd member that has the machine's name.
        return Some((
            JoiningReason::NameTaken,
            format!(
                "etcd member {} already has this machine's name or address, so that member must be removed first",
                member.listed
            ),
        ));
    }
    let ill: Vec<&Member> = others().filter(|m| !m.healthy_voter()).collect();
    (!ill.is_empty()).then(|| {
        (
            JoiningReason::EtcdUnhealthy,
            format!(
                "cannot join etcd while a member is unhealthy: {}. The join continues when the member recovers or is removed",
                why_unhealthy(&ill)
            ),
        )
    })
}
