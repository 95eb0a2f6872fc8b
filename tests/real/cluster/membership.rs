//! Control planes join and leave while the agent runs on them.

use std::time::Instant;

use ichor_api::TalosMachine;
use ichor_api::conditions::REMOVAL;
use ichor_api::names::{AGENT_NAMESPACE, CLUSTERS_NAMESPACE};
use ichor_bed::cluster::{Cluster, MINUTE, is_ready};
use ichor_bed::real_talos::address;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::{
    apply, install, leader, reason, report, restart_agents, run, scenario, until_machines,
};

/// The node that joins. It is never removed.
const NEW: usize = 4;

#[test]
fn control_planes_join_leave_and_lose_power() {
    scenario(3, async |cluster| {
        let addresses = [1, 2, 3].map(address).join(",");
        cluster.enable_talos_api_access(&addresses).await.unwrap();
        install(cluster).await;
        run(
            cluster,
            "kubectl get serviceaccounts.talos.dev main-talosconfig",
        )
        .await;

        join(cluster).await;
        let removed = remove_the_leaders_node(cluster).await;
        let victim = removed % 3 + 1;
        lose_power(cluster, victim).await;
        assert_voters(cluster, &[removed, victim]).await;

        // A container cannot be wiped, so both removals need consent to finish.
        run(
            cluster,
            &format!(
                "kubectl annotate tm cp-{removed} cp-{victim} ichor.maesh.dev/skip-reset=true"
            ),
        )
        .await;
        until_machines(cluster, "both removals to finish", 8 * MINUTE, |machines| {
            machines.len() == 2
        })
        .await;
        let nodes = run(cluster, "kubectl get nodes -o name").await;
        assert_eq!(
            nodes,
            format!("node/cp-{}\nnode/cp-{NEW}\n", victim % 3 + 1)
        );
    });
}

async fn join(cluster: &Cluster) {
    let reference = json!({"spec": {"talos": {"configSecretRef": {"name": "machines"}}}});
    let script = format!(
        "kubectl create secret generic machines --from-file=controlplane.yaml
         kubectl label secret machines ichor.maesh.dev/credentials=configuration
         kubectl patch tcl main --type merge -p '{reference}'"
    );
    run(cluster, &script).await;
    let (started, name) = (Instant::now(), format!("cp-{NEW}"));
    cluster.nodes.power_on(NEW).await.unwrap();
    let machine = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosMachine",
        "metadata": {"name": name},
        "spec": {"clusterRef": {"name": "main"}, "role": "controlplane", "address": address(NEW), "nodeName": name},
    });
    apply(cluster, machine).await;
    run(cluster, &format!("kubectl ichor approve {name} --yes")).await;
    assert_voters(cluster, &[]).await;
    // A control plane has not joined until its API server is ready.
    run(
        cluster,
        &format!(
            "kubectl --server https://{}:6443 get --raw /readyz; echo",
            address(NEW)
        ),
    )
    .await;
    report("a fourth control plane joined", started);

    // The Secret lacks this setting. Without it, Talos would stop renewing the agent's credentials.
    let access = "KubeTalosAPIAccessConfig";
    assert!(
        !cluster
            .nodes
            .configuration()
            .unwrap()
            .contains(CLUSTERS_NAMESPACE)
    );
    let (active, _) = cluster
        .nodes
        .client(NEW)
        .unwrap()
        .configurations()
        .await
        .unwrap();
    let documents: Vec<Value> = serde_saphyr::from_multiple(&active).unwrap();
    let document = documents
        .iter()
        .find(|document| document["kind"] == access)
        .expect(access);
    for (field, value) in [
        ("allowedRoles", "os:admin"),
        ("allowedKubernetesNamespaces", CLUSTERS_NAMESPACE),
    ] {
        assert!(
            document[field].as_array().unwrap().contains(&json!(value)),
            "{document}"
        );
    }
}

/// Returns the node that was removed, which is then powered off.
async fn remove_the_leaders_node(cluster: &Cluster) -> usize {
    let node = node_of(&leader(cluster).await).unwrap();
    start_workload(cluster, node).await;
    assert_eq!(node_of(&leader(cluster).await), Some(node));
    let started = Instant::now();
    run(
        cluster,
        &format!("kubectl ichor remove cp-{node} --yes --queue"),
    )
    .await;
    until_machines(
        cluster,
        "the removal to reach the wipe",
        8 * MINUTE,
        |machines| reason(machine(machines, node), REMOVAL) == Some("NoPartitions"),
    )
    .await;
    assert_voters(cluster, &[node]).await;
    report("the leader's node was drained and left etcd", started);

    for namespace in [AGENT_NAMESPACE, "default"] {
        let moved = |pods: &[Pod]| {
            assert!(
                pods.iter().all(|pod| node_of(pod) != Some(node)),
                "cp-{node} still has pods in {namespace}"
            );
            (!pods.is_empty() && pods.iter().all(is_ready)).then_some(())
        };
        cluster
            .until(
                "the evicted pods to be replaced",
                4 * MINUTE,
                namespace,
                moved,
            )
            .await
            .unwrap();
    }
    cluster.nodes.power_off(node).await.unwrap();
    node
}

