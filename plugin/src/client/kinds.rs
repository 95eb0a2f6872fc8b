//! The resource types that `TYPE/NAME` arguments accept.

/// A resource type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Cluster,
    Machine,
    Node,
    Operation,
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
    pub fn find(text: &str, kinds: &[Self]) -> Option<Self> {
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

pub const CLUSTER: &[Kind] = &[Kind::Cluster];
pub const MACHINE: &[Kind] = &[Kind::Machine];
pub const PATCH: &[Kind] = &[Kind::Patch];
/// The types of `status`, `why`, `start`, `resume` and `cancel`.
pub const STATUS: &[Kind] = &[
    Kind::Cluster,
    Kind::Machine,
    Kind::Node,
    Kind::Operation,
    Kind::Patch,
];
/// The types that `pause` and `rollback` act on.
pub const PAUSE: &[Kind] = &[Kind::Operation, Kind::Cluster, Kind::Machine, Kind::Node];
/// The types that Git can manage.
pub const DECLARED: &[Kind] = &[Kind::Machine, Kind::Cluster, Kind::Patch];
/// A machine, by its own name or that of its Node.
pub const MACHINE_OR_NODE: &[Kind] = &[Kind::Machine, Kind::Node];
/// The types that name a change for `undo`.
pub const UNDO: &[Kind] = &[Kind::Operation, Kind::Patch, Kind::Cluster];

/// Checks that a name is a DNS subdomain, as Kubernetes requires, and therefore safe in a URL.
pub fn check_name(name: &str) -> Result<String, String> {
    let legal = !name.is_empty()
        && name.len() <= 253
        && name
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || matches!(b, b'-' | b'.'))
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.ends_with(|c: char| c.is_ascii_alphanumeric());
    if legal {
        Ok(name.to_owned())
    } else {
        Err("a name must consist of at most 253 lowercase letters, digits, '-' or '.', and must start and end with a letter or digit".to_owned())
    }
}

/// A reference to an Ichor object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The plural resource name, as in API paths.
    pub plural: &'static str,
    pub kind: &'static str,
    pub name: String,
}
