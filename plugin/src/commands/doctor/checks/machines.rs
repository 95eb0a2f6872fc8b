//! Checks that the approved machines are reachable and healthy.

use ichor_api::conditions::{MachineReadyReason, READY};
use ichor_api::{ConditionStatus, TalosMachine};
use ichor_diagnosis::age::Clock;
use ichor_diagnosis::{advice, reachability};
use ichor_rules::availability::is_off;

use super::{Check, Found, RELOAD, State, check, is_recent, passed, starting, wrong};
use crate::client::resources::{name_of, namespace_of};
use crate::ui::error::ichor;

/// Whether the machine's cluster became Ready so recently that the machine's status may be older.
fn has_new_credentials(found: &Found, machine: &TalosMachine, clock: Clock) -> bool {
    let ready = found.cluster_of(machine).and_then(|c| c.condition(READY));
    is_recent(ready.map(|c| &c.last_transition_time), RELOAD, clock)
}

pub(super) fn machines(found: &Found, clock: Clock) -> Vec<Check> {
    const NAME: &str = "machines";
    let machines = match &found.machines {
        Ok(machines) => machines.iter().flatten(),
        Err(why) => return vec![check(NAME, State::Unknown, why)],
    };
    let machines: Vec<_> = machines
        .filter(|m| m.spec.approved && !m.is_being_deleted())
        .collect();
    if machines.is_empty() {
        let init = found.kubectl("ichor init --apply");
        return vec![wrong(NAME, "no approved TalosMachines found", init)];
    }
    let mut checks = Vec::new();
    let mut unasked = false;
    for machine in &machines {
        let (namespace, name) = (namespace_of(&machine.metadata), name_of(&machine.metadata));
        let title = format!("machine {name} in {namespace}");
        let Some(ready) = machine.condition(READY) else {
            checks.push(check(title, State::Unknown, "not yet checked by the agent"));
            continue;
        };
        if is_off(machine) {
            let message = "powered off, as its annotation may-be-off allows";
            checks.push(passed(title, message));
            continue;
        }
        let pods = machine
            .unready_control_plane()
            .filter(|_| ready.status == ConditionStatus::True);
        let ready = pods.unwrap_or(ready);
        let reason = MachineReadyReason::of(ready.reason);
        if ready.status == ConditionStatus::True
            || (reason == Some(MachineReadyReason::CredentialsInvalid)
                && !found.cluster_of(machine).is_some_and(advice::is_ready))
        {
            // A separate check covers the talosconfig.
            unasked |= ready.status != ConditionStatus::True;
            continue;
        }
        let is_outdated = reason == Some(MachineReadyReason::CredentialsInvalid)
            && has_new_credentials(found, machine, clock);
        checks.push(if is_outdated {
            starting(
                title,
                "the agent has not reached the machine with the new talosconfig yet",
            )
        } else if let Some(advice) = reachability::new_address(machine, &found.given.named(namespace)) {
            wrong(title, &ready.message, advice.command.unwrap_or_default()).with_hint(&advice.text)
        } else if reachability::is_cut_off(machine) {
            let mut rule = reachability::firewall_rule(&found.evidence.pod_subnets);
            if reachability::are_most_cut_off(found.machines()) {
                rule = format!("{}. {rule}", reachability::AGENT_IS_CUT_OFF);
            }
            let told = format!(
                "its Node is Ready, but the agent cannot reach its Talos API: {}",
                ready.message
            );
            let edit = advice::talosctl(&machine.spec.address, "edit machineconfig");
            wrong(title, told, edit.into()).with_hint(&rule)
        } else if reason == Some(MachineReadyReason::NodeUnreachable) {
            let told = format!(
                "{}. If the command below works, allow traffic from the agent's pods to the machine",
                ready.message
            );
            let command = advice::talosctl(&machine.spec.address, "version").into();
            wrong(title, told, command)
        } else {
            let command = found.command(ichor("why", name).namespace(namespace));
            wrong(title, &ready.message, command)
        });
    }
    let is_damaged = machines
        .iter()
        .any(|m| ichor_diagnosis::findings::damage(m).is_some());
    if checks.is_empty() && !unasked && !is_damaged {
        let told = "all reachable and healthy";
        checks.push(passed(NAME, told));
    }
    checks
}
