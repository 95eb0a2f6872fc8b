//! When a machine's etcd member may be removed so that the same machine can join again.

use ichor_api::conditions::BlockedReason;

use super::{LiveEtcd, Member, Target, causes, live_etcd};
use crate::verdict::{Check, Rule};

/// Passes only if the target's own member has failed, and all other members are healthy voters that
/// hold the quorum. Otherwise etcd would not accept the machine again.
pub fn dead_member(etcd: &LiveEtcd, target: Target<'_>) -> Check {
    let LiveEtcd::Listed(members) = etcd else {
        return live_etcd(etcd, target, 0);
    };
    let name = target.machine;
    let own = target.member_id.and_then(|id| members.by_id(id));
    let ill: Vec<&Member> = members
        .all
        .iter()
        .filter(|m| Some(*m) != own && !m.healthy_voter())
        .collect();
    let message = match own.filter(|own| own.machine.as_deref() == Some(name)) {
        None => format!("no etcd member belongs only to {name}"),
        Some(_) if !ill.is_empty() => format!(
            "cannot replace the etcd member of {name} while {}. Repair or remove that member first",
            causes(&ill)
        ),
        Some(own) if own.healthy_voter() || !target.unhealthy_long => {
            format!(
                "etcd member {} is replaced once it has been unhealthy for 5 minutes",
                own.listed
            )
        }
        Some(_) => return live_etcd(etcd, target, 0),
    };
    Check::wait(Rule::LiveEtcd, BlockedReason::EtcdUnhealthy, None, message)
}
