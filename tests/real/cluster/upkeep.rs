//! The rotation of both CAs, and a full etcd.

use std::time::{Duration, Instant};

use ichor_api::names::CLUSTERS_NAMESPACE;
use ichor_bed::backups::Backups;
use ichor_bed::cluster::{Cluster, Layout};
use ichor_bed::docs;
use ichor_bed::real_talos::{FIRST_WORKER, address};
use k8s_openapi::api::core::v1::Namespace;
use kube::Api;
use kube::api::{Patch, PatchParams};
use serde_json::json;

use super::{agent_program, apply, report, scenario, scenario_with};

/// Runs a script whose plugin finds the debug build of `ichor-agent`, which has fail points.
async fn run(cluster: &Cluster, script: &str) -> String {
    let directory = agent_program().with_file_name("");
    super::run(
        cluster,
        &format!("PATH=$PATH:'{}'\n{script}", directory.display()),
    )
    .await
}

/// The commands under one heading of the runbook, for this cluster.
fn runbook(heading: &str) -> String {
    let commands = docs::section("docs/maintenance.md", heading).unwrap();
    assert!(!commands.is_empty(), "{heading}");
    commands
        .join("\n")
        .replace(" --worker-nodes WORKERS", "")
        .replace("CONTROL_PLANES", &address(1))
        .replace("CONTROL_PLANE", &address(1))
        .replace(
            "kubectl ichor rotate-ca",
            "kubectl ichor rotate-ca --yes --timeout 2m",
        )
        .replace("NAMESPACE", CLUSTERS_NAMESPACE)
        .replace("demo", "main")
}

async fn install_with_backups(cluster: &Cluster) -> Backups {
    cluster.install().await.unwrap();
    Backups::start(
        cluster.client.clone(),
        CLUSTERS_NAMESPACE,
        "main",
        cluster.terminal.home(),
        [10, 77, 0, 1].into(),
    )
    .await
    .unwrap()
}

#[test]
fn the_talos_ca_is_rotated_although_the_command_is_killed_in_each_pass() {
    let layout = Layout {
        workers: 1,
        ..Layout::control_planes(1)
    };
    scenario_with(layout, async |cluster| {
        let _backups = install_with_backups(cluster).await;
        run(cluster, r#"cp ../nodes/worker.yaml .
            kubectl create secret generic talos-base --from-file=controlplane.yaml --from-file=worker.yaml
            kubectl label secret talos-base ichor.maesh.dev/credentials=configuration
            kubectl patch tcl main --type merge -p '{"spec":{"talos":{"configSecretRef":{"name":"talos-base"}}}}'"#).await;
        run(cluster, &runbook("Stop changes")).await;
        let (started, mut writes) = (Instant::now(), 0);
        let client = async {
            let api = Api::<Namespace>::all(cluster.client.clone());
            loop {
                writes += 1;
                let patch =
                    Patch::Merge(json!({"metadata": {"labels": {"write": writes.to_string()}}}));
                api.patch("default", &PatchParams::default(), &patch)
                    .await
                    .unwrap();
                tokio::time::sleep(Duration::from_millis(200)).await;
            }
        };
        tokio::select! {
            () = client => {}
            () = rotate_talos_ca(cluster) => {}
        }
        report(
            &format!("a rotation with six crashes, during {writes} writes without a failure"),
            started,
        );
        run(cluster, &runbook("Resume")).await;
        joins_and_reboots(cluster).await;
    });
}

async fn rotate_talos_ca(cluster: &Cluster) {
    // The lab's proxy has a fixed CA, so the workstation reaches Talos directly.
    run(cluster, "for node in cp-1 worker-1; do ip netns exec $node nft insert rule ip lab proxy ip saddr 10.77.0.1 accept; done").await;
    let crash = async |flags: &str| {
        let command = format!(
            "ICHOR_FAILPOINT=rotate-after-call kubectl ichor rotate-ca --yes --timeout 2m {flags}"
        );
        run(
            cluster,
            &format!(
                "for _ in cp-1 worker-1; do code=0; {command} || code=$?; [ $code = 134 ]; done"
            ),
        )
        .await;
    };
    crash("").await;
    crash("").await;
    run(cluster, &runbook("Switch to a new Talos CA")).await;
    run(cluster, r#"for field in crt key; do
            value() { awk -v field=$field: '$1 == field { gsub(/"/, ""); print $2; exit }' "$1"; }
            sed -i "s|$(value controlplane.yaml)|$(value ichor-rotate-ca/ca.yaml)|" controlplane.yaml worker.yaml
        done
        cp ichor-rotate-ca/talosconfig .
        cp controlplane.yaml worker.yaml talosconfig ../nodes"#).await;
    for node in [1, FIRST_WORKER] {
        cluster.nodes.restart_proxy(node).await.unwrap();
    }
    run(cluster, &runbook("Update Secrets and Git")).await;
    crash("--finish").await;
    let output = run(cluster, &runbook("Revoke the previous CA")).await;
    assert!(
        output.contains("every machine rejects") && output.contains("s3://"),
        "{output}"
    );
    for node in [1, FIRST_WORKER].map(address) {
        let version = format!("talosctl -e {node} -n {node} version --short");
        run(
            cluster,
            &format!("{version}; ! {version} --talosconfig ichor-rotate-ca/transition.talosconfig"),
        )
        .await;
    }
}

async fn joins_and_reboots(cluster: &Cluster) {
    cluster.nodes.power_on(FIRST_WORKER + 1).await.unwrap();
    let machine = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
        "metadata": {"name": "worker-2"},
        "spec": {"clusterRef": {"name": "main"}, "role": "worker", "address": address(FIRST_WORKER + 1), "nodeName": "worker-2"},
    });
    apply(cluster, machine).await;
    let join =
        "kubectl wait tm/worker-2 --for=jsonpath={.status.maintenance.fingerprint} --timeout=4m
                kubectl ichor approve worker-2 --yes
                kubectl wait tm/worker-2 --for=condition=Ready --timeout=5m";
    run(cluster, join).await;
    run(cluster, "kubectl ichor reboot worker-1 --queue -w").await;
    assert_eq!(cluster.nodes.boots(FIRST_WORKER).len(), 2);
    assert_eq!(cluster.nodes.boots(1).len(), 1);
}

