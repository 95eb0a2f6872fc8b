//! Ichor as pods in the real Talos cluster that it manages: `make cluster-test`.
//!
//! Each test has its own cluster. The agent runs with its default durations.
//!
//! The tests run Talos 1.13.9 and 1.14.1 with Kubernetes 1.33.4 and 1.34.3, and install Ichor by following the manual.
//! Except in `readme`, a local release replaces the `make` commands. The tests of patches set
//! `spec.configuration.settle` to one second. To add a test, call `scenario` in one of the modules.

mod capacity;
mod chart;
mod cilium;
mod clients;
mod configuration;
mod data;
mod forms;
mod import;
mod judge;
mod longhorn;
mod membership;
mod migration;
mod mistakes;
mod observe;
mod partial_failures;
mod probes;
mod random_faults;
mod readme;
mod reboot;
mod recovery;
mod talos_upgrade;
mod timeline;
mod untested;
mod upgrade;
mod upkeep;
mod virtual_ip;

use std::panic::{AssertUnwindSafe, resume_unwind};
use std::time::{Duration, Instant};

use futures::FutureExt as _;
use ichor_api::names::{AGENT_NAMESPACE, CLUSTERS_NAMESPACE};
use ichor_api::{TalosMachine, TalosOperation};
use ichor_bed::cluster::{Cluster, Layout, MINUTE, is_ready};
use ichor_bed::real_talos::isolated_test;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::Value;

/// Runs a test against a new cluster with `nodes` control planes.
fn scenario(nodes: usize, test: impl AsyncFnOnce(&Cluster)) {
    scenario_with(Layout::control_planes(nodes), test);
}

fn scenario_with(layout: Layout, test: impl AsyncFnOnce(&Cluster)) {
    let _room = capacity::reserve(layout.nodes().count());
    isolated_test(async || {
        let cluster = Cluster::start(layout).await.unwrap();
        let result = AssertUnwindSafe(Box::pin(test(&cluster)))
            .catch_unwind()
            .await;
        cluster.save_state().await;
        result.unwrap_or_else(|panic| resume_unwind(panic));
    })
    .unwrap();
}

async fn run(cluster: &Cluster, script: &str) -> String {
    cluster.terminal.run(script).await.unwrap()
}

async fn apply(cluster: &Cluster, object: Value) {
    run(cluster, &format!("kubectl apply -f - <<<'{object}'")).await;
}

/// Prints a line for the summary of `make cluster-test`.
fn report(what: &str, since: Instant) {
    println!("proof: {what}: {} s", since.elapsed().as_secs());
}

/// Installs Ichor. The first `doctor` must succeed without advice, and the release image must run.
async fn install(cluster: &Cluster) {
    let started = Instant::now();
    let doctor = cluster.install().await.unwrap();
    // The only expected advice, because the README's commands configure no backups and no join Secret.
    let backups = "kubectl explain taloscluster.spec.backup";
    assert!(doctor.contains(backups), "{doctor}");
    assert!(doctor.contains("could not be rebuilt"), "{doctor}");
    let doctor: String = doctor
        .lines()
        .filter(|line| !line.contains(backups) && !line.contains("talos-base"))
        .collect();
    for advice in ["WRONG", "kubectl ", "talosctl "] {
        assert!(!doctor.contains(advice), "{doctor}");
    }
    report("the README's install commands", started);

    let release = std::env::var("ICHOR_RELEASE").unwrap();
    let index = run(
        cluster,
        &format!("tar -xOf '{release}/image.tar' index.json; echo"),
    )
    .await;
    let index: Value = serde_json::from_str(&index).unwrap();
    let digest = index["manifests"][0]["digest"].as_str().unwrap();
    for pod in agents(cluster).await {
        let image = &pod.status.unwrap().container_statuses.unwrap()[0].image_id;
        assert!(image.ends_with(digest), "{image} is not {digest}");
    }
}

/// Waits until the agent has two pods and both are ready.
async fn agents(cluster: &Cluster) -> Vec<Pod> {
    let both = |pods: &[Pod]| {
        let mut agents = pods.to_vec();
        agents.retain(|pod| pod.name_any().starts_with("ichor-agent-"));
        (agents.len() == 2 && agents.iter().all(is_ready)).then_some(agents)
    };
    cluster
        .until("two ready agents", 5 * MINUTE, AGENT_NAMESPACE, both)
        .await
        .unwrap()
}

/// The agent pod that holds the election Lease.
async fn leader(cluster: &Cluster) -> Pod {
    let agents = agents(cluster).await;
    let holder = |leases: &[Lease]| {
        let lease = leases
            .iter()
            .find(|lease| lease.name_any() == "ichor-agent")?;
        let holder = &lease.spec.as_ref()?.holder_identity;
        agents
            .iter()
            .find(|pod| pod.metadata.uid == *holder)
            .cloned()
    };
    cluster
        .until("a leader", 2 * MINUTE, AGENT_NAMESPACE, holder)
        .await
        .unwrap()
}

/// Replaces both agent pods and returns the new leader.
async fn restart_agents(cluster: &Cluster) -> Pod {
    let rollout = "kubectl -n ichor-system rollout";
    run(
        cluster,
        &format!("{rollout} restart deploy/ichor-agent; {rollout} status deploy/ichor-agent"),
    )
    .await;
    leader(cluster).await
}

/// Waits until `check` accepts the TalosMachines, and logs each change of their conditions.
async fn until_machines(
    cluster: &Cluster,
    what: &str,
    limit: Duration,
    check: impl Fn(&[TalosMachine]) -> bool,
) {
    let mut reasons = std::collections::BTreeMap::new();
    let observe = |machines: &[TalosMachine]| {
        for machine in machines {
            for condition in machine.status.iter().flat_map(|status| &status.conditions) {
                let key = format!("{} {}", machine.name_any(), condition.type_);
                let (reason, message) = (&condition.reason, &condition.message);
                if reasons.insert(key.clone(), *reason).as_ref() != Some(reason) {
                    cluster
                        .terminal
                        .log(format_args!("  {key}: {reason}: {message}"));
                }
            }
        }
        check(machines).then_some(())
    };
    cluster
        .until(what, limit, CLUSTERS_NAMESPACE, observe)
        .await
        .unwrap();
}

/// Waits until `check` accepts the TalosOperations, and logs each change of their messages.
async fn until_operations(
    cluster: &Cluster,
    what: &str,
    limit: Duration,
    check: impl Fn(&[TalosOperation]) -> bool,
) {
    let mut messages = std::collections::BTreeMap::new();
    let observe = |operations: &[TalosOperation]| {
        for operation in operations {
            let (name, message) = (operation.name_any(), message(operation).to_owned());
            let line = format!("  {name} {:?}: {message}", operation.phase());
            if messages.insert(name, message.clone()) != Some(message) {
                cluster.terminal.log(line);
            }
        }
        check(operations).then_some(())
    };
    cluster
        .until(what, limit, CLUSTERS_NAMESPACE, observe)
        .await
        .unwrap();
}

fn message(operation: &TalosOperation) -> &str {
    operation
        .status
        .as_ref()
        .map_or("", |status| &status.message)
}

fn reason<'a>(machine: &'a TalosMachine, condition: &str) -> Option<&'a str> {
    machine.condition(condition).map(|c| c.reason.as_str())
}

/// The program for the workstation commands.
fn agent_program() -> std::path::PathBuf {
    let built = std::env::current_exe()
        .unwrap()
        .with_file_name("../ichor-agent");
    std::env::var_os("ICHOR_AGENT").map_or(built, Into::into)
}
