//! Sets the Kubernetes images and the Talos installer of a join configuration to the cluster's.
//!
//! The installer is set if the TalosCluster has `spec.talos.version`, or `spec.upgrades.installers` selects the
//! machine. Its tag is the lowest version of the healthy control planes. Talos 1.14 has no generic installer, so the
//! Image Factory's empty schematic takes its place.

use ichor_api::MachineRole;
use ichor_machine_config::patch_text::documents;
use ichor_machine_config::validate;
use ichor_upgrade::kubernetes::{Component, image_version, retag};
use ichor_upgrade::{Installer, Version, compatibility};
use ichor_yaml_edit::File;
use serde_json::Value;

use super::fit::Misfit;

/// `text` with the component images of the configuration `peer`.
pub(super) fn with_images(text: &str, peer: &str, role: MachineRole) -> Result<String, Misfit> {
    let parse = |text| -> Vec<Value> {
        documents(text)
            .into_iter()
            .flatten()
            .map(|(_, value)| value)
            .collect()
    };
    let (own, peer) = (parse(text), parse(peer));
    let mut text = text.to_owned();
    for component in Component::ALL {
        if (role == MachineRole::ControlPlane || component == Component::Kubelet)
            && let Some(image) = component.image(&peer)
            && component.image(&own) != Some(image)
            && let Some((document, path)) = component.locate(&own)
        {
            text = set(&text, document, &[path, &["image"]].concat(), image)?;
        }
    }
    Ok(text)
}

/// `text` for a worker that is pinned to Talos `pin`. If that Talos is too old for the cluster's kubelet,
/// the worker gets the newest of the `known` versions that fits.
pub(super) fn for_pin(
    text: &str,
    pin: &Version,
    known: impl Iterator<Item = Version>,
) -> Result<String, Misfit> {
    validate(text, &pin.to_string())
        .map_err(|error| Misfit::Pin(pin.clone(), error.to_string()))?;
    let documents = File::read(text).ok_or(Misfit::Unreadable)?.values();
    let (kubelet, limit) = (Component::Kubelet, compatibility::kubernetes(pin.minor()).1);
    let is_too_new = |image: &&str| image_version(image).is_some_and(|v| v.minor() > limit);
    let image = kubelet.image(&documents).filter(is_too_new);
    let fitting = known.filter(|version| version.minor() == limit).max();
    let fitting = fitting.or(format!("{limit}.0").parse().ok());
    match (image, fitting, kubelet.locate(&documents)) {
        (Some(image), Some(version), Some((document, path))) => set(
            text,
            document,
            &[path, &["image"]].concat(),
            &retag(image, &version),
        ),
        _ => Ok(text.to_owned()),
    }
}

/// The document and path at which a configuration names its installer.
fn installer_path(file: &File<'_>) -> Option<(usize, &'static [&'static str])> {
    match file.find(Some("UnattendedInstallConfig")) {
        Some(document) => Some((document, &["installer", "image"])),
        None => Some((file.find(None)?, &["machine", "install", "image"])),
    }
}

pub(super) fn installer(file: &File<'_>) -> Option<Installer> {
    let (document, path) = installer_path(file)?;
    file.text(document, path)
        .filter(|image| !image.is_empty())
        .map(Installer::parse)
}

/// `text` with an installer of `version`, from `repository` or else from its own. Without either,
/// Talos installs the version that it booted.
pub(super) fn with_installer(
    text: &str,
    repository: Option<&str>,
    version: &Version,
    platform: &str,
) -> Result<String, Misfit> {
    let file = File::read(text).ok_or(Misfit::Unreadable)?;
    let (document, path) = installer_path(&file).ok_or(Misfit::Unreadable)?;
    let own = installer(&file);
    let mut wanted = match (repository, &own) {
        (Some(repository), _) => Installer::parse(&format!("{repository}:{version}")),
        (None, Some(own)) => own.at(&own.repository, version),
        (None, None) => return Ok(text.to_owned()),
    };
    if repository.is_none() && wanted.is_discontinued() {
        wanted = Installer::without_customizations(platform, version);
    }
    // A matching image keeps its digest.
    if own.is_some_and(|own| own.repository == wanted.repository && own.version == wanted.version) {
        return Ok(text.to_owned());
    }
    set(text, document, path, &wanted.image)
}

fn set(text: &str, document: usize, path: &[&str], image: &str) -> Result<String, Misfit> {
    let file = File::read(text).ok_or(Misfit::Unreadable)?;
    file.set(document, path, &image.into())
        .ok_or_else(|| Misfit::Uneditable(path.join(".")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_installer_gets_the_version_and_keeps_its_repository() {
        for layout in [
            "machine:\n  install:\n    image: ",
            "kind: UnattendedInstallConfig\ninstaller:\n  image: ",
        ] {
            for (own, repository, expected) in [
                (
                    "host:5000/a:v1.11.0@sha256:ab",
                    None,
                    Some("host:5000/a:v1.14.1"),
                ),
                ("a:v1.14.1@sha256:ab", None, Some("a:v1.14.1@sha256:ab")),
                ("a:v1.14.1", Some("b"), Some("b:v1.14.1")),
                (
                    "ghcr.io/siderolabs/installer:v1.13.9",
                    None,
                    Some(
                        "factory.talos.dev/aws-installer/376567988ad370138ad8b2698212367b8edcb69b5fd68c80be1f2ec7d603b4ba:v1.14.1",
                    ),
                ),
                ("", Some("b"), Some("b:v1.14.1")),
                ("", None, None),
            ] {
                let text = with_installer(
                    &format!("{layout}'{own}'\n"),
                    repository,
                    &"v1.14.1".parse().unwrap(),
                    "aws",
                )
                .unwrap();
                let image = installer(&File::read(&text).unwrap()).map(|found| found.image);
                assert_eq!(image.as_deref(), expected);
            }
        }
    }

    #[test]
    fn an_omitted_image_does_not_fall_back_to_the_default_of_talos() {
        let peer = "machine: {kubelet: {image: kubelet}}\ncluster: {apiServer: {image: server}}\n";
        let text = with_images("machine:\n  type: worker\n", peer, MachineRole::Worker).unwrap();
        assert!(
            text.contains("image: kubelet") && !text.contains("server"),
            "{text}"
        );
    }
}