#[test]
fn ichor_works_after_the_runbook_for_the_kubernetes_ca() {
    scenario(1, async |cluster| {
        let _backups = install_with_backups(cluster).await;
        run(cluster, &runbook("Stop changes")).await;
        run(cluster, "cp .kube/config previous.kubeconfig").await;
        let started = Instant::now();
        run(cluster, &runbook("The Kubernetes CA")).await;
        report(
            "the rotation of the Kubernetes CA, until the agent is ready",
            started,
        );
        run(cluster, &runbook("Resume")).await;
        run(
            cluster,
            "! kubectl --kubeconfig previous.kubeconfig --insecure-skip-tls-verify get nodes",
        )
        .await;
    });
}

#[test]
fn the_advice_of_doctor_ends_nospace_and_the_example_patch_shrinks_the_file() {
    scenario(1, async |cluster| {
        cluster.install().await.unwrap();
        let node = address(1);
        let kubectl = format!("kubectl -s https://{node}:6443 -n default");
        let example = include_str!("../../../deploy/examples/patches/etcd-defrag.yaml")
            .replace("demo", "main");
        let patch = format!(
            "{example}          quota-backend-bytes: \"{}\"\n      apiServer: {{extraArgs: {{etcd-compaction-interval: 5s}}}}",
            160 << 20
        );
        run(cluster, &format!(r#"kubectl patch tcl main --type merge -p '{{"spec":{{"rollout":{{"allowDowntime":true}},"configuration":{{"settle":"1s"}}}}}}'
            kubectl apply -f - <<<'{patch}'
            until kubectl get tcp etcd-defrag -o yaml | grep -q RebootPending; do sleep 2; done
            head -c 1000000 /dev/urandom > large"#)).await;
        let status = async || {
            cluster
                .nodes
                .client(1)
                .unwrap()
                .etcd_status()
                .await
                .unwrap()
        };
        let fill = format!(
            "{kubectl} create secret generic large-$i --type large --from-file large >/dev/null"
        );
        let free =
            format!("{kubectl} delete secrets --field-selector type=large --wait=false >/dev/null");
        run(
            cluster,
            &format!("for i in $(seq 120); do {fill}; done; {free}"),
        )
        .await;
        let started = Instant::now();
        while status().await.db_size_in_use > 15 << 20 {
            assert!(started.elapsed() < Duration::from_mins(11), "no compaction");
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        let before = status().await.db_size >> 20;
        run(
            cluster,
            "kubectl ichor reboot --pending --allow-downtime --queue -w",
        )
        .await;
        let after = status().await.db_size >> 20;
        assert!(after + 100 < before, "{before} MiB became {after} MiB");
        println!("proof: the example patch shrank {before} MiB to {after} MiB");

        run(cluster, &format!("until kubectl ichor doctor >/dev/null; do sleep 2; done; i=0; while {fill}; do i=$((i + 1)); done")).await;
        let advice = "until kubectl ichor doctor --timeout=0 -o json > doctor || true; grep -o -m1 'kubectl ichor defrag --nodes [0-9.]*' doctor; do sleep 2; done 2>/dev/null";
        let defrag = format!("{} --yes", run(cluster, advice).await.trim());
        // Each success must restore writes, which continue until nothing is left to free.
        let refusal = run(
            cluster,
            &format!(
                "i=1000; while {defrag}; do
            {kubectl} create configmap written-$i
            while i=$((i + 1)); {fill}; do :; done
        done"
            ),
        )
        .await;
        assert!(refusal.contains("written-1000 created"), "{refusal}");
        assert!(refusal.contains("Only a higher quota"), "{refusal}");
        run(cluster, refusal.split_once("To stage it: ").unwrap().1).await;
        cluster.nodes.power_off(1).await.unwrap();
        cluster.nodes.power_on(1).await.unwrap();
        run(
            cluster,
            &format!(
                "until talosctl -n {node} etcd status; do sleep 2; done; {defrag}
            until {kubectl} create configmap written; do sleep 2; done"
            ),
        )
        .await;
    });
}
