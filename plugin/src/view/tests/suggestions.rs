//! Tests the advice for blocked work.

use ichor_api::TalosMachine;
use ichor_api::conditions::BlockedReason;
use ichor_diagnosis::advice::{Advice, Advisor};
use ichor_diagnosis::group;

use crate::testing::{ago, cluster, control_plane, deleted, format, removal_condition, worker};

fn said(reason: BlockedReason, machine: &TalosMachine) -> Advice {
    let groups = group(None, [machine], None);
    Advisor::new(&groups[0], (&format()).into()).blocked(reason, machine)
}

#[test]
fn advice_has_a_command_exactly_when_its_text_introduces_one() {
    let machine = control_plane("cp-1");
    for reason in BlockedReason::ALL {
        let advice = said(*reason, &machine);
        let told = advice.command.is_some() == advice.text.ends_with(':');
        assert!(told, "{reason}: {advice:?}");
    }
}

#[test]
fn surplus_control_plane_suggests_a_removal() {
    let names = ["cp-1", "cp-2", "cp-3", "cp-4"];
    let (cluster, worker) = (cluster(&names), worker("worker-1"));
    let mut machines = names.map(control_plane);
    let told = |machines: &[TalosMachine]| {
        let groups = group([&cluster], machines.iter().chain([&worker]), None);
        Advisor::new(&groups[0], (&format()).into())
            .blocked(BlockedReason::ClusterTransitioning, &worker)
    };
    let command = "kubectl ichor remove MACHINE".to_owned();
    assert_eq!(told(&machines).command, Some(command));
    machines[1] = deleted(machines[1].clone());
    let advice = told(&machines);
    assert!(advice.command.is_none() && advice.text.contains("cp-2"));
}

#[test]
fn unreachable_machine_shows_a_countdown() {
    let mut machine = control_plane("cp-1");
    let status = ichor_api::ConditionStatus::False;
    removal_condition(&mut machine, status, "NodeUnreachable", "");
    let removal = &mut machine.status.get_or_insert_default().removal;
    removal.get_or_insert_default().dead_at = Some(ago(-130));
    let text = said(BlockedReason::NodeUnreachable, &machine).text;
    assert!(text.contains("2m10s"), "{text}");
}
