//! Determines which version a component actually runs, and whether it is ready.

use ichor_api::obstacle::Obstacle;
use ichor_k8s::DirectReader;
use ichor_text::printable;
use ichor_upgrade::Version;
use ichor_upgrade::kubernetes::{Component, image_version};
use k8s_openapi::api::core::v1::{Node, Pod};

use super::inspect::Inspection;
use crate::probe::node::is_ready;
use crate::runtime::errors::chain;
use ichor_api::reason::Reason;

pub(super) struct Running {
    pub version: Option<Version>,
    pub is_ready: bool,
}

pub(super) fn not_ready(message: &str) -> Obstacle {
    Obstacle::new(Reason::ComponentNotReady, printable(message))
}

/// Checks that the enabled `components` are ready, and run `version` if one is given.
pub(super) async fn check(
    reader: &DirectReader,
    machine: &Inspection,
    components: &[Component],
    version: Option<&Version>,
) -> Result<(), Obstacle> {
    let mut components = components.to_vec();
    // Without its kubelet, no pod is ready either.
    components.sort_by_key(|component| *component != Component::Kubelet);
    for component in components
        .into_iter()
        .filter(|c| machine.images.contains_key(c))
    {
        let running = running(reader, machine, component).await?;
        if let Some(version) = version.filter(|v| running.version.as_ref() != Some(v)) {
            return Err(not_ready(&format!(
                "{component} has not started with {version}"
            )));
        }
        if !running.is_ready {
            return Err(not_ready(&format!("{component} is not ready")));
        }
        if let (Component::ApiServer, Some(Err(cause))) = (component, &machine.serving) {
            return Err(not_ready(&cause.to_string()));
        }
    }
    Ok(())
}

pub(super) async fn running(
    reader: &DirectReader,
    machine: &Inspection,
    component: Component,
) -> Result<Running, Obstacle> {
    let unknown = |error: &dyn std::error::Error| {
        not_ready(&format!("cannot check {component}: {}", chain(error)))
    };
    let node = machine
        .answer
        .node_name
        .as_deref()
        .ok_or_else(|| not_ready("Talos reports no Node name"))?;
    // Pods and Nodes keep their last status after the kubelet has stopped.
    let has_kubelet = !machine.answer.lacks.contains("kubelet not");
    match component {
        // Its pods change with the manifests.
        Component::Proxy => Ok(Running {
            version: machine
                .images
                .get(&component)
                .and_then(|image| image_version(image)),
            is_ready: true,
        }),
        Component::Kubelet => {
            let node = reader
                .get_cluster::<Node>(node)
                .await
                .map_err(|e| unknown(&e))?
                .unwrap_or_default();
            Ok(Running {
                is_ready: has_kubelet && is_ready(&node),
                version: node
                    .status
                    .and_then(|status| status.node_info?.kubelet_version.parse().ok()),
            })
        }
        _ => {
            // The mirror pod is more recent than Talos' copy, but admission can reject it.
            let name = format!("{component}-{node}");
            let selector = format!("metadata.name={name}");
            let mirror = reader
                .list::<Pod>("kube-system", Some(&selector))
                .await
                .map_err(|e| unknown(&e))?
                .pop();
            let (spec, status) = if let Some(pod) = mirror {
                (pod.spec, pod.status)
            } else {
                let status = machine.talos.static_pod_status(&name).await;
                (None, status.map_err(|e| unknown(&e))?)
            };
            let status = status.unwrap_or_default();
            let container = status.container_statuses.iter().flatten().next();
            // The runtime reports no tag for an image that is pinned by digest.
            let version = container.and_then(|c| {
                image_version(&c.image)
                    .or_else(|| image_version(spec.as_ref()?.containers.first()?.image.as_ref()?))
            });
            let mut conditions = status.conditions.iter().flatten();
            Ok(Running {
                version,
                is_ready: has_kubelet
                    && conditions.any(|c| c.type_ == "Ready" && c.status == "True"),
            })
        }
    }
}
