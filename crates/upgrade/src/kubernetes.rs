//! The Kubernetes components in a machine configuration, and their images.

pub mod removed;

use serde_json::Value;

use crate::{Minor, Version};

/// A part of Kubernetes whose image Talos configures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, derive_more::Display)]
#[display("{}", self.name())]
#[allow(missing_docs, reason = "the names are those of Kubernetes")]
pub enum Component {
    ApiServer,
    ControllerManager,
    Scheduler,
    Proxy,
    Kubelet,
}

impl Component {
    /// Every component, in the order of an upgrade.
    pub const ALL: [Self; 5] = [
        Self::ApiServer,
        Self::ControllerManager,
        Self::Scheduler,
        Self::Proxy,
        Self::Kubelet,
    ];

    /// The name of the program.
    pub fn name(self) -> &'static str {
        match self {
            Self::ApiServer => "kube-apiserver",
            Self::ControllerManager => "kube-controller-manager",
            Self::Scheduler => "kube-scheduler",
            Self::Proxy => "kube-proxy",
            Self::Kubelet => "kubelet",
        }
    }

    /// Whether the component runs as a static pod on each control plane.
    pub fn is_static_pod(self) -> bool {
        self <= Self::Scheduler
    }

    /// The index of the document that configures the component, and the path within it.
    /// Talos 1.14 accepts both layouts, so its version does not determine the location.
    pub fn locate(self, documents: &[Value]) -> Option<(usize, &'static [&'static str])> {
        let (kind, legacy): (_, &[_]) = match self {
            Self::ApiServer => ("KubeAPIServerConfig", &["cluster", "apiServer"]),
            Self::ControllerManager => (
                "KubeControllerManagerConfig",
                &["cluster", "controllerManager"],
            ),
            Self::Scheduler => ("KubeSchedulerConfig", &["cluster", "scheduler"]),
            Self::Proxy => ("KubeProxyConfig", &["cluster", "proxy"]),
            Self::Kubelet => ("KubeletConfig", &["machine", "kubelet"]),
        };
        if let Some(index) = documents.iter().position(|d| d["kind"] == kind) {
            return Some((index, &[]));
        }
        let is_legacy = |d: &Value| d.is_object() && d["kind"].is_null();
        Some((documents.iter().position(is_legacy)?, legacy))
    }

    fn settings(self, documents: &[Value]) -> Option<&Value> {
        let (index, path) = self.locate(documents)?;
        path.iter()
            .try_fold(&documents[index], |value, key| value.get(key))
    }

    /// The image, unless the configuration leaves it to Talos' default.
    pub fn image(self, documents: &[Value]) -> Option<&str> {
        self.settings(documents)?["image"]
            .as_str()
            .filter(|image| !image.is_empty())
    }

    /// Checks a change of this component against Kubernetes' version skew policy.
    pub fn check_path(self, from: &Version, to: &Version) -> Result<(), PathError> {
        let limit = if self.is_static_pod() { 1 } else { 3 };
        if to.minor() < from.minor() {
            Err(PathError::Downgrade(self, from.clone()))
        } else if to.minor() > Minor(from.minor().0, from.minor().1.saturating_add(limit)) {
            Err(PathError::TooOld(self, from.clone()))
        } else {
            Ok(())
        }
    }
}

/// Why a component cannot change to a version.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum PathError {
    /// The component is newer.
    #[error("{0} is at {1}, and cannot be downgraded")]
    Downgrade(Component, Version),
    /// A minor version would be skipped.
    #[error("{0} is at {1}. Upgrade one minor version at a time")]
    TooOld(Component, Version),
}

/// The repository, the tag without its variant, and the kubelet's variant.
fn split(image: &str) -> (&str, &str, &str) {
    let (repository, tag) = crate::image::split(image);
    let tag = tag.unwrap_or_default();
    let version = ["-fat", "-slim"]
        .iter()
        .find_map(|variant| tag.strip_suffix(variant))
        .unwrap_or(tag);
    (repository, version, &tag[version.len()..])
}

/// The version in an image's tag.
pub fn image_version(image: &str) -> Option<Version> {
    split(image).1.parse().ok()
}

/// The same repository and variant at `version`. A digest of another version is dropped.
pub fn retag(image: &str, version: &Version) -> String {
    if image_version(image).as_ref() == Some(version) {
        return image.to_owned();
    }
    let (repository, _, variant) = split(image);
    format!("{repository}:{version}{variant}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retagging_keeps_the_repository_and_the_variant() {
        for (old, new) in [
            (
                "mirror.example:5000/k8s/kubelet:v1.36.3-fat",
                "mirror.example:5000/k8s/kubelet:v1.37.0-fat",
            ),
            (
                "kubelet:v1.37.0-rc.1-slim@sha256:ab",
                "kubelet:v1.37.0-slim",
            ),
            (
                "mirror.example:5000/kubelet",
                "mirror.example:5000/kubelet:v1.37.0",
            ),
            ("kubelet:v1.37.0@sha256:ab", "kubelet:v1.37.0@sha256:ab"),
        ] {
            assert_eq!(retag(old, &"1.37.0".parse().unwrap()), new);
        }
    }

    #[test]
    fn only_node_components_may_lag_by_several_minor_versions() {
        let allowed = |component: Component| {
            [33, 34, 35, 36, 37, 38].map(|minor| {
                component
                    .check_path(
                        &format!("1.{minor}.2").parse().unwrap(),
                        &"1.37.0".parse().unwrap(),
                    )
                    .is_ok()
            })
        };
        assert_eq!(
            allowed(Component::Scheduler),
            [false, false, false, true, true, false]
        );
        assert_eq!(
            allowed(Component::Kubelet),
            [false, true, true, true, true, false]
        );
    }
}
