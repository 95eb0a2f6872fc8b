//! Upgrades real Kubernetes under the agent's own pods, and compares the result with talosctl's.

use std::time::Instant;

use ichor_api::TalosOperation;
use ichor_api::names::CLUSTERS_NAMESPACE;
use ichor_api::operation::OperationPhase;
use ichor_bed::cluster::{Cluster, Layout, MINUTE};
use ichor_bed::real_talos::address;
use ichor_yaml_edit::File;
use serde_json::{Value, json};

use super::{agents, install, report, run, scenario_with};

#[test]
fn one_minor_version_gives_the_same_configuration_as_talosctl() {
    let directory = |name| std::env::var(name).expect("use make cluster-test");
    let version = |name| {
        format!(
            "v{}",
            std::fs::read_to_string(directory(name) + "/version")
                .unwrap()
                .trim()
        )
    };
    let (old, new) = (
        version("ICHOR_PREVIOUS_KUBERNETES"),
        version("ICHOR_KUBERNETES"),
    );
    let layout = Layout {
        previous_kubernetes: true,
        ..Layout::control_planes(1)
    };
    scenario_with(layout, async |cluster| {
        install(cluster).await;
        runs(cluster, &old).await;
        let started = Instant::now();
        let patch = json!({"spec": {"kubernetes": {"version": new}, "rollout": {"allowDowntime": true}, "upgrades": {"backup": "Skip"}}});
        run(
            cluster,
            &format!("kubectl patch tcl main --type merge -p '{patch}'"),
        )
        .await;
        until_upgraded(cluster).await;
        report(&format!("Kubernetes {old} to {new} with Ichor"), started);
        runs(cluster, &new).await;
        agents(cluster).await;
        run(
            cluster,
            "kubectl wait tcl/main --for=condition=UpToDate --timeout=2m",
        )
        .await;
        let ours = configuration(cluster).await;

        // Without a mirror pod, the agent relies on Talos' copy of the status.
        let talos = cluster.nodes.client(1).unwrap();
        let status = talos
            .static_pod_status::<k8s_openapi::api::core::v1::PodStatus>("kube-apiserver-cp-1")
            .await;
        assert!(
            status.unwrap().unwrap().container_statuses.unwrap()[0]
                .image
                .ends_with(&new)
        );

        cluster.recreate_single_node().await.unwrap();
        runs(cluster, &old).await;
        let started = Instant::now();
        run(
            cluster,
            &format!("talosctl -n {} upgrade-k8s --to {new}", address(1)),
        )
        .await;
        report(&format!("Kubernetes {old} to {new} with talosctl"), started);
        assert_eq!(ours, configuration(cluster).await);
    });
}

async fn until_upgraded(cluster: &Cluster) {
    let mut last = String::new();
    let has_ended = |operations: &[TalosOperation]| {
        assert!(operations.len() <= 1, "{operations:?}");
        let operation = operations.first()?;
        let status = operation.status.as_ref()?;
        let line = format!("  {:?}: {}", operation.kubernetes_step(), status.message);
        if line != last {
            cluster.terminal.log(&line);
            last = line;
        }
        (operation.phase().is_over() || status.hold.is_some()).then(|| status.clone())
    };
    let status = cluster
        .until("the upgrade", 20 * MINUTE, CLUSTERS_NAMESPACE, has_ended)
        .await
        .unwrap();
    assert_eq!(status.phase, Some(OperationPhase::Complete), "{status:?}");
    assert_eq!(status.kubernetes.unwrap().unapplied_manifests, []);
}

/// Checks the kubelet, the three static pods and kube-proxy.
async fn runs(cluster: &Cluster, version: &str) {
    let script = "kubectl get nodes,pods -n kube-system -l 'k8s-app notin (flannel,kube-dns)' -o jsonpath='{..kubeletVersion} {..containerStatuses[*].image}'; echo";
    let found = run(cluster, script).await;
    let tags: Vec<_> = found
        .split_whitespace()
        .filter_map(|word| word.rsplit(':').next())
        .collect();
    assert_eq!(tags, [version; 5]);
}

/// The documents without their comments, which talosctl rewrites.
async fn configuration(cluster: &Cluster) -> Vec<Value> {
    let (active, persistent) = cluster
        .nodes
        .client(1)
        .unwrap()
        .configurations()
        .await
        .unwrap();
    assert!(persistent.is_some_and(|text| text == active));
    File::read(&active).unwrap().values()
}
