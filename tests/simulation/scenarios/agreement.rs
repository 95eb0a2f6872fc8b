//! On a settled cluster, `plan` predicts whether the agent disrupts a machine.

use serde_json::json;

use super::scenario;
use crate::api::resources::{DAEMON_SET, NODE, OPERATION};
use crate::cases::procedures;
use crate::clock;
use crate::seed::in_parallel;
use crate::world::{Topology, World, workload};

#[derive(Clone, Copy, Debug)]
enum State {
    Healthy,
    ControlPlaneDown,
    WorkerDown,
    ApiServerDown,
    FourControlPlanes,
    BudgetBlocks,
    OtherWorkersCordoned,
}

async fn enter(world: &World, state: State) {
    match state {
        State::Healthy => {}
        State::ControlPlaneDown => world.cut_power("cp-2").await,
        State::WorkerDown => world.cut_power("worker-2").await,
        State::ApiServerDown => world.machine("cp-2").hold_api_server(true),
        State::FourControlPlanes => procedures::join(world, "cp-4").await,
        State::BudgetBlocks => world.set_budget(0),
        State::OtherWorkersCordoned => {
            for name in ["worker-2", "worker-3"] {
                world.api.patch(
                    NODE,
                    &world.object(NODE, name).unwrap(),
                    &json!({"spec": {"unschedulable": true}}),
                );
            }
        }
    }
    clock::minutes(2).await;
}

#[test]
fn plan_predicts_the_agents_verdict() {
    use State::{
        ApiServerDown, BudgetBlocks, ControlPlaneDown, FourControlPlanes, Healthy,
        OtherWorkersCordoned, WorkerDown,
    };
    let mut cases = Vec::new();
    for state in [
        Healthy,
        ControlPlaneDown,
        WorkerDown,
        ApiServerDown,
        FourControlPlanes,
        BudgetBlocks,
        OtherWorkersCordoned,
    ] {
        for verb in ["reboot", "remove"] {
            cases.extend(["cp-1", "worker-1"].map(|machine| (state, verb, machine)));
        }
    }
    // Admission records the consent of a user who may remove the last worker.
    cases.retain(|case| !matches!(case, (OtherWorkersCordoned, "remove", "worker-1")));
    in_parallel(&cases, |&(state, verb, machine)| {
        scenario(Topology::Dedicated, async |world| {
            enter(world, state).await;
            let plan = world
                .run_command(&format!("kubectl ichor plan {verb} {machine}"))
                .await;
            match verb {
                "reboot" => procedures::reboot(world, "planned", machine),
                _ => procedures::remove(world, machine),
            }
            let has_acted = || {
                ["Reboot", "Reset"]
                    .iter()
                    .any(|call| !world.calls(call).is_empty())
            };
            assert_eq!(
                plan.code == 0,
                world.within(1, has_acted).await,
                "{state:?}: {verb} {machine}"
            );
        });
    });
}

#[test]
fn rolling_reboot_skips_a_machine_that_plan_skips() {
    scenario(Topology::Dedicated, async |world| {
        world.cut_power("worker-4").await;
        world.declare("worker-4", true);
        clock::minutes(1).await;
        let plan = world.types("kubectl ichor plan reboot --role worker").await;
        assert!(plan.contains("Skipped (not joined, or being removed): worker-4"));
        procedures::Request::RollingReboot.make(world, "all").await;
        assert_eq!(
            world.end_of("all").await,
            "Complete: all machines have rebooted and are healthy"
        );
        assert_eq!(world.calls("Reboot"), ["worker-1", "worker-2", "worker-3"]);
    });
}

#[test]
fn plan_waits_for_a_machine_whose_daemon_set_is_starting() {
    scenario(Topology::Dedicated, async |world| {
        let mut driver = workload("driver", None);
        driver["spec"]["template"]["metadata"]["annotations"] = json!({"broken-on": "v1.14.2"});
        world.api.create(DAEMON_SET, "default", driver);
        let upgrade = json!({"talos": "v1.14.2", "target": {"machines": ["worker-1"]}});
        world.create(OPERATION, "up", json!({"upgrade": upgrade}));
        world.operation_with("AwaitingDaemonSets").await;
        clock::minutes(1).await;

        let plan = world.run_command("kubectl ichor plan reboot cp-1").await;
        assert!(plan.code != 0 && plan.text().contains("worker-1"));
        procedures::reboot(world, "planned", "cp-1");
        world.operation_with("Yielded").await;

        // A control plane without etcd is a repair for both.
        world.machine("cp-2").etcd_stop();
        clock::minutes(2).await;
        world.types("kubectl ichor plan reboot cp-2").await;
        world.types("kubectl ichor reboot cp-2").await;
        world
            .until(3, "cp-2 reboots", || {
                world.calls("Reboot") == ["worker-1", "cp-2"]
            })
            .await;
    });
}
