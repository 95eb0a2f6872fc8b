//! The Talos resources and calls that describe Kubernetes. Resources have only their YAML form.

use ichor_talos::kubernetes::COMPONENTS;
use ichor_talos::proto::cosi::Resource;
use ichor_upgrade::kubernetes::Component;
use ichor_yaml_edit::File;
use serde_json::{Value, json};

use super::cosi::resource;
use crate::lock;
use crate::node::Node;
use crate::static_pods::extra_args;

/// The resources of `kind`, if this module implements it.
pub(super) fn resources(node: &Node, namespace: &str, kind: &str) -> Option<Vec<Resource>> {
    let make = |id: &str, spec: Value| resource(namespace, kind, id, Vec::new(), spec.to_string());
    Some(match (namespace, kind) {
        ("k8s", "StaticPodStatuses.kubernetes.talos.dev") => {
            let statuses = Component::ALL.into_iter().filter_map(|component| {
                let (image, has_started) = node.running_image(component).filter(|_| node.has_static_pods())?;
                let ready = has_started && !node.unready_pods().contains(&component.name());
                let status = json!({
                    "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }}],
                    "containerStatuses": [{"name": component.name(), "image": image, "ready": ready}],
                });
                Some(make(&format!("kube-system/{component}-{}", node.host_name()), status))
            });
            statuses.collect()
        }
        ("controlplane", "Manifests.kubernetes.talos.dev") => {
            let all = manifests(node).into_iter().map(|(owner, id, objects)| {
                let mut manifest = make(&id, objects);
                manifest.metadata.get_or_insert_default().owner = format!("k8s.{owner}Controller");
                manifest
            });
            all.collect()
        }
        _ => {
            let (program, .., id) = COMPONENTS
                .into_iter()
                .find(|c| (c.1, c.2) == (namespace, kind))?;
            let images = node
                .kubernetes_images()
                .into_iter()
                .filter(|(c, _)| c.name() == program);
            let settings = images.map(|(component, image)| match component {
                Component::Proxy => json!({"proxyEnabled": true, "proxyImage": image}),
                Component::ApiServer => api_server(node, &image),
                _ => json!({"image": image}),
            });
            settings.map(|spec| make(id, spec)).collect()
        }
    })
}

fn api_server(node: &Node, image: &str) -> Value {
    let flags = extra_args(
        &node.active_config(),
        "/cluster/apiServer",
        "KubeAPIServerConfig",
    );
    let flags: Value = flags
        .into_iter()
        .map(|(name, value)| (name, json!({"values": [value]})))
        .collect();
    // Only an in-memory machine has an API server at its own address.
    let port = node
        .cluster()
        .filter(|cluster| cluster.switch.is_some())
        .map(|_| 6443);
    json!({"image": image, "localPort": port, "extraArgs": flags})
}

/// The owner, ID and objects of each manifest.
fn manifests(node: &Node) -> Vec<(&'static str, String, Value)> {
    let Some(proxy) = node.kubernetes_images().remove(&Component::Proxy) else {
        return Vec::new();
    };
    let corefile = json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": {"name": "coredns", "namespace": "kube-system"},
        "data": {"Corefile": ".:53 {}"},
    });
    let coredns = workload("Deployment", "coredns", "registry.example/coredns:v1.14.2");
    let mut all = vec![
        (
            "Manifest",
            "10-kube-proxy".to_owned(),
            json!([workload("DaemonSet", "kube-proxy", &proxy)]),
        ),
        (
            "Manifest",
            "11-core-dns".to_owned(),
            json!([coredns, corefile]),
        ),
    ];
    let parse = |text: &str| {
        File::read(text)
            .map(|file| file.values())
            .unwrap_or_default()
    };
    for document in parse(&node.active_config()) {
        if document["kind"] == "KubeInlineManifestConfig" {
            let text = |field: &str| document[field].as_str().unwrap_or_default();
            all.push((
                "ExtraManifest",
                format!("99-{}", text("name")),
                parse(text("manifest")).into(),
            ));
        }
    }
    all
}

fn workload(kind: &str, name: &str, image: &str) -> Value {
    json!({
        "apiVersion": "apps/v1", "kind": kind,
        "metadata": {"name": name, "namespace": "kube-system"},
        "spec": {
            "selector": {"matchLabels": {"k8s-app": name}},
            "template": {
                "metadata": {"labels": {"k8s-app": name}},
                "spec": {"containers": [{"name": name, "image": image}], "terminationGracePeriodSeconds": 0},
            },
        },
    })
}

/// The administrator's kubeconfig as a gzipped tar archive.
pub(super) fn kubeconfig(node: &Node) -> std::io::Result<Vec<u8>> {
    let text = lock(&node.kubernetes).kubeconfig.clone();
    let mut archive = tar::Builder::new(flate2::write::GzEncoder::new(
        Vec::new(),
        flate2::Compression::fast(),
    ));
    let mut header = tar::Header::new_ustar();
    header.set_size(text.len() as u64);
    archive.append_data(&mut header, "kubeconfig", text.as_bytes())?;
    archive.into_inner()?.finish()
}
