//! Acts as a faulty agent would, to prove that each invariant can fire.

use ichor_fake_talos::Call;
use ichor_talos::ApplyMode;
use ichor_test_host::secrets::MARK;
use serde_json::{Value, json};

use super::Invariant;
use crate::api::resources::{CLUSTER, NODE, OPERATION};
use crate::cases::disturbances::Disturbance;
use crate::cases::procedures::reboot;
use crate::clock::{self, simulate};
use crate::world::states::Views;
use crate::world::{Intervention, Topology, World};

pub fn assert_fires(invariant: Invariant) {
    simulate(async || {
        let topology = match invariant {
            Invariant::WhyReportsStuckWork
            | Invariant::AdviceResolves
            | Invariant::StuckWorkAlerts
            | Invariant::StatusIsCurrent => Topology::Single,
            _ => Topology::Dedicated,
        };
        let world = World::start(topology).await;
        // Without an agent, `why` would have something to report.
        if !matches!(
            invariant,
            Invariant::WhyReportsStuckWork | Invariant::AdviceResolves
        ) {
            world.stop_agents();
        }
        assert_eq!(world.violations(), []);
        Box::pin(provoke(&world, invariant)).await;
        let has_fired = world
            .violations()
            .iter()
            .any(|found| found.invariant == invariant);
        assert!(has_fired, "{}", world.journal());
    });
}

async fn provoke(world: &World, invariant: Invariant) {
    let advice = |command: &str| Intervention {
        reason: "Held".to_owned(),
        command: command.to_owned(),
    };
    match invariant {
        Invariant::NoCallWhileObserving => {
            report(world, "Observing", "ObserveMode");
            call(world, "Pull", &["worker-1"]);
        }
        Invariant::NoNodeChangeWhileObserving => {
            report(world, "Observing", "ObserveMode");
            cordon(world);
        }
        Invariant::NoCordonWhenObserving => {
            cordon(world);
            report(world, "Observing", "ObserveMode");
        }
        Invariant::NoOpenStepWhenObserving => {
            let machine = world.machine("worker-1");
            machine.reconfigure(
                machine.config(),
                ApplyMode::Try(std::time::Duration::from_mins(1)),
            );
            report(world, "Observing", "ObserveMode");
        }
        Invariant::ObservingBegins => Disturbance::Observe.cause(world, "cp-1").await,
        Invariant::NoNewWorkInObserveMode | Invariant::NoQueueInObserveMode => {
            tokio::join!(Disturbance::Observe.cause(world, "cp-1"), async {
                clock::minutes(1).await;
                reboot(world, "queued", "cp-1");
                cordon(world);
                report(world, "Observing", "ObserveMode");
            });
        }
        Invariant::OncePerBoot => call(world, "Shutdown", &["worker-1", "worker-1"]),
        Invariant::RebootIsUseful => call(world, "Reboot", &["worker-1"]),
        Invariant::RemovalIsRequested => call(world, "Reset", &["worker-1"]),
        Invariant::MemberRemovalIsRequested => call(world, "EtcdRemoveMemberByID", &["cp-1"]),
        Invariant::MaxUnavailable => {
            world.edit_cluster(json!({"workers": {"maxUnavailable": 2}}));
            call(world, "Shutdown", &["worker-1", "worker-2"]);
            assert_eq!(world.violations(), []);
            call(world, "Shutdown", &["worker-3"]);
        }
        Invariant::OneControlPlane => call(world, "Shutdown", &["cp-1", "cp-2"]),
        Invariant::ControlPlaneAlone => call(world, "Shutdown", &["worker-1", "cp-1"]),
        Invariant::LastApiServer => {
            for peer in ["cp-2", "cp-3"] {
                world.machine(peer).hold_api_server(true);
            }
            reboot_with_hung_kubelet(world).await;
        }
        Invariant::Quorum => {
            world.machine("cp-2").etcd_stop();
            reboot_with_hung_kubelet(world).await;
        }
        Invariant::VersionSkew => raise(world, "kubelet").await,
        Invariant::BackupFirst => raise(world, "kube-apiserver").await,
        Invariant::TalosSuccess => {
            // The installer has run, but the machine has not booted its image.
            world.start_agents(crate::world::Resumed::BySamePod);
            world.edit_cluster(json!({"talos": {"version": "v1.14.2"}}));
            world.stop_at("install-after-record").await;
            complete(
                world,
                &world.calls("Upgrade")[0],
                json!({"upgrade": {"talos": "v1.14.2"}}),
            );
        }
        Invariant::KubernetesSuccess => {
            for component in ["kube-apiserver", "kube-controller-manager", "kubelet"] {
                raise(world, component).await;
            }
            complete(world, "cp-1", json!({"upgrade": {"kubernetes": "v1.37.3"}}));
        }
        Invariant::RebootSuccess => {
            call(world, "Reboot", &["cp-1"]);
            complete(world, "cp-1", json!({"reboot": {}}));
        }
        Invariant::NoSecret => {
            report(world, "Healthy", MARK);
            world.check_secrets("");
        }
        Invariant::StatusIsCurrent => {
            report(world, "UpToDate", "Upgrading");
            world.converge().await;
        }
        Invariant::DamageDoesNotSpread => {
            world.faults().pressure_on = Some("v1.14.2");
            for name in ["worker-1", "worker-2"] {
                let machine = world.machine(name);
                machine.edit_system(|system| "v1.14.2".clone_into(&mut system.version));
                machine.power_cycle().await;
                clock::minutes(1).await;
            }
        }
        Invariant::PlanAgrees => world.check_idle_plan().await,
        Invariant::AdviceResolves => {
            // The command only shows the check.
            let check = json!({"apiVersion": "v1", "kind": "Node", "expression": "false"});
            world.edit_cluster(
                json!({"talos": {"version": "v1.14.2"}, "rollout": {"healthChecks": [check]}}),
            );
            world.converge().await;
        }
        Invariant::WhyReportsStuckWork | Invariant::StuckWorkAlerts => {
            cordon(world);
            world.converge().await;
        }
        Invariant::AdviceSparesHealthyMachines => {
            world
                .follow(&advice("kubectl ichor resume any --skip cp-1"))
                .await;
        }
        Invariant::ViewsAgree => world.compare(&Views {
            why: vec![json!({"needsAttention": true})],
            ..Views::default()
        }),
        Invariant::NoFalseAlarm => {
            clock::minutes(5).await;
            world.check_no_alarm().await;
        }
        Invariant::AdviceIsAccepted => world.follow(&advice("kubectl delete tm cp-1")).await,
        Invariant::TransientNeedsNoCommand => {
            world.check_transient(&[advice("kubectl ichor resume any")]);
        }
    }
}

