//! Brings a running node into manifests with one pipe, and rebuilds its configuration from them.
//!
//! The import must send nothing to the node, and `config render` must reproduce the node's configuration.

use std::time::Instant;

use ichor_api::conditions::CONFIG_APPLIED;
use ichor_bed::cluster::{Cluster, MINUTE};
use ichor_bed::real_talos::address;
use ichor_machine_config::on_record;
use ichor_yaml_edit::File;
use serde_json::json;

use super::{install, reason, report, run, scenario, until_machines};

const CREDENTIAL: &str = "not-a-real-credential";

/// Changes that the generated configuration does not have.
const CHANGES: &str = "\
apiVersion: v1alpha1
kind: KubeNodeConfig
labels: {rack: left}
---
apiVersion: v1alpha1
kind: KubeAdmissionControlConfig
name: PodSecurity
configuration: {exemptions: {namespaces: [imported]}}
---
apiVersion: v1alpha1
kind: FilesystemTrimConfig
$patch: delete
---
apiVersion: v1alpha1
kind: ExtensionServiceConfig
name: vpn
environment: [KEY=CREDENTIAL]
";

#[test]
fn a_running_node_is_imported_without_a_call_and_rendered_again() {
    scenario(1, async |cluster| {
        install(cluster).await;
        let (home, started) = (cluster.terminal.home(), Instant::now());
        let talosctl = format!("talosctl -n {}", address(1));
        let changes = CHANGES.replace("CREDENTIAL", CREDENTIAL);
        std::fs::write(home.join("changes.yaml"), changes).unwrap();
        let settle = json!({"spec": {"configuration": {"settle": "1s"}, "rollout": {"allowDowntime": true}}});
        let script = format!(
            "kubectl patch tcl main --type merge -p '{settle}'
             kubectl create namespace imported; kubectl create namespace added
             {talosctl} patch machineconfig --patch @changes.yaml
             until [ \"$({talosctl} get machineconfig -o yaml | grep -c 'rack: left')\" = 2 ]; do sleep 1; done"
        );
        run(cluster, &script).await;
        until_exempt(cluster, "imported", true).await;
        let client = cluster.nodes.client(1).unwrap();
        let before = client.configurations().await.unwrap();

        let script = format!(
            "{talosctl} get machineconfig -o yaml | kubectl ichor config import --rendered - --of main --secrets-file patch-secrets.yaml --base-dir base >patches.yaml
             cat patches.yaml
             kubectl apply -f patch-secrets.yaml -f patches.yaml"
        );
        let output = run(cluster, &script).await;
        let file = File::read(&before.0).unwrap();
        let token = file.text(0, &["machine", "token"]).unwrap();
        for secret in [CREDENTIAL, token, "PRIVATE KEY"] {
            assert!(!output.contains(secret));
        }
        until_adopted(cluster).await;
        // `assert_eq` would print the cluster's keys.
        assert!(client.configurations().await.unwrap() == before);
        // Every call requires the cluster lock, which has never been taken.
        let leases = run(cluster, "kubectl get leases -o name").await;
        assert!(!leases.contains("ichor-main"), "{leases}");

        let spec = json!({"spec": {
            "talos": {"version": version("ICHOR_TALOS")},
            "kubernetes": {"version": version("ICHOR_KUBERNETES")},
            "upgrades": {"installers": [{"target": {"role": "controlplane"}, "repository": "example.test/installer"}]},
        }});
        let script = format!(
            "kubectl patch tcl main --dry-run=client -o yaml --type merge -p '{spec}' >cluster.yaml
             kubectl get tm -o yaml >machines.yaml
             mkdir generated; cp controlplane.yaml generated"
        );
        run(cluster, &script).await;
        assert_is_running(cluster, &render(cluster, "generated").await).await;
        let derived = render(cluster, "base").await;
        assert_is_running(cluster, &with_kinds_ordered_like(&before.0, &derived)).await;
        report("a running node imported and rendered again", started);
        adds_and_drops_exemptions(cluster).await;
    });
}

/// Waits until Pod Security admits or refuses a privileged pod in `namespace`.
async fn until_exempt(cluster: &Cluster, namespace: &str, is_exempt: bool) {
    let expected = if is_exempt {
        "pod/probe created"
    } else {
        "violates PodSecurity .baseline"
    };
    let script = format!(
        "until {{ kubectl -n {namespace} run probe --image none --privileged --dry-run=server 2>&1 || true; }} | grep '{expected}'; do sleep 2; done"
    );
    run(cluster, &script).await;
}

async fn adds_and_drops_exemptions(cluster: &Cluster) {
    let imported = run(
        cluster,
        "kubectl get tcp controlplane -o jsonpath={.spec.patch}",
    )
    .await;
    let file = File::read(&imported).unwrap();
    let dropped = file
        .without(file.find(Some("KubeAdmissionControlConfig")).unwrap())
        .unwrap();
    for (text, is_exempt) in [
        (imported.replace("imported", "added"), true),
        (dropped, false),
    ] {
        let change = json!({"spec": {"patch": text}});
        std::fs::write(
            cluster.terminal.home().join("change.json"),
            change.to_string(),
        )
        .unwrap();
        run(
            cluster,
            "kubectl patch tcp controlplane --type merge --patch-file change.json",
        )
        .await;
        until_exempt(cluster, "added", is_exempt).await;
        run(
            cluster,
            "kubectl wait tcp controlplane --for=condition=Ready --timeout=6m",
        )
        .await;
    }
    until_exempt(cluster, "imported", false).await;
    until_exempt(cluster, "kube-system", true).await;
}

pub fn version(variable: &str) -> String {
    let directory = std::env::var(variable).expect("use make cluster-test");
    let text = std::fs::read_to_string(directory + "/version").unwrap();
    format!("v{}", text.trim().trim_start_matches('v'))
}

async fn until_adopted(cluster: &Cluster) {
    until_machines(cluster, "the adoption", 3 * MINUTE, |machines| {
        let entries = on_record(&machines[0]);
        assert!(machines[0].intent().is_none(), "{entries:?}");
        let has = |map: &str| entries.iter().any(|own| own.map == map);
        reason(&machines[0], CONFIG_APPLIED) == Some("Applied")
            && ["HostnameConfig", "TimeSyncConfig", "ExtensionServiceConfig"]
                .into_iter()
                .all(has)
    })
    .await;
    run(
        cluster,
        "kubectl wait tcp --all --for=condition=Ready --timeout=2m",
    )
    .await;
}

async fn render(cluster: &Cluster, base: &str) -> String {
    let script = format!(
        "kubectl ichor config render -f cluster.yaml -f machines.yaml -f patches.yaml -f patch-secrets.yaml --base {base} --output-dir from-{base}"
    );
    run(cluster, &script).await;
    let path = cluster
        .terminal
        .home()
        .join(format!("from-{base}/cp-1.yaml"));
    let rendered = std::fs::read_to_string(&path).unwrap();
    // The lab's nodes are not installed, so they have no installer.
    let file = File::read(&rendered).unwrap();
    file.unset(0, &["machine", "install"]).unwrap()
}

/// A patch appends the documents that a derived base lacks. Talos gives the order of different kinds
/// no meaning, but its dry run compares text. The order within each kind is kept.
fn with_kinds_ordered_like(running: &str, rendered: &str) -> String {
    let kind = |document: &str| {
        document
            .lines()
            .find(|line| line.starts_with("kind:"))
            .map(|line| line.replace('"', ""))
    };
    let mut rest: Vec<_> = rendered.split("\n---\n").collect();
    let mut ordered = Vec::new();
    for document in running.split("\n---\n") {
        let next = rest.iter().position(|own| kind(own) == kind(document));
        ordered.extend(next.map(|index| rest.remove(index)));
    }
    [ordered, rest].concat().join("\n---\n") + "\n"
}

/// The node itself compares `text` with its configuration.
async fn assert_is_running(cluster: &Cluster, text: &str) {
    std::fs::write(cluster.terminal.home().join("rendered.yaml"), text).unwrap();
    let script = format!(
        "talosctl -n {} apply-config --dry-run -f rendered.yaml",
        address(1)
    );
    assert!(run(cluster, &script).await.contains("No changes."));
}
