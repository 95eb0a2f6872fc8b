//! Finds the damage that waits for the next boot or the next pod. It uses only Talos and Kubernetes.

use ichor_bed::cluster::Cluster;
use ichor_bed::real_talos::{address, name};
use serde_json::json;

use super::run;

#[derive(Debug, PartialEq, Eq)]
pub enum Damage {
    EtcdDoesNotRejoin(usize),
    ImageIsNotPulled(usize),
    NameIsNotResolved(usize),
}

/// Whether `command` succeeds within `seconds`.
async fn succeeds(cluster: &Cluster, seconds: u32, command: &str) -> bool {
    let script =
        format!("until ({command}) &>/dev/null; do [ $SECONDS -lt {seconds} ]; sleep 3; done");
    cluster.terminal.run(&script).await.is_ok()
}

pub async fn etcd(cluster: &Cluster, node: usize) -> Option<Damage> {
    let command = format!(
        "timeout 10 talosctl -n {} service etcd | grep 'HEALTH *OK'",
        address(node)
    );
    (!succeeds(cluster, 150, &command).await).then_some(Damage::EtcdDoesNotRejoin(node))
}

/// Reboots the control plane `node`, and then checks new pods.
pub async fn reboot(cluster: &Cluster, node: usize) -> Vec<Damage> {
    cluster.nodes.power_off(node).await.unwrap();
    cluster.nodes.power_on(node).await.unwrap();
    match etcd(cluster, node).await {
        Some(damage) => vec![damage],
        None => new_pods(cluster).await,
    }
}

/// Starts a pod with a new image on each Node, and resolves a name from it.
pub async fn new_pods(cluster: &Cluster) -> Vec<Damage> {
    let tag = format!("judge-{}", jiff::Timestamp::now().as_second());
    let manifests = "http://10.77.0.1:5000/v2/lab/probe/manifests";
    run(cluster, &format!("curl -fsS {manifests}/1 | curl -fsS -X PUT -H 'Content-Type: application/vnd.oci.image.manifest.v1+json' --data-binary @- {manifests}/{tag}")).await;
    let kubectl = "kubectl -n default --request-timeout 10s";
    for node in cluster.layout.nodes() {
        let probe = json!({"httpGet": {"path": "/dns", "port": 8099}, "periodSeconds": 3, "timeoutSeconds": 3});
        let container = json!({"name": "probe", "image": format!("ghcr.io/lab/probe:{tag}"), "readinessProbe": probe});
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("{tag}-{node}")},
            "spec": {"nodeName": name(node), "containers": [container]},
        });
        assert!(succeeds(cluster, 240, &format!("{kubectl} apply -f - <<<'{pod}'")).await);
    }
    let mut found = Vec::new();
    for node in cluster.layout.nodes() {
        let pod = format!("{kubectl} get pod {tag}-{node}");
        assert!(
            succeeds(
                cluster,
                240,
                &format!("{pod} | grep -E 'Running|ImagePull'")
            )
            .await
        );
        if run(cluster, &pod).await.contains("ImagePull") {
            found.push(Damage::ImageIsNotPulled(node));
        } else if !succeeds(cluster, 90, &format!("{pod} | grep 1/1")).await {
            found.push(Damage::NameIsNotResolved(node));
        }
        run(
            cluster,
            &format!("{kubectl} delete pod {tag}-{node} --wait=false"),
        )
        .await;
    }
    found
}