/// Starts two pods on a node, with a PodDisruptionBudget that allows one eviction at a time.
async fn start_workload(cluster: &Cluster, node: usize) {
    let others = format!("-l kubernetes.io/hostname!=cp-{node}");
    let script = format!(
        "kubectl cordon {others}
         kubectl -n default create deployment web --image=registry.k8s.io/pause:3.10.2 --replicas=2
         kubectl -n default create pdb web --selector=app=web --min-available=1
         kubectl -n default rollout status deployment/web
         kubectl uncordon {others}"
    );
    run(cluster, &script).await;
}

async fn lose_power(cluster: &Cluster, victim: usize) {
    connect_agents_to(cluster, victim).await;
    let started = Instant::now();
    cluster.nodes.power_off(victim).await.unwrap();
    cluster.terminal.log(format_args!("cp-{victim} lost power"));
    until_machines(cluster, "the API to respond", 2 * MINUTE, |_| true).await;
    run(
        cluster,
        &format!("kubectl ichor remove cp-{victim} --yes --queue"),
    )
    .await;
    // An agent that does not detect dead connections waits for its watches to expire, after 290 s.
    until_machines(
        cluster,
        "the agent to see the deletion",
        3 * MINUTE,
        |machines| reason(machine(machines, victim), REMOVAL).is_some(),
    )
    .await;
    report(
        "from the power loss until the agent reacted (goal: under 60 s)",
        started,
    );
    until_machines(
        cluster,
        "the dead member to leave etcd",
        12 * MINUTE,
        |machines| machine(machines, victim).is_past_leave(),
    )
    .await;
    report("from the power loss until the member left etcd", started);
}

/// Restarts the agents on other nodes, with all their watches served by `server`.
async fn connect_agents_to(cluster: &Cluster, server: usize) {
    let on_all_nodes = async |rules: &str| {
        run(
            cluster,
            &format!("for n in $(ls /run/netns); do ip netns exec $n nft '{rules}'; done"),
        )
        .await
    };
    // This takes precedence over kube-proxy's random choice. Open connections outlive the rule.
    on_all_nodes(&format!(
        "add chain ip lab pin {{ type nat hook prerouting priority -110; }}; \
         add rule ip lab pin ip daddr 10.96.0.1 tcp dport 443 dnat to {}:6443",
        address(server)
    ))
    .await;
    run(cluster, &format!("kubectl cordon cp-{server}")).await;
    let leader = restart_agents(cluster).await;
    run(cluster, &format!("kubectl uncordon cp-{server}")).await;

    // The leader opens its watches after the election. It has them once it reconciles a change.
    let change = json!({"spec": {"configuration": {"settle": "1s"}}});
    let script = format!(
        "generation=$(kubectl patch tcl main --type merge -p '{change}' -o jsonpath={{.metadata.generation}})
         kubectl wait tcl/main --for=jsonpath={{.status.observedGeneration}}=$generation --timeout=2m"
    );
    run(cluster, &script).await;
    let ip = leader.status.unwrap().pod_ip.unwrap();
    // The pod's node records the API server that each connection reached as its second source.
    let list = format!(
        "ip netns exec {} grep -oP 'ESTABLISHED src={ip} dst=10.96.0.1 .*? src=\\K\\S+' /proc/net/nf_conntrack",
        leader.spec.unwrap().node_name.unwrap()
    );
    let connections = run(cluster, &list).await;
    assert!(!connections.is_empty());
    assert!(connections.lines().all(|line| line == address(server)));
    on_all_nodes("flush chain ip lab pin").await;
}

/// Asserts that etcd's members are the four nodes except `removed`, and that all of them vote.
async fn assert_voters(cluster: &Cluster, removed: &[usize]) {
    let members = cluster
        .nodes
        .client(NEW)
        .unwrap()
        .etcd_members(false)
        .await
        .unwrap();
    assert!(members.iter().all(|member| !member.learner), "{members:?}");
    let mut names: Vec<_> = members.into_iter().map(|member| member.name).collect();
    names.sort();
    let expected = (1..=NEW).filter(|node| !removed.contains(node));
    assert_eq!(
        names,
        expected
            .map(|node| format!("cp-{node}"))
            .collect::<Vec<_>>()
    );
}

fn machine(machines: &[TalosMachine], node: usize) -> &TalosMachine {
    let name = format!("cp-{node}");
    machines
        .iter()
        .find(|machine| machine.name_any() == name)
        .expect(&name)
}

fn node_of(pod: &Pod) -> Option<usize> {
    pod.spec
        .as_ref()?
        .node_name
        .as_ref()?
        .strip_prefix("cp-")?
        .parse()
        .ok()
}
