//! The resource types that `TYPE/NAME` arguments accept.

/// A resource type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// TalosCluster.
    Cluster,
    /// TalosMachine.
    Machine,
    /// Node.
    Node,
    /// TalosOperation.
    Operation,
    /// TalosConfigPatch.
    Patch,
}

impl Kind {
    /// The singular, plural and short names.
    fn names(self) -> [&'static str; 3] {
        match self {
            Self::Cluster => ["taloscluster", "talosclusters", "tcl"],
            Self::Machine => ["talosmachine", "talosmachines", "tm"],
            Self::Node => ["node", "nodes", "no"],
            Self::Operation => ["talosoperation", "talosoperations", "top"],
            Self::Patch => ["talosconfigpatch", "talosconfigpatches", "tcp"],
        }
    }

    /// The one of `kinds` that `text` names, with or without its API group.
    pub(super) fn find(text: &str, kinds: &[Self]) -> Option<Self> {
        let text = text.to_ascii_lowercase();
        let text = text.strip_suffix(".ichor.maesh.dev").unwrap_or(&text);
        let mut kinds = kinds.iter().copied();
        kinds.find(|kind| kind.names().contains(&text))
    }
}

impl std::fmt::Display for Kind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let [singular, _, short] = self.names();
        write!(f, "{singular} ({short})")
    }
}

/// An object name, as `NAME` or `TYPE/NAME`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Named {
    /// The name without its type.
    pub name: String,
    /// The type, if it was given.
    pub kind: Option<Kind>,
}

/// The types of `status`, `why`, `start`, `resume` and `cancel`.
pub(super) const STATUS: &[Kind] = &[
    Kind::Cluster,
    Kind::Machine,
    Kind::Node,
    Kind::Operation,
    Kind::Patch,
];
/// The types that `pause` and `rollback` act on.
pub(super) const PAUSE: &[Kind] = &[Kind::Operation, Kind::Cluster, Kind::Machine, Kind::Node];
/// The types that Git can manage.
pub(super) const DECLARED: &[Kind] = &[Kind::Machine, Kind::Cluster, Kind::Patch];
/// A machine, by its own name or that of its Node.
pub(super) const MACHINE_OR_NODE: &[Kind] = &[Kind::Machine, Kind::Node];
