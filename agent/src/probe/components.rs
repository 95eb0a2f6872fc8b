//! Reads and edits the images of a machine's Kubernetes components.

use std::collections::BTreeMap;

use ichor_talos::{CallError, TalosClient};
use ichor_text::printable;
use ichor_upgrade::Version;
use ichor_upgrade::kubernetes::{Component, retag};
use ichor_yaml_edit::File;
use serde_json::Value;

pub type Images = BTreeMap<Component, String>;

/// Never quotes the configuration.
#[derive(Debug, thiserror::Error)]
pub enum ComponentError {
    #[error("{}", printable(&.0.to_string()))]
    Talos(#[from] CallError),
    #[error("the machine configuration is not valid YAML")]
    Unreadable,
    #[error(
        "the image of {0} cannot be edited, because its YAML uses an alias or an unexpected type"
    )]
    Uneditable(Component),
    #[error("the image of {0} has no version tag. Add one, such as v1.36.3")]
    Untagged(Component),
    #[error("Talos reports no image for {0}")]
    Missing(Component),
}

impl From<ComponentError> for ichor_api::obstacle::Obstacle {
    fn from(error: ComponentError) -> Self {
        Self::preflight(error)
    }
}

/// The image of each enabled component, including those that the configuration omits.
pub async fn enabled(talos: &TalosClient) -> Result<Images, ComponentError> {
    let images =
        futures::future::try_join_all(Component::ALL.map(|c| talos.kubernetes_image(c.name())))
            .await?;
    Ok(Component::ALL
        .into_iter()
        .zip(images)
        .filter_map(|(c, image)| Some((c, image?)))
        .collect())
}

/// The configuration with each omitted image set to the running one, or `None` if it omits none.
/// Otherwise a Talos upgrade would change those images to its own defaults.
pub async fn pinned(
    talos: &TalosClient,
    configuration: &str,
) -> Result<Option<String>, ComponentError> {
    let enabled = enabled(talos).await?;
    if !enabled.contains_key(&Component::Kubelet) {
        return Err(ComponentError::Missing(Component::Kubelet));
    }
    edit(configuration, &enabled, &Component::ALL, str::to_owned)
}

/// The configuration with `components` at `version`, or `None` if it needs no change.
pub fn upgraded(
    configuration: &str,
    enabled: &Images,
    components: &[Component],
    version: &Version,
) -> Result<Option<String>, ComponentError> {
    edit(configuration, enabled, components, |image| {
        retag(image, version)
    })
}

pub fn documents(configuration: &str) -> Result<Vec<Value>, ComponentError> {
    Ok(File::read(configuration)
        .ok_or(ComponentError::Unreadable)?
        .values())
}

fn edit(
    configuration: &str,
    enabled: &Images,
    components: &[Component],
    change: impl Fn(&str) -> String,
) -> Result<Option<String>, ComponentError> {
    let documents = documents(configuration)?;
    let mut edited: Option<String> = None;
    for &component in components {
        let written = component.image(&documents);
        let wanted = written
            .or(enabled.get(&component).map(String::as_str))
            .map(&change);
        if wanted.as_deref() == written {
            continue;
        }
        let text = component.locate(&documents).and_then(|(index, path)| {
            let file = File::read(edited.as_deref().unwrap_or(configuration))?;
            file.set(index, &[path, &["image"]].concat(), &wanted.into())
        });
        edited = Some(text.ok_or(ComponentError::Uneditable(component))?);
    }
    Ok(edited)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIXED: &str = "version: v1alpha1\nmachine:\n  type: controlplane\ncluster:\n  apiServer:\n    image: mirror.example/api:v1.36.3 # ours\n  proxy:\n    disabled: true\n---\napiVersion: v1alpha1\nkind: KubeletConfig\nimage: kubelet:v1.36.3-slim\n";

    #[test]
    fn an_upgrade_changes_only_the_tags() {
        let upgrade = |text: &str| {
            upgraded(
                text,
                &Images::new(),
                &Component::ALL,
                &"1.37.0".parse().unwrap(),
            )
            .unwrap()
        };
        let expected = MIXED.replace("v1.36.3", "v1.37.0");
        assert_eq!(upgrade(&expected), None);
        assert_eq!(upgrade(MIXED), Some(expected));
    }

    #[test]
    fn only_omitted_images_of_enabled_components_are_pinned() {
        let enabled = [Component::ApiServer, Component::Scheduler]
            .map(|c| (c, format!("{c}:v1.36.0")))
            .into();
        let pinned = edit(MIXED, &enabled, &Component::ALL, str::to_owned)
            .unwrap()
            .unwrap();
        let mut expected = documents(MIXED).unwrap();
        expected[0]["cluster"]["scheduler"]["image"] = "kube-scheduler:v1.36.0".into();
        assert_eq!(documents(&pinned).unwrap(), expected);
    }
}
