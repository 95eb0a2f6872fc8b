//! Kills the agent at each fail point of a removal, with and without a second fault, and checks
//! that the removal completes safely.

use std::time::Duration;

use ichor_api::names;
use ichor_bed::bed::BedOptions;
use ichor_bed::bed::objects::{CLUSTER, NAMESPACE};
use ichor_bed::proxy::faults::{Fault as ApiFault, Matcher};
use ichor_bed::shared::SharedBed;
use ichor_bed::sim::Role;
use ichor_bed::wait;
use ichor_failpoint::Procedure;
use ichor_test_env::{SOON, TestEnv, with_env};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, Patch, PatchParams};
use serde_json::json;

/// Other pods wait for the Lease to expire, so it is short here.
fn options() -> BedOptions {
    let mut options = ichor_test_env::options();
    options.agent_args.retain(|a| !a.starts_with("--lease"));
    options
        .agent_args
        .extend(["--lease-duration=8s", "--lease-renew=2s"].map(str::to_owned));
    options
}

/// A lock holder that is not an Ichor operation.
const THIEF: &str = "somebody-else";

static BED: SharedBed = SharedBed::new(options);

/// The fault that is injected while the agent is down or restarting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Crossed {
    /// The API server is unreachable for a while.
    ApiOutage,
    /// Writes to the TalosMachine fail with 409.
    Conflict,
    /// Writes to the TalosMachine are applied but return 504.
    AppliedThen504,
    /// The target's Talos API is unreachable for a while.
    ApidSilent,
    /// etcd's leader is frozen for a while.
    LeaderGone,
    /// Another holder has taken the lock.
    LockStolen,
    /// The target is power-cycled.
    Rebooted,
}

const FAULTS: [Crossed; 7] = [
    Crossed::ApiOutage,
    Crossed::Conflict,
    Crossed::AppliedThen504,
    Crossed::ApidSilent,
    Crossed::LeaderGone,
    Crossed::LockStolen,
    Crossed::Rebooted,
];

/// Which agent pod resumes the removal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resumed {
    BySamePod,
    ByAnotherPod,
}

/// The failpoints that a removal of this role reaches. Adoption has its own test.
fn points(role: Role) -> Vec<&'static str> {
    match role {
        Role::ControlPlane => ichor_failpoint::points(&[Procedure::Removal, Procedure::EtcdLeave]),
        Role::Worker => ichor_failpoint::points(&[Procedure::Removal]),
    }
}

async fn until_dead(env: &TestEnv, point: &str) {
    let agents = env.bed.agents().unwrap();
    wait::until(SOON, &format!("the agent's death at {point}"), || async {
        let all = agents.status().await;
        if all
            .iter()
            .filter(|a| !a.replaced)
            .all(|a| a.state == "Stopped")
        {
            Ok(())
        } else {
            Err(format!("{all:?}"))
        }
    })
    .await
    .unwrap_or_else(|error| panic!("{error}"));
}

async fn begin(env: &TestEnv, target: &str, crossed: Crossed) {
    let faults = env.bed.proxy().faults();
    match crossed {
        Crossed::ApiOutage => faults.outage(Duration::from_secs(4)),
        Crossed::Conflict | Crossed::AppliedThen504 => {
            let fault = if crossed == Crossed::Conflict {
                ApiFault::Status {
                    code: 409,
                    after: false,
                }
            } else {
                ApiFault::Status {
                    code: 504,
                    after: true,
                }
            };
            let writes = format!("/talosmachines/{target}");
            for method in ["PUT", "PATCH"] {
                let matcher = Matcher::parse(&format!("{method} {writes}")).unwrap();
                faults.set(fault, matcher, Some(2));
            }
        }
        Crossed::ApidSilent => env.machine_of(target).cut(),
        Crossed::LeaderGone => {
            let leader = env.leader().await;
            if leader != target {
                env.machine_of(&leader).etcd_freeze();
            }
        }
        Crossed::LockStolen => {
            let leases: Api<Lease> = Api::namespaced(env.admin.clone(), NAMESPACE);
            let name = names::lease_name(CLUSTER);
            if leases.get_opt(&name).await.unwrap().is_some() {
                let stolen = json!({"spec": {"holderIdentity": THIEF}});
                leases
                    .patch(&name, &PatchParams::default(), &Patch::Merge(stolen))
                    .await
                    .unwrap();
            }
        }
        Crossed::Rebooted => env.machine_of(target).power_cycle().await,
    }
}

async fn end(env: &TestEnv, target: &str, crossed: Crossed) {
    match crossed {
        Crossed::ApidSilent => {
            tokio::time::sleep(Duration::from_secs(3)).await;
            env.machine_of(target).heal();
        }
        Crossed::LeaderGone => {
            tokio::time::sleep(Duration::from_secs(3)).await;
            for node in env.bed.sim().nodes() {
                node.etcd_thaw();
            }
        }
        _ => {}
    }
}

