//! What the Talos roles of a talosconfig allow Ichor to do.

use ichor_api::TalosCluster;
use ichor_api::cluster::Mode;

const ADMIN: &str = "os:admin";
const OPERATOR: &str = "os:operator";
const READER: &str = "os:reader";
const ETCD_BACKUP: &str = "os:etcd:backup";

/// A use of the Talos API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ability {
    /// Read the health of machines and etcd.
    Read,
    /// Take etcd snapshots.
    BackUp,
    /// Read machine configurations, which previews need, and change machines.
    Manage,
}

impl Ability {
    /// Whether one of `roles` grants this ability.
    pub fn is_granted_by(self, roles: &[String]) -> bool {
        let accepted: &[&str] = match self {
            Self::Read => &[ADMIN, OPERATOR, READER],
            Self::BackUp => &[ADMIN, OPERATOR, ETCD_BACKUP],
            Self::Manage => &[ADMIN],
        };
        roles.iter().any(|role| accepted.contains(&role.as_str()))
    }

    /// Whether `roles` lack this ability. Unknown roles, which are an empty list, do not.
    pub fn is_denied_by(self, roles: &[String]) -> bool {
        !roles.is_empty() && !self.is_granted_by(roles)
    }

    /// Like [`Self::is_denied_by`], for the roles in the status of `cluster`.
    pub fn is_denied_in(self, cluster: &TalosCluster) -> bool {
        let roles = cluster.status.as_ref().map(|s| &s.talosconfig_roles);
        roles.is_some_and(|roles| self.is_denied_by(roles))
    }
}

/// The smallest set of roles that `mode` needs.
pub fn needed_for(mode: Mode) -> &'static [&'static str] {
    match mode {
        Mode::Manage => &[ADMIN],
        Mode::Observe => &[READER, ETCD_BACKUP],
    }
}
