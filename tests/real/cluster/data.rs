//! What a removal and a patch find on the disks of real workers.

use ichor_api::conditions::{CONFIG_APPLIED, REMOVAL};
use ichor_bed::cluster::{Cluster, Layout, MINUTE};
use ichor_bed::real_talos::{FIRST_WORKER, address};
use kube::ResourceExt as _;
use serde_json::{Value, json};

use super::{apply, install, probes, reason, run, scenario_with, until_machines};

fn with_workers(workers: usize, cilium: bool, test: impl AsyncFnOnce(&Cluster)) {
    let layout = Layout {
        workers,
        cilium,
        ..Layout::control_planes(1)
    };
    scenario_with(layout, async |cluster| {
        install(cluster).await;
        probes::deploy(cluster).await;
        Box::pin(test(cluster)).await;
    });
}

/// A pod template that mounts the host's directory `path`.
fn mounting(name: &str, path: &str) -> Value {
    let mount = json!({"name": "data", "mountPath": "/data"});
    let container = json!({"name": name, "image": "ghcr.io/lab/probe:1", "volumeMounts": [mount]});
    let volume = json!({"name": "data", "hostPath": {"path": path, "type": "DirectoryOrCreate"}});
    let spec =
        json!({"containers": [container], "volumes": [volume], "terminationGracePeriodSeconds": 0});
    json!({"metadata": {"labels": {"app": name}}, "spec": spec})
}

async fn deploy(cluster: &Cluster, kind: &str, template: Value) {
    let labels = &template["metadata"]["labels"];
    let name = labels["app"].as_str().unwrap();
    let spec = json!({"selector": {"matchLabels": labels}, "template": template});
    let metadata = json!({"name": name, "namespace": "probes"});
    let object = json!({"apiVersion": "apps/v1", "kind": kind, "metadata": metadata, "spec": spec});
    apply(cluster, object).await;
    let wait = format!("kubectl -n probes rollout status {kind}/{name}");
    run(cluster, &wait).await;
}

async fn deploy_on(cluster: &Cluster, node: &str, path: &str) {
    let mut template = mounting("app", path);
    template["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": node});
    deploy(cluster, "Deployment", template).await;
}

async fn until_reason(cluster: &Cluster, name: &str, condition: &str, expected: &str) {
    let what = format!("{name} to report {expected}");
    until_machines(cluster, &what, 6 * MINUTE, |machines| {
        let mut all = machines.iter();
        all.any(|m| m.name_any() == name && reason(m, condition) == Some(expected))
    })
    .await;
}

async fn only_user_data_needs_consent(cluster: &Cluster) {
    deploy(cluster, "DaemonSet", mounting("logs", "/var/lib/logs")).await;
    deploy_on(cluster, "worker-2", "/var/lib/app").await;
    let files = "for n in 1 2; do touch ../nodes/worker-$n/var/lib/logs/position; done
                 touch ../nodes/worker-2/var/lib/app/table";
    run(cluster, files).await;

    // A container has no partitions to wipe, so each removal ends with that reason.
    run(cluster, "kubectl ichor remove worker-1 --yes --queue").await;
    until_reason(cluster, "worker-1", REMOVAL, "NoPartitions").await;

    run(cluster, "kubectl ichor remove worker-2 --yes --queue").await;
    until_reason(cluster, "worker-2", REMOVAL, "LocalData").await;
    let why = run(cluster, "kubectl ichor why || [ $? = 4 ]").await;
    let only = "1 volume, which the cluster would lose: worker-2:/var/lib/app";
    assert!(why.contains(only), "{why}");
    let accept = "--accept-data-loss=worker-2:/var/lib/app";
    run(
        cluster,
        &format!("kubectl ichor remove worker-2 --yes --queue {accept}"),
    )
    .await;
    until_reason(cluster, "worker-2", REMOVAL, "NoPartitions").await;
}

#[test]
fn with_flannel_only_user_data_needs_consent() {
    with_workers(2, false, only_user_data_needs_consent);
}

#[test]
fn with_cilium_only_user_data_needs_consent() {
    with_workers(2, true, only_user_data_needs_consent);
}

#[test]
fn a_volume_stays_mounted_while_a_pod_uses_it() {
    with_workers(1, false, async |cluster| {
        let volume = json!({"apiVersion": "v1alpha1", "kind": "UserVolumeConfig", "name": "data", "volumeType": "directory"});
        let spec = json!({"clusterRef": {"name": "main"}, "target": {"role": "worker"}, "patch": volume.to_string()});
        apply(cluster, json!({"apiVersion": "ichor.maesh.dev/v1alpha1", "kind": "TalosConfigPatch", "metadata": {"name": "data"}, "spec": spec})).await;
        run(
            cluster,
            "kubectl wait tcp/data --for=condition=Ready --timeout=5m",
        )
        .await;
        deploy_on(cluster, "worker-1", "/var/mnt/data").await;
        run(cluster, "kubectl ichor config delete-patch data --yes").await;
        until_reason(cluster, "worker-1", CONFIG_APPLIED, "Refused").await;
        let talosctl = format!("talosctl -n {}", address(FIRST_WORKER));
        let mounts = format!("{talosctl} read /proc/mounts");
        assert!(run(cluster, &mounts).await.contains("/var/mnt/data"));

        // Talos itself unmounts the volume under the running pod, and keeps the files.
        let remove = format!(
            "touch ../nodes/worker-1/var/mnt/data/table
             {talosctl} patch mc -p '{{apiVersion: v1alpha1, kind: UserVolumeConfig, name: data, $patch: delete}}'
             while {mounts} | grep /var/mnt/data; do [ $SECONDS -lt 60 ]; sleep 1; done
             {talosctl} ls /var/mnt/data | grep table
             kubectl -n probes get pods -l app=app | grep '1/1 *Running *0'"
        );
        run(cluster, &remove).await;
    });
}
