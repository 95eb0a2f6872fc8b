//! Hides Talos 1.14 from Ichor, so that the real 1.14 stands in for a future release.

use ichor_api::names::{AGENT_NAMESPACE, CHECK_REJOIN};
use ichor_bed::cluster::{Cluster, Layout};
use ichor_bed::real_talos::{FIRST_WORKER, address};
use ichor_failpoint::HIDE_NEWEST_TALOS;
use serde_json::json;

use super::configuration::prepare;
use super::mistakes::{document, keeping, until};
use super::talos_upgrade::{commit, old_talos, until_up_to_date};
use super::{agents, run, scenario_with};

const WORKERS: [usize; 2] = [FIRST_WORKER, FIRST_WORKER + 1];

async fn hide_1_14(cluster: &Cluster) {
    prepare(cluster).await;
    let agent = format!("-n {AGENT_NAMESPACE} deploy/ichor-agent");
    let script = format!(
        "kubectl set env {agent} {HIDE_NEWEST_TALOS}=1; kubectl rollout status {agent} --timeout=5m"
    );
    run(cluster, &script).await;
    agents(cluster).await;
}

/// Runs the plugin with the same switch, and returns all of its output.
async fn ichor(cluster: &Cluster, arguments: &str) -> String {
    let script = format!("{HIDE_NEWEST_TALOS}=1 kubectl ichor {arguments} 2>&1; echo exit $?");
    let output = run(cluster, &format!("set +e; {script}")).await;
    output.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Applies a patch of one document for the workers, and returns kubectl's output.
async fn patch(cluster: &Cluster, kind: &str, fields: &str, allow: &[&str]) -> String {
    let spec = json!({
        "clusterRef": {"name": "main"}, "target": {"role": "worker"},
        "patch": document(kind, fields), "allow": allow,
    });
    let object = json!({
        "apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch",
        "metadata": {"name": "new"}, "spec": spec,
    });
    run(
        cluster,
        &format!("kubectl apply -f - <<<'{object}' 2>&1 || true"),
    )
    .await
}

async fn until_keeping(cluster: &Cluster, part: &str, count: usize) -> Vec<usize> {
    for _ in 0..180 {
        let nodes = keeping(cluster, part).await;
        if nodes.len() == count {
            return nodes;
        }
        tokio::time::sleep(std::time::Duration::from_secs(5)).await;
    }
    panic!(
        "{count} nodes never kept {part}: {}",
        ichor(cluster, "why").await
    );
}

async fn is_applied_changed_and_deleted(cluster: &Cluster) {
    let sysctl = |value| format!("params: {{vm.max_map_count: \"{value}\"}}");
    let refusal = patch(cluster, "SysctlConfig", &sysctl(262_145), &[]).await;
    assert!(
        refusal.contains("add SysctlConfig to spec.allow"),
        "{refusal}"
    );

    patch(cluster, "SysctlConfig", &sysctl(262_145), &["SysctlConfig"]).await;
    until(cluster, "new", "RebootPending").await;
    let canary = until_keeping(cluster, "262145", 1).await;
    let why = ichor(cluster, "why").await;
    assert!(why.contains("reboot") && !why.contains("262145"), "{why}");
    assert_eq!(keeping(cluster, "262145").await, canary);

    let reboot = ichor(cluster, "reboot --pending --queue --yes").await;
    assert!(reboot.ends_with("exit 0"), "{reboot}");
    let rebooted = "kubectl wait top --all --for=jsonpath={.status.phase}=Complete --timeout=10m";
    run(cluster, rebooted).await;
    assert_eq!(until_keeping(cluster, "262145", 2).await, WORKERS);
    assert_eq!(cluster.nodes.boots(canary[0]).len(), 2);

    patch(cluster, "SysctlConfig", &sysctl(262_146), &["SysctlConfig"]).await;
    until_keeping(cluster, "262146", 1).await;
    until(cluster, "new", "RebootPending").await;
    assert_eq!(keeping(cluster, "262145").await.len(), 1);

    run(cluster, "kubectl delete tcp new").await;
    until_keeping(cluster, "SysctlConfig", 0).await;
}

async fn broken_kubelet_stops_at_one_machine(cluster: &Cluster) {
    let broken = r#"extraArgs: {no-such-flag: "1"}"#;
    patch(cluster, "KubeletConfig", broken, &["KubeletConfig"]).await;
    until(cluster, "new", "Refused").await;
    assert_eq!(keeping(cluster, "no-such-flag").await, [0; 0]);
    let mut affected = 0;
    for worker in WORKERS {
        let logs = format!("talosctl -n {} logs kubelet", address(worker));
        affected += usize::from(run(cluster, &logs).await.contains("no-such-flag"));
    }
    assert_eq!(affected, 1);
    run(
        cluster,
        "kubectl delete tcp new; kubectl wait nodes --all --for=condition=Ready --timeout=5m",
    )
    .await;
}

async fn replace_refuses_both_forms(cluster: &Cluster) {
    let provide = async |file: &str| {
        let script = format!(
            r#"kubectl create secret generic base --from-file=worker.yaml={file} --dry-run=client -o yaml | kubectl apply -f -
            kubectl label --overwrite secret base ichor.maesh.dev/credentials=configuration
            kubectl patch tcl main --type merge -p '{{"spec":{{"talos":{{"configSecretRef":{{"name":"base"}}}}}}}}'"#
        );
        run(cluster, &script).await;
    };
    let both = r"cp ../nodes/worker.yaml .; sed 's/^machine:$/&\n    nodeLabels: {old: form}/' worker.yaml > both.yaml";
    run(cluster, both).await;
    provide("both.yaml").await;
    let boots = cluster.nodes.boots(WORKERS[1]);
    let output = ichor(cluster, "replace worker-2 --yes").await;
    for part in [
        "worker-2 was not removed",
        "in a dry run",
        "nodeLabels is already set in v1alpha1 config. Fix",
        "exit 3",
    ] {
        assert!(output.contains(part), "{output}");
    }
    assert_eq!(cluster.nodes.boots(WORKERS[1]), boots);

    provide("worker.yaml").await;
    let check = format!(
        "until [ \"$result\" = true ]; do [ $SECONDS -lt 120 ]; token=t$SECONDS
         kubectl annotate --overwrite tm worker-2 {CHECK_REJOIN}=$token
         kubectl wait tm/worker-2 --for=jsonpath={{.status.rejoinCheck.token}}=$token
         result=$(kubectl get tm worker-2 -o 'jsonpath={{.status.rejoinCheck.passed}}{{.status.rejoinCheck.message}}'); sleep 2; done"
    );
    run(cluster, &format!("result=; {check}")).await;
}

#[test]
fn unknown_documents_take_the_slow_path_and_talos_judges_a_join() {
    let layout = Layout {
        workers: 2,
        ..Layout::control_planes(1)
    };
    scenario_with(layout, async |cluster| {
        hide_1_14(cluster).await;
        replace_refuses_both_forms(cluster).await;
        is_applied_changed_and_deleted(cluster).await;
        broken_kubelet_stops_at_one_machine(cluster).await;
    });
}

#[test]
fn an_untested_minor_version_needs_no_annotation() {
    scenario_with(old_talos(1), async |cluster| {
        hide_1_14(cluster).await;
        commit(cluster, |spec| {
            (spec["rollout"], spec["upgrades"]) =
                (json!({"allowDowntime": true}), json!({"backup": "Skip"}));
        })
        .await;
        let output = ichor(cluster, "upgrade --talos v1.14.1 --yes").await;
        for part in ["Talos 1.14 is untested", "prevents a rollback", "exit 0"] {
            assert!(output.contains(part), "{output}");
        }
        until_up_to_date(cluster, 1).await;
        assert_eq!(cluster.nodes.boots(1), ["v1.13.9", "v1.14.1"]);
        let why = ichor(cluster, "why").await;
        assert!(why.ends_with("exit 0"), "{why}");
    });
}
