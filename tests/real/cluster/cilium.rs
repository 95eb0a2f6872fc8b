//! Ichor on Cilium, with KubePrism, without kube-proxy, and behind the shipped network policies.
//!
//! The PostgreSQL client uses a NodePort on the virtual IP, and starts `psql` with a limit of three seconds for each
//! write. Besides the switchover, the client reports a pause if the virtual IP moves during a write, or if other clusters
//! take the CPU and `psql` misses its limit.

use std::time::Instant;

use ichor_api::operation::OperationPhase::Complete;
use ichor_bed::assets::workspace_root;
use ichor_bed::cluster::{Cluster, Layout, MINUTE};
use ichor_bed::real_talos::address;
use ichor_bed::wait::until;
use serde_json::json;

use super::partial_failures::reverts_a_wrong_firewall_rule;
use super::talos_upgrade::upgrade_under_a_database;
use super::{agents, apply, install, probes, report, run, scenario_with, until_operations};

/// Whether a pod in another namespace can connect to each port of each agent.
async fn connections(cluster: &Cluster) -> Vec<String> {
    let mut results = Vec::new();
    for agent in agents(cluster).await {
        let ip = agent.status.unwrap().pod_ip.unwrap();
        for port in [8080, 9443] {
            let connect = format!(
                "kubectl get --raw '/api/v1/namespaces/probes/services/web:80/proxy/connect?to={ip}:{port}'"
            );
            results.push(run(cluster, &connect).await);
        }
    }
    results
}

async fn restrict_the_agent(cluster: &Cluster) {
    assert_eq!(connections(cluster).await, ["open"; 4]);
    // The lab's bucket does not listen on port 443.
    let bucket = json!({"podSelector": {"matchLabels": {"app.kubernetes.io/name": "ichor-agent"}}, "policyTypes": ["Egress"], "egress": [{"to": [{"ipBlock": {"cidr": "10.77.0.1/32"}}]}]});
    let policies = workspace_root().join("deploy/network-policy/cilium");
    run(
        cluster,
        &format!("kubectl apply -k '{}'", policies.display()),
    )
    .await;
    apply(cluster, json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "bucket", "namespace": "ichor-system"}, "spec": bucket})).await;
    // A new agent has no connection from before the policies.
    super::restart_agents(cluster).await;
    assert_eq!(connections(cluster).await, ["blocked"; 4]);
    run(
        cluster,
        "kubectl label namespace probes ichor.maesh.dev/metrics=true",
    )
    .await;
    // Cilium delays the new identity of each pod by up to 30 seconds.
    let only_metrics_are_open = async || {
        let found = connections(cluster).await;
        (found == ["open", "blocked", "open", "blocked"])
            .then_some(())
            .ok_or_else(|| format!("{found:?}"))
    };
    until(
        2 * MINUTE,
        "the metrics port to open",
        only_metrics_are_open,
    )
    .await
    .unwrap();
    // At least one of the three API servers has no agent on its own node.
    for node in 1..=3 {
        run(
            cluster,
            &format!(
                "kubectl ichor doctor --server https://{}:6443",
                address(node)
            ),
        )
        .await;
    }
}

#[test]
fn an_upgrade_and_a_rolling_reboot_work_behind_the_network_policies() {
    let layout = Layout {
        previous_talos: true,
        previous_kubernetes: true,
        cilium: true,
        ..Layout::control_planes(3)
    };
    scenario_with(layout, async |cluster| {
        assert_eq!(
            run(cluster, "kubectl -n kube-system get ds -o name")
                .await
                .trim(),
            "daemonset.apps/cilium"
        );
        install(cluster).await;
        probes::deploy(cluster).await;
        restrict_the_agent(cluster).await;
        Box::pin(upgrade_under_a_database(cluster)).await;

        let started = Instant::now();
        run(cluster, "kubectl ichor reboot --all --yes").await;
        until_operations(cluster, "the reboots", 20 * MINUTE, |all| {
            all.iter()
                .any(|o| o.spec.reboot.is_some() && o.phase() == Complete)
        })
        .await;
        report("a rolling reboot on Cilium", started);
        assert_eq!(
            [1, 2, 3].map(|node| cluster.nodes.boots(node).len()),
            [3; 3]
        );
        cluster.system_pods_ready().await.unwrap();
    });
}

#[test]
fn a_wrong_rule_for_the_tunnel_is_reverted_behind_the_network_policies() {
    scenario_with(
        Layout {
            cilium: true,
            ..Layout::control_planes(3)
        },
        async |cluster| {
            super::configuration::prepare(cluster).await;
            probes::deploy(cluster).await;
            restrict_the_agent(cluster).await;
            reverts_a_wrong_firewall_rule(cluster, 8472).await;
        },
    );
}
