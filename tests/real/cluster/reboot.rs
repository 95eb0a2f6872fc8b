//! Reboots of real control planes that go wrong.

use std::time::{Duration, Instant};

use ichor_api::TalosMachine;
use ichor_api::operation::OperationPhase::{Complete, Paused};
use ichor_bed::cluster::{Cluster, MINUTE};
use ichor_bed::real_talos::address;
use ichor_bed::wait::until;
use serde_json::json;
use tokio_util::sync::CancellationToken;

use super::clients::{stored_in_api, write_to_api};
use super::{apply, install, report, run, scenario, until_machines, until_operations};

fn boots(cluster: &Cluster) -> [usize; 3] {
    [1, 2, 3].map(|node| cluster.nodes.boots(node).len())
}

#[test]
fn a_rollout_survives_a_power_loss_and_a_broken_etcd_argument_is_reverted() {
    scenario(3, async |cluster| {
        install(cluster).await;
        keeps_the_callers_roles(cluster).await;
        let stop = CancellationToken::new();
        let faults = async {
            continues_after_a_power_loss(cluster).await;
            reverts_an_argument_that_breaks_etcd(cluster).await;
            stop.cancel();
        };
        let (api, ()) = tokio::join!(write_to_api(cluster, &stop), faults);
        api.verify("the API during both faults", &stored_in_api(cluster).await);
    });
}

/// The lab's proxy must not let a caller do more than Talos would.
async fn keeps_the_callers_roles(cluster: &Cluster) {
    let talosctl = format!("talosctl -e {0} -n {0}", address(1));
    let script = format!(
        "{talosctl} config new reader --roles os:reader; {talosctl} --talosconfig reader version --short
         ! {talosctl} --talosconfig reader reboot --wait=false"
    );
    assert!(run(cluster, &script).await.contains("not authorized"));
    assert!(!cluster.nodes.is_going_down(1));
}

async fn continues_after_a_power_loss(cluster: &Cluster) {
    run(cluster, "kubectl ichor reboot cp-1 cp-2").await;
    let is_going_down = async || {
        cluster
            .nodes
            .is_going_down(1)
            .then_some(())
            .ok_or_else(String::new)
    };
    until(5 * MINUTE, "the reboot of cp-1", is_going_down)
        .await
        .unwrap();
    cluster.nodes.power_off(1).await.unwrap();
    cluster.terminal.log("cp-1 lost power");

    // Longer than a whole reboot.
    tokio::time::sleep(Duration::from_secs(150)).await;
    assert_eq!(boots(cluster), [1, 1, 1]);
    let nodes = run(cluster, "kubectl get nodes cp-2 cp-3 --no-headers").await;
    assert!(
        nodes
            .lines()
            .all(|node| node.split_whitespace().nth(1) == Some("Ready"))
    );
    assert!(!cluster.nodes.is_going_down(2));

    let started = Instant::now();
    cluster.nodes.power_on(1).await.unwrap();
    until_operations(cluster, "the rollout", 15 * MINUTE, |all| {
        assert_ne!(all[0].phase(), Paused);
        all[0].phase() == Complete
    })
    .await;
    // Immediately, so that a stale status would show.
    run(cluster, "kubectl ichor why").await;
    report("from the return of power until the rollout ended", started);
    assert_eq!(boots(cluster), [2, 2, 1]);
}

async fn reverts_an_argument_that_breaks_etcd(cluster: &Cluster) {
    let (before, started) = (boots(cluster), Instant::now());
    let settle = json!({"spec": {"configuration": {"settle": "1s"}}});
    run(
        cluster,
        &format!("kubectl patch tcl main --type merge -p '{settle}'"),
    )
    .await;
    // Valid by itself, but etcd exits because its election timeout is shorter.
    let text = r#"cluster: {etcd: {extraArgs: {heartbeat-interval: "5000"}}}"#;
    let patch = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
        "metadata": {"name": "etcd"},
        "spec": {"clusterRef": {"name": "main"}, "target": {"role": "controlplane"}, "patch": text},
    });
    apply(cluster, patch).await;
    let wait = |reason: &str| {
        format!(
            "kubectl wait tcp/etcd --timeout=5m --for='jsonpath={{.status.conditions[?(@.type==\"Ready\")].reason}}={reason}'"
        )
    };
    run(
        cluster,
        &format!(
            "{}; kubectl ichor reboot --pending --queue",
            wait("RebootPending")
        ),
    )
    .await;

    let is_reverted = |m: &TalosMachine| m.boot_failure().is_some_and(|failure| failure.reverted);
    until_machines(cluster, "the revert", 25 * MINUTE, |all| {
        all.iter().any(is_reverted)
    })
    .await;
    cluster.system_pods_ready().await.unwrap();
    cluster.nodes.voters(3).await.unwrap();
    run(cluster, &wait("Refused")).await;
    report("an argument that breaks etcd reverted", started);

    // One machine booted with the argument, and once more without it.
    let mut added: Vec<_> = boots(cluster)
        .iter()
        .zip(before)
        .map(|(now, then)| now - then)
        .collect();
    added.sort_unstable();
    assert_eq!(added, [0, 0, 2]);
    for node in 1..=3 {
        let talos = cluster.nodes.client(node).unwrap();
        assert!(
            !talos
                .configuration()
                .await
                .unwrap()
                .contains("heartbeat-interval")
        );
        talos.etcd_status().await.unwrap();
    }
}
