//! Moves a running cluster from talhelper to a Kustomize directory, and then edits its global patch.

use std::time::Instant;

use ichor_api::conditions::CONFIG_APPLIED;
use ichor_bed::cluster::{Cluster, Layout, MINUTE};
use ichor_bed::real_talos::{FIRST_WORKER, address};

use super::migration::version;
use super::{reason, report, run, scenario_with, until_machines};

const NODES: [usize; 2] = [1, FIRST_WORKER];
const GLOBAL: &str = "machine: {sysctls: {fs.inotify.max_queued_events: '20000'}}";
/// talhelper writes this beside each host name.
const STATIC_HOST_NAME: &str = "{apiVersion: v1alpha1, kind: HostnameConfig, auto: 'off'}";

#[test]
fn an_imported_directory_changes_no_machine_until_it_is_edited() {
    let layout = Layout {
        workers: 1,
        ..Layout::control_planes(1)
    };
    scenario_with(layout, async |cluster| {
        let started = Instant::now();
        cluster.install_release().await.unwrap();
        let [check, apply, init, plan] = &import(cluster).await[..] else {
            panic!("the import must print four commands");
        };
        let before = configurations(cluster).await;
        run(cluster, check).await;
        run(cluster, "kubectl config set-context --current --namespace ichor-clusters; kubectl ichor doctor >/dev/null || true").await;

        cluster.init(init).await.unwrap();
        run(cluster, apply).await;
        assert_is_observed(cluster, plan).await;
        run(cluster, "kubectl annotate tcl main ichor.maesh.dev/allow-delete=true; kubectl delete tcl main; kubectl delete tcp --all; kubectl delete secret main-talosconfig").await;
        assert_eq!(run(cluster, "kubectl get tm -o name").await, "");
        run(cluster, apply).await;
        cluster.init(init).await.unwrap();
        assert_is_observed(cluster, plan).await;

        let manage = format!(
            "talosctl -n {} config new --roles os:admin admin.talosconfig
             kubectl create secret generic main-talosconfig --from-file=talosconfig=admin.talosconfig --dry-run=client -o yaml | kubectl apply -f -
             kubectl wait tcl/main --for=jsonpath='{{.status.talosconfigRoles[0]}}'=os:admin --timeout=3m
             sed -i 's/mode: Observe/mode: Manage/' talos/cluster.yaml; {apply}
             kubectl wait tcp --all --for=condition=Ready --timeout=4m
             kubectl wait tcl/main --for=condition=UpToDate --timeout=2m",
            address(1)
        );
        run(cluster, &manage).await;
        until_machines(cluster, "the adoption", 3 * MINUTE, |all| {
            all.iter()
                .all(|m| reason(m, CONFIG_APPLIED) == Some("Applied"))
        })
        .await;
        // `assert_eq` would print the cluster's keys.
        assert!(configurations(cluster).await == before);
        assert_eq!(
            run(cluster, "kubectl get talosoperations -o name").await,
            ""
        );

        run(
            cluster,
            &format!("sed -i s/20000/30000/ talos/patches/global-all.yaml; {apply}"),
        )
        .await;
        for node in NODES {
            let read = format!(
                "talosctl -n {} read /proc/sys/fs/inotify/max_queued_events",
                address(node)
            );
            run(
                cluster,
                &format!("until [ \"$({read})\" = 30000 ]; do sleep 2; done"),
            )
            .await;
            assert_eq!(cluster.nodes.boots(node).len(), 1);
        }
        report("an import, its adoption and one edit", started);
    });
}

/// Applies a global patch as talhelper would, imports it, and returns the printed commands.
async fn import(cluster: &Cluster) -> Vec<String> {
    let [first, second] = NODES.map(address);
    let talconfig = format!(
        "clusterName: main
talosVersion: {}
kubernetesVersion: {}
controlPlane: &image {{talosImageURL: factory.test/metal-installer/{}}}
worker: *image
nodes:
- {{hostname: cp-1, ipAddress: {first}, controlPlane: true}}
- {{hostname: worker-1, ipAddress: {second}}}
patches: ['@global.yaml']",
        version("ICHOR_TALOS"),
        version("ICHOR_KUBERNETES"),
        "ab".repeat(32)
    );
    let home = cluster.terminal.home();
    std::fs::write(home.join("talconfig.yaml"), talconfig).unwrap();
    std::fs::write(home.join("global.yaml"), GLOBAL).unwrap();
    std::fs::write(home.join("host.yaml"), STATIC_HOST_NAME).unwrap();
    for node in NODES.map(address) {
        let script = format!(
            "talosctl -n {node} patch machineconfig --patch @global.yaml --patch @host.yaml
             until [ \"$(talosctl -n {node} get machineconfig -o yaml | grep -c max_queued_events)\" = 2 ]; do sleep 1; done"
        );
        run(cluster, &script).await;
    }
    let output = run(
        cluster,
        "kubectl ichor config import talconfig.yaml --output-dir talos",
    )
    .await;
    let commands = output.lines().filter(|line| line.starts_with("  kubectl "));
    commands.map(str::to_owned).collect()
}

async fn assert_is_observed(cluster: &Cluster, plan: &str) {
    let machines = "kubectl wait tm --all --for=condition=Ready --timeout=4m >/dev/null; kubectl get tm -o jsonpath={.items[*].metadata.name}";
    assert_eq!(run(cluster, machines).await, "cp-1 worker-1");
    let plan = run(cluster, plan).await;
    assert!(plan.contains("main runs the requested versions"), "{plan}");
}

async fn configurations(cluster: &Cluster) -> Vec<(String, Option<String>)> {
    let mut all = Vec::new();
    for node in NODES {
        let client = cluster.nodes.client(node).unwrap();
        all.push(client.configurations().await.unwrap());
    }
    all
}
