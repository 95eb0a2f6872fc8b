//! Divides a configuration into entries, the units that are recorded, applied and reverted.
//!
//! An entry is a document, a field of one of the [`SECTIONS`], or a key of one of the [`MAPS`].
//! A section or map is itself an entry only while a patch deletes it.

use ichor_api::MachineRole;

use ichor_api::machine::ConfigurationEntry;
pub use ichor_rollout::stored::title;

use crate::schema::{self, LEGACY, Shape, Type};

const SECTIONS: [&str; 11] = [
    "",
    "machine",
    "machine.features",
    "machine.kernel",
    "machine.kubelet",
    "machine.network",
    "cluster",
    "cluster.apiServer",
    "cluster.controllerManager",
    "cluster.etcd",
    "cluster.scheduler",
];

const MAPS: [&str; 17] = [
    "machine.sysctls",
    "machine.sysfs",
    "machine.nodeLabels",
    "machine.nodeAnnotations",
    "machine.kubelet.extraArgs",
    "machine.kubelet.extraConfig",
    "machine.kubelet.extraConfig.featureGates",
    "machine.kubelet.extraConfig.evictionHard",
    "machine.kubelet.extraConfig.evictionSoft",
    "machine.kubelet.extraConfig.evictionSoftGracePeriod",
    "machine.kubelet.extraConfig.evictionMinimumReclaim",
    "machine.kubelet.extraConfig.systemReserved",
    "machine.kubelet.extraConfig.kubeReserved",
    "cluster.apiServer.extraArgs",
    "cluster.controllerManager.extraArgs",
    "cluster.scheduler.extraArgs",
    "cluster.etcd.extraArgs",
];

/// Settings that Talos 1.14 and 1.15 moved: the old path, the new kind and its field. A patch may use either
/// form, and the value is written where the machine keeps it.
pub const MOVED: [(&str, &str, &str); 14] = [
    ("machine.sysctls", "SysctlConfig", "params"),
    ("machine.sysfs", "SysfsConfig", "params"),
    ("machine.nodeLabels", "KubeNodeConfig", "labels"),
    ("machine.nodeAnnotations", "KubeNodeConfig", "annotations"),
    ("machine.kubelet.extraArgs", "KubeletConfig", "extraArgs"),
    ("machine.kubelet.extraConfig", "KubeletConfig", "config"),
    (
        "cluster.apiServer.certSANs",
        "KubeAPIServerConfig",
        "certExtraSANs",
    ),
    (
        "cluster.apiServer.extraArgs",
        "KubeAPIServerConfig",
        "extraArgs",
    ),
    (
        "cluster.controllerManager.extraArgs",
        "KubeControllerManagerConfig",
        "extraArgs",
    ),
    (
        "cluster.scheduler.extraArgs",
        "KubeSchedulerConfig",
        "extraArgs",
    ),
    ("cluster.etcd.extraArgs", "EtcdMemberConfig", "extraArgs"),
    ("cluster.etcd.image", "EtcdMemberConfig", "image"),
    (
        "cluster.etcd.advertisedSubnets",
        "EtcdMemberConfig",
        "advertisedSubnets",
    ),
    (
        "cluster.etcd.listenSubnets",
        "EtcdMemberConfig",
        "listenSubnets",
    ),
];

/// The row of [`MOVED`] for the setting that is or holds the dotted `path`.
pub(crate) fn moved(path: &str) -> Option<&'static (&'static str, &'static str, &'static str)> {
    let mut rows = MOVED.iter();
    rows.find(|(setting, kind, _)| is_within(path, setting) && !schema::is_hidden(kind))
}

/// The parts of `cluster` that workers use.
pub(crate) const SHARED_WITH_WORKERS: [&str; 5] = [
    "cluster.clusterName",
    "cluster.controlPlane",
    "cluster.discovery",
    "cluster.externalCloudProvider",
    "cluster.network",
];

/// A place in a machine configuration.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Entry {
    /// The path of a field or map, or the kind of a document.
    pub map: String,
    /// The map key or document name, if any.
    pub key: String,
}

impl Entry {
    /// The entry with this path and key.
    pub fn new(map: impl Into<String>, key: impl Into<String>) -> Self {
        Self {
            map: map.into(),
            key: key.into(),
        }
    }

    /// The entry that `recorded` describes.
    pub fn of(recorded: &ConfigurationEntry) -> Self {
        // The first record format had an entry for each list item.
        let has_key = recorded.is_document() || MAPS.contains(&recorded.map.as_str());
        Self::new(
            &recorded.map,
            if has_key { recorded.key.as_str() } else { "" },
        )
    }

