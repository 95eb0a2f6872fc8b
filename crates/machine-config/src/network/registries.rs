//! Finds the registries whose settings differ between two configurations.

use std::collections::BTreeSet;

use ichor_api::recovery::{LossKind, Recovery};
use ichor_rollout::stored::map_of;
use serde_json::Value;

use crate::config::Config;
use crate::risk::{covers, table};
use crate::schema::LEGACY;

/// Whether the field or document `map` decides how a machine reaches registries.
pub fn is_part(map: &str) -> bool {
    covers(table::REGISTRIES, map)
}

/// Whether the field or document `map` can set a proxy, which the machine uses from its next boot on.
pub fn can_set_proxy(map: &str) -> bool {
    covers(table::ENVIRONMENT, map)
}

/// Whether the environment in `config` has a proxy.
pub fn has_proxy(config: &str) -> bool {
    Config::parse(config).is_some_and(|config| {
        let environments = [(LEGACY, "machine.env"), ("EnvironmentConfig", "variables")];
        let mut all = environments
            .iter()
            .filter_map(|(kind, path)| config.field(kind, path));
        all.any(sets_proxy)
    })
}

/// Whether `value` has a variable such as `https_proxy`.
pub(crate) fn sets_proxy(value: &Value) -> bool {
    value.to_string().to_lowercase().contains("_proxy\":")
}

/// Whether the entry `title` can have caused the losses in `record`. A registry responded just before
/// its settings or the proxy changed, so no other entry explains a failed pull.
pub fn can_explain(record: &Recovery, title: &str) -> bool {
    let has_other_loss = record
        .losses
        .iter()
        .any(|loss| loss.kind != LossKind::ImagePull);
    has_other_loss || is_part(map_of(title)) || can_set_proxy(map_of(title))
}

/// A change of mirrors, credentials or trusted certificates.
pub struct RegistryChange {
    /// The hosts whose settings differ. `*` stands for all.
    pub hosts: BTreeSet<String>,
    /// The image of the kubelet, which no pod names.
    pub kubelet_image: Option<String>,
    /// Whether the machine asks Talos' image cache first, whose "not found" hides most other errors.
    pub has_image_cache: bool,
    settings: Vec<(String, Value)>,
}

impl RegistryChange {
    /// A change that affects every registry of the machine with `config`.
    pub fn of_all(config: &str) -> Self {
        Self {
            hosts: ["*".to_owned()].into(),
            kubelet_image: Config::parse(config).as_ref().and_then(kubelet_image),
            has_image_cache: false,
            settings: Vec::new(),
        }
    }

    /// The change between two configurations, if there is one.
    pub fn between(before: &str, after: &str) -> Option<Self> {
        let (before, after) = (Config::parse(before)?, Config::parse(after)?);
        let (old, new) = (settings(&before), settings(&after));
        let all = old.iter().chain(&new);
        let changed = all.filter(|setting| old.contains(setting) != new.contains(setting));
        let hosts: BTreeSet<_> = changed.map(|(host, _)| host.clone()).collect();
        (!hosts.is_empty()).then(|| Self {
            hosts,
            kubelet_image: kubelet_image(&before),
            has_image_cache: has_image_cache(&after),
            settings: new,
        })
    }

    /// Whether the settings of `host` apply to pulls from `registry`, also as those of its mirror.
    pub fn applies(&self, host: &str, registry: &str) -> bool {
        let is_mirror = |(name, setting): &(String, Value)| {
            (name == registry || name == "*")
                && setting["endpoints"]
                    .to_string()
                    .contains(&format!("://{host}"))
        };
        ["*", registry].contains(&host)
            || (registry == "docker.io" && host.ends_with(".docker.io"))
            || self.settings.iter().any(is_mirror)
    }
}

fn has_image_cache(config: &Config) -> bool {
    let enabled = config.field("ImageCacheConfig", "local.enabled");
    let enabled = enabled.or(config.field(LEGACY, "machine.features.imageCache.localEnabled"));
    enabled.is_some_and(|enabled| enabled == true)
}

fn kubelet_image(config: &Config) -> Option<String> {
    let image = config.field("KubeletConfig", "image");
    let image = image.or(config.field(LEGACY, "machine.kubelet.image"));
    image?.as_str().map(str::to_owned)
}

/// Each setting with its host.
fn settings(config: &Config) -> Vec<(String, Value)> {
    let documents = config.iter().filter(|(entry, _)| is_part(&entry.map));
    let documents = documents.map(|(entry, content)| match entry.map.as_str() {
        "TrustedRootsConfig" => ("*".to_owned(), content.clone()),
        _ => (entry.key, content.clone()),
    });
    let maps = ["machine.registries.mirrors", "machine.registries.config"].into_iter();
    let maps = maps.filter_map(|path| config.field(LEGACY, path)?.as_object());
    documents.chain(maps.flat_map(Clone::clone)).collect()
}

/// The repository of an image, with its registry: `docker.io/library/nginx` for `nginx:1`.
pub fn repository(image: &str) -> String {
    let name = image.split('@').next().unwrap_or_default();
    let untagged = name.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    let name = untagged.map_or(name, |(name, _)| name);
    match name.split_once('/') {
        Some((host, _)) if host.contains(['.', ':']) || host == "localhost" => name.to_owned(),
        Some(_) => format!("docker.io/{name}"),
        None => format!("docker.io/library/{name}"),
    }
}
