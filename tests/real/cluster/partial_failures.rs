//! Single faults in which a part of the cluster is neither up nor down.

use std::time::Instant;

use ichor_api::TalosMachine;
use ichor_api::conditions::{CONFIG_APPLIED, CONTROL_PLANE_READY};
use ichor_api::machine::EntryState;
use ichor_api::operation::OperationPhase::Complete;
use ichor_bed::cluster::{Cluster, MINUTE};
use ichor_bed::real_talos::{address, name};
use kube::ResourceExt as _;

use super::configuration::{create_patch, prepare};
use super::probes::holds_virtual_ip;
use super::{leader, message, reason, report, run, scenario, until_machines, until_operations};

fn has_entry(machine: &TalosMachine, state: EntryState) -> bool {
    machine
        .status
        .iter()
        .flat_map(|s| &s.configuration)
        .any(|own| own.state == state)
}

/// The holder of the virtual IP, and the two other nodes.
async fn holder_first() -> [usize; 3] {
    let mut nodes = [1, 2, 3];
    while !holds_virtual_ip(nodes[0]).await {
        nodes.rotate_left(1);
    }
    nodes
}

pub async fn reverts_a_wrong_firewall_rule(cluster: &Cluster, tunnel_port: u16) {
    let rule = |subnet: &str| {
        format!(
            "{{apiVersion: v1alpha1, kind: NetworkRuleConfig, name: cni-vxlan, portSelector: {{ports: [{tunnel_port}], protocol: udp}}, ingress: [{{subnet: {subnet}}}]}}"
        )
    };
    let started = Instant::now();
    create_patch(cluster, "firewall", &rule("10.244.0.0/16")).await;
    until_machines(cluster, "the rule to be reverted", 8 * MINUTE, |all| {
        assert!(!all.iter().any(|m| has_entry(m, EntryState::Applied)));
        all.iter().any(|m| has_entry(m, EntryState::Failed))
    })
    .await;
    report("a rule that breaks the pod network reverted", started);
    let events = run(
        cluster,
        "kubectl get events --no-headers --field-selector reason=TrialReverted",
    )
    .await;
    assert!(
        events.lines().count() == 1 && events.contains("pod network"),
        "{events}"
    );
    for node in 1..=3 {
        assert!(
            !cluster
                .nodes
                .client(node)
                .unwrap()
                .configuration()
                .await
                .unwrap()
                .contains("cni-vxlan")
        );
    }
    create_patch(cluster, "firewall", &rule("10.77.0.0/24")).await;
    until_machines(cluster, "the corrected rule", 10 * MINUTE, |all| {
        all.iter().all(|m| {
            has_entry(m, EntryState::Applied) && reason(m, CONFIG_APPLIED) == Some("Applied")
        })
    })
    .await;
}

