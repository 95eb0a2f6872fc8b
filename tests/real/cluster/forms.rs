//! Both forms of the kubelet's settings, and a worker's labels and taints, on real Talos 1.14.

use std::time::Instant;

use ichor_bed::cluster::{Cluster, Layout};
use ichor_bed::real_talos::{FIRST_WORKER, address};
use serde_json::{Value, json};

use super::{apply, install, report, run, scenario_with};

/// The settings without which the lab's kubelet does not start.
pub fn lab_settings() -> Value {
    json!({
        "cgroupsPerQOS": false, "enforceNodeAllocatable": ["none"],
        "evictionHard": {"nodefs.available": "500Mi"}, "imageGCHighThresholdPercent": 100,
    })
}

async fn applies(cluster: &Cluster, name: &str, role: &str, documents: &[Value]) {
    let settle = json!({"spec": {"configuration": {"settle": "1s"}}});
    run(
        cluster,
        &format!("kubectl patch tcl main --type merge -p '{settle}'"),
    )
    .await;
    let text: Vec<_> = documents.iter().map(Value::to_string).collect();
    let spec = json!({"clusterRef": {"name": "main"}, "target": {"role": role}, "patch": text.join("\n---\n")});
    let patch = json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch", "metadata": {"name": name}, "spec": spec});
    apply(cluster, patch).await;
    let wait = format!("kubectl wait tcp/{name} --for=condition=Ready --timeout=6m");
    run(
        cluster,
        &format!("{wait} || {{ kubectl ichor why tcp/{name}; false; }}"),
    )
    .await;
}

async fn kubelet_versions(cluster: &Cluster) -> String {
    run(
        cluster,
        "kubectl get nodes -o jsonpath='{..kubeletVersion}'; echo",
    )
    .await
}

async fn has_document(cluster: &Cluster, node: usize) -> bool {
    let config = cluster.nodes.client(node).unwrap().configuration().await;
    config
        .unwrap()
        .lines()
        .any(|line| line.ends_with("kind: KubeletConfig"))
}

#[test]
fn a_worker_gets_kubelet_mounts_a_role_label_and_a_taint() {
    let layout = Layout {
        workers: 1,
        ..Layout::control_planes(1)
    };
    scenario_with(layout, async |cluster| {
        install(cluster).await;
        let (versions, started) = (kubelet_versions(cluster).await, Instant::now());
        assert!(has_document(cluster, FIRST_WORKER).await);
        let mount = json!({"destination": "/var/lib/storage", "type": "bind", "source": "/var/lib/storage", "options": ["bind", "rshared", "rw"]});
        let documents = [
            json!({"apiVersion": "v1alpha1", "kind": "KubeletConfig", "$patch": "delete"}),
            json!({"machine": {"kubelet": {"extraMounts": [mount], "defaultRuntimeSeccompProfileEnabled": true, "disableManifestsDirectory": true, "extraConfig": lab_settings()}}}),
        ];
        applies(cluster, "mounts", "worker", &documents).await;
        let worker = address(FIRST_WORKER);
        run(
            cluster,
            &format!("talosctl -n {worker} get kubeletspec -o yaml | grep /var/lib/storage"),
        )
        .await;
        assert!(!has_document(cluster, FIRST_WORKER).await);
        assert_eq!(kubelet_versions(cluster).await, versions);
        report(
            "kubelet mounts on a machine generated for Talos 1.14",
            started,
        );

        let node = json!({
            "apiVersion": "v1alpha1", "kind": "KubeNodeConfig", "taints": {"batch": "yes:NoSchedule"},
            "labels": {"node-role.kubernetes.io/worker": "", "rack": "a"},
        });
        applies(cluster, "role", "worker", &[node]).await;
        // Talos sets `rack`, which it cannot do while the Node differs in a restricted value.
        let found = "kubectl get nodes -l rack=a,node-role.kubernetes.io/worker -o jsonpath='{..taints[*].key}'";
        let until =
            |test: &str| format!("for _ in $(seq 120); do {test} && break; sleep 2; done; {test}");
        run(cluster, &until(&format!("[ \"$({found})\" = batch ]"))).await;
        run(cluster, r#"kubectl patch tcp role --type merge -p '{"spec": {"patch": "machine: {nodeLabels: {rack: b}}"}}'"#).await;
        let left = "kubectl get nodes -l 'rack=b,!node-role.kubernetes.io/worker' -o jsonpath='{.items[*].kind}{..taints}'";
        run(cluster, &until(&format!("[ \"$({left})\" = Node ]"))).await;
    });
}

/// Moves `machine.kubelet` on a single node that was upgraded from Talos 1.13.
pub async fn moves_the_kubelet_to_its_document(cluster: &Cluster) {
    let (versions, started) = (kubelet_versions(cluster).await, Instant::now());
    assert!(!has_document(cluster, 1).await);
    let documents = [
        json!({"machine": {"kubelet": {"$patch": "delete"}}}),
        json!({"apiVersion": "v1alpha1", "kind": "KubeletConfig", "clusterDNS": ["10.96.0.10"], "defaultRuntimeSeccompProfileEnabled": true, "config": lab_settings()}),
    ];
    applies(cluster, "kubelet", "controlplane", &documents).await;
    assert!(has_document(cluster, 1).await);
    assert_eq!(kubelet_versions(cluster).await, versions);
    report("machine.kubelet moved to KubeletConfig", started);
}
