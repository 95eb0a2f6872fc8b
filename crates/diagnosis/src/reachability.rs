//! Machines that are running although the agent cannot reach their Talos API.

use ichor_api::TalosMachine;
use ichor_api::conditions::{MachineReadyReason::NodeUnreachable, NODE_READY};
use ichor_text::shell::Command;
use serde_json::json;

use crate::Group;
use crate::advice::{Advice, edit};
use crate::objects::name_of;

/// Whether the Talos API is unreachable while the Node is Ready. Such a machine is not down.
pub fn is_cut_off(machine: &TalosMachine) -> bool {
    machine.ready_reason() == Some(NodeUnreachable) && machine.is(NODE_READY)
}

/// Whether the agent reaches no machine of a remote cluster, and so knows nothing about its quorum.
pub fn is_site_cut_off(group: &Group<'_>) -> bool {
    let mut approved = group.machines.iter().filter(|m| m.spec.approved).peekable();
    group
        .cluster
        .is_some_and(|cluster| !cluster.is_local() && !cluster.is_being_deleted())
        && !group.is_restarting_whole()
        && approved.peek().is_some()
        && approved.all(|m| m.ready_reason() == Some(NodeUnreachable) && !m.is(NODE_READY))
}

/// Says that the other machines are unlikely to be at fault.
pub const AGENT_IS_CUT_OFF: &str = "The agent cannot reach the Talos API of most Ready Nodes, so check that the agent's own Node can connect to port 50000";

/// Whether most machines with a Ready Node are cut off.
pub fn are_most_cut_off<'m>(machines: impl IntoIterator<Item = &'m TalosMachine>) -> bool {
    let ready = machines
        .into_iter()
        .filter(|m| m.is(NODE_READY) && !m.is_being_deleted());
    let (cut_off, reached): (Vec<_>, Vec<_>) = ready.partition(|m| is_cut_off(m));
    cut_off.len() > reached.len().max(1)
}

/// The first control plane that is cut off. The agent cannot determine its etcd member's health.
pub fn cut_off_control_plane<'a>(group: &Group<'a>) -> Option<&'a TalosMachine> {
    let mut machines = group.machines.iter().copied();
    // The conditions of a machine are not updated during its removal.
    machines.find(|m| m.is_control_plane() && !m.is_being_deleted() && is_cut_off(m))
}

/// How to record the new address of a machine that has moved.
pub fn new_address(machine: &TalosMachine, here: &str) -> Option<Advice> {
    let (name, address) = (name_of(&machine.metadata), machine.found_at()?);
    let text = format!("Restore the address of {name}, or set spec.address to {address}");
    Some(edit(
        ("tm", machine),
        &text,
        &json!({"address": address}),
        here,
    ))
}

/// What to do about a machine that is cut off.
pub fn advice(machine: &TalosMachine, group: &Group<'_>, here: &str) -> Advice {
    if let Some(advice) = new_address(machine, here) {
        return advice;
    }
    let name = name_of(&machine.metadata);
    let text = if are_most_cut_off(group.machines.iter().copied()) {
        format!("{AGENT_IS_CUT_OFF}. To see the firewall rule that the machines need:")
    } else {
        format!(
            "The Node of {name} is Ready, but the agent cannot reach its Talos API. Unless it stopped within the last two minutes, check spec.address, and that its firewall allows the pod subnet. To see the rule:"
        )
    };
    Advice::run(text, Command::new("kubectl ichor doctor"), here)
}

/// How to allow the agent through the Talos firewall. With the default action `accept`, each rule
/// drops the sources that it does not list, so a second rule would lock out everybody.
pub fn firewall_rule(pod_subnets: &[String]) -> String {
    let subnets = match pod_subnets {
        [] => "POD-SUBNET".to_owned(),
        subnets => subnets.join("}, {subnet: "),
    };
    format!(
        "A pod reaches its own node from the pod subnet. If a NetworkRuleConfig restricts port 50000, extend that rule on every machine, and do not add a second one: ingress: [..., {{subnet: {subnets}}}]"
    )
}
