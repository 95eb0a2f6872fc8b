//! Three control planes run the workloads and the agent.

use ichor_api::TalosOperation;
use ichor_api::operation::OperationPhase;
use ichor_tests::proxy::faults::{Fault, Matcher};
use ichor_tests::shared::SharedBed;

use super::{
    EVENT_TTL, agent_phases, all_purpose, create_patch, delete_patch, kubectl, trials,
    until_agents_are_ready,
};
use crate::common::Stage;
use crate::common::patches::until;

static BED: SharedBed = SharedBed::slow(|| all_purpose(3));

pub fn on_three_nodes(test: impl AsyncFnOnce(&Stage)) {
    BED.run(async |bed| {
        let stage = Stage::unrestored(bed).await;
        until_agents_are_ready(&stage).await;
        stage.until_unlocked().await;
        test(&stage).await;
    });
}

/// Recreates both replicas on cp-1, and leaves the other Nodes tainted.
async fn confine_agents(stage: &Stage) {
    kubectl(stage, "taint node cp-2 cp-3 reserved:NoSchedule").await;
    kubectl(stage, "delete pods -n ichor-system --all").await;
    until_agents_are_ready(stage).await;
    let agents = stage.bed.agents().unwrap().status().await;
    assert!(
        agents.iter().all(|a| !a.ready || a.node == "cp-1"),
        "{agents:?}"
    );
}

const UNTAINT: &str = "taint node cp-2 cp-3 reserved-";

#[test]
fn a_failed_read_does_not_release_the_lock_during_a_trial() {
    on_three_nodes(async |stage| {
        let (machine, faults) = (stage.machine_of("cp-1"), stage.bed.proxy().faults());
        create_patch(stage, "event-ttl", EVENT_TTL).await;
        let is_sent = async || (trials(stage) == 1).then_some(()).ok_or_else(String::new);
        stage.wait("the trial to start", is_sent).await;
        machine.hold_api_server(true);
        let acquisitions = stage.lock_transitions().await;
        let read = Matcher::parse("GET /talosconfigpatches.*none").unwrap();
        faults.set(
            Fault::Status {
                code: 500,
                after: false,
            },
            read,
            Some(2),
        );
        let failed = async || {
            let requests = stage.requests();
            let count = requests
                .iter()
                .filter(|r| r.fault.as_deref() == Some("status 500"))
                .count();
            (count == 2).then_some(()).ok_or(format!("{count} failed"))
        };
        stage.wait("two reads to fail", failed).await;
        machine.hold_api_server(false);
        until(stage, "event-ttl", "Applied").await;
        assert_eq!(stage.lock_transitions().await, acquisitions);
        assert_eq!(trials(stage), 1);
    });
}

#[test]
fn a_reboot_waits_for_the_api_servers_of_the_other_control_planes() {
    on_three_nodes(async |stage| {
        stage.machine_of("cp-2").hold_api_server(true);
        stage.kubectl(&["ichor", "reboot", "cp-3", "--queue"]).await;
        let name = "get talosoperations -o jsonpath={.items[?(@.spec.node.machineRef.name=='cp-3')].metadata.name}";
        let name = kubectl(stage, name).await;
        let is_blocked = |operation: &TalosOperation| {
            let conditions = operation.status.clone().unwrap_or_default().conditions;
            let found = conditions.iter().any(|c| c.reason == "OtherMayLeave");
            found.then_some(()).ok_or(format!("{conditions:?}"))
        };
        let history = &stage.history.operations;
        history
            .ever(stage, &name, "the reboot to be blocked", is_blocked)
            .await;
        assert!(stage.changing_calls().is_empty());
        // A machine whose own API server is down may be rebooted to repair it.
        stage.machine_of("cp-3").hold_api_server(true);
        let is_complete = |o: &TalosOperation| {
            (o.phase() == OperationPhase::Complete)
                .then_some(())
                .ok_or(format!("{:?}", o.status))
        };
        let awaits_pods = |o: &TalosOperation| {
            let message = o.status.clone().unwrap_or_default().message;
            let is_waiting = message.contains("waiting for the control plane's static pods");
            is_waiting.then_some(()).ok_or(message)
        };
        history.ever(stage, &name, "the boot", awaits_pods).await;
        stage.machine_of("cp-3").hold_api_server(false);
        history
            .ever(stage, &name, "the reboot to complete", is_complete)
            .await;
        stage.machine_of("cp-2").hold_api_server(false);
    });
}

#[test]
fn both_replicas_leave_a_node_before_it_shuts_down() {
    on_three_nodes(async |stage| {
        confine_agents(stage).await;
        let make_room = async {
            let is_blocked = async || {
                let reasons = "get talosoperations -o jsonpath={..conditions[*].reason}";
                let reasons = kubectl(stage, reasons).await;
                reasons.contains("DrainFailed").then_some(()).ok_or(reasons)
            };
            stage.wait("the shutdown to be blocked", is_blocked).await;
            assert!(stage.calls_of("Shutdown").is_empty());
            kubectl(stage, UNTAINT).await;
        };
        tokio::join!(kubectl(stage, "ichor shutdown cp-1 -w"), make_room);
        assert_eq!(agent_phases(stage, "cp-1").await, "");
        stage.machine_of("cp-1").power_on().await;
        stage.until_cordoned("cp-1", false).await;
    });
}

#[test]
fn the_only_node_that_can_run_the_agent_is_schedulable_after_its_reboot() {
    on_three_nodes(async |stage| {
        confine_agents(stage).await;
        kubectl(stage, "ichor reboot cp-1 -w").await;
        assert_eq!(stage.calls_of("Reboot").len(), 1);
        until_agents_are_ready(stage).await;
        kubectl(stage, UNTAINT).await;
    });
}

/// Restarts the leader during a trial of `flag`, and kills it again at `point` of the call that ends the trial.
fn killed_during_trial(flag: &str, point: &str, expected: &str) {
    on_three_nodes(async |stage| {
        let text = format!("cluster: {{controllerManager: {{extraArgs: {{{flag}: '2'}}}}}}");
        create_patch(stage, "killed", &text).await;
        let is_sent = async || (trials(stage) == 1).then_some(()).ok_or_else(String::new);
        stage.wait("the trial to start", is_sent).await;
        let agents = stage.bed.agents().unwrap();
        let pod = agents.failpoint(point, None).await.unwrap();
        let has_stopped = async || {
            let all = agents.status().await;
            let found = all.iter().any(|a| a.pod == pod && a.state == "Stopped");
            found.then_some(()).ok_or(format!("{all:?}"))
        };
        stage.wait("the leader to stop", has_stopped).await;
        agents.start_again(None).await.unwrap();
        until(stage, "killed", expected).await;
        delete_patch(stage, "killed").await;
        assert_eq!(trials(stage), 1);
    });
}

#[test]
fn a_healthy_trial_is_kept_across_agent_restarts() {
    killed_during_trial("v", "configure-after-call", "Applied");
}

#[test]
fn a_trial_is_not_retried_when_the_agent_dies_after_reverting_it() {
    killed_during_trial("typo", "configure-after-call", "Refused");
}

#[test]
#[ignore = "make proof: waits for the whole trial"]
fn a_trial_is_not_retried_when_the_agent_dies_before_reverting_it() {
    killed_during_trial("typo", "configure-after-intent", "Refused");
}