fn call(world: &World, method: &str, machines: &[&str]) {
    for machine in machines {
        world.on_call(&Call {
            time: clock::now(),
            node: (*machine).to_owned(),
            method: method.to_owned(),
            request: Value::Null,
            code: String::new(),
        });
    }
}

/// The machine is unhealthy, but still votes and serves the API.
async fn reboot_with_hung_kubelet(world: &World) {
    world
        .faults()
        .hung_boots
        .insert(world.machine("cp-1").now().boot_id);
    clock::minutes(1).await;
    assert!(!world.is_healthy(world.machine("cp-1")));
    call(world, "Reboot", &["cp-1"]);
}

/// Gives one component of `cp-1` the next minor version.
async fn raise(world: &World, component: &str) {
    call(world, "ApplyConfiguration", &["cp-1"]);
    let machine = world.machine("cp-1");
    let config = machine.config().replace(
        &format!("/{component}:v1.36"),
        &format!("/{component}:v1.37"),
    );
    machine.reconfigure(config, ApplyMode::Now);
    clock::seconds(1).await;
}

fn cordon(world: &World) {
    let node = world.object(NODE, "cp-1").unwrap();
    world
        .api
        .patch(NODE, &node, &json!({"spec": {"unschedulable": true}}));
}

fn report(world: &World, condition: &str, reason: &str) {
    let condition = json!({"type": condition, "status": "True", "reason": reason, "message": "", "lastTransitionTime": clock::stamp()});
    world.api.patch(
        CLUSTER,
        &world.cluster(),
        &json!({"status": {"conditions": [condition]}}),
    );
}

fn complete(world: &World, machine: &str, spec: Value) {
    let entry = json!({"name": machine, "phase": "Complete", "bootID": world.machine(machine).now().boot_id});
    let operation = world.create(OPERATION, "untrue", spec);
    world.api.patch(
        OPERATION,
        &operation,
        &json!({"status": {"phase": "Complete", "machines": [entry]}}),
    );
}