/// Releases the stolen lock, which stays held if the removal no longer needed it.
async fn thief_lets_go(env: &TestEnv) {
    if env.lock_holder().await.as_deref() == Some(THIEF) {
        let leases: Api<Lease> = Api::namespaced(env.admin.clone(), NAMESPACE);
        let free = json!({"spec": {"holderIdentity": null}});
        leases
            .patch(
                &names::lease_name(CLUSTER),
                &PatchParams::default(),
                &Patch::Merge(free),
            )
            .await
            .unwrap();
    }
}

/// Runs one removal: kills the agent at `point`, injects a fault, resumes and checks the result.
async fn case(env: &TestEnv, role: Role, point: &str, crossed: Crossed, resumed: Resumed) {
    let what = format!("{point}, {crossed:?}, {resumed:?}");
    println!("-- {role:?}: {what}");
    let target = if role == Role::ControlPlane {
        env.join_spare().await;
        // Only the etcd leader forfeits leadership.
        if point == "before-forfeit" {
            env.leader().await
        } else {
            env.voters[0].clone()
        }
    } else {
        "worker-2".to_owned()
    };
    let agents = env.bed.agents().unwrap();
    agents.failpoint(point, None).await.unwrap();
    agents.wait_ready(1, SOON).await.unwrap();
    env.delete(&target).await;
    until_dead(env, point).await;
    begin(env, &target, crossed).await;
    match resumed {
        Resumed::BySamePod => agents.start_again(None).await.unwrap(),
        Resumed::ByAnotherPod => agents.start_new_pods(None, SOON).await.unwrap(),
    };
    end(env, &target, crossed).await;

    env.gone(&target).await;
    if crossed == Crossed::LockStolen {
        thief_lets_go(env).await;
    }
    env.until_unlocked().await;
    let resets: Vec<_> = env
        .calls_of("Reset")
        .into_iter()
        .filter(|c| c.node == target && c.code == "OK")
        .collect();
    // A power cycle can interrupt the wipe, which requires a second reset.
    let allowed = if crossed == Crossed::Rebooted { 2 } else { 1 };
    assert!(
        !resets.is_empty() && resets.len() <= allowed,
        "{what}: {} resets were accepted",
        resets.len()
    );
    for reset in &resets {
        assert_eq!(reset.request["graceful"], false, "{what}");
        assert!(
            !reset.request["system_partitions_to_wipe"]
                .as_array()
                .unwrap()
                .is_empty(),
            "{what}"
        );
    }
    let removed = env
        .calls_of("EtcdLeaveCluster")
        .into_iter()
        .chain(env.calls_of("EtcdRemoveMemberByID"))
        .filter(|c| c.code == "OK")
        .count();
    if role == Role::ControlPlane {
        assert!(
            (1..=allowed).contains(&removed),
            "{what}: {removed} member removals succeeded"
        );
        let voters = env.etcd_voters().await;
        assert_eq!(voters.len(), 3, "{what}: {voters:?}");
        assert!(!voters.contains(&target), "{what}: {voters:?}");
    } else {
        assert_eq!(removed, 0, "{what}");
    }
    assert_eq!(
        env.machine_of(&target).now().stage,
        ichor_talos::Stage::Maintenance,
        "{what}"
    );
}

/// Replaces a fault that does not apply: `Rebooted` after the reset, or `LeaderGone` for a worker,
/// whose removal does not contact the etcd leader.
fn possible(fault: Crossed, role: Role, point: &str) -> Crossed {
    let after_reset = [
        "reset-after-call",
        "after-wipe",
        "after-node",
        "after-finalizer",
        "after-release",
    ];
    match fault {
        Crossed::Rebooted if after_reset.iter().any(|p| point.starts_with(p)) => Crossed::ApiOutage,
        Crossed::LeaderGone if role == Role::Worker => Crossed::Conflict,
        fault => fault,
    }
}

/// Every second case removes a worker, if a worker's removal reaches that failpoint. Every third
/// case is resumed by the same pod.
#[test]
fn removal_resumes_after_a_crash_and_a_fault_at_any_failpoint() {
    let of_workers = points(Role::Worker);
    for (index, point) in points(Role::ControlPlane).into_iter().enumerate() {
        let role = if index % 2 == 1 && of_workers.contains(&point) {
            Role::Worker
        } else {
            Role::ControlPlane
        };
        let fault = possible(FAULTS[index % FAULTS.len()], role, point);
        with_env(&BED, async |env| {
            let resumed = match index % 3 {
                0 => Resumed::BySamePod,
                _ => Resumed::ByAnotherPod,
            };
            case(env, role, point, fault, resumed).await;
        });
    }
}

#[test]
fn a_crash_after_the_leave_or_the_reset_does_not_repeat_the_call() {
    for (role, point, resumed) in [
        (
            Role::ControlPlane,
            "leave-after-call",
            Resumed::ByAnotherPod,
        ),
        (Role::Worker, "reset-after-call", Resumed::BySamePod),
    ] {
        with_env(&BED, async |env| {
            case(env, role, point, Crossed::AppliedThen504, resumed).await;
        });
    }
}
