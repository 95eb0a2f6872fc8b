//! Patches that restart the components on which the agent itself depends.

use std::time::{Duration, Instant};

use ichor_api::TalosMachine;
use ichor_api::conditions::CONFIG_APPLIED;
use ichor_api::machine::EntryState;
use ichor_bed::cluster::{Cluster, MINUTE};
use ichor_machine_config::on_record;
use serde_json::json;

use super::{apply, install, reason, report, restart_agents, run, scenario, until_machines};

#[test]
fn three_nodes_keep_a_valid_flag() {
    scenario(3, async |cluster| {
        prepare(cluster).await;
        keeps_event_ttl(cluster, 3).await;
    });
}

#[test]
fn one_node_keeps_a_valid_flag_and_reverts_a_broken_kubelet() {
    scenario(1, async |cluster| {
        prepare(cluster).await;
        keeps_event_ttl(cluster, 1).await;
        reverts(
            cluster,
            "max-pod",
            r#"machine: {kubelet: {extraArgs: {max-pod: "50"}}}"#,
        )
        .await;
    });
}

#[test]
fn one_node_reverts_a_misspelled_flag() {
    scenario(1, async |cluster| {
        prepare(cluster).await;
        reverts(
            cluster,
            "event-tll",
            "cluster: {apiServer: {extraArgs: {event-tll: 2h}}}",
        )
        .await;
    });
}

/// The lab's changes to the configuration that Talos generates.
const LAB_PATCH: &str = "\
machine: {certSANs: [ADDRESS]}
---
{apiVersion: v1alpha1, kind: Layer2VIPConfig, name: 10.77.0.5, link: eth0}
---
{apiVersion: v1alpha1, kind: KubeProxyConfig, mode: iptables}
---
{apiVersion: v1alpha1, kind: TimeSyncConfig, enabled: false}
---
{apiVersion: v1alpha1, kind: HostnameConfig, hostname: cp-1}
---
apiVersion: v1alpha1
kind: KubeletConfig
config:
  cgroupsPerQOS: false
  enforceNodeAllocatable: [none]
  evictionHard: {nodefs.available: 500Mi}
  imageGCHighThresholdPercent: 100
";

#[test]
fn imported_patches_an_audit_policy_and_a_wrong_node_ip() {
    scenario(1, async |cluster| {
        prepare(cluster).await;
        imports_without_a_change(cluster).await;
        keeps_an_audit_policy(cluster).await;

        let started = Instant::now();
        let history = record(cluster, 1, "validSubnets", async {
            let wrong = "{apiVersion: v1alpha1, kind: KubeNodeConfig, nodeIP: {validSubnets: [192.0.2.0/24]}}";
            create_patch(cluster, "node-ip", wrong).await;
            let refused = |machines: &[TalosMachine]| machines.iter().any(is_refused);
            until_machines(cluster, "the subnet to be refused", 8 * MINUTE, refused).await;
        })
        .await;
        assert_eq!(history, [[Flag::Absent, Flag::OnTrial, Flag::Absent]]);
        report("a wrong nodeIP subnet reverted", started);
    });
}

async fn imports_without_a_change(cluster: &Cluster) {
    let (client, started) = (cluster.nodes.client(1).unwrap(), Instant::now());
    let before = client.configurations().await.unwrap();
    let patch = LAB_PATCH.replace("ADDRESS", &ichor_bed::real_talos::address(1));
    std::fs::write(cluster.terminal.home().join("lab.yaml"), patch).unwrap();
    run(cluster, "kubectl ichor config import lab.yaml=cp-1 --of main >imported.yaml && cat imported.yaml && kubectl apply -f imported.yaml").await;
    until_machines(
        cluster,
        "the values to be adopted",
        3 * MINUTE,
        |machines| {
            let entries = on_record(&machines[0]);
            assert!(machines[0].intent().is_none(), "{entries:?}");
            reason(&machines[0], CONFIG_APPLIED) == Some("Applied")
                && entries.iter().any(|own| !own.adopted_by.is_empty())
        },
    )
    .await;
    // `assert_eq` would print the cluster's keys.
    assert!(client.configurations().await.unwrap() == before);
    // Every call requires the cluster lock, which has never been taken.
    let leases = run(cluster, "kubectl get leases -o name").await;
    assert!(!leases.contains("ichor-main"), "{leases}");
    report("the cluster's own patches imported without a call", started);
}