#[test]
fn a_wrong_rule_for_flannel_is_reverted_on_the_first_machine() {
    scenario(3, async |cluster| {
        prepare(cluster).await;
        reverts_a_wrong_firewall_rule(cluster, 4789).await;
        run(cluster, "kubectl -n ichor-system scale deploy/ichor-agent --replicas=0
            kubectl -n ichor-system wait pods -l app.kubernetes.io/name=ichor-agent --for=delete --timeout=2m
            kubectl ichor config delete-patch firewall --override --start --yes").await;
    });
}

#[test]
fn frozen_server_blocked_peer_port_and_lost_leader() {
    // Only the configuration of Talos 1.13 gives the API server no probes.
    let layout = ichor_bed::cluster::Layout {
        previous_talos: true,
        ..ichor_bed::cluster::Layout::control_planes(3)
    };
    super::scenario_with(layout, async |cluster| {
        prepare(cluster).await;
        names_the_blocked_peer_port(cluster).await;
        waits_for_a_frozen_api_server(cluster).await;
        keeps_a_trial_after_a_power_cut_of_the_leader(cluster).await;
    });
}

async fn names_the_blocked_peer_port(cluster: &Cluster) {
    let other = name(holder_first().await[1]);
    run(cluster, &format!("fault {other} block-port 2380 both")).await;
    let why = run(cluster, "timeout 3m sh -c 'until kubectl ichor why | grep -q \"port 2380\"; do sleep 5; done'; kubectl ichor why || true").await;
    assert!(
        why.contains("has no leader") && !why.contains("--queue"),
        "{why}"
    );
    run(
        cluster,
        &format!("fault {other} heal; until kubectl ichor why >/dev/null; do sleep 3; done"),
    )
    .await;
}

async fn waits_for_a_frozen_api_server(cluster: &Cluster) {
    let [holder, frozen, _] = holder_first().await;
    run(
        cluster,
        &format!("fault {} freeze api-server", name(frozen)),
    )
    .await;
    until_machines(cluster, "the finding", 2 * MINUTE, |all| {
        reason(&all[frozen - 1], CONTROL_PLANE_READY) == Some("StaticPodNotReady")
    })
    .await;
    let why = run(cluster, "kubectl ichor why || echo exit $?").await;
    assert!(why.contains("/readyz") && why.contains("exit 4"), "{why}");
    let spec = serde_json::json!({"clusterRef": {"name": "main"}, "node": {"machineRef": {"name": name(holder)}, "action": "Reboot"}});
    super::apply(cluster, serde_json::json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosOperation", "metadata": {"name": "peer"}, "spec": spec})).await;
    until_operations(cluster, "the reboot to wait", 6 * MINUTE, |all| {
        message(&all[0]).contains("/readyz")
    })
    .await;
    tokio::time::sleep(MINUTE / 2).await;
    assert!(cluster.nodes.boots(holder).len() == 1 && !cluster.nodes.is_going_down(holder));
    run(cluster, &format!("fault {} heal", name(frozen))).await;
    until_operations(cluster, "the reboot", 10 * MINUTE, |all| {
        all[0].phase() == Complete
    })
    .await;
}

async fn keeps_a_trial_after_a_power_cut_of_the_leader(cluster: &Cluster) {
    let pod = leader(cluster).await;
    let lost = pod.spec.clone().unwrap().node_name.unwrap();
    let target = (1..=3).find(|node| name(*node) != lost).unwrap();
    let spec = serde_json::json!({"clusterRef": {"name": "main"}, "target": {"machines": [name(target)]}, "patch": "cluster: {scheduler: {extraArgs: {v: \"1\"}}}"});
    super::apply(cluster, serde_json::json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch", "metadata": {"name": "flag"}, "spec": spec})).await;
    until_machines(cluster, "the trial", 5 * MINUTE, |all| {
        has_entry(&all[target - 1], EntryState::Tried) && all[target - 1].intent().is_none()
    })
    .await;
    let kubectl = format!(
        "kubectl --request-timeout=5s --server https://{}:6443",
        address(target)
    );
    let container = format!(
        "{kubectl} -n ichor-system get pod {} -o jsonpath={{..state.running.startedAt}}",
        pod.name_any()
    );
    run(
        cluster,
        &format!(
            "old=$({container}); fault {lost} power-cut; sleep 30; fault {lost} heal
        until new=$({container}) && [ -n \"$new\" ] && [ \"$new\" != \"$old\" ]; do sleep 1; done"
        ),
    )
    .await;
    let restarted = Instant::now();
    run(cluster, &format!("until holder=$({kubectl} get lease ichor-main -o jsonpath={{.spec.holderIdentity}}) && leader=$({kubectl} -n ichor-system get lease ichor-agent -o jsonpath={{.spec.holderIdentity}}) && [[ $holder == *$leader* || -z $holder ]]; do sleep 1; done")).await;
    report(
        "from the former leader's restart until the leader has the lock",
        restarted,
    );
    until_machines(cluster, "the first trial to be kept", 4 * MINUTE, |all| {
        let status = all[target - 1].status.as_ref().unwrap();
        assert!(status.trial.as_ref().is_none_or(|trial| trial.retries == 0));
        has_entry(&all[target - 1], EntryState::Applied)
    })
    .await;
}

#[test]
fn doctor_finds_an_etcd_that_has_filled_up_suddenly() {
    scenario(1, async |cluster| {
        let quota = "cluster: {etcd: {extraArgs: {quota-backend-bytes: \"33554432\"}}}";
        run(cluster, &format!("talosctl -n {} patch machineconfig --mode staged -p '{quota}'; fault cp-1 power-cut; fault cp-1 heal", address(1))).await;
        run(
            cluster,
            "until kubectl get --raw /readyz &>/dev/null; do sleep 2; done; sleep 20",
        )
        .await;
        cluster.system_pods_ready().await.unwrap();
        prepare(cluster).await;
        let fill = "head -c 900000 /dev/urandom >data; n=0; while kubectl create configmap data-$((n += 1)) --from-file data >/dev/null; do :; done";
        assert!(run(cluster, fill).await.contains("space exceeded"));
        let why = run(cluster, "sleep 32; kubectl ichor why || echo exit $?").await;
        assert!(
            why.contains("AgentNotReporting") && why.contains("exit 4"),
            "{why}"
        );
        let doctor = run(cluster, "kubectl ichor doctor || true").await;
        assert!(
            doctor.contains("its database is full")
                && doctor.contains("alarm list")
                && !doctor.contains("in a TalosConfigPatch"),
            "{doctor}"
        );
    });
}
