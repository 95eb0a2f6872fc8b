//! The Kubernetes components of a simulated machine follow the images in its configuration.

use std::collections::BTreeMap;

use ichor_upgrade::kubernetes::{Component, image_version};

use super::lock;
use super::node::{Node, Role};
use super::options::TalosVersion;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub(super) struct Kubernetes {
    components: BTreeMap<Component, Process>,
    /// Static pods crash if their image contains this text.
    broken: Option<String>,
    pub(super) kubeconfig: String,
}

#[derive(Debug)]
struct Process {
    image: String,
    /// The previous image, and when it was replaced.
    replaced: Option<(String, Instant)>,
}

impl Node {
    /// The image of each component in the active configuration, or else Talos' default.
    pub fn kubernetes_images(&self) -> BTreeMap<Component, String> {
        let documents = super::documents(&self.active_config());
        let default = if self.version() < TalosVersion::V1_14 {
            "v1.36.3"
        } else {
            "v1.37.0"
        };
        let runs = |c: &Component| self.role == Role::ControlPlane || *c == Component::Kubelet;
        let image = |c: Component| {
            c.image(&documents)
                .map_or_else(|| format!("registry.example/{c}:{default}"), str::to_owned)
        };
        Component::ALL
            .into_iter()
            .filter(runs)
            .map(|c| (c, image(c)))
            .collect()
    }

    pub(super) fn forget_images(&self) {
        lock(&self.kubernetes).components.clear();
    }

    /// Restarts the components whose images have changed.
    pub(super) fn sync_kubernetes(&self) {
        let images = self.kubernetes_images();
        let mut state = lock(&self.kubernetes);
        for (component, image) in images {
            let process = state.components.entry(component).or_insert(Process {
                image: image.clone(),
                replaced: None,
            });
            if process.image != image {
                process.replaced =
                    Some((std::mem::replace(&mut process.image, image), Instant::now()));
            }
        }
    }

    /// The image that a static pod runs, and whether that image has started.
    pub fn running_image(&self, component: Component) -> Option<(String, bool)> {
        let (state, restart) = (lock(&self.kubernetes), self.timings().static_pod_restart);
        let Process { image, replaced } = state
            .components
            .get(&component)
            .filter(|_| component.is_static_pod())?;
        let (image, has_started) = match replaced {
            // The old pod stays ready until the kubelet notices the change.
            Some((old, at)) if at.elapsed() < restart / 3 => (old, true),
            Some((_, at)) => (image, at.elapsed() >= restart),
            None => (image, true),
        };
        let crashes = state
            .broken
            .as_ref()
            .is_some_and(|part| image.contains(part));
        Some((image.clone(), has_started && !crashes))
    }

    /// Whether the static pod of `program` is down because of its image.
    pub(super) fn awaits_image(&self, program: &str) -> bool {
        let component = Component::ALL.into_iter().find(|c| c.name() == program);
        component
            .and_then(|c| self.running_image(c))
            .is_some_and(|(_, has_started)| !has_started)
    }

    pub(super) fn kubelet_version(&self) -> String {
        let state = lock(&self.kubernetes);
        let version = state
            .components
            .get(&Component::Kubelet)
            .and_then(|kubelet| image_version(&kubelet.image));
        version
            .map(|version| version.to_string())
            .unwrap_or_default()
    }

    pub(super) fn has_broken_kubelet(&self) -> bool {
        let state = lock(&self.kubernetes);
        let kubelet = state.components.get(&Component::Kubelet);
        kubelet
            .zip(state.broken.as_ref())
            .is_some_and(|(kubelet, part)| kubelet.image.contains(part))
    }

    /// Makes the kubelet and the static pods crash while their image contains `part`.
    pub fn break_image(&self, part: Option<&str>) {
        lock(&self.kubernetes).broken = part.map(str::to_owned);
    }

    /// Sets the response to the `Kubeconfig` call.
    pub fn set_kubeconfig(&self, text: &str) {
        text.clone_into(&mut lock(&self.kubernetes).kubeconfig);
    }
}
