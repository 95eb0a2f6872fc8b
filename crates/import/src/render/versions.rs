//! Writes the cluster's versions into a configuration.

use ichor_api::MachineRole;
use ichor_machine_config::patch_text::documents;
use ichor_upgrade::Version;
use ichor_upgrade::kubernetes::{Component, retag};
use ichor_yaml_edit::File;

/// `text` with the component images of `kubernetes`, and with `installer`.
pub fn set(
    mut text: String,
    role: MachineRole,
    kubernetes: &Version,
    installer: &str,
) -> Option<String> {
    let parsed: Vec<_> = documents(&text)
        .ok()?
        .into_iter()
        .map(|(_, value)| value)
        .collect();
    let uses_documents = Component::ApiServer.locate(&parsed)?.1.is_empty();
    for component in Component::ALL {
        let (document, path) = component.locate(&parsed)?;
        let image = match (component, component.image(&parsed)) {
            (_, Some(image)) => retag(image, kubernetes),
            (Component::Kubelet, None) => format!("ghcr.io/siderolabs/kubelet:{kubernetes}"),
            // The older form would bring back a component whose document was deleted.
            _ if role == MachineRole::Worker || (uses_documents && !path.is_empty()) => continue,
            _ => format!("registry.k8s.io/{component}:{kubernetes}"),
        };
        text = File::read(&text)?.set(document, &[path, &["image"]].concat(), &image.into())?;
    }
    let file = File::read(&text)?;
    let (document, path): (_, &[&str]) = match file.find(Some("UnattendedInstallConfig")) {
        Some(document) => (document, &["installer", "image"]),
        None => (file.find(None)?, &["machine", "install", "image"]),
    };
    file.set(document, path, &installer.into())
}
