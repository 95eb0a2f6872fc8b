//! Installs Longhorn, and creates and reads its volumes.

use std::time::Duration;

use ichor_bed::cluster::Cluster;
use kube::api::{ApiResource, DynamicObject, GroupVersionKind, ListParams};
use kube::{Api, Client};
use serde_json::{Value, json};

use crate::cluster::{apply, run};

const NAMESPACE: &str = "longhorn-system";
pub const KUBECTL: &str = "kubectl -n longhorn-system";

pub fn api(client: &Client, kind: &str) -> Api<DynamicObject> {
    let resource = ApiResource::from_gvk(&GroupVersionKind::gvk("longhorn.io", "v1beta2", kind));
    Api::namespaced_with(client.clone(), NAMESPACE, &resource)
}

/// `None` while the API server is down.
pub async fn list(client: &Client, kind: &str) -> Option<Vec<Value>> {
    let (api, all) = (api(client, kind), ListParams::default());
    let listed = tokio::time::timeout(Duration::from_secs(5), api.list(&all)).await;
    Some(listed.ok()?.ok()?.iter().map(|item| json!(item)).collect())
}

/// Whether Longhorn holds that `replica` has every write.
pub fn is_healthy(replica: &Value) -> bool {
    replica["spec"]["healthyAt"] != "" && replica["spec"]["failedAt"] == ""
}

/// The Nodes with a healthy replica of `volume`.
pub async fn holders(cluster: &Cluster, volume: &str) -> Vec<String> {
    let mut replicas = list(&cluster.client, "Replica").await.unwrap();
    replicas.retain(|replica| replica["spec"]["volumeName"] == volume && is_healthy(replica));
    let nodes = replicas.iter().map(|r| r["spec"]["nodeID"].as_str());
    nodes.flatten().map(str::to_owned).collect()
}

pub async fn install(cluster: &Cluster) {
    let built = std::env::var("ICHOR_LONGHORN").unwrap();
    let script = format!(
        "lab push . 10.77.0.1:5000 ghcr.io/longhorn/longhorn:lab '{built}/layers/longhorn.tar'
        kubectl apply --server-side -f '{built}/longhorn.yaml' >/dev/null
        {KUBECTL} rollout status daemonset/longhorn-manager"
    );
    run(cluster, &script).await;
    until_nodes_serve(cluster).await;
}

/// Waits until each worker has a Ready disk and an instance manager.
pub async fn until_nodes_serve(cluster: &Cluster) {
    let ready = r#"{.items[*].status.diskStatus.*.conditions[?(@.type=="Ready")].status}"#;
    let script = format!(
        "until [ \"$({KUBECTL} get nodes.longhorn.io -o jsonpath='{ready}')\" = 'True True True' ] &&
          [ \"$({KUBECTL} get pdb -o name | wc -l)\" = 3 ] &&
          [ \"$({KUBECTL} get engineimages -o jsonpath={{..status.state}})\" = deployed ]; do sleep 3; done"
    );
    run(cluster, &script).await;
}

/// Creates a volume with a claim, and a Deployment that uses the claim. No container mounts the
/// claim, so the kubelet needs no driver.
pub async fn create(cluster: &Cluster, name: &str, replicas: u8) {
    let spec = json!({"size": (64 << 20).to_string(), "numberOfReplicas": replicas, "frontend": "iscsi", "dataEngine": "v1", "staleReplicaTimeout": 30});
    let volume = json!({"apiVersion": "longhorn.io/v1beta2", "kind": "Volume", "metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec});
    let (metadata, size) = (
        json!({"name": name, "namespace": "default"}),
        json!({"storage": "64Mi"}),
    );
    let spec = json!({"accessModes": ["ReadWriteOnce"], "capacity": size, "csi": {"driver": "driver.longhorn.io", "volumeHandle": name}});
    let persistent = json!({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec});
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": size}, "volumeName": name});
    let claim = json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec});
    let worker =
        json!({"key": "node-role.kubernetes.io/control-plane", "operator": "DoesNotExist"});
    let terms = json!({"nodeSelectorTerms": [{"matchExpressions": [worker]}]});
    let pod = json!({
        "affinity": {"nodeAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": terms}},
        "containers": [{"name": "main", "image": "registry.k8s.io/pause:3.10.2"}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}],
    });
    let labels = json!({"app": name});
    let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    let user =
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": spec});
    let items = [volume, persistent, claim, user];
    apply(
        cluster,
        json!({"apiVersion": "v1", "kind": "List", "items": items}),
    )
    .await;
}

/// Starts or stops the pods of `volumes`, and waits until the volumes have followed.
pub async fn set_attached(cluster: &Cluster, volumes: &[&str], is_attached: bool) {
    let (names, replicas) = (volumes.join(" "), u8::from(is_attached));
    let state = if is_attached { "attached" } else { "detached" };
    let script = format!(
        "kubectl -n default scale deployment {names} --replicas={replicas}
        {KUBECTL} wait volumes.longhorn.io {names} --for=jsonpath={{.status.state}}={state} --timeout=5m"
    );
    run(cluster, &script).await;
}

pub async fn until_healthy(cluster: &Cluster, volumes: &[&str]) {
    let names = volumes.join(" ");
    let wait = "--for=jsonpath={.status.robustness}=healthy --timeout=9m";
    run(
        cluster,
        &format!("{KUBECTL} wait volumes.longhorn.io {names} {wait}"),
    )
    .await;
}
