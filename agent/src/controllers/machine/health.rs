//! Derives the conditions `Ready` and `Joined` of a reachable machine.

use ichor_api::conditions::{JOINED, MachineReadyReason, NotJoinedReason};
use ichor_api::machine::MachineIdentity;
use ichor_api::reason::Reason;
use ichor_api::{ConditionStatus, TalosMachine, names};
use ichor_rules::etcd::ListedMember;
use ichor_rules::owners::is_rejoining;
use ichor_talos::recovery::ETCD_DIRECTORY;
use ichor_talos::{CallError, TalosClient};

use super::found::{Joined, not_joined};
use crate::probe::facts::Answer;
use crate::probe::node::NodeSeen;
use crate::probe::owner;

/// The readiness of a reachable machine. `unread` is the error from reading its Node, if any.
pub fn readiness(
    member: Member,
    node: Option<&NodeSeen>,
    name: Option<&str>,
    unread: Option<&str>,
    answered: &Answer,
) -> (MachineReadyReason, String) {
    use MachineReadyReason as Reason;
    match member {
        Member::Healthy => {}
        Member::Unhealthy => {
            let message = "the machine's etcd member is unhealthy";
            return (Reason::EtcdUnhealthy, message.to_owned());
        }
        Member::Unread(error) => {
            let message = format!(
                "the machine is no longer an etcd member, and the agent cannot check it for the data of its former member: {error}"
            );
            return (Reason::EtcdUnhealthy, message);
        }
        Member::Stale => {
            let message = "the machine has the data of a former etcd member, and cannot rejoin etcd until it is wiped";
            return (Reason::StaleEtcdData, message.to_owned());
        }
    }
    let not_ready = |why: String| (Reason::NodeNotReady, why);
    let Some(name) = name else {
        return not_ready("Talos reports no node name".to_owned());
    };
    let Some(node) = node else {
        return not_ready(match unread {
            Some(why) => format!("Node {name} cannot be read: {why}"),
            None => format!("Node {name} does not exist: the kubelet has not registered it yet"),
        });
    };
    if !node.ready {
        return not_ready(format!("Node {name} is not Ready"));
    }
    if !answered.running {
        return not_ready(format!(
            "Talos is not running normally: its stage is {}",
            answered.progress()
        ));
    }
    (Reason::Healthy, "the machine is healthy".to_owned())
}

/// The state of a machine's etcd member. A worker counts as healthy.
pub enum Member {
    Healthy,
    Unhealthy,
    /// etcd no longer lists the member, but its data is still on the machine.
    Stale,
    /// etcd no longer lists the member, and its data directory cannot be read.
    Unread(CallError),
}

pub fn recorded_member(identity: &MachineIdentity) -> Option<u64> {
    names::parse_etcd_id(identity.etcd_member_id.as_deref()?)
}

/// The machine's membership according to `list`, and the state of its member. `taken` are the
/// member IDs of the other machines.
pub async fn membership(
    client: &TalosClient,
    list: &[ListedMember],
    answered: &Answer,
    identity: &mut MachineIdentity,
    machine: &TalosMachine,
    taken: &[u64],
) -> (Option<Joined>, Member) {
    let own = answered.member_id;
    let listed = own.and_then(|id| list.iter().find(|m| m.id == id));
    let never_voter = |message: &str| {
        let joined = not_joined(NotJoinedReason::NeverVoter, message);
        (Some(joined), Member::Unhealthy)
    };
    if let Some(member) = listed {
        let id = names::format_etcd_id(member.id);
        identity.etcd_member_id = Some(id.clone());
        identity.etcd_member_name = Some(member.name.clone());
        identity.etcd_peer_urls.clone_from(&member.peer_urls);
        if member.learner {
            let message = "the machine's etcd member is a learner and cannot vote yet";
            return never_voter(message);
        }
        let message = format!("the machine is voting etcd member {id}");
        let joined = (ConditionStatus::True, Reason::Member, message);
        return (Some(joined), Member::Healthy);
    }
    let recorded = recorded_member(identity);
    if recorded.is_some_and(|id| list.iter().any(|m| m.id == id)) {
        // The machine's own etcd is down, so keep the condition.
        (None, Member::Unhealthy)
    } else if recorded.is_some() || machine.is(JOINED) {
        let message = "the machine is no longer an etcd member";
        let joined = not_joined(NotJoinedReason::MemberGone, message);
        // A member that has left has no data. One that is rejoining has new data.
        let was_stale = machine.ready_reason() == Some(MachineReadyReason::StaleEtcdData);
        let member = match client.directory(ETCD_DIRECTORY).await {
            _ if is_rejoining(list, machine, taken) => Member::Unhealthy,
            Ok(files) if files.is_empty() => Member::Unhealthy,
            Err(error) if !was_stale => Member::Unread(error),
            _ => Member::Stale,
        };
        (Some(joined), member)
    } else {
        never_voter("the machine has not joined etcd")
    }
}

/// A worker has joined once its Node is registered.
pub fn registration(node: Option<&NodeSeen>) -> Joined {
    if node.is_none() {
        return not_joined(NotJoinedReason::NotSeen, "the Node is not registered");
    }
    let message = "the Node is registered";
    (ConditionStatus::True, Reason::Node, message.to_owned())
}

/// The message for a healthy machine without a hardware UUID.
pub fn lacks_uuid(machine: &TalosMachine, answered: &Answer) -> String {
    if answered.version.platform == "container" {
        "the machine is healthy, but Ichor cannot remove it: it runs in a container and has no hardware UUID".to_owned()
    } else {
        format!(
            "the machine is healthy, but Ichor cannot remove it because it has no hardware UUID. To set one: {}",
            owner::uuid_override(&machine.spec.address)
        )
    }
}

#[cfg(test)]
mod tests {
    use ichor_api::conditions::SchedulableReason;

    use super::*;

    #[test]
    fn readiness_reason_does_not_depend_on_the_node_name() {
        use MachineReadyReason as Reason;
        let answered = Answer {
            running: true,
            ..Answer::default()
        };
        let node = |ready| NodeSeen {
            address: None,
            uid: "1".to_owned(),
            ready,
            kubelet_version: String::new(),
            cordoned_by: None,
            schedulable: SchedulableReason::AcceptsPods,
        };
        let of = |etcd_ok, node: Option<&NodeSeen>, unread| {
            let member = if etcd_ok {
                Member::Healthy
            } else {
                Member::Unhealthy
            };
            readiness(member, node, Some("etcd-1"), unread, &answered).0
        };
        assert_eq!(of(true, Some(&node(true)), None), Reason::Healthy);
        assert_eq!(of(true, Some(&node(false)), None), Reason::NodeNotReady);
        assert_eq!(of(true, None, Some("timed out")), Reason::NodeNotReady);
        assert_eq!(of(false, Some(&node(true)), None), Reason::EtcdUnhealthy);
    }
}