    /// The name of the entry in messages.
    pub fn title(&self) -> String {
        title(&self.map, &self.key)
    }

    /// Whether the entry is a document.
    pub fn is_document(&self) -> bool {
        self.map.starts_with(char::is_uppercase)
    }

    /// Whether patches are merged into the machine's value, so that it has parts of both.
    pub fn is_merged(&self) -> bool {
        matches!(self.ty().shape, Shape::Struct | Shape::Map | Shape::List) || self.is_container()
    }

    /// Whether machines of `role` use the entry.
    pub fn applies_to(&self, role: MachineRole) -> bool {
        match self.map.as_str() {
            _ if role == MachineRole::ControlPlane => true,
            "machine.features.kubernetesTalosAPIAccess" => false,
            map if map.starts_with("cluster.") => SHARED_WITH_WORKERS.contains(&map),
            _ => !(self.is_document() && self.ty().is("controlPlane")),
        }
    }

    /// Whether the entry is a whole section or map.
    pub(crate) fn is_container(&self) -> bool {
        self.key.is_empty() && SECTIONS.iter().chain(&MAPS).any(|path| *path == self.map)
    }

    /// The entry for `key` in this section or map.
    pub(crate) fn child(&self, key: &str) -> Self {
        let path = if self.map.is_empty() {
            key.to_owned()
        } else {
            format!("{}.{key}", self.map)
        };
        if MAPS.contains(&self.map.as_str()) && !MAPS.contains(&path.as_str()) {
            Self::new(&self.map, key)
        } else {
            Self::new(path, "")
        }
    }

    /// Whether the entry is one of the [`MOVED`] settings, or lies below one.
    pub(crate) fn is_moved(&self) -> bool {
        moved(&self.map).is_some()
    }

    /// Whether the entry is `part` of a [`Conflict`](crate::forms::Conflict), or lies above or below
    /// it. A moved setting never is, because it is written in the machine's form.
    pub fn overlaps(&self, part: &Self) -> bool {
        !self.is_moved() && (is_within(&self.map, &part.map) || is_within(&part.map, &self.map))
    }

    /// Whether `other` lies strictly below this entry. A component's image outlives its section.
    pub(crate) fn contains(&self, other: &Self) -> bool {
        self.key.is_empty()
            && self != other
            && is_within(&other.map, &self.map)
            && other.map.strip_prefix(&self.map) != Some(".image")
    }

    pub(crate) fn kind(&self) -> &str {
        if self.is_document() {
            &self.map
        } else {
            LEGACY
        }
    }

    /// The keys that lead from the entry's document to the entry.
    pub(crate) fn steps(&self) -> Vec<&str> {
        if self.is_document() {
            return Vec::new();
        }
        self.map
            .split('.')
            .chain([self.key.as_str()])
            .filter(|step| !step.is_empty())
            .collect()
    }

    /// The dotted path, as the risk table writes it.
    pub(crate) fn path(&self) -> String {
        if self.is_document() {
            self.map.clone()
        } else {
            self.steps().join(".")
        }
    }

    pub(crate) fn ty(&self) -> &'static Type {
        self.steps()
            .into_iter()
            .fold(schema::newest().child(self.kind()), Type::child)
    }

    /// The entry's type in one Talos version, if that version has it.
    pub(crate) fn type_in(&self, kinds: &'static Type) -> Option<&'static Type> {
        self.steps()
            .into_iter()
            .try_fold(kinds.field(self.kind())?, Type::field)
    }

    /// Whether the entry is a key of one of the kubelet's maps of strings.
    pub(crate) fn is_kubelet_string(&self) -> bool {
        !self.key.is_empty()
            && self
                .map
                .strip_prefix("machine.kubelet.extraConfig.")
                .is_some_and(|map| map != "featureGates")
    }
}

/// The fields of documents of `kind` that are [`MOVED`] settings, each with its entry.
pub(crate) fn moved_into(kind: &str) -> impl Iterator<Item = (&'static str, Entry)> {
    MOVED
        .iter()
        .filter(move |moved| moved.1 == kind && !schema::is_hidden(kind))
        .map(|(path, _, field)| (*field, Entry::new(*path, "")))
}

/// Whether the dotted `path` is `prefix` or lies below it.
pub(crate) fn is_within(path: &str, prefix: &str) -> bool {
    path.strip_prefix(prefix)
        .is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}