async fn keeps_an_audit_policy(cluster: &Cluster) {
    let started = Instant::now();
    let policy = "{apiVersion: v1alpha1, kind: KubeAuditPolicyConfig, configuration: {apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Request, nonResourceURLs: [/version]}]}}";
    let history = record(cluster, 1, "nonResourceURLs", async {
        create_patch(cluster, "audit", policy).await;
        until_machines(cluster, "the policy to be kept", 8 * MINUTE, |machines| {
            assert!(!is_refused(&machines[0]), "a valid policy was refused");
            on_record(&machines[0])
                .iter()
                .any(|own| own.patch == "audit" && own.state == EntryState::Applied)
        })
        .await;
    })
    .await;
    assert_eq!(history, [[Flag::Absent, Flag::OnTrial, Flag::Persisted]]);
    // The default policy audits nothing at this level.
    run(cluster, r#"kubectl get --raw /version; kubectl get --raw /metrics | grep 'apiserver_audit_level_total{level="Request"}'"#).await;
    report("an audit policy applied", started);
}

pub async fn prepare(cluster: &Cluster) {
    install(cluster).await;
    let settle = json!({"spec": {"configuration": {"settle": "1s"}}});
    run(
        cluster,
        &format!("kubectl patch tcl main --type merge -p '{settle}'"),
    )
    .await;
}

pub async fn create_patch(cluster: &Cluster, name: &str, text: &str) {
    create_patch_for(cluster, name, "controlplane", text).await;
}

/// `target` is a role or a machine.
pub async fn create_patch_for(cluster: &Cluster, name: &str, target: &str, text: &str) {
    let target = match target {
        "controlplane" | "worker" => json!({"role": target}),
        machine => json!({"machines": [machine]}),
    };
    let patch = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
        "metadata": {"name": name},
        "spec": {"clusterRef": {"name": "main"}, "target": target, "patch": text},
    });
    apply(cluster, patch).await;
}

async fn keeps_event_ttl(cluster: &Cluster, nodes: usize) {
    const FLAG: &str = "event-ttl";
    let started = Instant::now();
    let history = record(cluster, nodes, FLAG, async {
        create_patch(
            cluster,
            FLAG,
            "cluster: {apiServer: {extraArgs: {event-ttl: 2h}}}",
        )
        .await;
        let limit = 8 * MINUTE * u32::try_from(nodes).unwrap();
        until_machines(cluster, "the flag to be kept", limit, |machines| {
            assert!(!machines.iter().any(is_refused), "a valid flag was refused");
            machines.iter().all(|machine| {
                let mut entries = machine
                    .status
                    .iter()
                    .flat_map(|status| &status.configuration);
                entries.any(|entry| entry.key == FLAG && entry.state == EntryState::Applied)
            })
        })
        .await;
    })
    .await;
    assert_eq!(
        history,
        vec![[Flag::Absent, Flag::OnTrial, Flag::Persisted]; nodes]
    );
    // The lab has its own PID namespace, so these are this cluster's API servers.
    let running = run(cluster, "pgrep -cf '^[^ ]*kube-apiserver .*--event-ttl=2h'").await;
    assert_eq!(running.trim(), nodes.to_string());
    report(
        &format!("event-ttl kept at the first attempt in a {nodes}-node cluster"),
        started,
    );
    run(
        cluster,
        "kubectl wait tcp/event-ttl --for=condition=Ready --timeout=2m",
    )
    .await;
}

/// A patch breaks the only node. It must be reverted, and not even a new agent may retry it.
async fn reverts(cluster: &Cluster, flag: &str, text: &str) {
    let started = Instant::now();
    let history = record(cluster, 1, flag, async {
        create_patch(cluster, flag, text).await;
        let refused = |machines: &[TalosMachine]| machines.iter().any(is_refused);
        until_machines(cluster, "the patch to be refused", 15 * MINUTE, refused).await;
        report(&format!("{flag} reverted and refused"), started);
        cluster.system_pods_ready().await.unwrap();
        // This also proves that the kubelet and the control plane work again.
        restart_agents(cluster).await;
        // Longer than the agent's retry and observation intervals.
        tokio::time::sleep(Duration::from_secs(45)).await;
        until_machines(cluster, "the refusal to persist", MINUTE, refused).await;
    })
    .await;
    assert_eq!(history, [[Flag::Absent, Flag::OnTrial, Flag::Absent]]);
    run(cluster, &format!("kubectl delete tcp {flag}")).await;
}

fn is_refused(machine: &TalosMachine) -> bool {
    reason(machine, CONFIG_APPLIED) == Some("Refused")
}

/// The state of a flag in a machine configuration.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Flag {
    Absent,
    OnTrial,
    Persisted,
}

/// Records the states of a flag on each node while `action` runs. It asks Talos, so the result
/// depends on neither the agent's status nor the Kubernetes API.
async fn record(
    cluster: &Cluster,
    nodes: usize,
    flag: &str,
    action: impl Future<Output = ()>,
) -> Vec<Vec<Flag>> {
    let clients: Vec<_> = (1..=nodes)
        .map(|node| cluster.nodes.client(node).unwrap())
        .collect();
    let mut history = vec![Vec::new(); nodes];
    let key = format!("{flag}:");
    let mut sample = async || {
        for (index, client) in clients.iter().enumerate() {
            let (active, persistent) = client.configurations().await.unwrap();
            let state = if persistent.is_some_and(|text| text.contains(&key)) {
                Flag::Persisted
            } else if active.contains(&key) {
                Flag::OnTrial
            } else {
                Flag::Absent
            };
            if history[index].last() != Some(&state) {
                cluster.terminal.log(format_args!(
                    "  Talos on cp-{}: {flag} is {state:?}",
                    index + 1
                ));
                history[index].push(state);
            }
        }
    };
    sample().await;
    let sampling = async {
        loop {
            tokio::time::sleep(Duration::from_secs(1)).await;
            sample().await;
        }
    };
    tokio::select! {
        () = action => {}
        () = sampling => {}
    }
    sample().await;
    history
}
