//! Reboot, wipe and removal of a real machine in an emulator: `make real-talos-metal`.

mod upgrade;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ichor_api::ConditionStatus;
use ichor_api::conditions::READY;
use ichor_bed::bed::{Bed, BedOptions};
use ichor_bed::real_talos::{self, RealTalos};
use ichor_talos::maintenance;
use k8s_openapi::api::core::v1::Node;
use kube::Api;
use serde_json::json;

use super::agent::tried;
use ichor_test_env::TestEnv;

/// Every step takes minutes with emulated CPUs.
const LATE: Duration = Duration::from_mins(20);

#[test]
fn real_machine_is_fully_removed_even_if_the_agent_crashes() {
    real_talos::isolated_test(play).unwrap();
}

/// Starts one emulated machine and `containers` control planes that the agent already manages.
async fn beside(containers: usize) -> (Arc<RealTalos>, TestEnv) {
    let real = RealTalos::start(containers).await.unwrap();
    real.power_on_machine(4).await.unwrap();
    let env = managing(&real, containers).await;
    (real, env)
}

/// Starts an agent that manages the first `containers` nodes.
async fn managing(real: &Arc<RealTalos>, containers: usize) -> TestEnv {
    let mut declared = Vec::new();
    for node in 1..=containers {
        declared.push(real.info(node, real.with_uuid(node).await.unwrap()));
    }
    let options = BedOptions {
        control_planes: 0,
        workers: 0,
        agent_args: ["--etcd-deadline=20s", "--send-within=30s"]
            .map(str::to_owned)
            .to_vec(),
        real: Some((real.clone(), declared)),
        ..BedOptions::default()
    };
    let bed: &'static Bed = Box::leak(Box::new(Bed::start(options).await.unwrap()));
    let mut env = TestEnv::of_real_nodes(bed).await;
    env.patience = LATE;
    env
}

#[test]
fn real_machine_reverts_a_network_change_that_disconnects_it() {
    real_talos::isolated_test(lose_and_find).unwrap();
}

async fn lose_and_find() {
    let (_real, env) = beside(2).await;
    env.declare_real(4, true).await;
    env.until_condition("cp-4", READY, ConditionStatus::True, "Healthy")
        .await;
    println!("cp-4 has joined");
    let settle = json!({"spec": {"configuration": {"settle": "1s"}}});
    env.patch_cluster(settle).await;
    let link = "apiVersion: v1alpha1\nkind: LinkConfig\nname: eth0\n";
    let route = "routes: [{destination: 10.77.0.1/32, gateway: 10.77.0.99}]";
    tried(&env, "cp-4", &format!("{link}{route}"), "Refused").await;
    println!("cp-4 went back from a route that cut it off");
    tried(&env, "cp-4", &format!("{link}mtu: 1400"), "Applied").await;
    println!("cp-4 kept an MTU, and gave it back");
}

#[test]
fn a_real_machine_reboots() {
    real_talos::isolated_test(reboot).unwrap();
}

/// The machine is drained, boots again with the same etcd member, and is uncordoned.
async fn reboot() {
    // A reboot waits while the number of control planes is even.
    let (real, env) = beside(2).await;
    env.declare_real(4, true).await;
    env.until_condition("cp-4", READY, ConditionStatus::True, "Healthy")
        .await;
    real.voters(3).await.unwrap();
    let boot_id = async || real.client(4).unwrap().boot_id().await.unwrap();
    let members = async || {
        let members = real.client(4).unwrap().etcd_members(true).await.unwrap();
        members
            .iter()
            .map(|member| member.id)
            .collect::<BTreeSet<_>>()
    };
    let (old_boot_id, old_members) = (boot_id().await, members().await);
    env.run(env.pod("evicted", "evicted", "cp-4").await).await;
    let ran = env.kubectl(&["ichor", "reboot", "cp-4", "-w"]).await;
    println!("{}", ran.stdout);
    assert_eq!(ran.code, 0, "{ran:?}");
    assert_ne!(boot_id().await, old_boot_id);
    assert_eq!(members().await, old_members);
    assert_eq!(env.pods().get_opt("evicted").await.unwrap(), None);
    let node = Api::<Node>::all(env.admin.clone())
        .get("cp-4")
        .await
        .unwrap();
    assert_ne!(node.spec.unwrap().unschedulable, Some(true));
}

async fn play() {
    let (real, env) = beside(3).await;
    let begun = Instant::now();
    let say = |what: &str| println!("{:>5} s  {what}", begun.elapsed().as_secs());
    let waits = async || {
        env.wait("cp-4 to be in maintenance", async || {
            let answer = maintenance::probe(&real_talos::address(4)).await;
            answer.map_err(|e| e.to_string())
        })
        .await
        .hardware_uuid
    };
    let joins = async || {
        env.declare_real(4, true).await;
        env.until_condition("cp-4", READY, ConditionStatus::True, "Healthy")
            .await;
        real.voters(4).await.unwrap();
        say("the agent has let cp-4 in");
    };
    let gone = async || {
        env.gone("cp-4").await;
        real.voters(3).await.unwrap();
        say("cp-4 is removed");
    };

    let uuid = waits().await;
    assert!(uuid.is_some());
    say("cp-4 is in maintenance");
    joins().await;
    let node_id = env.machine("cp-4").await.identity().node_id;
    let ran = env.kubectl(&["ichor", "replace", "cp-4", "--yes"]).await;
    println!("{}", ran.stdout);
    assert_eq!(ran.code, 0, "{ran:?}");
    let joined = ran.stdout.contains("cp-4 has joined");
    assert!(joined, "{ran:?}");
    let identity = env.machine("cp-4").await.identity();
    assert_ne!(identity.node_id, node_id);
    assert_eq!(identity.hardware_uuid, uuid);
    real.voters(4).await.unwrap();
    say("one command has wiped cp-4 and let it in again");

    env.run(env.pod("web", "web", "cp-4").await).await;
    env.stop_at("after-leave-confirmed", "cp-4").await;
    assert_eq!(env.pods().get_opt("web").await.unwrap(), None);
    say("the agent died after the leave");
    let agents = env.bed.agents().unwrap();
    agents.failpoint("reset-after-call", None).await.unwrap();
    env.until_stopped("reset-after-call").await;
    say("the agent died after the reset");
    agents.start_again(None).await.unwrap();
    gone().await;
    assert_eq!(waits().await, uuid, "the machine that was wiped");
}

#[test]
fn a_real_machine_is_wiped_and_restored() {
    real_talos::isolated_test(super::recovery::wipe_and_restore).unwrap();
}
